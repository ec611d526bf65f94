//! Buffers QoS 0 messages for sessions whose new connection is not ready to receive them.
//!
//! CONNACK waits only for the session's shard. The topic's shard cannot deliver QoS 0 to the
//! session until it has applied the attach too, and the gateway has requested the queue. Messages
//! are buffered long enough for the request to arrive in a healthy cluster. From then on they do not
//! time out, because a backlog in the log can delay the attach for any time. Messages that were sent
//! to an already closed connection are returned by its gateway, and are delivered first. To *recall*
//! a connection is to ask its gateway to confirm that it has returned them all.

use super::qos0::with_publisher;
use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::clock::ClockReading;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame, Qos0Recipient, Qos0Sequence};
use crate::base::ids::{NodeId, SessionId};
use crate::base::time::{Duration, Instant, WallTime};
use crate::message::Message;
use crate::shard::{FencingToken, GatewayId, ShardState};
use crate::topic::TopicName;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// How long a message stays in the buffer if no connection waits for it. Also how long the leader
/// waits for the gateway of a closed connection to return undelivered messages.
const BUFFER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of buffered messages per session.
const MESSAGES_PER_SESSION_MAX: usize = 256;
/// Maximum number of buffered messages over all sessions. The leader buffers for every offline
/// session, because it cannot tell which will reconnect. At the limit, the oldest message is
/// dropped.
const MESSAGES_TOTAL_MAX: usize = 16_384;

/// A buffered QoS 0 message.
#[derive(Debug)]
struct BufferedMessage {
    sequence: Qos0Sequence,
    since: Instant,
    /// The shard time at `since`. The message's expiry is relative to this clock.
    at: WallTime,
    message: Rc<Message>,
    /// The publisher's connection, if it is known.
    publisher: Option<FencingToken>,
    target: Qos0Recipient,
}

/// A previous connection of a session. Its gateway may still return undelivered messages.
#[derive(Clone, Copy, Debug)]
struct PreviousConnection {
    session: FencingToken,
    node: NodeId,
    since: Instant,
}

impl PreviousConnection {
    fn is_recent(&self, now: Instant) -> bool {
        now.saturating_since(self.since) < BUFFER_TIMEOUT
    }
}

/// The QoS 0 messages buffered for sessions that may be reconnecting.
#[derive(Debug, Default)]
pub(super) struct ReconnectBuffer {
    /// The messages of each session, in delivery order. No queue is empty.
    waiting: BTreeMap<SessionId, VecDeque<BufferedMessage>>,
    count: usize,
    /// The insertion time and session of each buffered message, oldest first, for eviction. May
    /// contain stale entries for messages that have already left the buffer.
    order: VecDeque<(Instant, SessionId)>,
    /// Each session's recently closed connection, until its gateway is asked to return the messages
    /// that it could not deliver.
    left: BTreeMap<SessionId, PreviousConnection>,
    /// Closed connections whose gateways were asked, with a `Recall` frame, to return undelivered
    /// messages. The session's new connection gets no QoS 0 messages until the gateway replies.
    recalled: BTreeMap<SessionId, PreviousConnection>,
    /// Until this time only the total limit applies.
    session_limit_from: Instant,
}

impl ReconnectBuffer {
    /// Suspends the limit for each session. The gateways have held their messages during a leadership
    /// transfer, and these can arrive before the subscribers' gateways have requested their queues.
    pub(super) fn on_term_started(&mut self, now: Instant) {
        self.session_limit_from = now + BUFFER_TIMEOUT;
    }

