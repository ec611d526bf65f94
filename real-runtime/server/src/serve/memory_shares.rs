//! Divides the memory limit among the buffers that the core fills in normal operation.
//!
//! Their default sizes suit a server. Together they would exceed the limit of a small machine.

use broker_core::Setup;
use broker_core::internal::backlog::BacklogOptions;
use quorate_common::config::Config;

/// The memory of a small Raft entry, with its overhead.
const ENTRY_BYTES: usize = 256;

/// The least size of a shard's buffer. Smaller buffers would cause many small files and snapshots.
const SHARD_BYTES_MIN: u64 = 128 << 10;

/// Shrinks the buffers to their shares of `limit_bytes`, and sets the memory budget of the queues.
pub(super) fn apply(limit_bytes: u64, config: &Config, setup: &mut Setup, backlog: &mut BacklogOptions) {
    let sharded = config.cluster.as_ref().filter(|cluster| cluster.federation().is_none());
    let shards = u64::from(sharded.map_or(1, |cluster| cluster.shards));
    let shard_share = |divisor: u64| (limit_bytes / divisor / shards).clamp(SHARD_BYTES_MIN, 1 << 30) as u32;

    backlog.memory_budget_bytes = limit_bytes / 3;
    // This also bounds the page cache. A small message takes several times the size that is counted here.
    let policy = &mut backlog.policy;
    policy.memory_bytes = policy.memory_bytes.min(shard_share(32));
    policy.segment_bytes = policy.segment_bytes.min(policy.memory_bytes / 4 * 3);
    if let Some(cluster) = &mut setup.cluster {
        let (groups, bytes) = (&mut cluster.groups, shard_share(8) as usize);
        groups.kept_bytes_max = groups.kept_bytes_max.min(bytes);
        groups.kept_entries_max = groups.kept_entries_max.min(bytes / ENTRY_BYTES);
    }
    // A restart reads the log since the last snapshot into memory.
    if setup.snapshot_log_bytes == Config::default().storage.snapshot_log_bytes {
        setup.snapshot_log_bytes = setup.snapshot_log_bytes.min(limit_bytes / 8);
    }
}
