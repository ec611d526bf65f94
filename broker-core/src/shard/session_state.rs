//! The state that a topic's shard holds for a session that subscribes to its topics or publishes
//! QoS 2 messages to them.

pub(super) mod locks;
pub(super) mod overflow;
pub(super) mod recordings;
pub(super) mod retired;
pub(crate) mod suspension;

use super::apply_result::SideEffect;
use super::cross_shard::SendProgress;
use super::deadlines::{Deadlines, TOMBSTONE_TTL, TimeoutAction};
use super::entry::{FencingToken, QueueLimits};
use super::message_store::MessageStore;
use super::queue::{DENIED_MARK, Queue, QueueSlot, QueuedMessage};
use super::request_id::GatewayId;
use super::session::Subscription;
use super::session::migration::MigrationChunk;
use super::session_map::SessionMap;
use crate::base::ids::{Offset, PacketId, QueuePos, SessionEpoch, SessionId, is_archive};
use crate::base::incremental::{ITEM_WORK, StepBudget};
use crate::base::shared_map::SharedMap;
use crate::base::time::WallTime;
use crate::codec::packet::QoS;
use crate::event::DropReason;
use crate::message::Message;
use crate::topic::trie::SubscriptionTrie;
use crate::topic::{TopicFilter, TopicName};
use bytestring::ByteString;
use locks::BacklogLock;
use recordings::RecordingSubscriptions;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use suspension::DeliverySuspensions;

/// The part of a session's state that is held by a shard whose topics the session uses: its queue,
/// its subscriptions to those topics, and its unreleased QoS 2 packet identifiers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SessionShardState {
    /// The client identifier.
    pub client_id: ByteString,
    /// The highest connection epoch seen by this shard. Requests with a lower epoch are rejected. A
    /// publish from a new connection may raise the epoch before the
    /// [`CrossShardOp::Bind`](super::CrossShardOp::Bind) from the session's home shard arrives.
    pub epoch: SessionEpoch,
    /// The connection that may read the queue, as reported by the session's home shard.
    pub bound: Option<BoundConnection>,
    /// The maximum number of queue positions that a gateway may send to the client beyond the
    /// delivery progress committed to the log.
    pub span: u64,
    /// The session's subscriptions that can match topics of this shard.
    pub routes: BTreeMap<TopicFilter, Subscription>,
    /// The packet identifiers of QoS 2 publishes that were received but not released.
    pub inbound: BTreeSet<PacketId>,
    /// The messages queued for the session.
    pub queue: Queue,
}

/// The connection that may read a session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundConnection {
    /// The connection's epoch.
    pub epoch: SessionEpoch,
    /// The connection's gateway, as reported by the session's home shard. A gateway keeps a
    /// separate `generation` counter for each shard, so the counter in this ID is valid only at the
    /// home shard.
    pub gateway: GatewayId,
}

impl SessionShardState {
    /// Creates a session state with no subscriptions, messages or connection.
    fn new(client_id: ByteString, epoch: SessionEpoch) -> Self {
        SessionShardState {
            client_id,
            epoch,
            bound: None,
            span: 0,
            routes: BTreeMap::new(),
            inbound: BTreeSet::new(),
            queue: Queue::default(),
        }
    }

    /// The fields that a snapshot encodes before the session's queued messages.
    pub(super) fn before_slots(&self) -> impl Serialize + '_ {
        let SessionShardState { client_id, epoch, bound, span, routes, inbound, queue } = self;
        (client_id, epoch, bound, span, routes, inbound, queue.base())
    }

    /// The end (exclusive) of the queue positions that the gateway may send to the client. It
    /// advances as delivery progress is committed to the log.
    pub fn send_end(&self) -> QueuePos {
        QueuePos(self.queue.base().0 + self.span)
    }

    /// Whether `fencing_token` identifies the connection that is currently allowed to read the
    /// session's queue.
    pub fn is_bound(&self, fencing_token: FencingToken) -> bool {
        self.bound.is_some_and(|bound| bound.epoch == fencing_token.epoch)
    }
}

/// By how much the span exceeds twice the client's window.
pub(super) const SPAN_SLACK: u64 = 16;

/// The number of queue positions that a gateway may send beyond the committed delivery progress.
/// This bounds the number of messages that count as possibly sent after a crash.
///
/// The span is slightly more than twice the client's in-flight `window`, so that progress can be
/// committed lazily without stalling the client. It is capped below the size of each shard's range
/// of packet identifiers, so that no two in-flight positions share an identifier.
pub(crate) fn send_span(window: u16, shards: u16) -> u64 {
    let max = (1 << 15) / (u64::from(shards) + 1);
    (2 * u64::from(window) + SPAN_SLACK).min(max)
}

