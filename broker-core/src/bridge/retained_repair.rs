//! Corrects the remote broker's retained message when a QoS 0 update has overtaken the backlog, or when a
//! fetch shows that it has missed an update.
//!
//! QoS 0 messages bypass the queue, so an older retained message with QoS 1 or 2 can arrive after them. A
//! typical pair is a device's will "offline" with QoS 1, followed by "online" with QoS 0.

use super::context::BridgeContext;
use crate::base::time::{Duration, Instant};
use crate::codec::QoS;
use crate::codec::packet::{Publish, PublishProperties};
use crate::ids::{ConnId, QueuePos, ShardId};
use crate::message::Message;
use crate::message::annotation::ARRIVAL_PROPERTY;
use crate::shard::ShardState;
use crate::topic::{TopicFilter, TopicName};
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};

/// The delay before a forwarded retained message is compared with the local one. Long enough for the local
/// replica to catch up, and for a QoS 2 exchange to end.
const CHECK_DELAY: Duration = Duration::from_secs(1);

/// A message can expire this much earlier than its PUBLISH says: the interval is rounded up, and clocks differ.
const EXPIRY_MARGIN_S: u32 = 2;

/// Maximum memory for topics. Further topics are not corrected.
const BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct RetainedRepair {
    /// The topics that have had a retained QoS 0 message or an echo, each with the time of its pending check.
    topics: BTreeMap<ByteString, Option<Instant>>,
    /// The keys of `topics` whose latest retained QoS 0 message was a deletion.
    deleted: BTreeSet<ByteString>,
    /// The pending checks by due time and topic.
    checks: BTreeMap<(Instant, ByteString), StalenessCheck>,
    bytes: usize,
}

/// The reason to suspect that the remote broker retains an outdated message.
#[derive(Clone, Copy, Debug)]
enum StaleReason {
    /// A forwarded message may have replaced a newer one.
    Overtaken {
        /// From this time on, the forwarded message itself explains an empty topic: it is a deletion, or it
        /// may have expired.
        empty_from: Option<Instant>,
    },
    /// A subscription has fetched a payload with this checksum.
    Echo(u32),
}

#[derive(Debug)]
struct StalenessCheck {
    suspicion: StaleReason,
    shard: ShardId,
    /// A replica has applied the message once the bridge's queue in `shard` has reached this position.
    queued_upto: QueuePos,
}

impl RetainedRepair {
    /// Records a retained message from the local connection `conn`.
    pub(super) fn record(&mut self, publish: &Publish, conn: ConnId, cx: &BridgeContext<'_>) {
        // Copy the topic, because a slice would keep the whole packet buffer alive.
        let topic = || ByteString::from(&*publish.topic);
        let is_queued = publish.qos != QoS::AtMostOnce;
        self.cancel(&publish.topic);
        if let Some(check_at) = self.topics.get_mut(&publish.topic) {
            if is_queued {
                let placement = cx.routing.admin().placement();
                let shard = placement.topic_shard(&TopicName::of_parsed(publish.topic.clone()));
                let queued_upto = cx.gateway.conns.sent_upto(conn, shard).unwrap_or_default();
                let empty_from = match publish.properties.message_expiry_s {
                    _ if publish.payload.is_empty() => Some(cx.now),
                    // A client's deletion is still repeated, because a copy sent with MQTT 3.1.1 never expires.
                    Some(left_s) if !self.deleted.contains(&publish.topic) => {
                        Some(cx.now + Duration::from_secs(u64::from(left_s.saturating_sub(EXPIRY_MARGIN_S))))
                    }
                    _ => None,
                };
                let suspicion = StaleReason::Overtaken { empty_from };
                let check = StalenessCheck { suspicion, shard, queued_upto };
                self.checks.insert((*check_at.insert(cx.now + CHECK_DELAY), topic()), check);
            }
        } else if !is_queued && self.bytes < BYTES_MAX {
            self.bytes += publish.topic.len() + size_of::<(ByteString, Option<Instant>)>();
            self.topics.insert(topic(), None);
        }
        if !is_queued && let Some((key, _)) = self.topics.get_key_value(&publish.topic) {
            if publish.payload.is_empty() {
                self.deleted.insert(key.clone());
            } else {
                self.deleted.remove(key);
            }
        }
    }

    /// Records the remote broker's retained `payload` on a local topic that is bridged both ways.
    pub(super) fn on_echo(&mut self, topic: &ByteString, payload: &[u8], cx: &BridgeContext<'_>) {
        match self.topics.get(topic) {
            Some(Some(_)) => return,
            Some(None) => {}
            None if self.bytes >= BYTES_MAX => return,
            None => self.bytes += topic.len() + size_of::<(ByteString, Option<Instant>)>(),
        }
        let (topic, at) = (ByteString::from(&**topic), cx.now + CHECK_DELAY);
        let shard = cx.routing.admin().placement().topic_shard(&TopicName::of_parsed(topic.clone()));
        let suspicion = StaleReason::Echo(crc32c::crc32c(payload));
        self.topics.insert(topic.clone(), Some(at));
        self.checks
            .insert((at, topic), StalenessCheck { suspicion, shard, queued_upto: QueuePos::default() });
    }

