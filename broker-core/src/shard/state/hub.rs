//! The subscriptions and hub queues that gateways use for their clean sessions.

use super::{Effect, GatewayId, ShardState, Verdict};
use crate::base::ids::{Offset, Position};
use crate::event::DropReason;
use crate::shard::hub::{HubEntry, HubQueue};
use crate::shard::request_id::UnloggedPublishId;
use crate::topic::{TopicFilter, TopicName};

impl ShardState {
    /// Subscribes a gateway to a filter. If `retained` has a tag, the matching retained messages
    /// are queued with that tag in the same entry, so that there is no gap or overlap between them
    /// and later messages.
    pub(super) fn hear(
        &mut self,
        gateway: GatewayId,
        filter: &TopicFilter,
        retained: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Verdict {
        if self.hubs.entry(gateway).or_default().hear(filter) {
            self.hub_routes.insert(filter, gateway, ());
        }
        if retained.is_some() {
            for offset in self.retained_offsets(filter) {
                self.enqueue_for_hub(gateway, HubEntry { offset, tag: retained }, None, effects);
            }
        }
        Verdict::Hearing { from: self.hubs[&gateway].tail() }
    }

    pub(super) fn unhear(&mut self, gateway: GatewayId, filter: &TopicFilter) -> Verdict {
        let gone = self.hubs.get_mut(&gateway).is_some_and(|hub| hub.unhear(filter));
        if gone {
            self.hub_routes.remove(filter, &gateway);
        }
        Verdict::Applied
    }

    pub(super) fn heard(&mut self, gateway: GatewayId, upto: Position) -> Verdict {
        if let Some(hub) = self.hubs.get_mut(&gateway) {
            let log = &mut self.log;
            let mut position = hub.base();
            while let Some(offset) = hub.pop_below(upto, |offset| log.get(offset).size()) {
                log.release(offset);
                if !self.added.repeated.is_empty() {
                    self.added.repeated.remove(&(gateway, position));
                }
                position = position.next();
            }
        }
        Verdict::Applied
    }

    /// Removes the hub queues of this gateway and of older gateways of the same node.
    pub(super) fn remove_hubs(&mut self, lost: GatewayId) {
        for (gateway, hub) in self.hubs.extract_if(.., |gateway, _| gateway.is_covered_by(lost)) {
            for filter in hub.filters() {
                self.hub_routes.remove(filter, &gateway);
            }
            for (position, entry) in (hub.base().0..).map(Position).zip(hub.iter()) {
                self.log.release(entry.offset);
                self.added.repeated.remove(&(gateway, position));
            }
        }
    }

    /// The gateways whose clean sessions subscribe to `topic`, in ascending order.
    pub fn hearers(&self, topic: &TopicName) -> Vec<GatewayId> {
        let mut gateways = Vec::new();
        if !self.hub_routes.is_empty() {
            self.hub_routes.for_each_match(topic, |gateway, ()| gateways.push(*gateway));
            gateways.sort_unstable();
            gateways.dedup();
        }
        gateways
    }

    /// Appends a message to a gateway's hub queue. If the queue is full, the message is dropped
    /// with a recorded reason.
    fn enqueue_for_hub(
        &mut self,
        gateway: GatewayId,
        entry: HubEntry,
        passage: Option<UnloggedPublishId>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(hub) = self.hubs.get_mut(&gateway) else { return };
        let message = self.log.get(entry.offset);
        let (waiting, bytes) = hub.backlog();
        let size = message.size();
        if waiting >= u64::from(self.limits.queue_messages_max) || bytes + size > self.limits.queue_bytes_max
        {
            let message = message.clone();
            effects.push(Effect::Dropped { client_id: None, message, reason: DropReason::QueueFull });
            return;
        }
        if let Some(passage) = passage {
            self.added.repeated.insert((gateway, hub.tail()), passage);
        }
        hub.push(entry, size);
        self.log.retain(entry.offset);
        effects.push(Effect::HubReady(gateway));
    }

    /// Appends a message to the hub queues of the gateways in `hearers`.
    pub(super) fn enqueue_for_hubs(
        &mut self,
        hearers: &[GatewayId],
        offset: Offset,
        passage: Option<UnloggedPublishId>,
        effects: &mut Vec<Effect>,
    ) {
        for gateway in hearers {
            self.enqueue_for_hub(*gateway, HubEntry { offset, tag: None }, passage, effects);
        }
    }

    /// The unlogged publish ID of the message at a hub queue position, if it may already have been
    /// delivered without a log entry.
    pub fn passage(&self, gateway: GatewayId, position: Position) -> Option<UnloggedPublishId> {
        let repeated = &self.added.repeated;
        if repeated.is_empty() { None } else { repeated.get(&(gateway, position)).copied() }
    }

    /// The hub queue of a gateway's clean sessions, if it has one.
    pub fn hub(&self, gateway: GatewayId) -> Option<&HubQueue> {
        self.hubs.get(&gateway)
    }
}
