//! Corrects the remote broker's retained message when a QoS 0 update has overtaken the backlog.
//!
//! QoS 0 messages bypass the queue, so an older retained message with QoS 1 or 2 can arrive after them. A
//! typical pair is a device's will "offline" with QoS 1, followed by "online" with QoS 0.

use super::context::Context;
use crate::base::time::{Duration, Instant};
use crate::codec::QoS;
use crate::codec::packet::Publish;
use crate::topic::{TopicFilter, TopicName};
use bytestring::ByteString;
use std::collections::BTreeMap;

/// The delay before a forwarded retained message is compared with the local one. Long enough for the local
/// replica to catch up, and for a QoS 2 exchange to end.
const CHECK_DELAY: Duration = Duration::from_secs(1);

/// Maximum memory for topics. Further topics are not corrected.
const BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct RetainedRepair {
    /// The topics that have had a retained QoS 0 message, each with the time of its pending check.
    topics: BTreeMap<ByteString, Option<Instant>>,
    /// The pending checks by due time and topic. The flag is true if the forwarded message was a deletion.
    checks: BTreeMap<(Instant, ByteString), bool>,
    bytes: usize,
}

impl RetainedRepair {
    /// Records a retained message from the local session.
    pub(super) fn record(&mut self, publish: &Publish, now: Instant) {
        // Copy the topic, because a slice would keep the whole packet buffer alive.
        let topic = || ByteString::from(&*publish.topic);
        let is_queued = publish.qos != QoS::AtMostOnce;
        if let Some(check_at) = self.topics.get_mut(&publish.topic) {
            if let Some(at) = check_at.take() {
                self.checks.remove(&(at, publish.topic.clone()));
            }
            if is_queued {
                self.checks
                    .insert((*check_at.insert(now + CHECK_DELAY), topic()), publish.payload.is_empty());
            }
        } else if !is_queued && self.bytes < BYTES_MAX {
            self.bytes += publish.topic.len() + size_of::<(ByteString, Option<Instant>)>();
            self.topics.insert(topic(), None);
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
    pub(super) fn next_correction(&mut self, cx: &Context<'_>) -> Option<Publish> {
        while self.deadline().is_some_and(|at| at <= cx.now) {
            let ((_, topic), is_deleted) = self.checks.pop_first()?;
            if let Some(publish) = correction(topic, cx)
                && !(is_deleted && publish.payload.is_empty())
            {
                return Some(publish);
            }
        }
        None
    }
}

/// The PUBLISH that sets or deletes the topic's retained message at the remote broker. `None` if that message
/// has QoS 1 or 2, so that the bridge's queue delivers it, or if this node has no replica of the topic.
fn correction(topic: ByteString, cx: &Context<'_>) -> Option<Publish> {
    let shard = cx.routing.admin()?.placement().topic_shard(&TopicName::of_parsed(topic.clone()));
    let state = cx.routing.machines().into_iter().find(|state| state.shard() == shard)?;
    let (filter, now) =
        (TopicFilter::parse(&topic).ok().filter(|filter| filter.share().is_none())?, cx.gateway.wall());
    let mut publish = Publish { retain: true, ..Publish::new(topic, "") };
    state.retained(&filter, now, |message| {
        (publish.qos, publish.payload) = (message.qos, message.payload.clone());
        publish.properties = message.properties.clone();
        publish.properties.message_expiry_s = message.expiry_left_s(now);
    });
    (publish.qos == QoS::AtMostOnce).then_some(publish)
}
