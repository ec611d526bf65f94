//! Searches the queues of the shards that a node leads for expired messages, a bounded part in each sweep.

use crate::base::ids::ShardId;
use crate::base::time::WallTime;
use crate::shard::ShardState;
use crate::shard::backlog::BacklogOp;
use crate::shard::state::ExpiryCursor;
use std::collections::BTreeMap;

/// The number of sessions and queue positions that one sweep visits, in all shards together.
const SWEEP_WORK: u64 = 8_192;

#[derive(Debug, Default)]
pub(super) struct ExpiredMessageSweep {
    cursors: BTreeMap<ShardId, ExpiryCursor>,
}

impl ExpiredMessageSweep {
    /// Continues the search in the shards that this node leads, each given with its current time. Returns
    /// the entries to propose.
    pub(super) fn sweep<'a>(
        &mut self,
        led: impl Iterator<Item = (&'a ShardState, WallTime)>,
    ) -> Vec<(ShardId, BacklogOp)> {
        let due: Vec<_> =
            led.filter(|(state, now)| state.earliest_expiry().is_some_and(|at| at <= *now)).collect();
        let ops = due.iter().filter_map(|(state, now)| {
            let cursor = self.cursors.entry(state.shard()).or_default();
            let work = threshold!(ExpiryWork, SWEEP_WORK / due.len() as u64);
            Some((state.shard(), state.find_expired(cursor, work, *now)?))
        });
        ops.collect()
    }
}
