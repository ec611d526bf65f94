//! Moves retained messages from [cursors](crate::shard::retained_cursors) into session queues and
//! clean-session queues.

use super::context::ShardContext;
use super::topics::TopicState;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Offset, QueuePos, SessionId};
use crate::codec::packet::QoS;
use crate::event::DropReason;
use crate::message::{self, Message};
use crate::shard::apply_result::{ApplyResult, SideEffect};
use crate::shard::clean_queue::{CleanQueueEntry, CleanSessionQueue};
use crate::shard::request_id::{FencingToken, GatewayId};
use crate::shard::retained_cursors::DestinationQueue;
use crate::shard::retained_op::RetainedOp;
use crate::shard::session::Subscription;
use crate::shard::session_state::Recipient;
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

impl TopicState {
    /// Returns the retained messages that a session's new subscription gets at once. If there are too many,
    /// opens a cursor and returns none.
    pub(super) fn retained_for_session(
        &mut self,
        session: SessionId,
        filter: &TopicFilter,
        subscription: Subscription,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) -> Vec<Offset> {
        // Federated peers and bridges are few, and rely on the retained messages being queued at the SUBACK.
        let client_id = &self.session_states.by_session()[&session].client_id;
        let is_internal = message::is_node(client_id) || client_id.starts_with(message::BRIDGE_ID_PREFIX);
        if context.level < FeatureLevel::RETAINED_CURSORS || is_internal {
            return self.retained.matching(filter);
        }
        let (reader, is_reading) = (DestinationQueue::Session(session), self.cursors.end(session).is_some());
        let source = self.retained.source(&self.messages, context.placement, context.level);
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
    pub(super) fn retained_for_clean_queue(
        &mut self,
        gateway: GatewayId,
        tag: u64,
        filter: &TopicFilter,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) -> Option<Vec<Offset>> {
        if context.level < FeatureLevel::RETAINED_CURSORS {
            return Some(self.retained.matching(filter));
        }
        let source = self.retained.source(&self.messages, context.placement, context.level);
        let offsets = source.single_batch(filter);
        let count = offsets.as_ref().map_or(u64::MAX, |offsets| offsets.len() as u64);
        let has_capacity = self.clean_queues.by_gateway()[&gateway].admits_retained(count);
        // Cursors can keep a clean-session queue busy for a long time, so no SUBACK waits for them.
        if offsets.is_some() && (has_capacity || self.cursors.is_empty()) {
            return offsets;
        }
        self.cursors.open(DestinationQueue::Clean(gateway, tag), filter, None, source);
        if has_capacity {
            self.queue_batch(DestinationQueue::Clean(gateway, tag), context, effects);
        }
        None
    }

    pub(super) fn apply_retained_op(
        &mut self,
        gateway: GatewayId,
        op: RetainedOp,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) -> ApplyResult {
        let (reader, end, is_last) = match op {
            RetainedOp::Fetch { session, sent } => {
                let reader = DestinationQueue::Session(session.session_id);
                self.queue_batch(reader, context, effects);
                // Until the last batch is sent, a new connection must also learn to hold back QoS 0.
                let end = self.cursors.end(session.session_id).unwrap_or(sent);
                (reader, end, !self.cursors.has_cursor(reader) && sent >= end)
            }
            RetainedOp::FetchClean { tag } => {
                let reader = DestinationQueue::Clean(gateway, tag);
                self.queue_batch(reader, context, effects);
                (reader, self.clean_tail(gateway), !self.cursors.has_cursor(reader))
            }
            RetainedOp::CloseClean { tag } => {
                (DestinationQueue::Clean(gateway, tag), self.clean_tail(gateway), true)
            }
        };
        if is_last {
            self.cursors.remove(reader);
        }
        ApplyResult::RetainedBatch { end, is_last }
    }

    /// Tells the session's connection if retained messages remain to be sent.
    pub(super) fn announce_retained(&self, session_id: SessionId, effects: &mut Vec<SideEffect>) {
        if let Some(end) = self.cursors.end(session_id)
            && let Some(bound) =
                self.session_states.get(session_id).and_then(|session_state| session_state.bound)
        {
            let session = FencingToken { session_id, epoch: bound.epoch };
            effects.push(SideEffect::RetainedPending { session, gateway: bound.gateway, end });
        }
    }

    /// Records a delivery that a restore or a migration has queued. If it is a retained message with QoS 0,
    /// newer messages that bypass the queue must wait for it.
    pub(super) fn on_imported(
        &mut self,
        session: SessionId,
        message: &Message,
        (qos, retain): (QoS, bool),
        level: FeatureLevel,
    ) {
        if level >= FeatureLevel::RETAINED_CURSORS
            && retain
            && qos == QoS::AtMostOnce
            && !message.queues_qos0()
        {
            self.cursors.set_end(session, self.session_states.by_session()[&session].queue.tail());
        }
    }

    /// Queues the retained message of `topic` for the cursors that have not reached it. Call this before a
    /// newer message of the topic is retained or queued.
    pub(super) fn queue_retained_early(
        &mut self,
        topic: &TopicName,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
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

    /// The retained message of `topic`, to pass to [`TopicState::on_retained_changed`] after a change.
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
        effects: &mut Vec<SideEffect>,
    ) {
        if let Some((offset, message)) = previous
            && self.retained.by_topic().get(&message.topic) != Some(&offset)
        {
            self.cursors.forget(offset);
            effects.push(SideEffect::RetainedRemoved { offset, message });
        }
    }

    /// Removes an expired retained message. One drop is recorded for all cursors that miss it.
    pub(super) fn expire_retained(
        &mut self,
        topic: &TopicName,
        offset: Offset,
        context: &mut ShardContext,
        effects: &mut Vec<SideEffect>,
    ) {
        let previous = self.retained_of(topic, context.level).filter(|(current, _)| *current == offset);
        if let Some((_, message)) = previous.clone().filter(|_| self.is_retained_pending(topic)) {
            effects.push(SideEffect::Dropped { client_id: None, message, reason: DropReason::Expired });
        }
        self.retained.expire(topic, offset, &mut self.messages, &mut context.deadlines);
        self.on_retained_changed(previous, effects);
    }

    fn queue_batch(
        &mut self,
        reader: DestinationQueue,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) {
        let messages_max = match reader {
            // Leave most of a small queue to live messages.
            DestinationQueue::Session(_) => (context.limits.queue_messages_max as usize / 4).max(1),
            DestinationQueue::Clean(..) => usize::MAX,
        };
        let source = self.retained.source(&self.messages, context.placement, context.level);
        let (offsets, subscription) = self.cursors.next_batch(reader, messages_max, source);
        self.queue_retained(reader, subscription, &offsets, context, effects);
    }

    fn queue_retained(
        &mut self,
        reader: DestinationQueue,
        subscription: Option<Subscription>,
        offsets: &[Offset],
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) {
        match (reader, subscription) {
            (DestinationQueue::Clean(gateway, tag), _) => {
                for &offset in offsets {
                    let entry = CleanQueueEntry { offset, tag: Some(tag) };
                    self.clean_queues.enqueue(gateway, entry, None, &mut self.messages, None, effects);
                }
            }
            (DestinationQueue::Session(session), Some(subscription)) => {
                let limits = self.retained.with_room_for_all(&context.limits);
                for &offset in offsets {
                    let message = self.messages.get(offset);
                    // [MQTT-3.8.3-3, MQTT-3.3.1-8]
                    if !self.session_states.excludes(session, &subscription, message) {
                        let recipient =
                            Recipient { retain: true, ..Recipient::new(message, session, &subscription) };
                        let recipient = self.mark_if_denied(recipient, offset);
                        self.session_states.enqueue(recipient, offset, &mut self.messages, &limits, effects);
                    }
                }
                self.cursors.set_end(session, self.session_states.by_session()[&session].queue.tail());
            }
            (DestinationQueue::Session(_), None) => {}
        }
    }

    fn clean_tail(&self, gateway: GatewayId) -> QueuePos {
        self.clean_queues.by_gateway().get(&gateway).map(CleanSessionQueue::tail).unwrap_or_default()
    }

    /// Whether the queue of each reader exists.
    pub(super) fn has_queues_of_readers(&self) -> bool {
        self.cursors.readers().all(|reader| match reader {
            DestinationQueue::Session(session) => self.session_states.get(session).is_some(),
            DestinationQueue::Clean(gateway, _) => self.clean_queues.by_gateway().contains_key(&gateway),
        })
    }
}
