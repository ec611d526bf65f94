//! The leader's tracking of unlogged publishes, until all subscriber gateways and a quorum have
//! confirmed them.

use super::retry_barrier::RetryBarrier;
use super::{LeadershipCheckReply, batches};
use crate::architecture::ownership::peer::frame::{
    Frame, Frames, LeaderTermCondition, OutgoingFrame, UnloggedMessage,
};
use crate::base::ids::{NodeId, ShardId, Term};
use crate::base::time::{Duration, Instant, WallTime};
use crate::message::Message;
use crate::raft::RaftGroup;
use crate::shard::{FencingToken, GatewayId, UnloggedPublishId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

/// After this delay the leader asks all voters to confirm its leadership, instead of a minimal
/// quorum.
const ASK_ALL_VOTERS_AFTER: Duration = Duration::from_millis(50);
/// Timeout after which an unconfirmed publish falls back to the log.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval at which idle publishers are forgotten. After one to two intervals without a
/// publish, a connection must send its next publish through the Raft log.
const PUBLISHER_IDLE_PERIOD: Duration = Duration::from_secs(60);

/// An unlogged message that was sent to its subscriber gateways. It is tracked until the
/// publisher's gateway has the answer.
#[derive(Debug)]
struct PushedUnloggedMessage {
    sequence: u64,
    since: Instant,
    number: u64,
    session: FencingToken,
    /// The number of clean-session subscriptions that the leader had applied when it sent this
    /// message. A higher count later means that there may be a new subscriber.
    subscriptions: u64,
    subscribers: Vec<GatewayId>,
    is_answered: bool,
    /// Whether the only subscriber gateway was asked to answer the publisher's gateway directly.
    is_delegated: bool,
}

impl PushedUnloggedMessage {
    /// Checks, for the simulator, that a quorum has confirmed the leader since this publish arrived.
    /// `checked_by` is a node that confirms the leader locally before the publish is acknowledged.
    fn audit_quorum(
        &self,
        group: &RaftGroup,
        voted: &BTreeMap<NodeId, u64>,
        checked_by: Option<NodeId>,
    ) -> Result<(), String> {
        let confirms = |node: NodeId| {
            node == group.node() || Some(node) == checked_by || voted.get(&node) >= Some(&self.sequence)
        };
        if group.members().is_majority(confirms) {
            return Ok(());
        }
        Err(format!(
            "answers an unlogged publish before a quorum has confirmed its leadership; the publish is number {} in \
             term {}, the confirmations are {voted:?}, and the group has {:?}",
            self.sequence,
            group.term(),
            group.members()
        ))
    }
}

/// The leader's state for unlogged publishes.
#[derive(Debug, Default)]
pub(crate) struct UnloggedTracker {
    /// The connections that may publish unlogged: one of their logged publishes was applied in this
    /// term, and no unlogged one has been refused since.
    known: BTreeSet<FencingToken>,
    /// The connections that were in `known` at `rotated_at` and have not published since. They are
    /// forgotten at the next rotation, which bounds the memory used for idle connections.
    known_before: BTreeSet<FencingToken>,
    rotated_at: Option<Instant>,
    barrier: RetryBarrier,
    /// Whether unlogged publishes are refused until the next tick, to prepare a leadership
    /// transfer.
    is_closed: bool,
    /// The number of clean-session subscriptions applied in this term.
    subscriptions: u64,
    /// The sequence number of the last unlogged message, counted from 1 in each term.
    last: u64,
    /// The sequence number of the last unlogged message that a leadership check has been sent for.
    asked: u64,
    pushes: BTreeMap<NodeId, PushBuffer>,
    /// For each publisher's gateway, the publish number below which the gateway has reported all
    /// its unlogged publishes as answered.
    answered_below: BTreeMap<GatewayId, u64>,
    /// The tracked messages by publisher's gateway, in order.
    in_flight: BTreeMap<GatewayId, VecDeque<PushedUnloggedMessage>>,
    /// For each node, the sequence number up to which it has confirmed receiving unlogged messages.
    received: BTreeMap<NodeId, u64>,
    /// For each voter, the message sequence number up to which it has confirmed this leader.
    voted: BTreeMap<NodeId, u64>,
    /// Whether the next leadership check goes to all voters instead of a minimal quorum. Set when a
    /// confirmation is overdue, or a subscriber gateway declined to answer on the leader's behalf.
    asks_all: bool,
    answers: BTreeMap<GatewayId, UnsentPublishResults>,
}

/// The batch of unlogged messages for one node in this event-loop turn.
#[derive(Debug, Default)]
struct PushBuffer {
    /// The publishers' gateways, which `messages` refer to by index.
    from: Vec<GatewayId>,
    messages: Vec<UnloggedMessage>,
}

impl PushBuffer {
    fn add(&mut self, UnloggedPublishId { gateway, number }: UnloggedPublishId, message: Rc<Message>) {
        let index = self.from.iter().position(|listed| *listed == gateway).unwrap_or_else(|| {
            self.from.push(gateway);
            self.from.len() - 1
        });
        let from = u16::try_from(index).expect("a batch has fewer than 2^16 gateways");
        self.messages.push(UnloggedMessage { from, number, message });
    }
}

/// The results of unlogged publishes that are ready to be sent to one publisher's gateway.
#[derive(Debug, Default)]
struct UnsentPublishResults {
    of: Vec<(u64, Option<bool>)>,
    /// The leadership check that the publisher's node must pass locally before it may acknowledge
    /// these publishes. Set if the leader answered without waiting for that node's confirmation.
    provided: Option<LeaderTermCondition>,
}

impl UnloggedTracker {
    /// Allows unlogged publishes from this connection, after one of its logged publishes was
    /// applied.
    pub(crate) fn admit_publisher(&mut self, session: FencingToken) {
        self.known.insert(session);
    }

    /// Counts a new clean-session subscription.
    pub(crate) fn note_subscription(&mut self) {
        self.subscriptions += 1;
    }

    /// Whether a new subscriber could receive this connection's next message out of order. That is
    /// possible while an earlier message, sent before the subscription, may still be retried
    /// through the log.
    fn could_overtake(&self, from: GatewayId, session: FencingToken) -> bool {
        let earlier = |in_flight: &&PushedUnloggedMessage| in_flight.subscriptions < self.subscriptions;
        let in_flight = self.in_flight.get(&from).into_iter().flatten();
        in_flight.take_while(earlier).any(|in_flight| in_flight.session == session)
    }

    /// Stops tracking the publishes of gateway `from` with numbers below `answered`. The gateway
    /// has reported that it has their answers.
    pub(crate) fn forget_answered(&mut self, from: GatewayId, answered: u64) {
        self.barrier.on_answered(from, answered);
        self.answered_below.insert(from, answered);
        if let Some(in_flight) = self.in_flight.get_mut(&from) {
            while in_flight.pop_front_if(|in_flight| in_flight.number < answered).is_some() {}
        }
    }

    fn is_publisher_admitted(&mut self, session: FencingToken) -> bool {
        self.known.contains(&session) || (self.known_before.remove(&session) && self.known.insert(session))
    }

    /// Makes the gateway retry a publish through the log. The connection's next publishes are
    /// refused too until a logged one is applied. Otherwise they could overtake the retry.
    pub(crate) fn refuse(&mut self, from: GatewayId, number: u64, session: FencingToken) {
        marker!(UnloggedPublishRefused);
        self.barrier.on_refused(session, UnloggedPublishId { gateway: from, number });
        self.known.remove(&session);
        self.known_before.remove(&session);
        self.answers.entry(from).or_default().of.push((number, None));
    }

    fn refuse_in_flight(&mut self, which: impl Fn(&PushedUnloggedMessage) -> bool) {
        let mut refused = Vec::new();
        for (from, in_flight) in &mut self.in_flight {
            in_flight.retain(|in_flight| {
                let is_refused = !in_flight.is_answered && which(in_flight);
                if is_refused {
                    refused.push((*from, in_flight.number, in_flight.session));
                }
                !is_refused
            });
        }
        for (from, number, session) in refused {
            self.refuse(from, number, session);
        }
    }

    /// Handles the loss of the link to `peer`. It may have missed messages, so unanswered publishes
    /// with subscribers there fall back to the log.
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.barrier.on_peer_down(peer);
        self.received.remove(&peer);
        self.voted.remove(&peer);
        self.pushes.remove(&peer);
        // The peer retries its own publishes through the log.
        self.in_flight.retain(|from, _| from.node != peer);
        self.answered_below.retain(|from, _| from.node != peer);
        self.refuse_in_flight(|in_flight| in_flight.subscribers.iter().any(|gateway| gateway.node == peer));
    }

    /// Whether there are messages, confirmation requests or answers to send.
    pub(crate) fn has_work(&self) -> bool {
        let pushes = || self.pushes.values().any(|push| !push.messages.is_empty());
        self.asks_all || !self.answers.is_empty() || pushes()
    }

    /// Whether unlogged publishes are refused until the next tick.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Refuses unlogged publishes until the next tick. Returns whether all earlier ones are
    /// answered.
    pub(crate) fn close(&mut self) -> bool {
        self.is_closed = true;
        self.in_flight.values().flatten().all(|in_flight| in_flight.is_answered)
    }

    pub(crate) fn on_timer(&mut self, now: Instant) {
        self.is_closed = false;
        let timeout = if buggify!(EarlyConfirmationTimeout) { Duration::ZERO } else { CONFIRMATION_TIMEOUT };
        self.refuse_in_flight(|in_flight| now.saturating_since(in_flight.since) >= timeout);
        let waits = |in_flight: &PushedUnloggedMessage| {
            let is_open = !in_flight.is_answered && !in_flight.is_delegated;
            is_open && now.saturating_since(in_flight.since) >= ASK_ALL_VOTERS_AFTER
        };
        self.asks_all = self.in_flight.values().flatten().any(waits);
        if now.saturating_since(*self.rotated_at.get_or_insert(now)) >= PUBLISHER_IDLE_PERIOD {
            self.rotated_at = Some(now);
            self.known_before = std::mem::take(&mut self.known);
        }
    }

    /// Whether the next publish of a connection may bypass the log without being reordered.
    pub(crate) fn admits(&mut self, from: GatewayId, session: FencingToken) -> bool {
        !self.is_closed
            && !self.barrier.blocks(from, session)
            && self.is_publisher_admitted(session)
            && !self.could_overtake(from, session)
    }

    /// Queues a message for its subscriber gateways, and tracks it until it is answered.
    pub(crate) fn accept(
        &mut self,
        unlogged_id: UnloggedPublishId,
        session: FencingToken,
        message: &Rc<Message>,
        subscribers: Vec<GatewayId>,
        now: Instant,
    ) {
        for gateway in &subscribers {
            self.pushes.entry(gateway.node).or_default().add(unlogged_id, message.clone());
        }
        marker!(UnloggedPublishAccepted);
        self.last += 1;
        self.in_flight.entry(unlogged_id.gateway).or_default().push_back(PushedUnloggedMessage {
            sequence: self.last,
            since: now,
            number: unlogged_id.number,
            session,
            subscriptions: self.subscriptions,
            subscribers,
            is_answered: false,
            is_delegated: false,
        });
    }

    /// Records a node's reply to a leadership check, which covers the unlogged messages up to
    /// sequence number `upto`. The reply counts as a delivery confirmation if `accepts_leader` is
    /// set, and toward the quorum if `votes` is set.
    pub(crate) fn on_leader_check_response(
        &mut self,
        from: NodeId,
        upto: u64,
        response: LeadershipCheckReply,
    ) {
        let LeadershipCheckReply { accepts_leader, votes } = response;
        if upto > self.last {
            return;
        }
        for (is_confirmed, upto_of) in [(accepts_leader, &mut self.received), (votes, &mut self.voted)] {
            if is_confirmed {
                let known = upto_of.entry(from).or_default();
                *known = upto.max(*known);
            }
        }
    }

    /// Handles a subscriber gateway's refusal to answer the publishes `numbers` on the leader's
    /// behalf. The leader will answer them itself, after asking all voters to confirm its
    /// leadership.
    pub(crate) fn on_delegation_declined(&mut self, from: GatewayId, numbers: &[u64]) {
        let in_flight = self.in_flight.get_mut(&from);
        for in_flight in
            in_flight.into_iter().flatten().filter(|in_flight| numbers.contains(&in_flight.number))
        {
            marker!(UnloggedDelegationDeclined);
            in_flight.is_delegated = false;
            self.asks_all = true;
        }
    }

    /// Sends the queued unlogged messages to subscriber gateways, leadership checks to other nodes,
    /// and the completed answers to the publishers' gateways.
    pub(crate) fn flush(
        &mut self,
        shard: ShardId,
        term: Term,
        (group, linked): (&RaftGroup, &[NodeId]),
        time: WallTime,
        out: &mut Frames,
    ) {
        if self.in_flight.is_empty() && !self.has_work() {
            return;
        }
        for (to, push) in &mut self.pushes {
            if push.messages.is_empty() {
                continue;
            }
            let answered = |from| (from, self.answered_below.get(&from).copied().unwrap_or_default());
            let mut from: Vec<(GatewayId, u64)> = push.from.drain(..).map(answered).collect();
            let messages = std::mem::take(&mut push.messages);
            let mut batches = batches(messages, |item| item.message.size()).peekable();
            while let Some(messages) = batches.next() {
                let is_last = batches.peek().is_none();
                let from = if is_last { std::mem::take(&mut from) } else { from.clone() };
                let frame = Frame::UnloggedPush { shard, term, wall: time, from, messages };
                out.push(OutgoingFrame { to: *to, frame });
            }
        }
        self.settle(group);
        let upto = self.last;
        if upto > self.asked || self.asks_all {
            for ((to, gateway), numbers) in self.delegate(group) {
                let frame = Frame::DelegateAnswer { shard, term, upto, gateway, numbers };
                out.push(OutgoingFrame { to, frame });
            }
            let asked = self.next_to_ask(group, linked).into_iter();
            out.extend(asked.map(|to| OutgoingFrame { to, frame: Frame::LeaderCheck { shard, term, upto } }));
        }
        while let Some((gateway, UnsentPublishResults { of: answers, provided })) = self.answers.pop_first() {
            let frame = Frame::UnloggedAnswer { shard, gateway, answers, provided };
            out.push(OutgoingFrame { to: gateway.node, frame });
        }
    }

    /// Queues the answers to publishes that all subscriber gateways have received, once a quorum
    /// has confirmed this leader. The leader does not wait for the publisher's own node: that node
    /// receives the message before the answer, and checks the [`LeaderTermCondition`] locally.
    fn settle(&mut self, group: &RaftGroup) {
        let own = group.node();
        let (received, voted) = (&self.received, &self.voted);
        let reached = |by: &BTreeMap<NodeId, u64>, node: NodeId, sequence: u64| {
            node == own || by.get(&node).is_some_and(|upto| *upto >= sequence)
        };
        for (from, in_flight) in &mut self.in_flight {
            // Computes the highest sequence number for which a quorum has confirmed this leader.
            // The node `with`, if given, is assumed to have confirmed every sequence number.
            let confirmed = |with: Option<NodeId>| {
                let follows = |upto: u64| {
                    let agrees = |node| Some(node) == with || reached(voted, node, upto);
                    group.members().is_majority(agrees)
                };
                let all = follows(u64::MAX).then_some(u64::MAX);
                all.or_else(|| voted.values().copied().filter(|upto| follows(*upto)).max()).unwrap_or(0)
            };
            let mut upto: Option<(u64, u64)> = None;
            for in_flight in in_flight.iter_mut().filter(|in_flight| !in_flight.is_answered) {
                let (alone, together) =
                    *upto.get_or_insert_with(|| (confirmed(None), confirmed(Some(from.node))));
                let has = |node: NodeId| reached(received, node, in_flight.sequence);
                // A quorum must have confirmed this leader after the publish arrived. That rules out a newer
                // leader with a subscription that the message has missed.
                let is_known = in_flight.sequence <= alone
                    && in_flight.subscribers.iter().all(|subscriber| has(subscriber.node));
                let is_known_there = in_flight.sequence <= together
                    && in_flight
                        .subscribers
                        .iter()
                        .all(|subscriber| subscriber.node == from.node || has(subscriber.node));
                if is_known || is_known_there {
                    marker!(UnloggedPublishConfirmed);
                    in_flight.is_answered = true;
                    if in_flight.is_delegated {
                        continue;
                    }
                    let answers = self.answers.entry(*from).or_default();
                    answers.of.push((in_flight.number, Some(!in_flight.subscribers.is_empty())));
                    if !is_known {
                        let votes =
                            in_flight.sequence > alone || answers.provided.is_some_and(|other| other.votes);
                        answers.provided = Some(LeaderTermCondition { term: group.term(), votes });
                    }
                    let checked_by =
                        || answers.provided.filter(|condition| condition.votes).map(|_| from.node);
                    audit!(in_flight.audit_quorum(group, voted, checked_by()));
                }
            }
        }
    }

    /// Selects the new publishes that a subscriber gateway can answer on the leader's behalf, which
    /// saves one network hop. It must be the publish's only subscriber gateway, and its node must
    /// form a quorum with this leader.
    fn delegate(&mut self, group: &RaftGroup) -> BTreeMap<(NodeId, GatewayId), Vec<u64>> {
        let (own, since) = (group.node(), self.asked);
        let mut delegated: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        for (from, in_flight) in self.in_flight.iter_mut().filter(|(from, _)| from.node != own) {
            let new = in_flight.partition_point(|in_flight| in_flight.sequence <= since);
            for in_flight in in_flight.range_mut(new..).filter(|in_flight| !in_flight.is_answered) {
                let [subscriber] = in_flight.subscribers[..] else { continue };
                let may = subscriber.node != own
                    && subscriber.node != from.node
                    && group.members().is_majority(|node| node == own || node == subscriber.node);
                if may {
                    marker!(UnloggedAnswerDelegated);
                    audit!(in_flight.audit_quorum(group, &self.voted, Some(subscriber.node)));
                    in_flight.is_delegated = true;
                    delegated.entry((subscriber.node, *from)).or_default().push(in_flight.number);
                }
            }
        }
        delegated
    }

    /// Selects the nodes to ask for confirmation: the subscriber gateways of unanswered publishes,
    /// and enough voters for a quorum. The `linked` voters with the most recent confirmations are
    /// preferred.
    fn next_to_ask(&mut self, group: &RaftGroup, linked: &[NodeId]) -> Vec<NodeId> {
        let (own, since) = (group.node(), std::mem::replace(&mut self.asked, self.last));
        let asks_all = std::mem::take(&mut self.asks_all);
        let open = self.in_flight.values().flatten().filter(|in_flight| !in_flight.is_answered);
        let mut open = open
            .filter(|in_flight| asks_all || in_flight.sequence > since && !in_flight.is_delegated)
            .peekable();
        if open.peek().is_none() {
            return Vec::new();
        }
        let mut asked: Vec<NodeId> =
            open.flat_map(|in_flight| &in_flight.subscribers).map(|subscriber| subscriber.node).collect();
        asked.retain(|node| *node != own);
        let has_majority =
            |asked: &[NodeId]| group.members().is_majority(|node| node == own || asked.contains(&node));
        if asks_all || !has_majority(&asked) {
            let mut others: Vec<NodeId> = group.members().voting().filter(|node| *node != own).collect();
            others.sort_by_key(|node| Reverse((linked.contains(node), self.voted.get(node))));
            for other in others {
                if asks_all || !has_majority(&asked) {
                    asked.push(other);
                }
            }
        }
        asked.sort_unstable();
        asked.dedup();
        asked
    }
}
