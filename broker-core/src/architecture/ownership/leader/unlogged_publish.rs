//! The leader's side of unlogged publishes: QoS 1 and 2 messages whose only subscribers are clean
//! sessions. No durable queue needs them, so they bypass the Raft log.
//!
//! An unlogged publish is acknowledged when both conditions hold:
//! - Every subscriber gateway has received the message.
//! - A quorum still follows this leader. A newer leader could have accepted other subscriptions.
//!
//! If a condition fails or times out, the publisher's gateway retries through the log. The first
//! publish of each connection is also logged, because that entry fences the client's earlier
//! connections on all replicas and future leaders.

use super::Lead;
use super::push::PUSH_BYTES;
use super::retry_barrier::RetryBarrier;
use crate::architecture::ownership::clock::moved;
use crate::architecture::ownership::peer::frame::{
    AnswerCondition, Frame, OutgoingFrame, Passed, Passing as Publish,
};
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant, WallTime};
use crate::message::Message;
use crate::raft::RaftGroup;
use crate::shard::deadlines::TOMBSTONE_TTL;
use crate::shard::{Attachment, GatewayId, ShardState, UnloggedPublishId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

/// After this delay the leader asks all voters to confirm its leadership, instead of a minimal
/// quorum.
const ASK_ALL_VOTERS_AFTER: Duration = Duration::from_millis(50);
/// Timeout after which an unconfirmed publish falls back to the log.
const PATIENCE: Duration = Duration::from_millis(500);
/// A connection that has been idle for one to two of these periods must log its next publish.
const PUBLISHER_IDLE_PERIOD: Duration = Duration::from_secs(60);

/// An unlogged message that was sent to its subscriber gateways. It is tracked until the
/// publisher's gateway has the answer.
#[derive(Debug)]
struct Handed {
    place: u64,
    since: Instant,
    number: u64,
    session: Attachment,
    /// The value of `Passing::subscriptions` when the message was sent.
    subscriptions: u64,
    hearers: Vec<GatewayId>,
    is_answered: bool,
    /// Whether the only subscriber gateway was asked to answer the publisher's gateway directly.
    is_delegated: bool,
}

/// The leader's state for unlogged publishes.
#[derive(Debug, Default)]
pub(super) struct Passing {
    /// The connections that may publish unlogged: one of their logged publishes was applied in this
    /// term, and no unlogged one has been refused since.
    known: BTreeSet<Attachment>,
    /// The previous generation of `known`: connections that have not published since `turned_at`.
    known_before: BTreeSet<Attachment>,
    turned_at: Option<Instant>,
    barrier: RetryBarrier,
    /// Whether unlogged publishes are refused until the next tick, to prepare a leadership
    /// transfer.
    is_closed: bool,
    /// The number of clean-session subscriptions applied in this term.
    subscriptions: u64,
    /// The sequence number of the last unlogged message, counted from 1 in each term.
    last: u64,
    /// The last sequence number for which confirmations have been requested.
    asked: u64,
    pushes: BTreeMap<NodeId, Push>,
    /// For each gateway, the number below which it has the answers to all its publishes.
    answered_below: BTreeMap<GatewayId, u64>,
    /// The tracked messages by publisher's gateway, in order.
    handed: BTreeMap<GatewayId, VecDeque<Handed>>,
    /// The last sequence number that each node has confirmed: as a subscriber gateway in `heard`,
    /// and as a replica that follows this leader in `voted`.
    heard: BTreeMap<NodeId, u64>,
    voted: BTreeMap<NodeId, u64>,
    /// Whether the next round asks all voters, because a confirmation is overdue or a `Vouch` was
    /// declined.
    asks_all: bool,
    answers: BTreeMap<GatewayId, Answers>,
}

/// The batch of unlogged messages for one node in this event-loop turn.
#[derive(Debug, Default)]
struct Push {
    /// The publishers' gateways, which `messages` refer to by index.
    from: Vec<GatewayId>,
    messages: Vec<Passed>,
}

impl Push {
    fn add(&mut self, UnloggedPublishId { gateway, number }: UnloggedPublishId, message: Rc<Message>) {
        let place = self.from.iter().position(|listed| *listed == gateway).unwrap_or_else(|| {
            self.from.push(gateway);
            self.from.len() - 1
        });
        let from = u16::try_from(place).expect("a node has one gateway");
        self.messages.push(Passed { from, number, message });
    }
}

/// Answers for a publisher's gateway.
#[derive(Debug, Default)]
struct Answers {
    of: Vec<(u64, Option<bool>)>,
    /// The condition that the publisher's gateway must check before it uses the answers.
    provided: Option<AnswerCondition>,
}

impl Passing {
    /// Allows unlogged publishes from this connection, after one of its logged publishes was
    /// applied.
    pub(super) fn know(&mut self, session: Attachment) {
        self.known.insert(session);
    }

    /// Counts a new clean-session subscription.
    pub(super) fn note_subscription(&mut self) {
        self.subscriptions += 1;
    }

    /// Whether a new subscriber could receive this connection's next message out of order. That is
    /// possible while an earlier message, sent before the subscription, may still be retried
    /// through the log.
    fn could_overtake(&self, from: GatewayId, session: Attachment) -> bool {
        let earlier = |handed: &&Handed| handed.subscriptions < self.subscriptions;
        let handed = self.handed.get(&from).into_iter().flatten();
        handed.take_while(earlier).any(|handed| handed.session == session)
    }

    /// Stops tracking the publishes of `from` below `answered`, whose answers it has received.
    fn forget_answered(&mut self, from: GatewayId, answered: u64) {
        self.barrier.on_answered(from, answered);
        self.answered_below.insert(from, answered);
        if let Some(handed) = self.handed.get_mut(&from) {
            while handed.pop_front_if(|handed| handed.number < answered).is_some() {}
        }
    }

    fn knows(&mut self, session: Attachment) -> bool {
        self.known.contains(&session) || (self.known_before.remove(&session) && self.known.insert(session))
    }

    /// Makes the gateway retry a publish through the log. The connection's next publishes are
    /// refused too until a logged one is applied. Otherwise they could overtake the retry.
    fn refuse(&mut self, from: GatewayId, number: u64, session: Attachment) {
        self.barrier.on_refused(session, UnloggedPublishId { gateway: from, number });
        self.known.remove(&session);
        self.known_before.remove(&session);
        self.answers.entry(from).or_default().of.push((number, None));
    }

    fn refuse_in_flight(&mut self, which: impl Fn(&Handed) -> bool) {
        let mut refused = Vec::new();
        for (from, handed) in &mut self.handed {
            handed.retain(|handed| {
                let is_refused = !handed.is_answered && which(handed);
                if is_refused {
                    refused.push((*from, handed.number, handed.session));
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
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.barrier.on_peer_down(peer);
        self.heard.remove(&peer);
        self.voted.remove(&peer);
        self.pushes.remove(&peer);
        // The peer retries its own publishes through the log.
        self.handed.retain(|from, _| from.node != peer);
        self.answered_below.retain(|from, _| from.node != peer);
        self.refuse_in_flight(|handed| handed.hearers.iter().any(|gateway| gateway.node == peer));
    }

    /// Whether there are messages, confirmation requests or answers to send.
    pub(super) fn has_work(&self) -> bool {
        let pushes = || self.pushes.values().any(|push| !push.messages.is_empty());
        self.asks_all || !self.answers.is_empty() || pushes()
    }

    /// Whether unlogged publishes are refused until the next tick.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Refuses unlogged publishes until the next tick. Returns whether all earlier ones are
    /// answered.
    fn close(&mut self) -> bool {
        self.is_closed = true;
        self.handed.values().flatten().all(|handed| handed.is_answered)
    }

    pub(super) fn on_timer(&mut self, now: Instant) {
        self.is_closed = false;
        self.refuse_in_flight(|handed| now.saturating_since(handed.since) >= PATIENCE);
        let waits = |handed: &Handed| {
            let is_open = !handed.is_answered && !handed.is_delegated;
            is_open && now.saturating_since(handed.since) >= ASK_ALL_VOTERS_AFTER
        };
        self.asks_all = self.handed.values().flatten().any(waits);
        if now.saturating_since(*self.turned_at.get_or_insert(now)) >= PUBLISHER_IDLE_PERIOD {
            self.turned_at = Some(now);
            self.known_before = std::mem::take(&mut self.known);
        }
    }

    /// Answers the publishes that all subscriber gateways and a quorum have confirmed. The
    /// publisher's node need not confirm: it receives the answer after the message, and checks the
    /// `AnswerCondition` condition itself.
    fn settle(&mut self, group: &RaftGroup) {
        let own = group.node();
        let (heard, voted) = (&self.heard, &self.voted);
        let reached = |by: &BTreeMap<NodeId, u64>, node: NodeId, place: u64| {
            node == own || by.get(&node).is_some_and(|upto| *upto >= place)
        };
        for (from, handed) in &mut self.handed {
            // The last sequence number that a quorum has confirmed, counting `with` as confirmed.
            let confirmed = |with: Option<NodeId>| {
                let follows = |upto: u64| {
                    let agrees = |node| Some(node) == with || reached(voted, node, upto);
                    group.members().is_majority(agrees)
                };
                let all = follows(u64::MAX).then_some(u64::MAX);
                all.or_else(|| voted.values().copied().filter(|upto| follows(*upto)).max()).unwrap_or(0)
            };
            let mut upto: Option<(u64, u64)> = None;
            for handed in handed.iter_mut().filter(|handed| !handed.is_answered) {
                let (alone, together) =
                    *upto.get_or_insert_with(|| (confirmed(None), confirmed(Some(from.node))));
                let has = |node: NodeId| reached(heard, node, handed.place);
                let is_known = handed.place <= alone && handed.hearers.iter().all(|hearer| has(hearer.node));
                let is_known_there = handed.place <= together
                    && handed.hearers.iter().all(|hearer| hearer.node == from.node || has(hearer.node));
                if is_known || is_known_there {
                    handed.is_answered = true;
                    if handed.is_delegated {
                        continue;
                    }
                    let answers = self.answers.entry(*from).or_default();
                    answers.of.push((handed.number, Some(!handed.hearers.is_empty())));
                    if !is_known {
                        let votes = handed.place > alone || answers.provided.is_some_and(|other| other.votes);
                        answers.provided = Some(AnswerCondition { term: group.term().0, votes });
                    }
                }
            }
        }
    }

    /// Delegates the answer to a new publish to its only subscriber gateway, if that node and this
    /// leader form a quorum. This saves one network hop.
    fn delegate(&mut self, group: &RaftGroup) -> BTreeMap<(NodeId, GatewayId), Vec<u64>> {
        let (own, since) = (group.node(), self.asked);
        let mut delegated: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        for (from, handed) in self.handed.iter_mut().filter(|(from, _)| from.node != own) {
            let new = handed.partition_point(|handed| handed.place <= since);
            for handed in handed.range_mut(new..).filter(|handed| !handed.is_answered) {
                let [hearer] = handed.hearers[..] else { continue };
                let may = hearer.node != own
                    && hearer.node != from.node
                    && group.members().is_majority(|node| node == own || node == hearer.node);
                if may {
                    handed.is_delegated = true;
                    delegated.entry((hearer.node, *from)).or_default().push(handed.number);
                }
            }
        }
        delegated
    }

    /// Selects the nodes to ask for confirmation: the subscriber gateways of unanswered publishes,
    /// and enough voters for a quorum. Voters with the most recent confirmations are preferred.
    fn next_to_ask(&mut self, group: &RaftGroup) -> Vec<NodeId> {
        let (own, since) = (group.node(), std::mem::replace(&mut self.asked, self.last));
        let asks_all = std::mem::take(&mut self.asks_all);
        let open = self.handed.values().flatten().filter(|handed| !handed.is_answered);
        let mut open =
            open.filter(|handed| asks_all || handed.place > since && !handed.is_delegated).peekable();
        if open.peek().is_none() {
            return Vec::new();
        }
        let mut asked: Vec<NodeId> =
            open.flat_map(|handed| &handed.hearers).map(|hearer| hearer.node).collect();
        asked.retain(|node| *node != own);
        let has_majority =
            |asked: &[NodeId]| group.members().is_majority(|node| node == own || asked.contains(&node));
        if asks_all || !has_majority(&asked) {
            let mut others: Vec<NodeId> = group.members().voting().filter(|node| *node != own).collect();
            others.sort_by_key(|node| Reverse(self.voted.get(node)));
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

impl Lead {
    /// Handles a gateway's unlogged publishes: queues each for its subscriber gateways, or refuses
    /// it.
    pub(in crate::architecture::ownership) fn on_unlogged_publishes(
        &mut self,
        group: &RaftGroup,
        machine: &ShardState,
        from: GatewayId,
        (answered, first, publishes): (u64, u64, Vec<Publish>),
        wall: WallTime,
        (time, now): (WallTime, Instant),
    ) {
        self.heard.insert(from, now);
        self.passing.forget_answered(from, answered);
        for (number, Publish { session, message }) in (first..).zip(publishes) {
            let Some(hearers) = self.pass(group, machine, (from, session), &message, time) else {
                self.passing.refuse(from, number, session);
                continue;
            };
            let message = moved(message, wall, time);
            let passage = UnloggedPublishId { gateway: from, number };
            for gateway in &hearers {
                self.passing.pushes.entry(gateway.node).or_default().add(passage, message.clone());
            }
            self.passing.last += 1;
            let (place, subscriptions) = (self.passing.last, self.passing.subscriptions);
            let (is_answered, is_delegated) = (false, false);
            let since = now;
            let handed =
                Handed { place, since, number, session, subscriptions, hearers, is_answered, is_delegated };
            self.passing.handed.entry(from).or_default().push_back(handed);
        }
    }

    /// Prepares a leadership transfer by refusing unlogged publishes until the next tick. Returns
    /// whether all earlier ones are answered. Any others would be retried through the log after the
    /// transfer.
    pub(in crate::architecture::ownership) fn is_quiet(&mut self) -> bool {
        self.passing.close()
    }

    /// The subscriber gateways of a message, or `None` if the message must be logged.
    fn pass(
        &mut self,
        group: &RaftGroup,
        machine: &ShardState,
        (from, session): (GatewayId, Attachment),
        message: &Message,
        time: WallTime,
    ) -> Option<Vec<GatewayId>> {
        let may = !self.passing.is_closed
            && !self.passing.barrier.blocks(from, session)
            && self.passing.knows(session)
            && !self.passing.could_overtake(from, session)
            && group.handing_over_to().is_none()
            && machine.admits(session)
            && self.authors.admit(&message.publisher, session, time, TOMBSTONE_TTL);
        let hearers = machine.unlogged_recipients(&message.topic).filter(|_| may)?;
        // To preserve order, each gateway's hub queue must have been pushed completely.
        let is_next = |gateway: &GatewayId| {
            let feed = self.hub_feeds.get(gateway);
            feed.zip(machine.hub(*gateway)).is_some_and(|(feed, hub)| feed.next == hub.tail())
        };
        hearers.iter().all(is_next).then_some(hearers)
    }

    /// Handles a node's confirmation of this leader, which covers the messages up to `upto`.
    pub(in crate::architecture::ownership) fn on_following(
        &mut self,
        from: NodeId,
        (term, upto): (u64, u64),
        (hears, votes): (bool, bool),
    ) {
        if term != self.term.0 || upto > self.passing.last {
            return;
        }
        for (told, upto_of) in [(hears, &mut self.passing.heard), (votes, &mut self.passing.voted)] {
            if told {
                let known = upto_of.entry(from).or_default();
                *known = upto.max(*known);
            }
        }
    }

    /// Handles a declined `Vouch`. The leader asks all voters and answers these publishes itself.
    pub(in crate::architecture::ownership) fn on_not_vouched(
        &mut self,
        term: u64,
        from: GatewayId,
        numbers: &[u64],
    ) {
        let handed = self.passing.handed.get_mut(&from).filter(|_| term == self.term.0);
        for handed in handed.into_iter().flatten().filter(|handed| numbers.contains(&handed.number)) {
            handed.is_delegated = false;
            self.passing.asks_all = true;
        }
    }

    /// Sends the queued unlogged messages, the requests for confirmation, and the answers that are
    /// ready.
    pub(in crate::architecture::ownership) fn pass_on(
        &mut self,
        group: &RaftGroup,
        time: WallTime,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let (shard, term) = (self.shard, self.term.0);
        let passing = &mut self.passing;
        if passing.handed.is_empty() && !passing.has_work() {
            return;
        }
        for (to, push) in &mut passing.pushes {
            if push.messages.is_empty() {
                continue;
            }
            let answered = |from| (from, passing.answered_below.get(&from).copied().unwrap_or_default());
            let mut from: Vec<(GatewayId, u64)> = push.from.drain(..).map(answered).collect();
            let messages = std::mem::take(&mut push.messages);
            let mut portions = portions(messages, |passed| passed.message.size()).peekable();
            while let Some(messages) = portions.next() {
                let is_last = portions.peek().is_none();
                let from = if is_last { std::mem::take(&mut from) } else { from.clone() };
                let frame = Frame::PassPush { shard, term, wall: time, from, messages };
                out.push(OutgoingFrame { to: *to, frame });
            }
        }
        passing.settle(group);
        let upto = passing.last;
        if upto > passing.asked || passing.asks_all {
            for ((to, gateway), numbers) in passing.delegate(group) {
                out.push(OutgoingFrame { to, frame: Frame::Vouch { shard, term, upto, gateway, numbers } });
            }
            let asked = passing.next_to_ask(group).into_iter();
            out.extend(asked.map(|to| OutgoingFrame { to, frame: Frame::Follows { shard, term, upto } }));
        }
        while let Some((gateway, Answers { of: answers, provided })) = passing.answers.pop_first() {
            out.push(OutgoingFrame {
                to: gateway.node,
                frame: Frame::Passed { shard, gateway, answers, provided },
            });
        }
    }
}

/// Splits `items` into batches, so that no frame is much larger than [`PUSH_BYTES`].
pub(in crate::architecture::ownership) fn portions<T>(
    items: Vec<T>,
    size: impl Fn(&T) -> u64,
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter();
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |item: &&T| {
            let fits = bytes < PUSH_BYTES;
            bytes += size(item);
            fits
        };
        match items.as_slice().iter().take_while(fits).count() {
            0 => None,
            // Common case: everything fits into one batch, which reuses the allocation.
            all if all == items.len() => Some(std::mem::take(&mut items).collect()),
            some => Some(items.by_ref().take(some).collect()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{PUSH_BYTES, portions};

    #[test]
    fn batch_ends_when_it_reaches_byte_limit() {
        let divided = |sizes: &[u64]| -> Vec<usize> {
            portions(sizes.to_vec(), |size| *size).map(|portion| portion.len()).collect()
        };
        assert_eq!(divided(&[]), []);
        assert_eq!(divided(&[1, PUSH_BYTES - 2, 1]), [3]);
        assert_eq!(divided(&[PUSH_BYTES, 1, 1, 2 * PUSH_BYTES, 3]), [1, 3, 1]);
    }
}
