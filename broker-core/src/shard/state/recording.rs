//! Queues the messages of [recording subscriptions](crate::message::recording), and the notices of their gaps.

use super::ShardState;
use super::context::ShardContext;
use super::topics::TopicState;
use crate::base::backlog_policy::Overflow;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ARCHIVE_ID_PREFIX, ARCHIVE_STOPPED_PREFIX, Offset, SessionId, is_archive};
use crate::codec::QoS;
use crate::membership::settings::Settings;
use crate::message::Message;
use crate::message::annotation::ArrivalStamp;
use crate::message::recording::{RECORDING_ID, RecordingGap, barrier_marker};
use crate::shard::apply_result::SideEffect;
use crate::shard::queue::QueuedMessage;
use crate::shard::session_state::{Recipient, overflow};
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

impl ShardState {
    /// Whether a recording subscription matches `topic`, so that even QoS 0 must go through the log.
    pub(crate) fn is_recorded(&self, topic: &TopicName) -> bool {
        let session_states = &self.topics.session_states;
        !session_states.recordings.is_empty()
            && self.level() >= FeatureLevel::RECORDING
            && session_states.any_route(topic, |_, subscription| subscription.is_recording())
    }

    /// The filters of the recording subscriptions, with repeats.
    pub(crate) fn recorded_filters(&self) -> impl Iterator<Item = &TopicFilter> {
        self.topics.session_states.recordings.iter().map(|(_, filter)| filter)
    }

    /// The disconnected clients with a recording subscription, once for each filter. Of the shards in which a
    /// filter can match, the first lists it.
    pub(crate) fn absent_recorders(&self) -> impl Iterator<Item = &str> {
        self.topics.session_states.recordings.iter().filter_map(|(session, filter)| {
            let session_state =
                self.session_state(session).filter(|it| it.bound.is_none() && !is_archive(&it.client_id))?;
            let is_listed = self.context.shards_of(filter).iter().next() == Some(self.context.shard);
            is_listed.then_some(&*session_state.client_id)
        })
    }

    /// The queues of the archive's sessions that have a subscription in this shard, each with its number of
    /// messages and bytes.
    pub(crate) fn archive_queues(&self) -> impl Iterator<Item = (&str, (u32, u64))> {
        let queues = self.topics.session_states.recordings.sessions().filter_map(|it| self.session_state(it));
        queues.filter(|it| is_archive(&it.client_id)).map(|it| (&*it.client_id, it.queue.backlog()))
    }

    /// The sessions of the archive's copies that `settings` list as stopped. Only the default overflow policy lets
    /// them refuse publishes.
    pub(crate) fn stopped_archives(&self, settings: &Settings) -> Vec<SessionId> {
        if !overflow::has_policy(&self.topics.messages, Overflow::RefuseIfAllFull) {
            return Vec::new();
        }
        let is_stopped = |session: &SessionId| {
            let node =
                self.session_state(*session).and_then(|it| it.client_id.strip_prefix(ARCHIVE_ID_PREFIX));
            node.is_some_and(|node| settings.get(&format!("{ARCHIVE_STOPPED_PREFIX}{node}")).is_some())
        };
        self.topics.session_states.recordings.sessions().filter(is_stopped).collect()
    }

    /// Whether the queue of a copy of the archive counts as full.
    pub(crate) fn has_full_archive(&self) -> bool {
        let (session_states, messages) = (&self.topics.session_states, &self.topics.messages);
        !session_states.full_sessions.is_empty()
            && session_states
                .recordings
                .sessions()
                .any(|it| overflow::is_full_archive(it, session_states, messages))
    }
}

impl TopicState {
    /// Queues a message for `recipient`. If that drops messages of a recording session, records the gap.
    pub(super) fn enqueue(
        &mut self,
        recipient: Recipient,
        offset: Offset,
        context: &ShardContext,
        effects: &mut Vec<SideEffect>,
    ) {
        let session = recipient.session;
        let recipient = self.mark_if_denied(recipient, offset);
        if !self.session_states.recordings.contains(session) || context.level < FeatureLevel::RECORDING {
            self.session_states.enqueue(recipient, offset, &mut self.messages, &context.limits, effects);
            return;
        }
        // A separate list keeps these drops from being counted into an earlier effect.
        let mut own = Vec::new();
        self.session_states.enqueue(recipient, offset, &mut self.messages, &context.limits, &mut own);
        let gaps = own.iter().filter_map(|effect| match effect {
            SideEffect::Dropped { message, .. } => Some(RecordingGap::of(message.arrived_at())),
            SideEffect::BacklogDropped { count, .. } => {
                Some(RecordingGap { dropped: *count, arrivals: None })
            }
            _ => None,
        });
        let gap = gaps.reduce(RecordingGap::merge);
        effects.append(&mut own);
        if let Some(gap) = gap {
            let tail = self.session_states.by_session()[&session].queue.tail();
            self.session_states.recordings.on_dropped(session, gap, tail);
            self.report_gap_if_reached(session, effects);
        }
    }

    /// Reports a gap once the client has all the messages before it. A notice for each drop would take the space
    /// that the client frees.
    pub(super) fn report_gap_if_reached(&mut self, session: SessionId, effects: &mut Vec<SideEffect>) {
        let Some(unreported) = self.session_states.recordings.gaps.get(&session) else { return };
        if self.session_states.by_session()[&session].queue.base() >= unreported.position {
            self.report_gap(session, effects);
        }
    }

    /// Queues the notice of a connected session's gap, regardless of the queue's limits.
    pub(super) fn report_gap(&mut self, session: SessionId, effects: &mut Vec<SideEffect>) {
        if self.session_states.recordings.gaps.is_empty()
            || self.session_states.get(session).is_none_or(|session_state| session_state.bound.is_none())
        {
            return;
        }
        self.push_gap(session, effects);
    }

    /// Appends a barrier's marker to the queue of an archive's `session`, behind its unreported gap. Returns false
    /// if there is no such queue.
    pub(super) fn mark(&mut self, session: SessionId, token: u64, effects: &mut Vec<SideEffect>) -> bool {
        let has_queue = self.session_states.get(session).is_some_and(|it| is_archive(&it.client_id));
        if has_queue {
            self.push_gap(session, effects);
            self.push_notice(session, barrier_marker(token), effects);
        }
        has_queue
    }

    /// Stores a copy of `message` with the shard's time, because all copies of the archive need the same one.
    pub(super) fn append_timestamped(&mut self, message: &Message, context: &ShardContext) -> Offset {
        let mut copy = message.clone();
        let arrived_at = Some(context.clock.wall(context.time));
        copy.annotate(ArrivalStamp { arrived_at, queues_qos0: message.queues_qos0() });
        self.messages.append_as(Rc::new(copy), false)
    }

    fn push_gap(&mut self, session: SessionId, effects: &mut Vec<SideEffect>) {
        if let Some(unreported) = self.session_states.recordings.gaps.remove(&session) {
            self.push_notice(session, unreported.gap.to_notice(), effects);
        }
    }

    fn push_notice(&mut self, session: SessionId, notice: Message, effects: &mut Vec<SideEffect>) {
        let size = notice.size();
        let queued = QueuedMessage {
            offset: self.messages.append_as(Rc::new(notice), false),
            qos: QoS::AtLeastOnce,
            retain: false,
            subscription_ids: vec![RECORDING_ID],
            group: None,
        };
        self.session_states
            .get_mut(session)
            .expect("the caller has found the queue")
            .queue
            .push(queued, size);
        effects.push(SideEffect::Ready(session));
    }
}
