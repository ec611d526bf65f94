//! The message segments of a cluster member.

mod transfer;

use super::OwnershipNode;
use super::peer::frame::{Frame, OutgoingFrame};
use super::replica::ShardReplica;
use crate::architecture::backlog_budget::{BacklogGauge, NodeBacklog};
use crate::architecture::expiry_search::ExpiredMessageSweep;
use crate::architecture::segment_files::{SegmentFiles, SegmentStore, SegmentUsage};
use crate::base::backlog_policy::{BacklogHeadroom, Overflow};
use crate::base::ids::ShardId;
use crate::gateway::LoopTurn;
use crate::raft::RaftRole;
use crate::shard::backlog::BacklogOp;
use crate::view::health::BacklogUsage;
use crate::wal::message_files::SegmentId;
use transfer::SegmentTransfers;

/// The segment files of all replicas on this node, their transfers, and their disk usage.
#[derive(Default)]
pub(super) struct BacklogStorage {
    pub(super) files: SegmentFiles,
    transfers: SegmentTransfers,
    expiry_search: ExpiredMessageSweep,
    gauge: BacklogGauge,
}

impl BacklogStorage {
    pub(super) fn usage(&self) -> Option<BacklogUsage> {
        self.gauge.usage.clone()
    }
}

impl SegmentStore for OwnershipNode {
    fn segment_files(&mut self) -> &mut SegmentFiles {
        &mut self.backlog.files
    }
}

impl OwnershipNode {
    /// Whether this node may lack queued messages that its replicas should have.
    pub(super) fn is_incomplete_copy(&self) -> bool {
        let BacklogStorage { files, transfers, .. } = &self.backlog;
        let is_needed = |id: SegmentId| {
            let replica = self.replicas.get(id.shard);
            replica.is_some_and(|replica| replica.state.segments().get(id).is_some())
                && !transfers.is_obsolete(id)
        };
        // Until it has caught up, a restarted replica may refer to files that it has deleted as obsolete.
        files.has_damage() || (!self.is_catching_up() && files.damaged().any(is_needed))
    }

    /// Handles segment file I/O and transfers. Returns true if the event-loop turn has more work.
    pub(super) fn advance_segments(&mut self, turn: &mut LoopTurn) -> bool {
        // The replicas have not been restored yet, so all files would look like garbage.
        if self.recovery.is_some() {
            return false;
        }
        let active = self.replicas.with_segments();
        if active.is_empty()
            && self.backlog.files.is_idle(turn.now())
            && !self.backlog.transfers.has_downloads()
        {
            return false;
        }
        let mut out = self.peers.take_frame_buffer();
        for (id, bytes) in self.backlog.files.complete(turn) {
            self.backlog.transfers.on_file_read(id, bytes.as_ref(), &mut out);
        }
        let is_sweep = self.sweep_segments(turn);
        let mut has_work =
            is_sweep && (self.propose_policies(turn) | self.apply_budget(turn) | self.propose_expiry(turn));
        for shard in active.iter() {
            has_work |= self.serve_segments(shard, turn);
        }
        has_work |= self.advance_transfers(is_sweep, turn.now(), &mut out);
        self.send(out, turn);
        has_work
    }

    fn sweep_segments(&mut self, turn: &LoopTurn) -> bool {
        let usage = |id: SegmentId| {
            let Some(replica) = self.replicas.get(id.shard) else { return SegmentUsage::Garbage };
            match replica.state.segments().get(id) {
                _ if replica.group().expects_segment(id) => SegmentUsage::Incoming,
                // A received snapshot will replace this state, and its segments may need the disk space.
                _ if replica.group().deferred_snapshot().is_some() => SegmentUsage::Garbage,
                Some(segment) => SegmentUsage::Live(segment, replica.serving_since().is_some()),
                None => SegmentUsage::Garbage,
            }
        };
        let (last, durable) = (self.log.last(), self.log.durable());
        self.backlog.files.sweep(usage, last, durable, self.disk_quota.is_short(), turn.now())
    }

    fn serve_segments(&mut self, shard: ShardId, turn: &mut LoopTurn) -> bool {
        let replica = self.replicas.get(shard).filter(|replica| replica.serving_since().is_some());
        let compaction =
            replica.and_then(|replica| self.backlog.files.next_compaction(replica.state.segments()));
        let has_proposed = compaction.is_some_and(|(op, bytes)| {
            self.disk_quota.for_clients(self.log.unwritten_bytes()) >= bytes
                && self.propose_backlog_op(shard, op, turn)
        });
        let Some(replica) = self.replicas.get_mut_untracked(shard) else { return false };
        let free_bytes = self.disk_quota.space().unreserved();
        let Some(woken) = self.backlog.files.serve(shard, replica.state.segments_mut(), free_bytes, turn)
        else {
            return has_proposed;
        };
        if let Some((leader, ..)) = self.replicas.get_mut(shard).and_then(ShardReplica::leading) {
            leader.pushes.schedule(woken);
        }
        true
    }