/// A recipient session with its delivery options. Overlapping subscriptions are merged into the
/// highest QoS and all subscription identifiers. \[MQTT-3.3.4-2, -3\]
#[derive(Clone, Debug)]
pub(super) struct Recipient {
    pub(super) session: SessionId,
    pub(super) qos: QoS,
    pub(super) retain: bool,
    pub(super) subscription_ids: Vec<u32>,
    pub(super) group: Option<Rc<TopicFilter>>,
    /// Whether a matching subscription [is recording](Subscription::is_recording).
    pub(super) is_recording: bool,
}

impl Recipient {
    pub(super) fn new(message: &Message, session: SessionId, subscription: &Subscription) -> Self {
        Recipient {
            session,
            qos: message.qos.min(subscription.options.qos),
            retain: message.retain && subscription.options.retain_as_published,
            subscription_ids: subscription.id.into_iter().collect(),
            group: None,
            is_recording: subscription.is_recording(),
        }
    }

    /// The effect that delivers `message` with QoS 0, without queueing it.
    pub(super) fn volatile(self, message: &Rc<Message>) -> SideEffect {
        SideEffect::Qos0Publish {
            session: self.session,
            message: message.clone(),
            retain: self.retain,
            subscription_ids: self.subscription_ids,
        }
    }

    fn merge(&mut self, other: Recipient) {
        self.qos = self.qos.max(other.qos);
        self.retain |= other.retain;
        self.is_recording |= other.is_recording;
        self.subscription_ids.extend(other.subscription_ids);
    }
}

/// The per-session state for a shard's topics, with an index of the sessions' non-shared
/// subscriptions.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SessionShardStates {
    by_session: SessionMap<SessionShardState>,
    /// Ended sessions whose home is another shard, each with the time until which late requests for
    /// it may arrive and must be rejected.
    tombstones: SharedMap<SessionId, WallTime>,
    /// An index of the session states' non-shared subscriptions.
    routes: SubscriptionTrie<SessionId, Subscription>,
    /// The sessions whose queues in all shards together have reached their limit, in ascending order.
    pub(super) full_sessions: Vec<SessionId>,
    pub(super) suspensions: DeliverySuspensions,
    pub(super) recordings: RecordingSubscriptions,
    pub(super) locks: SharedMap<SessionId, BacklogLock>,
}

impl SessionShardStates {
    pub(super) fn new() -> Self {
        let (by_session, tombstones, routes, full_sessions, suspensions, recordings, locks) =
            Default::default();
        SessionShardStates { by_session, tombstones, routes, full_sessions, suspensions, recordings, locks }
    }

    /// Builds the subscription index from `by_session`, and schedules the removal of the tombstones
    /// of ended sessions.
    pub(super) async fn restore(
        by_session: SessionMap<SessionShardState>,
        tombstones: SharedMap<SessionId, WallTime>,
        deadlines: &mut Deadlines,
        budget: &StepBudget,
    ) -> Self {
        let mut indexes = SessionShardStates::new();
        for (session, session_state) in &by_session {
            for (filter, subscription) in &session_state.routes {
                if filter.share().is_none() {
                    indexes.add_route(filter, *session, *subscription);
                }
            }
            budget.spend(ITEM_WORK * (1 + session_state.routes.len())).await;
        }
        for (session, until) in tombstones.iter() {
            deadlines.schedule(Some(*until), || TimeoutAction::Tombstone(*session));
            budget.spend(ITEM_WORK).await;
        }
        SessionShardStates { by_session, tombstones, ..indexes }
    }

    pub(super) fn by_session(&self) -> &SessionMap<SessionShardState> {
        &self.by_session
    }

    pub(super) fn tombstones(&self) -> &SharedMap<SessionId, WallTime> {
        &self.tombstones
    }

    pub(super) fn get(&self, session: SessionId) -> Option<&SessionShardState> {
        self.by_session.get(&session)
    }

    pub(super) fn get_mut(&mut self, session: SessionId) -> Option<&mut SessionShardState> {
        self.by_session.get_mut(&session)
    }

    /// The queue of a [subqueue](super::shared_subscriptions::queues) of `group`, which is created if
    /// necessary.
    pub(super) fn subqueue_mut(&mut self, subqueue: SessionId, group: &TopicFilter) -> &mut Queue {
        let new = || SessionShardState::new(group.to_string().into(), SessionEpoch(0));
        &mut self.by_session.get_or_insert_with(subqueue, new).queue
    }

