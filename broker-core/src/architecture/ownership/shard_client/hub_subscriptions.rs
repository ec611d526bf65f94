//! Hub subscriptions: the subscriptions that a gateway holds at the shards on behalf of its clean
//! sessions. Each shard delivers the matching messages through one queue per gateway, the hub
//! queue, and the gateway fans them out to its clients.

use super::ShardClient;
use super::gather::GatherPart;
use super::stream::deferred::DeferredSubscription;
use super::stream::{OnAnswer, RequestStream, Tag};
use crate::architecture::ownership::peer::frame::{Frame, Frames, HubItem, OutgoingFrame};
use crate::base::ids::{ConnId, Position, ShardId};
use crate::base::time::Instant;
use crate::codec::packet::SubscriptionOptions;
use crate::gateway::Gateway;
use crate::gateway::hub::DeliveryPath;
use crate::shard::{GatewayId, Op};
use crate::topic::TopicFilter;
use std::ops::RangeToInclusive;

/// The gateway reports its delivery progress to a shard each time it has consumed this many items
/// of its hub queue (the queue for its clean sessions).
const HUB_PROGRESS_STEP: u64 = 64;

impl ShardClient {
    #[expect(clippy::too_many_arguments, reason = "the fields of one subscription")]
    pub(super) fn subscribe_hub(
        &mut self,
        conn: ConnId,
        gather: u64,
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
                self.stream(shard).tags.insert(tag, Tag { conn, qos, no_local, subscription_id });
            }
            let op = Op::Hear { filter: filter.clone(), retained, tag };
            let part = GatherPart::HubSubscribe { filter: filter.clone(), tag };
            self.request(shard, op, OnAnswer::Part { gather, part }, now);
            if !new {
                // The client already has this subscription. The shard reference-counts filters, so
                // undo the extra reference.
                self.request(shard, Op::Unhear { filter: filter.clone() }, OnAnswer::Silent, now);
            }
        }
        if let Some(client) = self.clients.get_mut(&conn) {
            client.hub_filters.insert(filter.clone());
        }
    }

    pub(super) fn unsubscribe_hub(&mut self, filter: &TopicFilter, now: Instant) {
        for shard in self.shards_of(filter) {
            self.request(shard, Op::Unhear { filter: filter.clone() }, OnAnswer::Silent, now);
        }
    }

    /// Removes a clean session's subscription to `filter`. The UNSUBACK must wait until the
    /// messages already in the gateway's hub queue are delivered. Only the answer to a subscribe
    /// request (`Op::Hear`) reports where that queue ends, so the gateway subscribes to the filter
    /// once more before it unsubscribes.
    pub(super) fn begin_hub_unsubscribe(&mut self, gather: u64, filter: &TopicFilter, now: Instant) {
        for shard in self.shards_of(filter) {
            self.next_tag += 1;
            let op = Op::Hear { filter: filter.clone(), retained: false, tag: self.next_tag };
            self.request(shard, op, OnAnswer::Part { gather, part: GatherPart::HubPosition }, now);
        }
        // The shard reference-counts filters, so unsubscribe twice: once for the extra subscribe
        // request above, and once for the client's subscription.
        self.unsubscribe_hub(filter, now);
        self.unsubscribe_hub(filter, now);
    }

    /// Handles the shard's confirmation of a clean session's subscription. `filter` takes effect at
    /// `start`: a position of the hub queue, with the subscription's tag.
    pub(super) fn on_hub_subscribed(
        &mut self,
        conn: ConnId,
        shard: ShardId,
        filter: TopicFilter,
        start: (Position, u64),
        gateway: &mut Gateway,
        out: &mut Frames,
    ) {
        self.stream(shard).consume_hub_queue(shard, start.0, start.1, out);
        // Activate the subscription at once for messages that bypass the gateway's queue. For queued
        // messages, it becomes active when delivery reaches `start`.
        gateway.hub_activate(conn, &filter, shard, DeliveryPath::Passing);
        self.stream(shard).beginning.insert(start, (conn, filter));
        self.advance_hub_subscriptions(shard, gateway);
    }

    /// Activates the pending subscriptions and completes the pending UNSUBSCRIBEs of clean
    /// sessions, once delivery has reached the queue position at which each takes effect.
    pub(super) fn advance_hub_subscriptions(&mut self, shard: ShardId, gateway: &mut Gateway) {
        let Some(next) = self.stream(shard).hub_next else { return };
        self.stream(shard).activate_hub_subscriptions(shard, next, gateway);
        self.complete_retained_batches(shard, gateway);
        let RequestStream { tags, tags_end, ending, cursors, .. } = self.stream(shard);
        for (_, tag) in tags_end.extract_if(reached(next), |_| true) {
            if !cursors.contains_key(&tag) {
                tags.remove(&tag);
            }
        }
        let ended: Vec<_> = ending.extract_if(reached(next), |_, _| true).collect();
        for ((_, number), parts) in ended {
            if let Some(gather) = self.gathers.get_mut(number) {
                (0..parts).for_each(|_| gather.answered());
            }
            let committed = self.at_once();
            self.finish_gather(number, committed, gateway);
        }
        self.repeat_deferred_subscriptions(shard, gateway.now());
    }

    /// Defers a subscription whose retained messages did not fit into the gateway's queue at the shard. It is
    /// retried once that queue is consumed up to `tail`.
    pub(super) fn defer_hub_subscription(
        &mut self,
        shard: ShardId,
        subscription: DeferredSubscription,
        tail: Position,
        now: Instant,
    ) {
        let deferred = &mut self.stream(shard).deferred;
        deferred.on_answer(subscription.tag, tail);
        deferred.push(subscription);
        self.repeat_deferred_subscriptions(shard, now);
    }

    fn repeat_deferred_subscriptions(&mut self, shard: ShardId, now: Instant) {
        let stream = self.stream(shard);
        let Some(next) = stream.hub_next else { return };
        for DeferredSubscription { gather, filter, tag, .. } in stream.deferred.take_batch(next) {
            self.stream(shard).report_hub_progress(now);
            let conn = self.stream(shard).tags.get(&tag).map(|subscriber| subscriber.conn);
            let retained = conn.is_some_and(|conn| self.clients.contains_key(&conn));
            let op = Op::Hear { filter: filter.clone(), retained, tag };
            let part = GatherPart::HubSubscribe { filter: filter.clone(), tag };
            self.request(shard, op, OnAnswer::Part { gather, part }, now);
            // The shard reference-counts filters and has counted the first attempt, so undo the second.
            self.request(shard, Op::Unhear { filter }, OnAnswer::Silent, now);
        }
    }

    /// Delivers hub queue items to clean sessions.
    pub(crate) fn on_hub_push(
        &mut self,
        shard: ShardId,
        from: GatewayId,
        first: Position,
        items: Vec<HubItem>,
        gateway: &mut Gateway,
    ) {
        let now = gateway.now();
        let stream = self.stream(shard);
        let (same, Some(mut next)) = (stream.gateway == from, stream.hub_next) else { return };
        if !same {
            return;
        }
        for (position, item) in (first.0..).map(Position).zip(items) {
            if position != next {
                continue;
            }
            self.stream(shard).activate_hub_subscriptions(shard, position, gateway);
            next = next.next();
            let Some(message) = item.message else { continue };
            match item.tag {
                None => drop(gateway.deliver_from_shard(shard, DeliveryPath::Queued, &message, true)),
                Some(tag) => {
                    if let Some(Tag { conn, qos, no_local, subscription_id }) =
                        self.stream(shard).tags.get(&tag).copied()
                        && !(no_local && gateway.conns.is_publisher_of(conn, &message))
                    {
                        gateway.deliver_retained(conn, &message, qos, subscription_id);
                    }
                }
            }
        }
        self.stream(shard).hub_next = Some(next);
        self.advance_hub_subscriptions(shard, gateway);
        let stream = self.stream(shard);
        let step = threshold!(HubQueueMessages, 4 * HUB_PROGRESS_STEP) / 4;
        if next.0 - stream.hub_reported.0 >= step || buggify!(EarlyHubProgress) {
            stream.report_hub_progress(now);
        }
    }
}

