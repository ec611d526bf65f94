//! Limits that are low enough for a script to reach, release and reach again.
//!
//! A script has at most one such quota. Most quotas apply to each shard, so its deployment has a single
//! shard. Federated nodes also count the sessions and messages of their peers, and get no quota.

use broker_core::codec::packet::Publish;
use broker_core::limits::Limits;
use proptest::prelude::{Strategy, prop_oneof};
use std::fmt;

/// The documented size of a user property, beside its name and value.
const USER_PROPERTY_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QuotaKind {
    RetainedMessages(u32),
    RetainedBytes(u64),
    QueueMessages(u32),
    QueueBytes(u64),
    Sessions(u32),
    Connections(u32),
    Receive(u16),
}

pub(super) fn quota() -> impl Strategy<Value = QuotaKind> {
    prop_oneof![
        (1..5_u32).prop_map(QuotaKind::RetainedMessages),
        (100..700_u64).prop_map(QuotaKind::RetainedBytes),
        (1..5_u32).prop_map(QuotaKind::QueueMessages),
        (100..700_u64).prop_map(QuotaKind::QueueBytes),
        (1..5_u32).prop_map(QuotaKind::Sessions),
        (1..3_u32).prop_map(QuotaKind::Connections),
        (2..5_u16).prop_map(QuotaKind::Receive),
    ]
}

impl QuotaKind {
    pub(super) fn lower(self, limits: &mut Limits) {
        match self {
            QuotaKind::RetainedMessages(max) => limits.retained_messages_max = max,
            QuotaKind::RetainedBytes(max) => limits.retained_bytes_max = max,
            QuotaKind::QueueMessages(max) => limits.queue_messages_max = max,
            QuotaKind::QueueBytes(max) => limits.queue_bytes_max = max,
            QuotaKind::Sessions(max) => limits.sessions_max = max,
            QuotaKind::Connections(max) => limits.connections_max = max,
            QuotaKind::Receive(max) => limits.receive_max = max,
        }
    }

    pub(super) fn is_per_shard(self) -> bool {
        !matches!(self, QuotaKind::Connections(_) | QuotaKind::Receive(_))
    }

    pub(super) fn limits_retained(self) -> bool {
        matches!(self, QuotaKind::RetainedMessages(_) | QuotaKind::RetainedBytes(_))
    }

    pub(super) fn limits_queues(self) -> bool {
        matches!(self, QuotaKind::QueueMessages(_) | QuotaKind::QueueBytes(_))
    }

    /// Whether `messages` with a total size of `bytes` exceed a quota of retained or queued messages.
    pub(super) fn is_exceeded_by(self, messages: usize, bytes: u64) -> bool {
        match self {
            QuotaKind::RetainedMessages(max) | QuotaKind::QueueMessages(max) => messages > max as usize,
            QuotaKind::RetainedBytes(max) | QuotaKind::QueueBytes(max) => bytes > max,
            QuotaKind::Sessions(_) | QuotaKind::Connections(_) | QuotaKind::Receive(_) => false,
        }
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

impl fmt::Display for QuotaKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            QuotaKind::RetainedMessages(max) => write!(f, "retained_messages_max = {max}"),
            QuotaKind::RetainedBytes(max) => write!(f, "retained_bytes_max = {max}"),
            QuotaKind::QueueMessages(max) => write!(f, "queue_messages_max = {max}"),
            QuotaKind::QueueBytes(max) => write!(f, "queue_bytes_max = {max}"),
            QuotaKind::Sessions(max) => write!(f, "sessions_max = {max}"),
            QuotaKind::Connections(max) => write!(f, "connections_max = {max}"),
            QuotaKind::Receive(max) => write!(f, "receive_max = {max}"),
        }
    }
}
