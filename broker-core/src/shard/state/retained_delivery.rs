//! Moves retained messages from [cursors](crate::shard::retained_cursors) into session queues and hub queues.

use super::context::ShardContext;
use super::topics::Topics;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Incarnation, Offset, Position};
use crate::codec::packet::QoS;
use crate::event::DropReason;
use crate::message::{self, Message};
use crate::shard::hub::{HubEntry, HubQueue};
use crate::shard::participant::Recipient;
use crate::shard::request_id::{Attachment, GatewayId};
use crate::shard::retained_cursors::Reader;
use crate::shard::retained_op::RetainedOp;
use crate::shard::session::Subscription;
use crate::shard::verdict::{Effect, Verdict};
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

impl Topics {
    /// Returns the retained messages that a session's new subscription gets at once. If there are too many,
    /// opens a cursor and returns none.
    pub(super) fn retained_for_session(
        &mut self,
        session: Incarnation,
        filter: &TopicFilter,
        subscription: Subscription,
        context: &ShardContext,
        effects: &mut Vec<Effect>,
    ) -> Vec<Offset> {
        // Federated peers and bridges are few, and rely on the retained messages being queued at the SUBACK.
        let client_id = &self.participants.by_session()[&session].client_id;
        let is_internal = message::is_node(client_id) || client_id.starts_with(message::BRIDGE_ID_PREFIX);
        if context.level < FeatureLevel::RETAINED_CURSORS || is_internal {
            return self.retained.matching(filter);
        }
        let (reader, is_reading) = (Reader::Session(session), self.cursors.end(session).is_some());
        let source = self.retained.source(&self.messages, context.placement);
        match source.single_batch(filter) {
            Some(offsets) if !is_reading => return offsets,
            // Queue QoS 0 too. Otherwise the gateway would hold it back, and newer messages could pass it.
            Some(offsets) => self.queue_retained(reader, Some(subscription), &offsets, context, effects),
            None => {
                self.cursors.open(reader, filter, Some(subscription), source);
                if !is_reading {
                    self.queue_batch(reader, context, effects);
                    self.announce_retained(session, effects);
                }
            }
        }
        Vec::new()
    }

    /// Returns the retained messages of a clean session's new subscription, or opens a cursor and returns
    /// `None`.
    pub(super) fn retained_for_hub(
        &mut self,
        gateway: GatewayId,
        tag: u64,
        filter: &TopicFilter,
        context: &ShardContext,
        effects: &mut Vec<Effect>,
    ) -> Option<Vec<Offset>> {
        if context.level < FeatureLevel::RETAINED_CURSORS {
            return Some(self.retained.matching(filter));
        }
        let source = self.retained.source(&self.messages, context.placement);
        let offsets = source.single_batch(filter);
        let count = offsets.as_ref().map_or(u64::MAX, |offsets| offsets.len() as u64);
        let has_capacity = self.hubs.by_gateway()[&gateway].admits_retained(count);
        // Cursors can keep a hub queue busy for a long time, so no SUBACK waits for them.
        if offsets.is_some() && (has_capacity || self.cursors.is_empty()) {
            return offsets;
        }
        self.cursors.open(Reader::Clean(gateway, tag), filter, None, source);
        if has_capacity {
            self.queue_batch(Reader::Clean(gateway, tag), context, effects);
        }
        None
    }

    pub(super) fn apply_retained_op(
        &mut self,
        gateway: GatewayId,
        op: RetainedOp,
        context: &ShardContext,
        effects: &mut Vec<Effect>,
    ) -> Verdict {
        let (reader, end, is_last) = match op {
            RetainedOp::Fetch { session, sent } => {
                let reader = Reader::Session(session.incarnation);
                self.queue_batch(reader, context, effects);
                // Until the last batch is sent, a new connection must also learn to hold back QoS 0.
                let end = self.cursors.end(session.incarnation).unwrap_or(sent);
                (reader, end, !self.cursors.has_cursor(reader) && sent >= end)
            }
            RetainedOp::FetchClean { tag } => {
                let reader = Reader::Clean(gateway, tag);
                self.queue_batch(reader, context, effects);
                (reader, self.hub_tail(gateway), !self.cursors.has_cursor(reader))
            }
            RetainedOp::CloseClean { tag } => (Reader::Clean(gateway, tag), self.hub_tail(gateway), true),
        };
        if is_last {
            self.cursors.remove(reader);
        }
        Verdict::RetainedBatch { end, is_last }
    }

    /// Tells the session's connection if retained messages remain to be sent.
    pub(super) fn announce_retained(&self, incarnation: Incarnation, effects: &mut Vec<Effect>) {
        if let Some(end) = self.cursors.end(incarnation)
            && let Some(bound) = self.participants.get(incarnation).and_then(|participant| participant.bound)
        {
            let session = Attachment { incarnation, epoch: bound.epoch };
            effects.push(Effect::RetainedPending { session, gateway: bound.gateway, end });
        }
    }