    /// Proposes a configured policy for full queues if `out` announces a leader, so that the policy precedes all
    /// requests. A new shard would apply the default until the next sweep. Returns whether it proposed an entry.
    pub(super) fn propose_configured_policies(&mut self, out: &[OutgoingFrame], turn: &LoopTurn) -> bool {
        self.backlog.files.port.options.is_some_and(|options| options.policy.overflow != Overflow::default())
            && out.iter().any(|outgoing| matches!(outgoing.frame, Frame::LeaderAnnouncement { .. }))
            && self.propose_policies(turn)
    }

    /// Proposes each led shard's backlog policy, which suspends the queue limits while a majority of its
    /// replicas has disk space, and this node has memory. The leader's disk counts like any other: if it
    /// fills up, another member leads.
    fn propose_policies(&mut self, turn: &LoopTurn) -> bool {
        let changes = self.replicas.iter().filter_map(|(shard, replica)| {
            let (term, headroom) = (replica.serving_since()?, self.headroom(shard));
            let (segments, level) = (replica.state.segments(), self.metadata.level());
            let policy = self.backlog.files.next_policy(shard, term, segments, headroom, level)?;
            Some((shard, term, policy))
        });
        let mut has_proposed = false;
        for (shard, term, policy) in changes.collect::<Vec<_>>() {
            if self.propose_backlog_op(shard, BacklogOp::SetPolicy(policy), turn) {
                self.backlog.files.on_policy_proposed(shard, term, policy);
                has_proposed = true;
            }
        }
        has_proposed
    }

    /// Measures the backlog, and updates which sessions count as having a full queue in each shard that this
    /// node leads. Returns whether it proposed an entry.
    fn apply_budget(&mut self, turn: &LoopTurn) -> bool {
        let options = self.backlog.files.port.options;
        let all = NodeBacklog::new(
            self.replicas.iter().map(|(_, replica)| &replica.state).collect(),
            self.limits,
            options,
        );
        self.backlog.gauge.refresh(&all, self.disk_quota.space().unreserved(), turn.now());
        // Skip replicas that receive no entries: their stale queues would keep a session marked as full after
        // its client has caught up.
        let current = self.replicas.iter().filter(|(shard, replica)| {
            let has_leader = matches!(
                replica.group().role(),
                RaftRole::Leader { .. } | RaftRole::Follower { leader: Some(_), .. }
            );
            has_leader && !self.disks.is_stalled(*shard) && !replica.group().is_receiving_snapshot()
        });
        let current =
            NodeBacklog::new(current.map(|(_, replica)| &replica.state).collect(), self.limits, options);
        let ops = self.led_shard_states().filter_map(|state| {
            Some((
                state.shard(),
                current.update(state, self.headroom(state.shard()), self.metadata.settings())?,
            ))
        });
        let ops = ops.collect();
        self.propose_backlog_ops(ops, turn)
    }

    fn headroom(&self, shard: ShardId) -> BacklogHeadroom {
        self.backlog.gauge.headroom(self.majority_free_bytes(shard))
    }

    /// The space for new messages that a majority of the shard's replicas has.
    pub(super) fn majority_free_bytes(&self, shard: ShardId) -> u64 {
        self.shard_client.admission.limits.get(&shard).map_or(u64::MAX, |(_, bytes)| *bytes)
    }

    /// Drops expired messages in the shards that this node leads. Returns whether it proposed an entry.
    fn propose_expiry(&mut self, turn: &LoopTurn) -> bool {
        let led = self.replicas.iter().filter(|(_, replica)| replica.serving_since().is_some());
        let led = led.map(|(_, replica)| (&replica.state, replica.time(turn.now(), turn.wall())));
        let ops = self.backlog.expiry_search.sweep(led);
        self.propose_backlog_ops(ops, turn)
    }

    /// Returns whether any entry was proposed.
    fn propose_backlog_ops(&mut self, ops: Vec<(ShardId, BacklogOp)>, turn: &LoopTurn) -> bool {
        ops.into_iter().fold(false, |any, (shard, op)| self.propose_backlog_op(shard, op, turn) | any)
    }

    fn propose_backlog_op(&mut self, shard: ShardId, op: BacklogOp, turn: &LoopTurn) -> bool {
        let Some(replica) = self.replicas.get_mut(shard) else { return false };
        let clock = replica.read_clock(turn);
        replica
            .leading_to_propose()
            .is_some_and(|(leader, _, group)| leader.propose_backlog_op(group, op, clock))
    }
}
