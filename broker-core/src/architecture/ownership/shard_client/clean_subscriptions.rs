//! The subscriptions that a gateway holds at the shards on behalf of its clean sessions. Each shard delivers
//! the matching messages through one queue per gateway, the clean-session queue, and the gateway fans them
//! out to its clients.

use super::ShardClient;
use super::multi_shard_ack::ShardRequestKind;
use super::stream::deferred::DeferredSubscription;
use super::stream::{RequestContext, RequestStream, RetainedRecipient};
use crate::architecture::ownership::peer::frame::{CleanQueueItem, Frame, Frames, OutgoingFrame};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ConnId, QueuePos, ShardId};
use crate::base::time::Instant;
use crate::codec::packet::SubscriptionOptions;
use crate::gateway::Gateway;
use crate::gateway::clean_subscriptions::DeliveryPath;
use crate::shard::{CleanChange, GatewayId, Op};
use crate::topic::TopicFilter;
use std::ops::RangeToInclusive;

/// The gateway reports its delivery progress to a shard each time it has consumed this many items
/// of its clean-session queue (the queue for its clean sessions).
const CLEAN_PROGRESS_STEP: u64 = 64;

/// The maximum number of changes in one log entry.
const BATCH_CHANGES_MAX: usize = 128;
/// A longer filter gets an entry of its own, so that a batch has at most 32 KiB of filters.
const BATCHED_FILTER_BYTES_MAX: usize = 256;

