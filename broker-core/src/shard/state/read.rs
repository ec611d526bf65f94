//! Read-only access to the applied shard state.

use super::ShardState;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Offset, QueuePos, SessionId, ShardId};
use crate::base::time::{ClockOffset, WallTime};
use crate::message::Message;
use crate::shard::apply_result::{CachedResponse, SideEffect};
use crate::shard::clean_queue::CleanSessionQueue;
use crate::shard::cross_shard::CrossShardOp;
use crate::shard::entry::{FencingToken, Op};
use crate::shard::queue::{QueueSlot, QueuedMessage};
use crate::shard::request_id::{GatewayId, RequestSender, UnloggedPublishId};
use crate::shard::retained_cursors::{DestinationQueue, RetainedSource};
use crate::shard::session::SessionRecord;
use crate::shard::session::owner::{OwnerClaim, SessionOwner};
use crate::shard::session_state::SessionShardState;
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

/// The packet to send for a queue position.
#[derive(Clone, Debug)]
pub enum PendingPacket<'a> {
    /// A PUBLISH.
    Message {
        /// The delivery options.
        queued: &'a QueuedMessage,
        /// The message to deliver.
        message: &'a Rc<Message>,
        /// Whether the message may have been sent before.
        maybe_sent: bool,
    },
    /// A PUBREL.
    Release,
    /// No packet: delivery is complete.
    Done,
}

impl ShardState {
    /// The shard time as of the last applied entry.
    pub fn time(&self) -> WallTime {
        self.context.time
    }

    /// The feature level at which entries are applied.
    pub fn level(&self) -> FeatureLevel {
        self.context.level
    }

    /// The owner of a session; `None` if it was created before sessions had owners and has not been
    /// claimed since.
    pub(crate) fn owner(&self, session: SessionId) -> Option<&SessionOwner> {
        self.sessions.owner(session)
    }

    /// The owner of the session of `client_id`, if that owner prevents `claim` from attaching.
    pub(crate) fn conflicting_owner(&self, client_id: &str, claim: &OwnerClaim) -> Option<&SessionOwner> {
        self.sessions.conflicting_owner(client_id, claim)
    }

    /// The offset of the node's wall clock, as last recorded.
    pub(crate) fn clock(&self) -> ClockOffset {
        self.context.clock
    }

    /// Looks up a session by its ID.
    pub fn session(&self, session: SessionId) -> Option<&SessionRecord> {
        self.sessions.records().get(&session)
    }

    /// All sessions whose home is this shard.
    pub fn sessions(&self) -> impl Iterator<Item = &SessionRecord> {
        self.sessions.records().values()
    }

    /// The queue and subscriptions that this shard holds for a session.
    pub fn session_state(&self, session: SessionId) -> Option<&SessionShardState> {
        self.topics.session_states.by_session().get(&session)
    }

    /// All sessions that hold state for this shard's topics.
    pub fn session_states(&self) -> impl Iterator<Item = (SessionId, &SessionShardState)> {
        self.topics
            .session_states
            .by_session()
            .iter()
            .map(|(session, session_state)| (*session, session_state))
    }

    /// The stored message at `offset`.
    ///
    /// # Panics
    /// If the message is no longer queued or retained, or has been moved to disk.
    pub fn message(&self, offset: Offset) -> &Rc<Message> {
        self.topics.messages.get(offset)
    }

    /// The ID of this shard.
    pub fn shard(&self) -> ShardId {
        self.context.shard
    }

    /// The number of sessions and of stored messages.
    pub fn counts(&self) -> (usize, usize) {
        (self.sessions.records().len(), self.topics.messages.len())
    }

    /// The session of a client identifier.
    pub fn session_of(&self, client_id: &str) -> Option<&SessionRecord> {
        self.sessions.find_record(client_id)
    }

    /// The session ID and epoch of the client's latest connection, if the client has a session.
    pub fn last_fencing_token(&self, client_id: &str) -> Option<FencingToken> {
        self.session_of(client_id).map(SessionRecord::fencing_token)
    }

