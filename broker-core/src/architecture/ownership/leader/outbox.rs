//! Forwards a shard's replicated outbox to other shards, and receives their outbox entries.

use super::drain::DrainProgress;
use super::pending_answers::OutboxWatermark;
use super::{LeaderContext, ShardLeader};
use crate::architecture::ownership::clock::ClockReading;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::base::ids::{NodeId, ShardId};
use crate::base::time::{Duration, Instant};
use crate::raft::RaftGroup;
use crate::shard::{CrossShardOp, Op, RequestSender, SequenceStamp, ShardEntry, ShardState};
use std::collections::{BTreeMap, BTreeSet};

/// Retransmission timeout for outbox entries. The destination shard's leader drops entries during a
/// leadership transfer or under backpressure.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of outbox entries in flight to one shard. Without this window a burst would fill
/// the links, and delay heartbeats and lease renewals.
const IN_FLIGHT_MAX: u64 = 64;

/// The streams between a shard and the other shards.
#[derive(Debug, Default)]
pub(super) struct OutboxStreams {
    /// The next outbox sequence number to send to each shard.
    next: BTreeMap<ShardId, u64>,
    ready: BTreeSet<ShardId>,
    /// For each destination shard, the start of the outbox's retransmission timer. The timer
    /// restarts on a new confirmation, on a retransmission, and while no entry is unconfirmed.
    progress_at: BTreeMap<ShardId, Instant>,
    confirmed: BTreeMap<ShardId, u64>,
    /// For each destination shard, the highest sequence number whose confirmation an answer has waited for.
    awaited: BTreeMap<ShardId, u64>,
    /// For each destination shard, the sequence number up to which this leader has proposed to
    /// remove confirmed entries from the outbox.
    trimmed: BTreeMap<ShardId, u64>,
    /// For each source shard, the nodes that wait for a confirmation, each with the highest sequence number
    /// that it has sent. The latest sender is last, but may be a deposed leader.
    forwarders: BTreeMap<ShardId, Vec<(NodeId, u64)>>,
}

impl OutboxStreams {
    /// Whether `shard` has applied the outbox up to `upto`.
    pub(super) fn is_confirmed(&self, (shard, upto): OutboxWatermark, state: &ShardState) -> bool {
        let is_acknowledged = self.confirmed.get(&shard).is_some_and(|confirmed| *confirmed >= upto);
        // An outbox entry is removed once its confirmation is committed, so an entry that is no longer
        // in the outbox also counts as confirmed.
        is_acknowledged || state.outbox(shard, 0).next().is_none_or(|(first, _)| first > upto)
    }

    pub(super) fn schedule(&mut self, shards: impl IntoIterator<Item = ShardId>) {
        self.ready.extend(shards);
    }

