//! The message segments of a cluster member.

mod budget;
mod transfer;

pub(super) use transfer::SegmentTransfers;

use super::Ownership;
use super::replica::ShardReplica;
use crate::architecture::segment_files::Usage;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::ShardId;
use crate::gateway::Gateway;

use crate::shard::backlog::BacklogOp;
use crate::wal::message_files::SegmentId;

impl Ownership {
    /// Returns true if the turn has more work.
    pub(super) fn advance_segments(&mut self, gateway: &mut Gateway) -> bool {
        // The replicas have not been restored yet, so all files would look like garbage.
        if self.recovery.is_some() {
            return false;
        }
        let active = self.replicas.with_segments();
        if active.is_empty()
            && self.segment_files.is_idle(gateway.now())
            && !self.segment_transfers.has_downloads()
        {
            return false;
        }
        let mut out = self.take_frame_buffer();
        for (id, bytes) in self.segment_files.complete(gateway) {
            self.segment_transfers.on_file_read(id, bytes.as_ref(), &mut out);
        }
        let is_sweep = self.sweep_segments(gateway);
        let mut has_work = is_sweep
            && (self.propose_policies(gateway) | self.apply_budget(gateway) | self.propose_expiry(gateway));
        for shard in active.iter() {
            has_work |= self.serve_segments(shard, gateway);
        }
        has_work |= self.advance_transfers(is_sweep, gateway.now(), &mut out);
        self.send(out, gateway);
        has_work
    }

    fn sweep_segments(&mut self, gateway: &Gateway) -> bool {
        let usage = |id: SegmentId| {
            let Some(replica) = self.replicas.get(id.shard) else { return Usage::Garbage };
            match replica.state.segments().get(id) {
                _ if replica.group().expects_segment(id) => Usage::Incoming,
                // The snapshot is a later committed state, and its segments may need the space.
                _ if replica.group().deferred_snapshot().is_some() => Usage::Garbage,
                Some(segment) => Usage::Live(segment, replica.serving_since().is_some()),
                None => Usage::Garbage,
            }
        };
        let log = (self.log.last(), self.log.durable());
        self.segment_files.sweep(usage, log, self.disk_quota.is_short(), gateway.now())
    }

    fn serve_segments(&mut self, shard: ShardId, gateway: &mut Gateway) -> bool {
        let replica = self.replicas.get(shard).filter(|replica| replica.serving_since().is_some());
        let compaction =
            replica.and_then(|replica| self.segment_files.next_compaction(replica.state.segments()));
        let has_proposed = compaction.is_some_and(|(op, bytes)| {
            self.disk_quota.for_clients(self.log.unwritten_bytes()) >= bytes
                && self.propose_backlog_op(shard, op, gateway)
        });
        let Some(replica) = self.replicas.get_mut_untracked(shard) else { return false };
        let free_bytes = self.disk_quota.space().unreserved();
        let Some(woken) = self.segment_files.serve(shard, replica.state.segments_mut(), free_bytes, gateway)
        else {
            return has_proposed;
        };
        if let Some((leader, ..)) = self.replicas.get_mut(shard).and_then(ShardReplica::leading) {
            leader.on_loaded(woken);
        }
        true
    }

    /// Lifts the queue limits of a shard while a majority of its replicas has space. The leader's own disk
    /// has no special weight: if it fills up, another member takes over.
    fn propose_policies(&mut self, gateway: &Gateway) -> bool {
        if self.directory.level() < FeatureLevel::MESSAGE_SEGMENTS {
            return false;
        }
        let changes = self.replicas.iter().filter_map(|(shard, replica)| {
            let leadership = (shard, replica.serving_since()?);
            let free_bytes = self.majority_free_bytes(shard);
            Some((
                leadership,
                self.segment_files.next_policy(leadership, replica.state.segments(), free_bytes)?,
            ))
        });
        let mut has_proposed = false;
        for ((shard, term), policy) in changes.collect::<Vec<_>>() {
            if self.propose_backlog_op(shard, BacklogOp::SetPolicy(policy), gateway) {
                self.segment_files.on_policy_proposed((shard, term), policy);
                has_proposed = true;
            }
        }
        has_proposed
    }

    /// Drops expired messages in the shards that this node leads. Returns whether it proposed an entry.
    fn propose_expiry(&mut self, gateway: &Gateway) -> bool {
        let led = self.replicas.iter().filter(|(_, replica)| replica.serving_since().is_some());
        let led = led.map(|(_, replica)| (&replica.state, replica.time(gateway.now(), gateway.wall())));
        let ops = self.expiry_search.sweep(led);
        self.propose_backlog_ops(ops, gateway)
    }

    /// Returns whether any entry was proposed.
    fn propose_backlog_ops(&mut self, ops: Vec<(ShardId, BacklogOp)>, gateway: &Gateway) -> bool {
        ops.into_iter().fold(false, |any, (shard, op)| self.propose_backlog_op(shard, op, gateway) | any)
    }

    fn propose_backlog_op(&mut self, shard: ShardId, op: BacklogOp, gateway: &Gateway) -> bool {
        let Some(replica) = self.replicas.get_mut(shard) else { return false };
        let time = replica.time(gateway.now(), gateway.wall());
        replica
            .leading_to_propose()
            .is_some_and(|(leader, _, group)| leader.propose_backlog_op(group, op, time, gateway.now()))
    }
}
