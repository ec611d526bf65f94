//! The history of client operations, and checks that the shards' queues are consistent with it.

use super::shards::SeenMessages;
use broker_core::ids::{QueuePos, SessionId, ShardId};
use broker_core::internal::shard::GatewayId;
use broker_core::membership::ShardMap;
use broker_core::{TopicFilter, TopicName};
use std::collections::BTreeMap;

/// A publish with QoS 1 or 2.
#[derive(Debug)]
pub(super) struct PublishRecord {
    pub(super) number: u64,
    pub(super) topic: TopicName,
    pub(super) exactly_once: bool,
    pub(super) retain: bool,
    pub(super) sent: Option<u64>,
    pub(super) acked: Option<u64>,
    pub(super) sends: u64,
}

/// A subscription, with the logical times of its request, its acknowledgement and its end.
#[derive(Debug)]
pub(super) struct SubscribeRecord {
    pub(super) client: usize,
    pub(super) filter: TopicFilter,
    pub(super) with_retained: bool,
    pub(super) asked: u64,
    pub(super) answered: Option<u64>,
    /// When UNSUBSCRIBE, or another request that may end the subscription, was sent.
    pub(super) end_asked: Option<u64>,
    /// When UNSUBACK was received.
    pub(super) ended: Option<u64>,
    pub(super) holder: QueueOwner,
}

/// The owner of the queues that receive a subscription's messages.
#[derive(Debug)]
pub(super) enum QueueOwner {
    Session(SessionId),
    /// A gateway's queue for clean sessions, with the subscription's start index in each
    /// shard, and the number (tag) that marks the retained messages queued for this subscription.
    CleanQueue(GatewayId, BTreeMap<ShardId, QueuePos>, u64),
}

#[derive(Debug, Default)]
pub(super) struct ModelHistory {
    pub(super) published: Vec<PublishRecord>,
    pub(super) subscribed: Vec<SubscribeRecord>,
}

impl ModelHistory {
    /// Checks the whole history at the end of a run.
    pub(super) fn check_invariants(&self, seen: &SeenMessages, placement: &ShardMap) {
        for message in &self.published {
            for subscribed in &self.subscribed {
                self.check_delivery(message, subscribed, seen, placement.topic_shard(&message.topic));
            }
            if message.exactly_once {
                check_exactly_once(message, seen);
            }
        }
        for subscribed in &self.subscribed {
            self.check_retained(subscribed, seen, placement);
        }
    }

    fn check_delivery(
        &self,
        message: &PublishRecord,
        subscribed: &SubscribeRecord,
        seen: &SeenMessages,
        shard: ShardId,
    ) {
        let (Some(sent), Some(answered)) = (message.sent, subscribed.answered) else { return };
        if !subscribed.filter.matches(&message.topic) {
            return;
        }
        let got = match &subscribed.holder {
            QueueOwner::Session(session) => seen
                .queued
                .get(&(*session, shard))
                .map_or(0, |queue| queue.iter().filter(|number| **number == message.number).count()),
            QueueOwner::CleanQueue(gateway, from, _) => {
                seen.clean_queues.get(&(*gateway, shard)).map_or(0, |queue| {
                    let from = usize::try_from(from[&shard].0).expect("small");
                    queue[from..].iter().filter(|entry| **entry == (message.number, None)).count()
                })
            }
        } as u64;
        let still = |acked| subscribed.end_asked.is_none_or(|end| end > acked);
        if answered < sent && message.acked.is_some_and(still) {
            let most = if message.exactly_once && !message.retain { 1 } else { u64::MAX };
            assert!(
                got >= 1 && got <= most,
                "{message:?} was acknowledged, and is in the queue of {subscribed:?} {got} times"
            );
        }
        let others = self
            .subscribed
            .iter()
            .filter(|other| other.client == subscribed.client && other.filter.matches(&message.topic));
        let all_ended = others.map(|other| other.ended).all(|ended| ended.is_some_and(|ended| ended < sent));
        if all_ended && matches!(subscribed.holder, QueueOwner::Session(_)) {
            assert_eq!(got, 0, "{message:?} was sent when {subscribed:?} had ended");
        }
    }

    /// Checks that a subscription received each retained message that was current throughout its
    /// SUBSCRIBE.
    fn check_retained(&self, subscribed: &SubscribeRecord, seen: &SeenMessages, placement: &ShardMap) {
        let Some(answered) = subscribed.answered.filter(|_| subscribed.with_retained) else { return };
        let mut topics: BTreeMap<&TopicName, Vec<&PublishRecord>> = BTreeMap::new();
        for message in self.published.iter().filter(|message| message.retain && message.sent.is_some()) {
            topics.entry(&message.topic).or_default().push(message);
        }
        for (topic, messages) in topics {
            let newest = messages.iter().rfind(|message| message.sent < Some(answered));
            let Some(newest) =
                newest.filter(|newest| newest.acked.is_some_and(|acked| acked < subscribed.asked))
            else {
                continue;
            };
            // Skip will topics, which have more than one writer.
            if !subscribed.filter.matches(topic) || topic.as_str().starts_with("will/") {
                continue;
            }
            let shard = placement.topic_shard(topic);
            match &subscribed.holder {
                QueueOwner::Session(session) => {
                    let queue = &seen.queued[&(*session, shard)];
                    assert!(queue.contains(&newest.number), "{newest:?} is retained for {subscribed:?}");
                }
                QueueOwner::CleanQueue(gateway, _, tag) => {
                    let queue = &seen.clean_queues[&(*gateway, shard)];
                    let got = queue.iter().filter(|entry| **entry == (newest.number, Some(*tag))).count();
                    assert_eq!(got, 1, "{newest:?} is retained for {subscribed:?}");
                }
            }
        }
    }
}

/// Checks that a QoS 2 message is in no queue twice, even if it was retransmitted through another
/// gateway.
fn check_exactly_once(message: &PublishRecord, seen: &SeenMessages) {
    let sessions =
        seen.queued.values().map(|queue| queue.iter().filter(|number| **number == message.number).count());
    let clean_queues = seen
        .clean_queues
        .values()
        .map(|queue| queue.iter().filter(|(number, _)| *number == message.number).count());
    for times in sessions.chain(clean_queues) {
        assert!(times <= 1, "{message:?} is in a queue {times} times");
    }
}