    /// The sessions that have buffered messages.
    pub(super) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.waiting.keys().copied()
    }

    /// Buffers a message on a best-effort basis. At a limit the oldest message is dropped, because
    /// newer ones are more likely to have been published after the session's CONNACK.
    pub(super) fn keep(
        &mut self,
        sequence: Qos0Sequence,
        message: Rc<Message>,
        publisher: Option<FencingToken>,
        target: Qos0Recipient,
        clock: ClockReading,
    ) {
        let session = target.session.session_id;
        let waiting = self.waiting.entry(session).or_default();
        if waiting.len() >= MESSAGES_PER_SESSION_MAX && clock.now >= self.session_limit_from {
            if waiting.front().is_some_and(|first| sequence < first.sequence) {
                return;
            }
            waiting.pop_front();
            self.count -= 1;
        }
        let before = waiting.partition_point(|other| other.sequence < sequence);
        waiting.insert(
            before,
            BufferedMessage { sequence, since: clock.now, at: clock.time, message, publisher, target },
        );
        self.count += 1;
        self.order.push_back((clock.now, session));
        while self.count > MESSAGES_TOTAL_MAX {
            self.drop_oldest();
        }
    }

    /// Drops the session's messages on `topic`.
    pub(super) fn discard(&mut self, session: SessionId, topic: &TopicName) {
        let Some(waiting) = self.waiting.get_mut(&session) else { return };
        self.count -= waiting.len();
        waiting.retain(|buffered| buffered.message.topic != *topic);
        self.count += waiting.len();
        if waiting.is_empty() {
            self.waiting.remove(&session);
        }
    }

    fn drop_oldest(&mut self) {
        let Some((oldest, session)) = self.order.pop_front() else { return };
        let Some(waiting) = self.waiting.get_mut(&session) else { return };
        if let Some(sequence) = waiting.iter().position(|waiting| waiting.since == oldest) {
            waiting.remove(sequence);
            self.count -= 1;
        }
        if waiting.is_empty() {
            self.waiting.remove(&session);
        }
    }

    /// Restarts the timeout of the oldest message.
    fn renew_oldest(&mut self, now: Instant) {
        let Some((oldest, session)) = self.order.pop_front() else { return };
        let Some(waiting) = self.waiting.get_mut(&session) else { return };
        if let Some(buffered) = waiting.iter_mut().find(|buffered| buffered.since == oldest) {
            (buffered.since, buffered.at) = (now, buffered.at + now.saturating_since(oldest));
            self.order.push_back((now, session));
        }
    }

    /// Records that the connection `session` has ended, so that its gateway can later be asked to
    /// return undelivered messages. Does nothing if messages are still expected back from an
    /// earlier connection: new messages were buffered meanwhile, so none were sent to this
    /// connection.
    pub(super) fn on_connection_left(&mut self, session: FencingToken, gateway: GatewayId, now: Instant) {
        let earlier = self.left.get(&session.session_id).is_some_and(|earlier| earlier.is_recent(now));
        if !earlier && !self.is_recalling(session.session_id) {
            let earlier = PreviousConnection { session, node: gateway.node, since: now };
            self.left.insert(session.session_id, earlier);
        }
    }

    /// Whether undelivered messages that a gateway returns for the connection `session` can still
    /// be delivered in order. They can if no later connection of the session has been sent a
    /// message.
    fn accepts_returned(&self, session: FencingToken, bound: Option<FencingToken>) -> bool {
        let of = |earlier: &PreviousConnection| earlier.session == session;
        match self.recalled.get(&session.session_id) {
            Some(recalled) => of(recalled),
            None => bound == Some(session) || self.left.get(&session.session_id).is_some_and(of),
        }
    }

    /// Whether new messages for the session must be buffered, because older ones are buffered or
    /// may still be returned.
    pub(super) fn must_buffer(&self, session: SessionId) -> bool {
        self.waiting.contains_key(&session) || self.left.contains_key(&session) || self.is_recalling(session)
    }

    fn is_recalling(&self, session: SessionId) -> bool {
        self.recalled.contains_key(&session)
    }

    /// Called when `session` has reconnected. Returns its previous connection if that closed
    /// recently and its gateway is reachable. The caller must then ask that gateway for undelivered
    /// messages.
    fn recall(&mut self, session: SessionId, linked: &[NodeId], now: Instant) -> Option<PreviousConnection> {
        let asked = |earlier: &PreviousConnection| earlier.is_recent(now) && linked.contains(&earlier.node);
        let earlier = self.left.remove(&session).filter(asked)?;
        self.recalled.insert(session, PreviousConnection { since: now, ..earlier });
        Some(earlier)
    }

    /// Records that `node` has returned all undelivered messages of the closed connection
    /// `session`. Returns true if the leader was waiting for this reply.
    fn on_recalled(&mut self, node: NodeId, session: FencingToken) -> bool {
        let awaited = |earlier: &PreviousConnection| earlier.node == node && earlier.session == session;
        let done = self.recalled.get(&session.session_id).is_some_and(awaited);
        done && self.recalled.remove(&session.session_id).is_some()
    }

    /// Stops waiting for the unreachable `peer` to return undelivered messages. Returns the
    /// sessions that this unblocks.
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) -> Vec<SessionId> {
        self.left.retain(|_, earlier| earlier.node != peer);
        self.cancel_recalls(|earlier| earlier.node == peer)
    }

    fn cancel_recalls(&mut self, which: impl Fn(&PreviousConnection) -> bool) -> Vec<SessionId> {
        self.recalled.extract_if(.., |_, earlier| which(earlier)).map(|(session, _)| session).collect()
    }

    /// Removes the session's messages, and returns those that had not timed out by `at`.
    fn take(&mut self, session: SessionId, at: Instant) -> impl Iterator<Item = BufferedMessage> + use<> {
        let waiting = self.waiting.remove(&session).unwrap_or_default();
        self.count -= waiting.len();
        waiting.into_iter().filter(move |waiting| at.saturating_since(waiting.since) < BUFFER_TIMEOUT)
    }

    /// Drops expired messages, and stops waiting for gateways that have not returned undelivered
    /// messages in time. Returns the sessions that this unblocks. `waiting_since` returns the time
    /// since which a session's new connection has waited for its messages.
    pub(super) fn on_timer(
        &mut self,
        now: Instant,
        waiting_since: impl Fn(SessionId) -> Option<Instant>,
    ) -> Vec<SessionId> {
        self.drop_expired(now, waiting_since);
        self.left.retain(|_, earlier| earlier.is_recent(now));
        self.cancel_recalls(|earlier| !earlier.is_recent(now))
    }

    fn drop_expired(&mut self, now: Instant, waiting_since: impl Fn(SessionId) -> Option<Instant>) {
        while let Some(&(since, session)) = self.order.front()
            && now.saturating_since(since) >= BUFFER_TIMEOUT
        {
            if waiting_since(session).is_some_and(|at| at.saturating_since(since) < BUFFER_TIMEOUT) {
                self.renew_oldest(now);
            } else {
                self.drop_oldest();
            }
        }
    }

    /// Sends the buffered QoS 0 messages to a session's new connection on node `to`. If the
    /// previous connection's gateway may have undelivered messages, asks for those first and sends
    /// no message yet. Messages do not time out after `waiting_since`.
    pub(super) fn flush(
        &mut self,
        session: FencingToken,
        to: NodeId,
        waiting_since: Option<Instant>,
        cx: &mut LeaderContext<'_>,
    ) {
        let (shard, session_id) = (cx.state.shard(), session.session_id);
        if self.is_recalling(session_id) {
            return;
        }
        if let Some(PreviousConnection { session, node, .. }) =
            self.recall(session_id, cx.linked, cx.clock.now)
        {
            cx.out.push(OutgoingFrame { to: node, frame: Frame::Recall { shard, session } });
            return;
        }
        let messages = self.take(session_id, waiting_since.unwrap_or(cx.clock.now));
        for BufferedMessage { sequence, since, at, message, publisher, target } in messages {
            // A previous leader may have sent this connection a later message of the publisher. For a new
            // connection, the gateway's check would also drop messages that are in order.
            let publisher = publisher.filter(|_| target.session == session);
            let targets = vec![Qos0Recipient { session, ..target }];
            let wall = at + cx.clock.now.saturating_since(since);
            let frame = Frame::Qos0Push { shard, sequence, wall, message, live: false, targets };
            cx.out.push(OutgoingFrame { to, frame: with_publisher(frame, publisher) });
        }
    }
}

impl ShardLeader {
    /// Buffers a message that a gateway has returned because the target connections are closed.
    pub(crate) fn on_returned(
        &mut self,
        sequence: Qos0Sequence,
        message: &Rc<Message>,
        targets: Vec<Qos0Recipient>,
        state: &ShardState,
        clock: ClockReading,
    ) {
        if sequence.term != self.term {
            return;
        }
        for target in targets {
            let session = target.session;
            let Some(session_state) = state.session_state(session.session_id) else { continue };
            let bound = session_state.bound.map(|bound| FencingToken { epoch: bound.epoch, ..session });
            if self.reconnect_buffer.accepts_returned(session, bound) {
                self.reconnect_buffer.keep(sequence, message.clone(), None, target, clock);
            }
        }
    }

    /// Handles `Recalled`: the gateway has returned all messages that this connection did not
    /// receive.
    pub(crate) fn on_recalled(&mut self, from: NodeId, session: FencingToken) {
        if self.reconnect_buffer.on_recalled(from, session) {
            self.pushes.schedule([session.session_id]);
        }
    }
}

#[cfg(test)]
mod tests;