    /// Cancels the pending check of `topic`, because a newer message has replaced the forwarded one.
    pub(super) fn cancel(&mut self, topic: &ByteString) {
        if let Some(at) = self.topics.get_mut(topic).and_then(Option::take) {
            self.checks.remove(&(at, topic.clone()));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.checks.keys().next().map(|(at, _)| *at)
    }

    /// Whether a retained message recorded at or before `at` is yet to be compared with the topic's current
    /// one.
    pub(super) fn has_check_from(&self, at: Instant) -> bool {
        self.deadline().is_some_and(|deadline| deadline <= at + CHECK_DELAY)
    }

    /// Runs the due checks, until one yields a message to send again.
    pub(super) fn next_correction(&mut self, conn: ConnId, cx: &BridgeContext<'_>) -> Option<Publish> {
        while self.deadline().is_some_and(|at| at <= cx.now) {
            let ((_, topic), check) = self.checks.pop_first()?;
            let Some(state) = cx.routing.machines().into_iter().find(|state| state.shard() == check.shard)
            else {
                continue;
            };
            let session = cx.gateway.conns.fencing_token(conn);
            let session_state = session.and_then(|session| state.session_state(session.session_id));
            let Some(session_state) = session_state.filter(|it| it.queue.tail() >= check.queued_upto) else {
                // A lagging replica would yield an older message, or a deletion.
                self.topics.insert(topic.clone(), Some(cx.now + CHECK_DELAY));
                self.checks.insert((cx.now + CHECK_DELAY, topic), check);
                continue;
            };
            if let Some(publish) = correction(topic, check.suspicion, state, &session_state.client_id, cx) {
                marker!(BridgeRetainedCorrected);
                return Some(publish);
            }
        }
        None
    }
}

/// Whether this site no longer retains the payload of `publish` on its topic. False without a replica.
pub(super) fn is_replaced(publish: &Publish, cx: &BridgeContext<'_>) -> bool {
    let topic = TopicName::of_parsed(publish.topic.clone());
    let shard = cx.routing.admin().placement().topic_shard(&topic);
    let state = cx.routing.machines().into_iter().find(|state| state.shard() == shard);
    state.and_then(|state| current(&publish.topic, state, cx)).is_some_and(|it| it.payload != publish.payload)
}

/// The topic's retained message, or an empty one. `None` if the topic looks like a shared subscription.
fn current(topic: &ByteString, state: &ShardState, cx: &BridgeContext<'_>) -> Option<Message> {
    let filter = TopicFilter::parse(topic).ok().filter(|filter| filter.share().is_none())?;
    let mut found = Message::new(TopicName::of_parsed(topic.clone()), Bytes::new(), QoS::AtMostOnce);
    state.retained(&filter, cx.gateway.wall(), |message| found = Message::clone(message));
    Some(found)
}

/// The PUBLISH that sets or deletes the topic's retained message at the remote broker, if it needs one.
fn correction(
    topic: ByteString,
    suspicion: StaleReason,
    state: &ShardState,
    bridge_session: &ByteString,
    cx: &BridgeContext<'_>,
) -> Option<Publish> {
    let message = current(&topic, state, cx)?;
    let is_needed = match suspicion {
        StaleReason::Overtaken { empty_from } => {
            let is_queued = message.qos > QoS::AtMostOnce || message.queues_qos0();
            !(is_queued || (message.payload.is_empty() && empty_from.is_some_and(|at| at <= cx.now)))
        }
        // Without a message, this replica may just not have applied the echo yet. QoS 2 must not be repeated.
        StaleReason::Echo(checksum) => {
            !message.payload.is_empty()
                && message.qos < QoS::ExactlyOnce
                && crc32c::crc32c(&message.payload) != checksum
        }
    };
    if !is_needed || message.publisher == *bridge_session {
        return None;
    }
    let message_expiry_s = message.expiry_left_s(cx.gateway.wall());
    let mut properties = PublishProperties {
        message_expiry_s,
        topic_alias: None,
        subscription_ids: Vec::new(),
        ..message.properties
    };
    if cx.gateway.annotates_messages() {
        properties.user.retain(|(name, _)| *name != ARRIVAL_PROPERTY);
    }
    Some(Publish { retain: true, properties, ..Publish::new(topic, message.payload) })
}
