//! Proposes a gateway's request as an entry of the shard's Raft log.

use super::super::clock::convert_expiry;
use super::ShardLeader;
use crate::base::time::{Instant, WallTime};
use crate::probe::Probe;
use crate::raft::RaftGroup;
use crate::replication::local;
use crate::shard::backlog::BacklogOp;
use crate::shard::late_wills::WillOp;
use crate::shard::{Entry, GatewayId, Op, Producer, ShardState, Stamp};

impl ShardLeader {
    /// Handles a gateway's request.
    #[expect(clippy::too_many_arguments, reason = "the fields of one frame, and the group")]
    pub(crate) fn on_request(
        &mut self,
        group: &mut RaftGroup,
        state: &ShardState,
        from: GatewayId,
        (sequence, answered): (u64, u64),
        wall: WallTime,
        op: Op,
        time: WallTime,
        now: Instant,
    ) {
        self.last_seen.insert(from, now);
        if self.refused.is_before(from, sequence, state.last_sequence(Producer::Gateway(from))) {
            return;
        }
        if self.pending.is_redundant(from, sequence) {
            return self.refused.forget(from, sequence);
        }
        let stamp = Stamp { producer: Producer::Gateway(from), sequence, answered };
        let op = match op {
            Op::Publish(mut publish) => {
                publish.message = convert_expiry(publish.message, wall, time);
                Op::Publish(publish)
            }
            Op::PublishAgain { mut publish, passage: unlogged_id } => {
                publish.message = convert_expiry(publish.message, wall, time);
                Op::PublishAgain { publish, passage: unlogged_id }
            }
            Op::Report(message) => Op::Report(convert_expiry(message, wall, time)),
            Op::Will(WillOp::Closed { session, at, is_gateway_lost }) => {
                let at = time.saturating_sub(wall.saturating_since(at));
                Op::Will(WillOp::Closed { session, at, is_gateway_lost })
            }
            op => op,
        };
        let entry = Entry { at: time, stamp: Some(stamp), op };
        if !self.refused.is_all() && !group.is_full() && self.propose(group, &entry, now) {
            self.pending.on_proposed(from, sequence);
            self.refused.forget(from, sequence);
        } else {
            self.refused.note(from, sequence);
        }
    }

    pub(super) fn propose(&mut self, group: &mut RaftGroup, entry: &Entry, now: Instant) -> bool {
        self.last_entry_at = now;
        let is_refused =
            (entry.stamp.is_none() && buggify!(RefuseInternalProposal)) || buggify!(RefuseProposal);
        let is_accepted = !is_refused && propose(group, entry);
        probe!(Probe::Proposed { shard: self.shard, entry: Box::new(entry.clone()), is_accepted });
        is_accepted
    }

    /// Returns whether the proposal was accepted.
    pub(crate) fn propose_backlog_op(
        &mut self,
        group: &mut RaftGroup,
        op: BacklogOp,
        time: WallTime,
        now: Instant,
    ) -> bool {
        self.propose(group, &Entry { at: time, stamp: None, op: Op::Backlog(Box::new(op)) }, now)
    }
}

/// Proposes an entry. Returns false if the Raft group refuses it.
pub(crate) fn propose(group: &mut RaftGroup, entry: &Entry) -> bool {
    group.propose(local::encode_entry(entry)).is_ok()
}