    /// Whether the session has a connection that is not suspended.
    pub(super) fn is_connected(&self, session: SessionId) -> bool {
        self.get(session).is_some_and(|session_state| session_state.bound.is_some())
            && !self.suspensions.contains(session)
    }

    /// Whether to accept a request from `session`, whose home is another shard. False if this shard
    /// has seen a newer connection of the session, or knows that the session has ended.
    pub(super) fn admits(&self, session: FencingToken) -> bool {
        match self.get(session.session_id) {
            Some(session_state) => session.epoch >= session_state.epoch,
            None => !self.tombstones.contains_key(&session.session_id),
        }
    }

    /// Like [`SessionShardStates::admits`], and also records the connection's epoch.
    pub(super) fn admit(&mut self, session: FencingToken) -> bool {
        // Most publishers have no state in the shards of their topics.
        if self.tombstones.is_empty() && self.get(session.session_id).is_none() {
            return true;
        }
        let admits = self.admits(session);
        if admits && let Some(session_state) = self.get_mut(session.session_id) {
            session_state.epoch = session.epoch;
        }
        admits
    }

    /// Records the epoch and gateway of a session's connection, creating this shard's state for the
    /// session if necessary. Called when the session reconnects or first uses this shard.
    pub(super) fn bind(
        &mut self,
        fencing_token: FencingToken,
        client_id: &ByteString,
        span: u64,
        gateway: Option<GatewayId>,
        effects: &mut Vec<SideEffect>,
    ) {
        let new = || SessionShardState::new(client_id.clone(), fencing_token.epoch);
        let session_state = self.by_session.get_or_insert_with(fencing_token.session_id, new);
        session_state.epoch = session_state.epoch.max(fencing_token.epoch);
        session_state.span = span;
        let bound = gateway.map(|gateway| BoundConnection { epoch: fencing_token.epoch, gateway });
        let previous = std::mem::replace(&mut session_state.bound, bound);
        if let Some(BoundConnection { epoch, gateway }) =
            previous.filter(|previous| previous.epoch != fencing_token.epoch)
        {
            let session = FencingToken { session_id: fencing_token.session_id, epoch };
            effects.push(SideEffect::Unbound { session, gateway });
        }
        if previous != bound {
            self.suspensions.on_bound(fencing_token.session_id, gateway);
        }
        if bound.is_some() {
            effects.push(SideEffect::Bound(fencing_token));
        }
    }

    /// Records that a session's connection has closed. Only the session's home shard reports a
    /// close, even when the cause is a lost gateway. This shard cannot infer the close from the
    /// loss of the gateway, because a `Bind` may arrive here late, and only the home shard knows
    /// whether the client connected before or after the loss.
    pub(super) fn unbind(
        &mut self,
        fencing_token: FencingToken,
        sent: SendProgress,
        effects: &mut Vec<SideEffect>,
    ) {
        let Some(session_state) = self.by_session.get_mut(&fencing_token.session_id) else { return };
        if !session_state.is_bound(fencing_token) {
            return;
        }
        let pushed_end = self.suspensions.remove(fencing_token.session_id);
        if let Some(BoundConnection { gateway, .. }) = session_state.bound.take() {
            effects.push(SideEffect::Unbound { session: fencing_token, gateway });
        }
        match sent {
            SendProgress::Nothing => {}
            SendProgress::Below(position) => session_state.queue.mark_sent(position),
            SendProgress::Unknown => {
                session_state.queue.mark_sent(pushed_end.unwrap_or(session_state.send_end()));
            }
        }
    }

    /// Removes and returns this shard's state for `session`. The caller must remove the session's
    /// subscriptions from the index and release its queued messages.
    pub(super) fn remove(&mut self, session: SessionId) -> Option<SessionShardState> {
        self.suspensions.remove(session);
        self.recordings.gaps.remove(&session);
        self.locks.remove(&session);
        self.by_session.remove(&session)
    }

    /// Rejects late requests for an ended session whose home is another shard, for
    /// [`TOMBSTONE_TTL`].
    pub(super) fn add_tombstone(&mut self, session: SessionId, now: WallTime, deadlines: &mut Deadlines) {
        let until = now + TOMBSTONE_TTL;
        self.tombstones.insert(session, until);
        deadlines.schedule(Some(until), || TimeoutAction::Tombstone(session));
    }

    pub(super) fn remove_tombstone(&mut self, session: SessionId) {
        self.tombstones.remove(&session);
    }

