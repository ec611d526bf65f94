//! Integration tests of the simulator, and of the core under it.

mod client_failover;
mod disk_faults;
mod end_to_end;
mod few_replicas;
mod latency_budget;
mod log_compaction;
mod nemesis;
mod peer_links;
mod random_faults;
mod receive_maximum;
mod replica_count;
mod support;
mod sys_counters;
mod upgrades;
mod wal_crash;
mod wal_crash_points;
mod wal_damage;
mod wal_disk_full;
mod wal_erasure;
mod wal_scrub;

/// A scenario makes millions of small allocations, which mimalloc serves faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