/// The range of all keys whose hub queue position is at most `next`.
fn reached(next: Position) -> RangeToInclusive<(Position, u64)> {
    ..=(next, u64::MAX)
}

impl RequestStream {
    /// Asks the shard's leader to stream the messages for this gateway's clean sessions, starting
    /// at the next undelivered queue position.
    pub(super) fn request_hub_feed(&mut self, shard: ShardId, out: &mut Frames) {
        if let Some((next, to)) = self.hub_next.zip(self.requests.leader()) {
            out.push(OutgoingFrame { to, frame: Frame::HubFeed { shard, gateway: self.gateway, next } });
        }
    }

    /// Counts the shard's answer to a clean session's subscribe request. After a leader change,
    /// message delivery to clean sessions resumes only when all such requests are answered. Each
    /// answer gives the queue position at which a subscription starts, so resuming earlier could
    /// make a subscriber miss a message.
    pub(super) fn on_hub_subscription_answered(&mut self, shard: ShardId, out: &mut Frames) {
        if self.unanswered_subscriptions > 0 {
            self.unanswered_subscriptions -= 1;
            if self.unanswered_subscriptions == 0 {
                self.request_hub_feed(shard, out);
            }
        }
    }

    /// Starts to consume the hub queue of `shard` if this is its first subscription, and schedules the
    /// removal of the subscription's `tag` at position `from`. Both are needed even if the subscriber
    /// has disconnected, because the shard keeps every queued message until the gateway reports it.
    pub(super) fn consume_hub_queue(&mut self, shard: ShardId, from: Position, tag: u64, out: &mut Frames) {
        audit!(self.audit_hub_position(shard, from));
        self.tags_end.insert((from, tag));
        self.deferred.on_answer(tag, from);
        if self.hub_next.is_none() {
            self.hub_next = Some(Position(0));
            if self.unanswered_subscriptions == 0 {
                self.request_hub_feed(shard, out);
            }
        }
    }

    /// Activates the subscriptions that start at or before hub queue position `next`. They receive
    /// no earlier messages, except the retained messages that they requested.
    fn activate_hub_subscriptions(&mut self, shard: ShardId, next: Position, gateway: &mut Gateway) {
        for (_, (conn, filter)) in self.beginning.extract_if(reached(next), |_, _| true) {
            gateway.hub_activate(conn, &filter, shard, DeliveryPath::Queued);
            gateway.lower_retained_barrier(conn, shard);
        }
    }
}
