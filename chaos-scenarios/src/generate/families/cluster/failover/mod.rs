//! Scenarios of leader changes, partitions and restarts in a cluster.

pub(super) mod blackout;
pub(super) mod broken_link;
pub(super) mod clocks;
pub(super) mod clog;
pub(super) mod leaders;
pub(super) mod leases;
pub(super) mod missing_link;
pub(super) mod narrow_links;
pub(super) mod partitions;
pub(super) mod pause;
pub(super) mod recovered;
pub(super) mod restarts;
pub(super) mod slow_apply;
pub(super) mod stale_entries;
pub(super) mod stale_requests;
pub(super) mod stalled_disk;
