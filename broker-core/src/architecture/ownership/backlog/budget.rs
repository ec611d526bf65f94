//! Applies a member's [disk budget](crate::architecture::backlog_budget) to the shards that it leads.

use crate::architecture::backlog_budget::NodeBacklog;
use crate::architecture::ownership::Ownership;
use crate::base::ids::ShardId;
use crate::gateway::Gateway;
use crate::raft::Role;

impl Ownership {
    /// Measures the backlog, and updates the full sessions of each shard that this node leads. Returns whether
    /// it proposed an entry.
    pub(super) fn apply_budget(&mut self, gateway: &Gateway) -> bool {
        let options = self.segment_files.port.options;
        let all = NodeBacklog::new(
            self.replicas.iter().map(|(_, replica)| &replica.state).collect(),
            self.limits,
            options,
        );
        self.backlog_gauge.refresh(&all, self.disk_quota.space().unreserved(), gateway.now());
        // A replica that receives no entries would keep a session full after its client has caught up.
        let current = self.replicas.iter().filter(|(shard, replica)| {
            let has_leader = matches!(
                replica.group().role(),
                Role::Leader { .. } | Role::Follower { leader: Some(_), .. }
            );
            has_leader && !self.disks.is_stalled(*shard) && !replica.group().is_receiving_snapshot()
        });
        let current =
            NodeBacklog::new(current.map(|(_, replica)| &replica.state).collect(), self.limits, options);
        let ops = self.led_shard_states().filter_map(|state| {
            Some((state.shard(), current.update(state, self.majority_free_bytes(state.shard()))?))
        });
        let ops = ops.collect();
        self.propose_backlog_ops(ops, gateway)
    }

    /// The space for new messages that a majority of the shard's replicas has.
    pub(super) fn majority_free_bytes(&self, shard: ShardId) -> u64 {
        self.shard_client.admission.limits.get(&shard).map_or(u64::MAX, |(_, bytes)| *bytes)
    }
}