    /// Whether the session has an unreleased QoS 2 publish with this packet identifier.
    pub(super) fn has_inbound(&self, session: SessionId, id: PacketId) -> bool {
        self.get(session).is_some_and(|session_state| session_state.inbound.contains(&id))
    }

    /// Stores the packet identifier of a QoS 2 publish until PUBREL.
    pub(super) fn add_inbound(&mut self, session: FencingToken, client_id: &ByteString, id: PacketId) {
        let new = || SessionShardState::new(client_id.clone(), session.epoch);
        self.by_session.get_or_insert_with(session.session_id, new).inbound.insert(id);
    }

    /// Handles PUBREL. Returns whether the packet identifier was in use.
    pub(super) fn release_inbound(&mut self, session: SessionId, id: PacketId) -> bool {
        self.get_mut(session).is_some_and(|session_state| session_state.inbound.remove(&id))
    }

    pub(super) fn add_route(&mut self, filter: &TopicFilter, session: SessionId, subscription: Subscription) {
        self.routes.insert(filter, session, subscription);
        self.recordings.on_route(session, filter, &subscription);
    }

    pub(super) fn remove_route(&mut self, filter: &TopicFilter, session: SessionId) {
        self.routes.remove(filter, &session);
        self.recordings.on_unroute(session, filter);
    }

    pub(super) fn has_routes(&self) -> bool {
        !self.routes.is_empty()
    }

    /// Whether any non-shared subscription that matches `topic` satisfies `predicate`.
    pub(super) fn any_route(
        &self,
        topic: &TopicName,
        predicate: impl Fn(SessionId, &Subscription) -> bool,
    ) -> bool {
        let mut found = false;
        if self.has_routes() {
            self.routes
                .for_each_match(topic, |session, subscription| found |= predicate(*session, subscription));
        }
        found
    }

    /// Whether `message` must be withheld from `session` although the subscription's filter
    /// matches, for example because of the No Local option.
    pub(super) fn excludes(
        &self,
        session: SessionId,
        subscription: &Subscription,
        message: &Message,
    ) -> bool {
        subscription.excludes(&self.by_session[&session].client_id, message)
    }

    /// Whether `recipient` is a copy of the archive, which publishers must not notice.
    pub(super) fn is_archive(&self, recipient: &Recipient) -> bool {
        recipient.is_recording && is_archive(&self.by_session[&recipient.session].client_id)
    }

    /// The recipients of a message through non-shared subscriptions, ordered by session.
    pub(super) fn recipients(&self, message: &Message) -> Vec<Recipient> {
        self.recipients_in(Vec::new(), message)
    }

    /// Like [`SessionShardStates::recipients`], but reuses an empty buffer.
    pub(super) fn recipients_in(&self, mut recipients: Vec<Recipient>, message: &Message) -> Vec<Recipient> {
        self.routes.for_each_match(&message.topic, |session, subscription| {
            if !self.excludes(*session, subscription, message) {
                recipients.push(Recipient::new(message, *session, subscription));
            }
        });
        if recipients.len() < 2 {
            return recipients;
        }
        recipients.sort_by_key(|recipient| recipient.session);
        recipients.dedup_by(|duplicate, first| {
            let is_same = duplicate.session == first.session;
            if is_same {
                first.merge(duplicate.clone());
            }
            is_same
        });
        recipients
    }

    /// The limits of the queue of `recipient`. A shared subscription's message cannot move to disk there, so
    /// they are never lifted for it.
    fn limits_for(
        &self,
        recipient: &Recipient,
        messages: &MessageStore,
        limits: &QueueLimits,
    ) -> QueueLimits {
        match recipient.group {
            Some(_) => *limits,
            None => overflow::limits_of(recipient.session, self, messages, limits),
        }
    }

    /// Whether the queue of `recipient` has no space for a message of `size`.
    pub(super) fn is_full(
        &self,
        recipient: &Recipient,
        size: u64,
        messages: &MessageStore,
        limits: &QueueLimits,
    ) -> bool {
        let (count, bytes) = self.by_session[&recipient.session].queue.backlog();
        overflow::is_full(
            (count.into(), bytes),
            size,
            &self.limits_for(recipient, messages, limits),
            messages,
        )
    }