impl ShardClient {
    /// Requests `change` from `shard`. Consecutive changes share an entry. `part` is the acknowledgement that
    /// waits for a subscription.
    fn request_change(
        &mut self,
        shard: ShardId,
        change: CleanChange,
        part: Option<(u64, ShardRequestKind)>,
        now: Instant,
    ) {
        if self.level < FeatureLevel::CLEAN_BATCHES
            || change.filter().as_str().len() > BATCHED_FILTER_BYTES_MAX
        {
            let on_commit = part
                .map_or(RequestContext::Silent, |(multi_ack, part)| RequestContext::Part { multi_ack, part });
            return self.request(shard, change.into(), on_commit, now);
        }
        if let Some((Op::CleanBatch(changes), RequestContext::CleanBatch(parts))) =
            self.stream(shard).requests.last_never_sent()
            && changes.len() < BATCH_CHANGES_MAX
        {
            changes.push(change);
            parts.extend(part);
            return;
        }
        let on_commit = RequestContext::CleanBatch(part.into_iter().collect());
        self.request(shard, Op::CleanBatch(vec![change]), on_commit, now);
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one subscription")]
    pub(super) fn subscribe_clean_session(
        &mut self,
        conn: ConnId,
        multi_ack: u64,
        filter: &TopicFilter,
        options: SubscriptionOptions,
        subscription_id: Option<u32>,
        new: bool,
        now: Instant,
    ) {
        let retained = options.retain_handling.sends_retained(new);
        for shard in self.shards_of(filter) {
            self.next_tag += 1;
            let tag = self.next_tag;
            if retained {
                let SubscriptionOptions { qos, no_local, .. } = options;
                self.stream(shard)
                    .tags
                    .insert(tag, RetainedRecipient { conn, qos, no_local, subscription_id });
            }
            let change = CleanChange::Subscribe { filter: filter.clone(), retained, tag };
            let part = ShardRequestKind::CleanSubscribe { filter: filter.clone(), tag };
            self.request_change(shard, change, Some((multi_ack, part)), now);
            if !new {
                // The client already has this subscription. The shard reference-counts filters, so
                // undo the extra reference.
                self.request_change(shard, CleanChange::Unsubscribe { filter: filter.clone() }, None, now);
            }
        }
        if let Some(client) = self.clients.get_mut(&conn) {
            client.clean_filters.insert(filter.clone());
        }
    }

    pub(super) fn unsubscribe_clean_session(&mut self, filter: &TopicFilter, now: Instant) {
        for shard in self.shards_of(filter) {
            self.request_change(shard, CleanChange::Unsubscribe { filter: filter.clone() }, None, now);
        }
    }

    /// Removes a clean session's subscription to `filter`. The UNSUBACK must wait until the
    /// messages already in the gateway's clean-session queue are delivered. Only the answer to a subscribe
    /// request reports where that queue ends, so the gateway subscribes to the filter
    /// once more before it unsubscribes.
    pub(super) fn begin_clean_unsubscribe(&mut self, multi_ack: u64, filter: &TopicFilter, now: Instant) {
        for shard in self.shards_of(filter) {
            self.next_tag += 1;
            let change =
                CleanChange::Subscribe { filter: filter.clone(), retained: false, tag: self.next_tag };
            self.request_change(shard, change, Some((multi_ack, ShardRequestKind::CleanPosition)), now);
        }
        // The shard reference-counts filters, so unsubscribe twice: once for the extra subscribe
        // request above, and once for the client's subscription.
        self.unsubscribe_clean_session(filter, now);
        self.unsubscribe_clean_session(filter, now);
    }

    /// Handles the shard's confirmation of a clean session's subscription. `filter` takes effect at
    /// `start`: a position of the clean-session queue, with the subscription's tag.
    pub(super) fn on_clean_subscribed(
        &mut self,
        conn: ConnId,
        shard: ShardId,
        filter: TopicFilter,
        start: (QueuePos, u64),
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        self.stream(shard).consume_clean_queue(shard, start.0, start.1, out);
        // Activate the subscription at once for messages that bypass the gateway's queue. For queued
        // messages, it becomes active when delivery reaches `start`.
        gateway.activate_clean(conn, &filter, shard, DeliveryPath::Unlogged);
        self.stream(shard).beginning.insert(start, (conn, filter));
        self.advance_clean_subscriptions(shard, gateway);
    }

    /// Activates the pending subscriptions and completes the pending UNSUBSCRIBEs of clean
    /// sessions, once delivery has reached the queue position at which each takes effect.
    pub(super) fn advance_clean_subscriptions(&mut self, shard: ShardId, gateway: &mut Gateway) {
        let Some(next) = self.stream(shard).clean_next else { return };
        self.stream(shard).activate_clean_subscriptions(shard, next, gateway);
        self.complete_retained_batches(shard, gateway);
        let RequestStream { tags, tags_end, ending, cursors, .. } = self.stream(shard);
        for (_, tag) in tags_end.extract_if(reached(next), |_| true) {
            if !cursors.contains_key(&tag) {
                tags.remove(&tag);
            }
        }
        let ended: Vec<_> = ending.extract_if(reached(next), |_, _| true).collect();
        for ((_, number), parts) in ended {
            if let Some(multi_ack) = self.multi_acks.get_mut(number) {
                (0..parts).for_each(|_| multi_ack.answered());
            }
            let committed = self.at_once();
            self.finish_multi_ack(number, committed, gateway);
        }
        self.repeat_deferred_subscriptions(shard, gateway.now());
    }

    /// Defers a subscription whose retained messages did not fit into the gateway's queue at the shard. It is
    /// retried once that queue is consumed up to `tail`.
    pub(super) fn defer_clean_subscription(
        &mut self,
        shard: ShardId,
        subscription: DeferredSubscription,
        tail: QueuePos,
        now: Instant,
    ) {
        let deferred = &mut self.stream(shard).deferred;
        deferred.on_answer(subscription.tag, tail);
        deferred.push(subscription);
        self.repeat_deferred_subscriptions(shard, now);
    }

    fn repeat_deferred_subscriptions(&mut self, shard: ShardId, now: Instant) {
        let stream = self.stream(shard);
        let Some(next) = stream.clean_next else { return };
        for DeferredSubscription { multi_ack, filter, tag, .. } in stream.deferred.take_batch(next) {
            self.stream(shard).report_clean_progress(now);
            let conn = self.stream(shard).tags.get(&tag).map(|subscriber| subscriber.conn);
            let retained = conn.is_some_and(|conn| self.clients.contains_key(&conn));
            let change = CleanChange::Subscribe { filter: filter.clone(), retained, tag };
            let part = ShardRequestKind::CleanSubscribe { filter: filter.clone(), tag };
            self.request_change(shard, change, Some((multi_ack, part)), now);
            // The shard reference-counts filters and has counted the first attempt, so undo the second.
            self.request_change(shard, CleanChange::Unsubscribe { filter }, None, now);
        }
    }

    /// Delivers clean-session queue items to clean sessions.
    pub(crate) fn on_clean_push(
        &mut self,
        shard: ShardId,
        from: GatewayId,
        first: QueuePos,
        items: Vec<CleanQueueItem>,
        gateway: &mut Gateway,
    ) {
        let now = gateway.now();
        let stream = self.stream(shard);
        let (same, Some(mut next)) = (stream.gateway == from, stream.clean_next) else { return };
        if !same {
            return;
        }
        for (position, item) in (first.0..).map(QueuePos).zip(items) {
            if position != next {
                continue;
            }
            self.stream(shard).activate_clean_subscriptions(shard, position, gateway);
            next = next.next();
            let Some(message) = item.message else { continue };
            match item.tag {
                None => drop(gateway.deliver_from_shard(shard, DeliveryPath::Queued, &message, true)),
                Some(tag) => {
                    if let Some(RetainedRecipient { conn, qos, no_local, subscription_id }) =
                        self.stream(shard).tags.get(&tag).copied()
                        && !(no_local && gateway.conns.is_publisher_of(conn, &message))
                    {
                        gateway.deliver_retained(conn, &message, qos, subscription_id);
                    }
                }
            }
        }
        self.stream(shard).clean_next = Some(next);
        self.advance_clean_subscriptions(shard, gateway);
        let stream = self.stream(shard);
        let step = threshold!(CleanQueueMessages, 4 * CLEAN_PROGRESS_STEP) / 4;
        if next.0 - stream.clean_reported.0 >= step || buggify!(EarlyCleanProgress) {
            stream.report_clean_progress(now);
        }
    }
}

/// The range of all keys whose clean-session queue position is at most `next`.
fn reached(next: QueuePos) -> RangeToInclusive<(QueuePos, u64)> {
    ..=(next, u64::MAX)
}

impl RequestStream {
    /// Asks the shard's leader to stream the messages for this gateway's clean sessions, starting
    /// at the next undelivered queue position.
    pub(super) fn request_clean_stream(&mut self, shard: ShardId, out: &mut Frames) {
        if let Some((next, to)) = self.clean_next.zip(self.requests.leader()) {
            out.push(OutgoingFrame {
                to,
                frame: Frame::StreamCleanQueue { shard, gateway: self.gateway, next },
            });
        }
    }