    /// Records that an answer waits for `conditions`, so their shards must not defer the sync.
    pub(super) fn note_awaited(&mut self, conditions: &[OutboxWatermark]) {
        for &(shard, upto) in conditions {
            let awaited = self.awaited.entry(shard).or_default();
            *awaited = upto.max(*awaited);
            self.ready.insert(shard);
        }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Schedules the unconfirmed entries for `shard` to be resent to its new leader.
    pub(super) fn on_leader_announced(&mut self, shard: ShardId) {
        self.next.remove(&shard);
        self.ready.insert(shard);
    }

    /// Schedules the retransmissions that are due.
    pub(super) fn on_timer(&mut self, state: &ShardState, now: Instant) {
        for to in state.outbox_shards() {
            let progress_at = *self.progress_at.entry(to).or_insert(now);
            let confirmed = self.confirmed.get(&to).copied().unwrap_or(0);
            if state.outbox(to, confirmed + 1).next().is_none() {
                self.progress_at.insert(to, now);
            } else if now.saturating_since(progress_at) >= RETRANSMIT_TIMEOUT
                || buggify!(EarlyOutboxRetransmit)
            {
                self.progress_at.insert(to, now);
                marker!(OutboxRetransmitted);
                self.next.insert(to, confirmed + 1);
                self.ready.insert(to);
            }
        }
    }

    /// Describes a removal of outbox entries that was proposed, but has not been applied to `state`.
    pub(super) fn awaited_trim(&self, state: &ShardState) -> Option<String> {
        self.trimmed.iter().find_map(|(to, upto)| {
            let (first, _) = state.outbox(*to, 0).next()?;
            (first <= *upto)
                .then(|| format!("the removal of operation {first} from the outbox for shard {to}"))
        })
    }

    pub(super) fn push_all(&mut self, cx: &mut LeaderContext<'_>) {
        for to in std::mem::take(&mut self.ready) {
            self.push_outbox(to, cx);
        }
    }

    /// Reports to the leader of shard `from` how far its outbox has been applied here.
    pub(super) fn confirm(&mut self, from: ShardId, cx: &mut LeaderContext<'_>) {
        // Confirm only applied operations: the sender then discards them, and a proposal may never commit.
        let upto = cx.state.last_sequence(RequestSender::Shard(from));
        let Some(senders) = self.forwarders.get_mut(&from) else { return };
        for (to, _) in &*senders {
            cx.out.push(OutgoingFrame {
                to: *to,
                frame: Frame::Confirmed { from, to: cx.state.shard(), upto },
            });
        }
        let latest = senders.pop();
        senders.retain(|(_, sent)| *sent > upto);
        senders.extend(latest);
    }

    fn push_outbox(&mut self, to: ShardId, cx: &mut LeaderContext<'_>) {
        let Some(leader) = cx.leaders.leader(to) else { return };
        let confirmed = self.confirmed.get(&to).copied().unwrap_or(0);
        let Some((first, _)) = cx.state.outbox(to, confirmed + 1).next() else { return };
        let next = self.next.entry(to).or_insert(0);
        let unsent = cx.state.outbox(to, first.max(*next));
        let window = if buggify!(SmallOutboxWindow) { 1 } else { IN_FLIGHT_MAX };
        for (sequence, op) in unsent.take_while(|(sequence, _)| sequence - first < window) {
            marker!(OutboxForwarded);
            let frame =
                Frame::Forward { from: cx.state.shard(), to, sequence, op: op.sent_at(cx.clock.time) };
            cx.out.push(OutgoingFrame { to: leader, frame });
            *next = sequence + 1;
        }
        // The receiver may defer the sync of a final `Unbind`, but an answer or a full window waits for it.
        let mut rest = cx.state.outbox(to, next.saturating_sub(1));
        if matches!(rest.next(), Some((_, CrossShardOp::Unbind { .. })))
            && (rest.next().is_some() || self.awaited.get(&to).is_some_and(|awaited| *awaited >= first))
        {
            cx.out.push(OutgoingFrame { to: leader, frame: Frame::Expedite { shard: to } });
        }
    }
}

impl ShardLeader {
    /// Handles an entry of another shard's outbox.
    pub(crate) fn on_forward(
        &mut self,
        group: &mut RaftGroup,
        sender: NodeId,
        from: ShardId,
        sequence: u64,
        op: CrossShardOp,
        cx: &mut LeaderContext<'_>,
    ) {
        let senders = self.outboxes.forwarders.entry(from).or_default();
        let sent = senders
            .extract_if(.., |(node, _)| *node == sender)
            .map(|(_, sent)| sent)
            .fold(sequence, u64::max);
        senders.retain(|(_, sent)| *sent > cx.state.last_sequence(RequestSender::Shard(from)));
        senders.push((sender, sent));
        let producer = RequestSender::Shard(from);
        if cx.state.last_sequence(producer) >= sequence {
            self.outboxes.confirm(from, cx);
            return;
        }
        let stamp = SequenceStamp { producer, sequence, answered: sequence };
        let entry = ShardEntry { at: cx.clock.time, stamp: Some(stamp), op: Op::Peer(op) };
        let is_open = self.drain.as_ref().map_or(!self.refused.is_all(), DrainProgress::accepts_forwards);
        if !is_open || !self.propose(group, &entry, cx.clock.now) {
            self.refused.note_forward();
        } else {
            group.defer_last_proposal(|| cx.state.is_unawaited(&entry.op));
        }
    }

    /// Handles the confirmation that shard `by` has applied the outbox up to `upto`, and sends the
    /// answers that were waiting for it.
    pub(crate) fn on_confirmed(&mut self, by: ShardId, upto: u64, cx: &mut LeaderContext<'_>) {
        let confirmed = self.outboxes.confirmed.entry(by).or_default();
        if *confirmed < upto {
            *confirmed = upto;
            self.outboxes.progress_at.insert(by, cx.clock.now);
            // The confirmation frees space in the send window, so more outbox entries can be sent.
            self.outboxes.ready.insert(by);
        }
        let is_met = |condition| self.outboxes.is_confirmed(condition, cx.state);
        for (gateway, sequence) in self.waiting.release(by, &is_met) {
            if let Some(kept) = cx.state.cached_response(RequestSender::Gateway(gateway), sequence) {
                marker!(HeldAnswerReleased);
                let verdict = kept.verdict.clone();
                self.push_answer(gateway, sequence, verdict, cx);
            }
        }
    }

    /// Proposes to remove the confirmed entries from the outbox.
    pub(super) fn trim_outboxes(&mut self, group: &mut RaftGroup, clock: ClockReading) {
        for (shard, upto) in self.outboxes.confirmed.clone() {
            if self.outboxes.trimmed.get(&shard).is_none_or(|trimmed| *trimmed < upto) {
                let entry =
                    ShardEntry { at: clock.time, stamp: None, op: Op::StreamConfirmed { shard, upto } };
                if self.propose(group, &entry, clock.now) {
                    self.outboxes.trimmed.insert(shard, upto);
                    group.defer_last_proposal(|| true);
                }
            }
        }
    }
}
