//! Keeps the messages of a new subscription from overtaking its SUBACK.
//!
//! In a cluster, one shard may deliver while the SUBACK still waits for another. MQTT allows that, but small
//! clients discard such messages. The barrier selects messages by topic, so each topic keeps its order, and
//! other topics do not wait.

use super::BARRIER_TIMEOUT;
use super::barrier_state::SubackBarrier;
use super::delivery_queues::{DeliveryOptions, LiveMessage};
use crate::gateway::client::ClientHandle;
use crate::message::Message;
use crate::probe::ProbeEvent;
use crate::topic::TopicFilter;
use crate::topic::trie::SubscriptionTrie;

/// The maximum bytes of messages that all connections of a node may hold back until a SUBACK.
const NODE_BYTES_MAX: u64 = 128 << 20;

impl ClientHandle<'_> {
    /// Holds the messages that match `filters` until the connection's next SUBACK.
    pub(crate) fn raise_suback_barrier<'f>(&mut self, filters: impl Iterator<Item = &'f TopicFilter>) {
        let is_client = self.conn.is_client();
        let Some(connected) = self.conn.connected_mut().filter(|_| is_client) else { return };
        let has_older_subscriptions = !connected.subscriptions.is_empty() || connected.cursors.has_queues();
        let mut barrier = SubackBarrier {
            filters: SubscriptionTrie::new(),
            has_older_subscriptions,
            deadline: None,
            deliveries: Vec::new(),
            live: 0,
            bytes: 0,
            node_bytes: self.shared.suback_barrier_bytes.clone(),
        };
        for filter in filters {
            barrier.filters.insert(filter, (), ());
        }
        connected.cold.suback_barrier = Some(Box::new(barrier));
    }

    /// Whether `message` must wait for a SUBACK.
    #[inline]
    pub(super) fn awaits_suback(&self, message: &Message) -> bool {
        let barrier = self.conn.connected().and_then(|connected| connected.cold.suback_barrier.as_ref());
        barrier.is_some_and(|barrier| {
            let mut matches = false;
            barrier.filters.for_each_match(&message.topic, |(), ()| matches = true);
            matches
        })
    }

    /// Holds a message that [awaits a SUBACK](ClientHandle::awaits_suback).
    pub(super) fn hold_for_suback(&mut self, live: &mut LiveMessage<'_>, options: DeliveryOptions<'_>) {
        probe!(ProbeEvent::buffered(self.id, live.message(), "SUBACK barrier"));
        let limits = self.limits;
        let barrier = self.connected().cold.suback_barrier.as_mut().expect("the barrier is up");
        barrier.deliveries.push(live.delivery(options));
        barrier.live += u32::from(!options.retain);
        let bytes = live.message().size() + size_of::<Message>() as u64;
        barrier.bytes += bytes;
        barrier.node_bytes.update(|sum| sum + bytes);
        // At the queue limits, send the held messages before the SUBACK rather than drop any. Retained
        // messages are exempt from the count limit, because a standalone node also queues them all at once.
        let bytes_max = limits.queue_bytes_max.saturating_add(limits.outbox_bytes_max.into());
        let is_full = barrier.live >= limits.queue_messages_max || barrier.bytes >= bytes_max;
        if is_full || barrier.node_bytes.get() >= NODE_BYTES_MAX {
            self.lower_suback_barrier();
        }
    }

    /// Starts the timeout for holding messages, if the client has older subscriptions. A SUBACK that waits
    /// for a shard without a quorum must not block their messages indefinitely.
    pub(super) fn start_suback_timeout(&mut self) {
        let deadline = self.shared.turn.now + BARRIER_TIMEOUT;
        let barrier = self.connected().cold.suback_barrier.as_mut().expect("the barrier is up");
        if barrier.has_older_subscriptions && barrier.deadline.is_none() {
            barrier.deadline = Some(deadline);
            self.shared.barrier_deadlines.push_back((deadline, self.id));
        }
    }

    /// Sends the messages that waited for the SUBACK that was just sent. Later responses then wait for the
    /// remaining retained messages.
    pub(in crate::gateway) fn on_suback_sent(&mut self) {
        if self.conn.connected().is_some_and(|connected| connected.cold.suback_barrier.is_some()) {
            self.lower_suback_barrier();
            self.raise_response_barrier();
        }
    }

    pub(super) fn expire_suback_barrier(&mut self) {
        let barrier = self.conn.connected().and_then(|connected| connected.cold.suback_barrier.as_ref());
        if barrier.and_then(|barrier| barrier.deadline).is_some_and(|at| at <= self.shared.turn.now) {
            self.lower_suback_barrier();
        }
    }

    fn lower_suback_barrier(&mut self) {
        let Some(mut barrier) = self.connected().cold.suback_barrier.take() else { return };
        for delivery in std::mem::take(&mut barrier.deliveries) {
            self.deliver(&mut LiveMessage::owned(&delivery.message), delivery.options());
        }
        self.schedule_delivery();
    }
}