    /// Counts the shard's answer to a clean session's subscribe request. After a leader change,
    /// message delivery to clean sessions resumes only when all such requests are answered. Each
    /// answer gives the queue position at which a subscription starts, so resuming earlier could
    /// make a subscriber miss a message.
    pub(super) fn on_clean_subscription_answered(&mut self, shard: ShardId, out: &mut Frames) {
        if self.unanswered_subscriptions > 0 {
            self.unanswered_subscriptions -= 1;
            if self.unanswered_subscriptions == 0 {
                self.request_clean_stream(shard, out);
            }
        }
    }

    /// Starts to consume the clean-session queue of `shard` if this is its first subscription, and schedules
    /// the removal of the subscription's `tag` at position `from`. Both are needed even if the subscriber
    /// has disconnected, because the shard keeps every queued message until the gateway reports it.
    pub(super) fn consume_clean_queue(&mut self, shard: ShardId, from: QueuePos, tag: u64, out: &mut Frames) {
        audit!(self.audit_clean_position(shard, from));
        self.tags_end.insert((from, tag));
        self.deferred.on_answer(tag, from);
        if self.clean_next.is_none() {
            self.clean_next = Some(QueuePos(0));
            if self.unanswered_subscriptions == 0 {
                self.request_clean_stream(shard, out);
            }
        }
    }

    /// Activates the subscriptions that start at or before clean-session queue position `next`. They receive
    /// no earlier messages, except the retained messages that they requested.
    fn activate_clean_subscriptions(&mut self, shard: ShardId, next: QueuePos, gateway: &mut Gateway) {
        for (_, (conn, filter)) in self.beginning.extract_if(reached(next), |_, _| true) {
            gateway.activate_clean(conn, &filter, shard, DeliveryPath::Queued);
            gateway.lower_retained_barrier(conn, shard);
        }
    }
}
