//! Forwards a shard's replicated outbox to other shards, and receives their outbox entries.

use super::pending_answers::Condition;
use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::base::ids::{NodeId, ShardId};
use crate::raft::RaftGroup;
use crate::shard::{Entry, Op, PeerOp, Producer, ShardState, Stamp};
use std::collections::BTreeMap;

/// Maximum number of outbox entries in flight to one shard. Without this window a burst would fill
/// the links, and delay heartbeats and lease renewals.
const IN_FLIGHT_MAX: u64 = 64;

/// Whether `shard` has applied the outbox up to `upto`. `confirmed` holds the acknowledgements that
/// this leader has received.
pub(super) fn is_confirmed(
    confirmed: &BTreeMap<ShardId, u64>,
    (shard, upto): Condition,
    state: &ShardState,
) -> bool {
    let is_acknowledged = confirmed.get(&shard).is_some_and(|confirmed| *confirmed >= upto);
    // An outbox entry is removed once its confirmation is committed, so an entry that is no longer
    // in the outbox also counts as confirmed.
    is_acknowledged || state.outbox(shard, 0).next().is_none_or(|(first, _)| first > upto)
}

impl ShardLeader {
    /// Reports to the leader of shard `from` how far its outbox has been applied here.
    pub(super) fn confirm(&mut self, from: ShardId, cx: &mut LeaderContext<'_>) {
        // Confirm only applied operations: the sender then discards them, and a proposal may never commit.
        let upto = cx.state.last_sequence(Producer::Shard(from));
        let Some(senders) = self.forwarders.get_mut(&from) else { return };
        for (to, _) in &*senders {
            cx.out.push(OutgoingFrame { to: *to, frame: Frame::Confirmed { from, to: self.shard, upto } });
        }
        let latest = senders.pop();
        senders.retain(|(_, sent)| *sent > upto);
        senders.extend(latest);
    }

    /// Handles an entry of another shard's outbox.
    pub(crate) fn on_forward(
        &mut self,
        group: &mut RaftGroup,
        sender: NodeId,
        from: ShardId,
        sequence: u64,
        op: PeerOp,
        cx: &mut LeaderContext<'_>,
    ) {
        let senders = self.forwarders.entry(from).or_default();
        let sent = senders
            .extract_if(.., |(node, _)| *node == sender)
            .map(|(_, sent)| sent)
            .fold(sequence, u64::max);
        senders.retain(|(_, sent)| *sent > cx.state.last_sequence(Producer::Shard(from)));
        senders.push((sender, sent));
        let producer = Producer::Shard(from);
        if cx.state.last_sequence(producer) >= sequence {
            self.confirm(from, cx);
            return;
        }
        let stamp = Stamp { producer, sequence, answered: sequence };
        let entry = Entry { at: cx.clock.time, stamp: Some(stamp), op: Op::Peer(op) };
        if self.refused.is_all() || !self.propose(group, &entry, cx.clock.now) {
            self.refused.note_forward();
        }
    }

    /// Handles the confirmation that shard `by` has applied the outbox up to `upto`, and sends the
    /// answers that were waiting for it.
    pub(crate) fn on_confirmed(&mut self, by: ShardId, upto: u64, cx: &mut LeaderContext<'_>) {
        let confirmed = self.confirmed.entry(by).or_default();
        if *confirmed < upto {
            *confirmed = upto;
            self.outbox_progress_at.insert(by, cx.clock.now);
            // The confirmation frees space in the send window, so more outbox entries can be sent.
            self.outbox_ready.insert(by);
        }
        let is_met = |condition| is_confirmed(&self.confirmed, condition, cx.state);
        for (gateway, sequence) in self.waiting.release(by, &is_met) {
            if let Some(kept) = cx.state.cached_response(Producer::Gateway(gateway), sequence) {
                marker!(HeldAnswerReleased);
                let verdict = kept.verdict.clone();
                self.push_answer(gateway, sequence, verdict, cx);
            }
        }
    }

    pub(super) fn push_outbox(&mut self, to: ShardId, cx: &mut LeaderContext<'_>) {
        let Some(leader) = cx.leaders.leader(to) else { return };
        let confirmed = self.confirmed.get(&to).copied().unwrap_or(0);
        let Some((first, _)) = cx.state.outbox(to, confirmed + 1).next() else { return };
        let next = self.outbox_next.entry(to).or_insert(0);
        let unsent = cx.state.outbox(to, first.max(*next));
        let window = if buggify!(SmallOutboxWindow) { 1 } else { IN_FLIGHT_MAX };
        for (sequence, op) in unsent.take_while(|(sequence, _)| sequence - first < window) {
            marker!(OutboxForwarded);
            let frame = Frame::Forward { from: self.shard, to, sequence, op: op.sent_at(cx.clock.time) };
            cx.out.push(OutgoingFrame { to: leader, frame });
            *next = sequence + 1;
        }
    }
}