    /// The packet to send for a position of a session's queue; `None` at or beyond the tail, and for
    /// a message that has yet to be read from disk.
    pub fn pending<'m>(
        &'m self,
        session_state: &'m SessionShardState,
        position: QueuePos,
    ) -> Option<PendingPacket<'m>> {
        let queue = &session_state.queue;
        if position < queue.base() {
            // Delivery is complete for every position before the queue's base. A connection can
            // still ask for such a position if flow control paused it while later messages were
            // completed by other means.
            return Some(PendingPacket::Done);
        }
        Some(match queue.get(position)? {
            QueueSlot::Waiting(queued) => PendingPacket::Message {
                queued,
                message: self.topics.messages.loaded(queued.offset)?,
                maybe_sent: position < queue.sent(),
            },
            QueueSlot::Received => PendingPacket::Release,
            QueueSlot::Done => PendingPacket::Done,
        })
    }

    /// Whether a message on this topic may need to be queued: a durable session subscribes with QoS
    /// 1 or 2, or a shared subscription matches.
    pub fn has_queueing_subscriber(&self, topic: &TopicName) -> bool {
        self.topics.has_queueing_subscriber(topic, |_, _| true)
    }

    /// Like [`ShardState::has_queueing_subscriber`] for the message's topic, but ignores
    /// subscriptions that exclude this message, such as by No Local.
    pub(crate) fn must_queue(&self, message: &Message) -> bool {
        self.topics.has_queueing_subscriber(&message.topic, |session, subscription| {
            !self.topics.session_states.excludes(session, subscription, message)
        }) || (message.queues_qos0() && self.topics.session_states.any_route(&message.topic, |_, _| true))
    }

    /// Delivers a message without queueing it (it was published or is subscribed to with QoS 0) to
    /// the matching sessions of this shard, and returns whether any matched. `rotation` is a
    /// counter that selects the member of each shared subscription.
    pub(crate) fn route_qos0(
        &self,
        message: &Rc<Message>,
        rotation: u64,
        deliver: impl FnMut(SideEffect),
    ) -> bool {
        self.topics.route_qos0(message, rotation, deliver)
    }

    /// Visits the unexpired retained messages that match a filter.
    pub fn retained(&self, filter: &TopicFilter, now: WallTime, mut visit: impl FnMut(&Rc<Message>)) {
        self.topics.retained.by_topic().for_each_match(filter, |_, offset| {
            let message = self.message(*offset);
            if !message.is_expired(now) {
                visit(message);
            }
        });
    }

    pub(crate) fn retained_source(&self) -> RetainedSource<'_> {
        self.topics.retained.source(&self.topics.messages, self.context.placement, self.context.level)
    }

    /// The position after the last retained message in a session's queue, while its connection must fetch
    /// more.
    pub(crate) fn retained_end(&self, session: SessionId) -> Option<QueuePos> {
        self.topics.cursors.end(session)
    }

    /// Whether a session has retained messages that are not in its queue yet.
    pub(crate) fn has_retained_cursor(&self, session: SessionId) -> bool {
        self.topics.cursors.has_cursor(DestinationQueue::Session(session))
    }

    /// The number of durable sessions and clean subscriptions that read retained messages through a cursor.
    pub fn retained_readers(&self) -> usize {
        self.topics.cursors.readers().count()
    }

    /// The clean-session queue of a gateway's clean sessions, if it has one.
    pub fn clean_queue(&self, gateway: GatewayId) -> Option<&CleanSessionQueue> {
        self.topics.clean_queues.by_gateway().get(&gateway)
    }

    /// The gateways whose clean sessions subscribe to `topic`, in ascending order.
    pub(crate) fn subscriber_gateways(&self, topic: &TopicName) -> Vec<GatewayId> {
        self.topics.clean_queues.subscribers(topic)
    }

    /// Like [`ShardState::subscriber_gateways`], for a publish that is to bypass the log. `None` if
    /// it cannot, because a durable session or a shared subscription also matches, or because a cursor must
    /// deliver the topic's retained message first.
    pub(crate) fn unlogged_recipients(&self, topic: &TopicName) -> Option<Vec<GatewayId>> {
        let needs_log =
            self.topics.session_states.any_route(topic, |_, _| true) || self.topics.shared.matches(topic);
        (!needs_log && !self.topics.is_retained_pending(topic)).then(|| self.subscriber_gateways(topic))
    }

    /// The unlogged publish ID of the message at a clean-session queue position, if it may already have been
    /// delivered without a log entry.
    pub(crate) fn unlogged_publish_id(
        &self,
        gateway: GatewayId,
        position: QueuePos,
    ) -> Option<UnloggedPublishId> {
        let ids = self.topics.clean_queues.unlogged_ids();
        if ids.is_empty() { None } else { ids.get(&(gateway, position)).copied() }
    }

    /// Whether requests from this connection are accepted: it is not fenced by a newer epoch, and
    /// its session has not ended.
    pub(crate) fn admits(&self, session: FencingToken) -> bool {
        if self.context.is_home_of(session.session_id) {
            self.sessions.is_current(session)
        } else {
            self.topics.session_states.admits(session)
        }
    }

    /// Whether a session of this shard has a shared subscription.
    pub(crate) fn is_group_member(&self, session: SessionId) -> bool {
        self.session(session).is_some_and(SessionRecord::has_shared_subscription)
    }

    /// The next deadline, in shard time.
    pub fn next_deadline(&self) -> Option<WallTime> {
        // Each `Op::Tick` releases a part of the queues of ended sessions.
        if !self.topics.retired.is_empty() {
            return Some(self.context.time);
        }
        self.context.deadlines.earliest()
    }

    /// Connected sessions whose expiry or will delay starts at disconnect. While there are any, the
    /// log needs regular entries, from which recovery can estimate the time of a crash.
    pub(crate) fn timed_sessions(&self) -> impl ExactSizeIterator<Item = SessionId> {
        self.sessions.timed().iter().copied()
    }

    /// The unconfirmed operations for shard `to`, in order, starting at `from_sequence`.
    pub fn outbox(&self, to: ShardId, from_sequence: u64) -> impl Iterator<Item = (u64, &CrossShardOp)> {
        self.outboxes.from(to, from_sequence)
    }

    /// The shards with unconfirmed operations in the outbox.
    pub fn outbox_shards(&self) -> impl Iterator<Item = ShardId> {
        self.outboxes.waiting()
    }

    /// The sequence number of the last applied request from `producer` (a gateway or another
    /// shard), or 0 if there is none.
    pub fn last_sequence(&self, producer: RequestSender) -> u64 {
        self.streams.last_sequence(producer)
    }

    /// The gateways whose request sequence numbers this shard tracks: those that have sent a
    /// request and have not been dropped.
    pub fn gateways(&self) -> impl Iterator<Item = GatewayId> {
        self.streams.gateways()
    }

    /// The cached response to a gateway's request, if the request was applied and the gateway has
    /// not confirmed the response.
    pub fn cached_response(&self, producer: RequestSender, sequence: u64) -> Option<&CachedResponse> {
        self.streams.response(producer, sequence)
    }

    /// Whether `op`, logged at time `at`, may take effect before its log entry is fsynced. This
    /// holds if it only connects or disconnects a clean session that has no will and no queue. Only
    /// that client can observe the effect, and a crash closes the connection, so the recovered
    /// state is the same whether or not the entry survived.
    pub(crate) fn allows_lazy_commit(&self, op: &Op, at: WallTime) -> bool {
        // Applying any entry also processes expired deadlines, whose effects must be durable.
        if self.next_deadline().is_some_and(|due| due <= at.max(self.context.time)) {
            return false;
        }
        match op {
            Op::Attach(attach) | Op::AttachAs { attach, .. } => {
                attach.expiry_s == 0
                    && attach.will.is_none()
                    && self.sessions.find(&attach.client_id).is_none()
            }
            Op::Detach(detach) => {
                self.sessions.records().get(&detach.session.session_id).is_some_and(|record| {
                    let is_clean = !record.durable && record.expiry_s == 0 && detach.expiry_s.is_none();
                    let is_empty = record.subscriptions.is_empty() && record.involved_shards().is_empty();
                    record.fencing_token() == detach.session && is_clean && is_empty && record.will.is_none()
                })
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Op, ShardState, WallTime};
    use crate::shard::tests::{apply_at, attach_op, attach_op_as, attached};
    use crate::shard::{AttachOp, DetachOp};

    const NOW: WallTime = WallTime::from_millis(1_797_000_000_000);

    fn attach(client_id: &'static str, expiry_s: u32) -> Op {
        attach_op_as("alice", AttachOp { client_id: client_id.into(), expiry_s, ..attach_op() })
    }

    #[test]
    fn only_stateless_clean_sessions_commit_before_fsync() {
        let mut state = ShardState::standalone();
        let detach = |session| {
            Op::Detach(DetachOp {
                session,
                expiry_s: None,
                discard_will: false,
                sent: Vec::new(),
                grace_ms: 0,
            })
        };
        assert!(state.allows_lazy_commit(&attach("clean", 0), NOW));
        assert!(!state.allows_lazy_commit(&attach("durable", 300), NOW));
        let clean = attached(&apply_at(&mut state, NOW, attach("clean", 0)));
        assert!(state.allows_lazy_commit(&detach(clean), NOW));
        assert!(!state.allows_lazy_commit(&attach("clean", 0), NOW), "a session takeover must be durable");
        let durable = attached(&apply_at(&mut state, NOW, attach("durable", 300)));
        assert!(!state.allows_lazy_commit(&detach(durable), NOW), "the disconnect starts the session expiry");
        apply_at(&mut state, NOW, detach(durable));
        assert!(state.allows_lazy_commit(&attach("other", 0), NOW));
        let later = WallTime::from_millis(NOW.as_millis() + 300_000);
        assert!(!state.allows_lazy_commit(&attach("other", 0), later), "a session expires with that entry");
    }
}
