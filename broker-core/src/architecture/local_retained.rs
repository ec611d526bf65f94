//! Delivers retained messages to the clean sessions of a single-shard node. Their subscriptions are not in
//! the log, so their [cursors](crate::shard::retained_cursors) are kept here and not in the shard's state.

use super::SHARD;
use crate::base::ids::{ConnId, Offset, QueuePos};
use crate::event::DropReason;
use crate::gateway::Gateway;
use crate::gateway::outbound::deliver::drop_event;
use crate::gateway::outbound::retained_barrier::CleanSessionCursor;
use crate::message::Message;
use crate::shard::retained_cursors::{DestinationQueue, RetainedCursors};
use crate::shard::session::Subscription;
use crate::shard::{GatewayId, ShardState, SideEffect};
use crate::topic::{TopicFilter, TopicName};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The retained cursors of the connected clean sessions.
#[derive(Debug, Default)]
pub(super) struct LocalRetainedCursors {
    cursors: RetainedCursors,
    subscribers: BTreeMap<DestinationQueue, RetainedSubscriber>,
    last_tag: u64,
}

#[derive(Clone, Copy, Debug)]
struct RetainedSubscriber {
    conn: ConnId,
    subscription: Subscription,
}

impl LocalRetainedCursors {
    /// Delivers the first batch of a new subscription, and opens a cursor if more follow.
    pub(super) fn subscribe(
        &mut self,
        conn: ConnId,
        filter: TopicFilter,
        subscription: Subscription,
        state: &ShardState,
        gateway: &mut Gateway,
    ) {
        let (subscriber, now) = (RetainedSubscriber { conn, subscription }, gateway.wall());
        // Federated peers and bridges get all messages at once, as their durable sessions do.
        if !gateway.conns.is_client(conn) {
            return state.retained(&filter, now, |message| subscriber.deliver(message, gateway));
        }
        if let Some(offsets) = state.retained_source().single_batch(&filter) {
            let messages = offsets.into_iter().map(|offset| state.message(offset));
            return messages.filter(|it| !it.is_expired(now)).for_each(|it| subscriber.deliver(it, gateway));
        }
        self.last_tag += 1;
        let (tag, options) = (self.last_tag, (subscription.options.qos, subscription.options.no_local));
        self.cursors.open(reader(tag), &filter, None, state.retained_source());
        self.subscribers.insert(reader(tag), subscriber);
        gateway.open_clean_cursor(conn, SHARD, CleanSessionCursor { tag, filter, options });
        self.fetch(tag, state, gateway);
    }

    /// Delivers the next batch of the cursor `tag`.
    pub(super) fn fetch(&mut self, tag: u64, state: &ShardState, gateway: &mut Gateway) {
        let Some(subscriber) = self.subscribers.get(&reader(tag)) else { return };
        for offset in self.cursors.next_batch(reader(tag), usize::MAX, state.retained_source()).0 {
            subscriber.deliver(state.message(offset), gateway);
        }
        if self.cursors.has_cursor(reader(tag)) {
            gateway.on_retained_batch(subscriber.conn, SHARD, Some(tag), QueuePos(0), false);
        } else {
            self.close(tag, gateway);
        }
    }

    pub(super) fn close(&mut self, tag: u64, gateway: &mut Gateway) {
        self.cursors.remove(reader(tag));
        if let Some(subscriber) = self.subscribers.remove(&reader(tag)) {
            gateway.on_retained_batch(subscriber.conn, SHARD, Some(tag), QueuePos(0), true);
        }
    }

    /// Delivers the pending retained messages that an entry has removed, or that its messages would overtake.
    /// Call this before the entry's `effects` are dispatched.
    pub(super) fn on_applied(&mut self, effects: &[SideEffect], state: &ShardState, gateway: &mut Gateway) {
        if self.cursors.is_empty() {
            return;
        }
        for effect in effects {
            match effect {
                SideEffect::RetainedRemoved { offset, message } => {
                    self.deliver_early(*offset, message, state, gateway);
                    self.cursors.forget(*offset);
                }
                SideEffect::Live { message, .. } => self.before_publish(&message.topic, state, gateway),
                _ => {}
            }
        }
    }

    /// Delivers the retained message of `topic` to the cursors that have not reached it.
    pub(super) fn before_publish(&mut self, topic: &TopicName, state: &ShardState, gateway: &mut Gateway) {
        if !self.cursors.is_empty()
            && let Some(offset) = state.retained_source().get(topic)
        {
            self.deliver_early(offset, state.message(offset), state, gateway);
        }
    }

    fn deliver_early(
        &mut self,
        offset: Offset,
        message: &Rc<Message>,
        state: &ShardState,
        gateway: &mut Gateway,
    ) {
        let pending = self.cursors.take_early(&message.topic, offset);
        if !pending.is_empty() && message.is_expired(state.time()) {
            return gateway.event(drop_event(None, message, DropReason::Expired));
        }
        for (reader, _) in pending {
            self.subscribers[&reader].deliver(message, gateway);
        }
    }
}

impl RetainedSubscriber {
    fn deliver(&self, message: &Rc<Message>, gateway: &mut Gateway) {
        let Subscription { options, id } = self.subscription;
        // [MQTT-3.8.3-3]
        if !(options.no_local && gateway.conns.is_publisher_of(self.conn, message)) {
            gateway.deliver_retained(self.conn, message, options.qos, id);
        }
    }
}

fn reader(tag: u64) -> DestinationQueue {
    DestinationQueue::Clean(GatewayId::default(), tag)
}