    /// Records a delivery that a restore or a migration has queued. If it is a retained message with QoS 0,
    /// newer messages that bypass the queue must wait for it.
    pub(super) fn on_imported(
        &mut self,
        session: Incarnation,
        message: &Message,
        (qos, retain): (QoS, bool),
        level: FeatureLevel,
    ) {
        if level >= FeatureLevel::RETAINED_CURSORS
            && retain
            && qos == QoS::AtMostOnce
            && !message.queues_qos0()
        {
            self.cursors.set_end(session, self.participants.by_session()[&session].queue.tail());
        }
    }

    /// Queues the retained message of `topic` for the cursors that have not reached it. Call this before a
    /// newer message of the topic is retained or queued.
    pub(super) fn queue_retained_early(
        &mut self,
        topic: &TopicName,
        context: &ShardContext,
        effects: &mut Vec<Effect>,
    ) {
        if !self.cursors.is_empty()
            && let Some(&offset) = self.retained.by_topic().get(topic)
        {
            for (reader, subscription) in self.cursors.take_early(topic, offset) {
                self.queue_retained(reader, subscription, &[offset], context, effects);
            }
        }
    }

    /// Whether a cursor has yet to deliver the retained message of `topic`.
    pub(super) fn is_retained_pending(&self, topic: &TopicName) -> bool {
        let is_pending = |offset: &Offset| !self.cursors.pending(topic, *offset).is_empty();
        !self.cursors.is_empty() && self.retained.by_topic().get(topic).is_some_and(is_pending)
    }

    /// The retained message of `topic`, to pass to [`Topics::on_retained_changed`] after a change.
    /// `None` at a level without cursors.
    pub(super) fn retained_of(
        &self,
        topic: &TopicName,
        level: FeatureLevel,
    ) -> Option<(Offset, Rc<Message>)> {
        if level < FeatureLevel::RETAINED_CURSORS {
            return None;
        }
        self.retained.by_topic().get(topic).map(|offset| (*offset, self.messages.get(*offset).clone()))
    }

    /// Reports the removal of the retained message `previous`, unless it has stayed.
    pub(super) fn on_retained_changed(
        &mut self,
        previous: Option<(Offset, Rc<Message>)>,
        effects: &mut Vec<Effect>,
    ) {
        if let Some((offset, message)) = previous
            && self.retained.by_topic().get(&message.topic) != Some(&offset)
        {
            self.cursors.forget(offset);
            effects.push(Effect::RetainedRemoved { offset, message });
        }
    }

    /// Removes an expired retained message. One drop is recorded for all cursors that miss it.
    pub(super) fn expire_retained(
        &mut self,
        topic: &TopicName,
        offset: Offset,
        context: &mut ShardContext,
        effects: &mut Vec<Effect>,
    ) {
        let previous = self.retained_of(topic, context.level).filter(|(current, _)| *current == offset);
        if let Some((_, message)) = previous.clone().filter(|_| self.is_retained_pending(topic)) {
            effects.push(Effect::Dropped { client_id: None, message, reason: DropReason::Expired });
        }
        self.retained.expire(topic, offset, &mut self.messages, &mut context.deadlines);
        self.on_retained_changed(previous, effects);
    }

    fn queue_batch(&mut self, reader: Reader, context: &ShardContext, effects: &mut Vec<Effect>) {
        let messages_max = match reader {
            // Leave most of a small queue to live messages.
            Reader::Session(_) => (context.limits.queue_messages_max as usize / 4).max(1),
            Reader::Clean(..) => usize::MAX,
        };
        let source = self.retained.source(&self.messages, context.placement);
        let (offsets, subscription) = self.cursors.next_batch(reader, messages_max, source);
        self.queue_retained(reader, subscription, &offsets, context, effects);
    }

    fn queue_retained(
        &mut self,
        reader: Reader,
        subscription: Option<Subscription>,
        offsets: &[Offset],
        context: &ShardContext,
        effects: &mut Vec<Effect>,
    ) {
        match (reader, subscription) {
            (Reader::Clean(gateway, tag), _) => {
                for &offset in offsets {
                    let entry = HubEntry { offset, tag: Some(tag) };
                    self.hubs.enqueue(gateway, entry, None, &mut self.messages, None, effects);
                }
            }
            (Reader::Session(session), Some(subscription)) => {
                let limits = self.retained.with_room_for_all(&context.limits);
                for &offset in offsets {
                    let message = self.messages.get(offset);
                    // [MQTT-3.8.3-3, MQTT-3.3.1-8]
                    if !self.participants.excludes(session, &subscription, message) {
                        let recipient =
                            Recipient { retain: true, ..Recipient::new(message, session, &subscription) };
                        let recipient = self.mark_if_denied(recipient, offset);
                        self.participants.enqueue(recipient, offset, &mut self.messages, &limits, effects);
                    }
                }
                self.cursors.set_end(session, self.participants.by_session()[&session].queue.tail());
            }
            (Reader::Session(_), None) => {}
        }
    }

    fn hub_tail(&self, gateway: GatewayId) -> Position {
        self.hubs.by_gateway().get(&gateway).map(HubQueue::tail).unwrap_or_default()
    }

    /// Whether the queue of each reader exists.
    pub(super) fn has_queues_of_readers(&self) -> bool {
        self.cursors.readers().all(|reader| match reader {
            Reader::Session(session) => self.participants.get(session).is_some(),
            Reader::Clean(gateway, _) => self.hubs.by_gateway().contains_key(&gateway),
        })
    }
}