    /// Queues a message for a session. If the queue is full, the message is dropped with a recorded
    /// reason. Returns false if this shard holds no queue for the session.
    pub(super) fn enqueue(
        &mut self,
        recipient: Recipient,
        offset: Offset,
        messages: &mut MessageStore,
        limits: &QueueLimits,
        effects: &mut Vec<SideEffect>,
    ) -> bool {
        let size = messages.resident_size(offset);
        let limits = self.limits_for(&recipient, messages, limits);
        // No message gives way to one that may never be delivered, and a locked backlog gives way to none.
        let keeps_oldest = recipient.group.is_some()
            || recipient.subscription_ids.last() == Some(&DENIED_MARK)
            || self.is_locked(recipient.session);
        let Some(session_state) = self.get_mut(recipient.session) else { return false };
        let (count, bytes) = session_state.queue.backlog();
        if overflow::is_full((count.into(), bytes), size, &limits, messages)
            && (keeps_oldest || !overflow::drop_oldest(session_state, size, messages, &limits, effects))
        {
            let client_id = Some(session_state.client_id.clone());
            let message = messages.get(offset).clone();
            effects.push(SideEffect::Dropped { client_id, message, reason: DropReason::QueueFull });
            return true;
        }
        let Recipient { session, qos, retain, subscription_ids, group, is_recording: _ } = recipient;
        session_state.queue.push(QueuedMessage { offset, qos, retain, subscription_ids, group }, size);
        messages.retain(offset);
        effects.push(SideEffect::Ready(session));
        true
    }

    /// Imports the queue slots and QoS 2 packet identifiers of a migrating session, preserving the
    /// queue positions. If messages were queued here in the meantime, the imported messages are
    /// appended after them and delivered as new. Returns false if this shard holds no queue for the
    /// session.
    pub(super) fn import(
        &mut self,
        session: SessionId,
        chunk: &MigrationChunk,
        messages: &mut MessageStore,
    ) -> bool {
        let Some(SessionShardState { inbound, queue, .. }) = self.get_mut(session) else { return false };
        inbound.extend(&chunk.inbound);
        let is_contiguous = queue.try_continue_at(chunk.base);
        for slot in &chunk.slots {
            match slot {
                QueueSlot::Waiting(queued) => {
                    let index = usize::try_from(queued.offset.0).unwrap_or(usize::MAX);
                    let Some(message) = chunk.messages.get(index) else { continue };
                    let offset = messages.append_as(message.clone(), queued.group.is_some());
                    queue.push(QueuedMessage { offset, ..queued.clone() }, message.size());
                }
                QueueSlot::Received | QueueSlot::Done if is_contiguous => {
                    queue.push_without_message(*slot == QueueSlot::Received);
                }
                QueueSlot::Received | QueueSlot::Done => {}
            }
        }
        if is_contiguous {
            queue.mark_sent(chunk.sent.min(QueuePos(chunk.base.0 + chunk.slots.len() as u64)));
        }
        true
    }

    /// Asserts that each queue is consistent and that the route index is complete and not stale.
    pub(super) fn check(&self, messages: &MessageStore) {
        let mut routes = 0;
        for (session, session_state) in &self.by_session {
            let (client, queue) = (&session_state.client_id, &session_state.queue);
            let (mut count, mut bytes) = (0, 0);
            for (_, slot) in queue.scan(queue.base()) {
                if let QueueSlot::Waiting(queued) = slot {
                    count += 1;
                    bytes += messages.size_of(queued.offset);
                }
            }
            assert_eq!(queue.backlog(), (count, bytes), "{client}: queue backlog");
            assert!(queue.sent() <= queue.tail(), "{client}: the sent mark is beyond the tail");
            assert!(
                !matches!(queue.get(queue.base()), Some(QueueSlot::Done)),
                "{client}: the base slot is complete"
            );
            assert!(
                session_state.bound.is_none_or(|bound| bound.epoch <= session_state.epoch),
                "{client}: the bound connection is newer than the participant's epoch"
            );
            for (filter, subscription) in
                session_state.routes.iter().filter(|(filter, _)| filter.share().is_none())
            {
                routes += 1;
                assert_eq!(
                    self.routes.get(filter, session),
                    Some(subscription),
                    "{client}: the route index entry of the non-shared subscription to {filter}, which the session still holds"
                );
            }
        }
        assert_eq!(self.routes.len(), routes, "number of routes");
        for (session, filter) in self.recordings.iter() {
            let route = self.routes.get(filter, &session);
            assert!(route.is_some_and(Subscription::is_recording), "the recording of {filter} is stale");
        }
        let has_queues = self.recordings.gaps.iter().all(|(session, _)| self.get(*session).is_some());
        assert!(has_queues, "an unreported gap outlived its session");
        self.check_suspensions();
        self.check_locks();
    }
}
