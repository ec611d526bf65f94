//! Tracks the requests that a leader refuses during a leadership transfer, or as backpressure when
//! too much is uncommitted or its disk is full.
//!
//! No entry is appended during a transfer. If it succeeds, the new leader announces itself and the
//! gateways resend their requests. If it fails, or when backpressure ends, this leader must trigger
//! the resend, or the requests would stall for seconds.
//!
//! After the first refusal, all requests are refused until the uncommitted bytes drop to half of
//! the limit. Otherwise small requests would starve large ones. A gateway's requests that follow a
//! refused one are not appended either: the shard would reject each as out of order, which triggers
//! a full resend, and the resends would keep the log at its limit forever.
//!
//! The refused senders take turns to resend one tick before the others. Otherwise the nearest gateway
//! would refill the log each time, and starve the other gateways and the outboxes of other shards.

use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::raft::RaftGroup;
use crate::shard::clean_queue::CleanSessionQueue;
use crate::shard::{ApplyResult, GatewayId, ShardState, SideEffect};
use std::collections::BTreeMap;

/// The leader's record of refused requests.
#[derive(Debug, Default)]
pub(super) struct RefusedRequests {
    /// For each gateway, the sequence number of its first refused request, until that request is
    /// accepted.
    first: BTreeMap<GatewayId, u64>,
    /// For each gateway, the lowest sequence number refused since the gateway was last told to
    /// resend. Unlike `first`, this includes duplicates of applied requests: a gateway resends
    /// those when a link failure has lost their answers, and still needs the answers.
    resend_from: BTreeMap<GatewayId, u64>,
    /// Whether all requests are currently refused.
    all: bool,
    /// Whether requests can be accepted again, and the gateways have yet to be notified.
    over: bool,
    /// Whether an entry of another shard's outbox was refused since requests were last resumed.
    has_forward: bool,
    /// The sender that was last told to resend one tick before the others.
    favoured: Option<RefusedSender>,
    /// Whether only `favoured` was told to resend, and the others wait for the next tick.
    others_wait: bool,
}

/// A source of refused entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RefusedSender {
    OtherShards,
    Gateway(GatewayId),
}

impl RefusedRequests {
    /// Whether all requests are currently refused.
    pub(super) fn is_all(&self) -> bool {
        self.all
    }

    /// Whether a sender of refused entries has yet to be told to resend them.
    pub(super) fn owes_resume(&self) -> bool {
        self.all || self.others_wait
    }

    /// Whether request `sequence` must be dropped, because an earlier request from the same gateway
    /// was refused and has not been accepted since. `applied` is the sequence number of the
    /// gateway's last applied request.
    pub(super) fn is_before(&mut self, from: GatewayId, sequence: u64, applied: u64) -> bool {
        // If the refused request has already been applied, it was a duplicate and blocks nothing.
        if self.first.get(&from).is_some_and(|first| *first <= applied) {
            self.first.remove(&from);
        }
        self.first.get(&from).is_some_and(|first| *first < sequence)
    }

    /// Records that an entry of another shard's outbox was refused.
    pub(super) fn note_forward(&mut self) {
        (self.all, self.has_forward) = (true, true);
    }

    /// Records that a gateway's request was refused.
    pub(super) fn note(&mut self, from: GatewayId, sequence: u64) {
        self.all = true;
        marker!(RequestRefused);
        // A node gets a higher gateway ID after a restart or a lost lease. Forget its older IDs,
        // which send no more requests.
        self.first.retain(|gateway, _| gateway.node != from.node || *gateway >= from);
        let first = self.first.entry(from).or_insert(sequence);
        *first = sequence.min(*first);
        let resend_from = self.resend_from.entry(from).or_insert(sequence);
        *resend_from = sequence.min(*resend_from);
    }

    /// Starts accepting requests again. Returns the sequence number from which each gateway must
    /// resend its refused requests now.
    fn resume(&mut self) -> BTreeMap<GatewayId, u64> {
        // Senders take turns only after backpressure. After a failed leadership transfer, all resend at once.
        let takes_turns = self.over && !self.others_wait;
        (self.all, self.over) = (false, false);
        let mut resend_from = self.first.clone();
        for (gateway, sequence) in std::mem::take(&mut self.resend_from) {
            let lowest = resend_from.entry(gateway).or_insert(sequence);
            *lowest = sequence.min(*lowest);
        }
        let shards = std::mem::take(&mut self.has_forward).then_some(RefusedSender::OtherShards);
        let senders: Vec<RefusedSender> =
            shards.into_iter().chain(resend_from.keys().copied().map(RefusedSender::Gateway)).collect();
        self.others_wait = takes_turns && senders.len() > 1;
        if self.others_wait {
            let next = senders.iter().find(|sender| Some(**sender) > self.favoured);
            let favoured = *next.unwrap_or(&senders[0]);
            self.favoured = Some(favoured);
            (resend_from, self.resend_from) = resend_from
                .into_iter()
                .partition(|(gateway, _)| RefusedSender::Gateway(*gateway) == favoured);
        }
        resend_from
    }

