//! Limits that are low enough for a script to reach, release and reach again.
//!
//! A script has at most one such quota. Most quotas apply to each shard, so its deployment has a single
//! shard. Federated nodes also count the sessions and messages of their peers, and get no quota.

use super::script::{Ending, Operation, Request};
use super::sessions::shared_filter;
use broker_core::codec::packet::{Connect, Publish, Version};
use broker_core::limits::Limits;
use proptest::prelude::{Strategy, prop_oneof};
use std::fmt;

/// The documented size of a user property, beside its name and value.
const USER_PROPERTY_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quota {
    RetainedMessages(u32),
    RetainedBytes(u64),
    QueueMessages(u32),
    QueueBytes(u64),
    Sessions(u32),
    Connections(u32),
    Receive(u16),
}

pub(super) fn quota() -> impl Strategy<Value = Quota> {
    prop_oneof![
        (1..5_u32).prop_map(Quota::RetainedMessages),
        (100..700_u64).prop_map(Quota::RetainedBytes),
        (1..5_u32).prop_map(Quota::QueueMessages),
        (100..700_u64).prop_map(Quota::QueueBytes),
        (1..5_u32).prop_map(Quota::Sessions),
        (1..3_u32).prop_map(Quota::Connections),
        (2..5_u16).prop_map(Quota::Receive),
    ]
}

impl Quota {
    pub(super) fn lower(self, limits: &mut Limits) {
        match self {
            Quota::RetainedMessages(max) => limits.retained_messages_max = max,
            Quota::RetainedBytes(max) => limits.retained_bytes_max = max,
            Quota::QueueMessages(max) => limits.queue_messages_max = max,
            Quota::QueueBytes(max) => limits.queue_bytes_max = max,
            Quota::Sessions(max) => limits.sessions_max = max,
            Quota::Connections(max) => limits.connections_max = max,
            Quota::Receive(max) => limits.receive_max = max,
        }
    }

    pub(super) fn is_per_shard(self) -> bool {
        !matches!(self, Quota::Connections(_) | Quota::Receive(_))
    }

    pub(super) fn limits_retained(self) -> bool {
        matches!(self, Quota::RetainedMessages(_) | Quota::RetainedBytes(_))
    }

    pub(super) fn limits_queues(self) -> bool {
        matches!(self, Quota::QueueMessages(_) | Quota::QueueBytes(_))
    }

    /// Whether `messages` with a total size of `bytes` exceed a quota of retained or queued messages.
    pub(super) fn is_exceeded_by(self, messages: usize, bytes: u64) -> bool {
        match self {
            Quota::RetainedMessages(max) | Quota::QueueMessages(max) => messages > max as usize,
            Quota::RetainedBytes(max) | Quota::QueueBytes(max) => bytes > max,
            Quota::Sessions(_) | Quota::Connections(_) | Quota::Receive(_) => false,
        }
    }

    /// Makes `operation` more likely to reach the quota: most publishes become retained, or most clients
    /// withhold their acknowledgements.
    pub(super) fn adapt(self, operation: &mut Operation) {
        match operation {
            Operation::Send { requests, .. } if self.limits_retained() => {
                for request in requests {
                    if let Request::Publish { packet, .. } = request {
                        packet.retain = !packet.retain;
                    }
                }
            }
            Operation::Connect { manual_acks, .. } if self.limits_queues() => *manual_acks = !*manual_acks,
            _ => {}
        }
        self.restrict(operation);
    }

    /// Removes the features under which the length of a queue is unspecified: clean sessions share the
    /// queue of their gateway, expired and oversized messages are dropped lazily, retained messages are
    /// queued in any order, and any member of a group may get a message.
    fn restrict(self, operation: &mut Operation) {
        if !self.limits_queues() {
            return;
        }
        match operation {
            Operation::Connect { packet, .. } => make_durable(packet),
            Operation::Send { requests, .. } => {
                for request in requests {
                    match request {
                        Request::Publish { packet, .. } => {
                            (packet.retain, packet.properties.message_expiry_s) = (false, None);
                        }
                        Request::Subscribe { filters, .. } => {
                            filters.retain(|request| shared_filter(&request.filter).is_none());
                            if filters.is_empty() {
                                *request = Request::subscribe_to_all();
                            }
                        }
                        _ => {}
                    }
                }
            }
            Operation::End { how: Ending::Disconnect { session_expiry_s, .. }, .. } => {
                *session_expiry_s = session_expiry_s.filter(|expiry_s| *expiry_s > 0);
            }
            Operation::End { .. } | Operation::Wait { .. } | Operation::Restart { .. } => {}
        }
    }
}

fn make_durable(connect: &mut Connect) {
    connect.clean_start &= connect.version == Version::V5;
    connect.properties.session_expiry_s =
        connect.properties.session_expiry_s.filter(|expiry_s| *expiry_s > 0).or(Some(600));
    connect.properties.packet_bytes_max = None;
    if let Some(will) = &mut connect.will {
        (will.retain, will.properties.message_expiry_s) = (false, None);
    }
}

/// The bytes that a message counts against a quota: its topic, payload and properties.
pub(super) fn size(publish: &Publish) -> u64 {
    let properties = &publish.properties;
    let user = properties.user.iter().map(|(name, value)| name.len() + value.len() + USER_PROPERTY_BYTES);
    let extras = properties.content_type().map_or(0, |text| text.len())
        + properties.response_topic().map_or(0, |topic| topic.len())
        + properties.correlation_data().map_or(0, |data| data.len());
    (publish.topic.len() + publish.payload.len() + user.sum::<usize>() + extras) as u64
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Quota::RetainedMessages(max) => write!(f, "retained_messages_max = {max}"),
            Quota::RetainedBytes(max) => write!(f, "retained_bytes_max = {max}"),
            Quota::QueueMessages(max) => write!(f, "queue_messages_max = {max}"),
            Quota::QueueBytes(max) => write!(f, "queue_bytes_max = {max}"),
            Quota::Sessions(max) => write!(f, "sessions_max = {max}"),
            Quota::Connections(max) => write!(f, "connections_max = {max}"),
            Quota::Receive(max) => write!(f, "receive_max = {max}"),
        }
    }
}