    /// Records that a gateway's request was accepted.
    pub(super) fn forget(&mut self, from: GatewayId, sequence: u64) {
        if self.first.get(&from) == Some(&sequence) {
            self.first.remove(&from);
        }
    }

    /// Checks whether requests can be accepted again. This happens only once per tick. Otherwise
    /// requests could be resent and refused endlessly within one event-loop turn.
    pub(super) fn on_timer(&mut self, group: &RaftGroup) {
        self.over |=
            (self.all || self.others_wait) && group.transfer_target().is_none() && group.has_capacity();
    }

    /// Whether requests can be accepted again, and the gateways must be notified.
    pub(super) fn is_over(&self) -> bool {
        self.over
    }
}

impl ShardLeader {
    /// Resumes accepting requests after a failed leadership transfer or backpressure. Makes each
    /// gateway resend from its first refused request, and other shards resend their unconfirmed
    /// outbox entries.
    pub(crate) fn resume_requests(&mut self, cx: &mut LeaderContext<'_>) {
        for (gateway, expected) in self.refused.resume() {
            marker!(RequestsResumed);
            let verdict = ApplyResult::OutOfTurn { expected };
            let frame = Frame::Answer { shard: self.shard, gateway, sequence: expected, verdict };
            cx.out.push(OutgoingFrame { to: gateway.node, frame });
        }
        if self.serves {
            self.announce(cx);
        }
    }

    /// A congested clean-session queue (a gateway's queue for clean sessions) to which an entry with these
    /// `effects` has added a message.
    pub(super) fn congested_clean_queue(
        &self,
        effects: &[SideEffect],
        state: &ShardState,
    ) -> Option<GatewayId> {
        effects.iter().find_map(|effect| match effect {
            SideEffect::CleanReady(clean_queue) if self.throttles(*clean_queue, state) => Some(*clean_queue),
            _ => None,
        })
    }

    /// Sends the publish answers that were delayed for the queue of gateway `clean_queue`, unless it is still
    /// congested.
    pub(super) fn release_throttled(&mut self, clean_queue: GatewayId, cx: &mut LeaderContext<'_>) {
        if self.throttled.is_empty() || self.throttles(clean_queue, cx.state) {
            return;
        }
        for ThrottledResponse { to, sequence, verdict } in
            self.throttled.remove(&clean_queue).unwrap_or_default()
        {
            marker!(ThrottledAnswerReleased);
            self.push_answer(to, sequence, verdict, cx);
        }
    }

    /// Whether publishers are slowed down for the clean-session queue of gateway `clean_queue`. Not if that
    /// gateway is disconnected: its queue then grows only until its lease expires.
    fn throttles(&self, clean_queue: GatewayId, state: &ShardState) -> bool {
        state.clean_queue(clean_queue).is_some_and(CleanSessionQueue::is_congested)
            && self.pushes.clean_next(clean_queue).is_some()
    }
}

/// The delayed answer to a committed publish.
///
/// While a clean-session queue is congested, the leader delays the answers to the publishes that add to it.
/// Each connection has a bounded number of unanswered publishes, so the queue is bounded too. Refusing the
/// requests instead would block the gateway's progress reports, which share their stream.
#[derive(Debug)]
pub(super) struct ThrottledResponse {
    pub(super) to: GatewayId,
    pub(super) sequence: u64,
    pub(super) verdict: ApplyResult,
}

#[cfg(test)]
mod tests {
    use super::{GatewayId, RefusedRequests};
    use crate::base::ids::NodeId;

    #[test]
    fn refused_senders_take_turns_to_resend_first() {
        let mut refused = RefusedRequests::default();
        let mut round = |is_backpressure| {
            for node in [1, 2] {
                refused.note(GatewayId { node: NodeId(node), ..GatewayId::default() }, 7);
            }
            refused.note_forward();
            refused.over = is_backpressure;
            refused.resume().into_keys().map(|gateway| gateway.node.0).collect::<Vec<_>>()
        };
        assert_eq!(round(false), [1, 2], "a failed transfer resumes all senders");
        let rounds: Vec<_> = (0..7).map(|_| round(true)).collect();
        assert_eq!(rounds, [vec![], vec![1, 2], vec![1], vec![1, 2], vec![2], vec![1, 2], vec![]]);
    }
}
