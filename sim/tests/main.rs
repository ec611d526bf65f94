//! Integration tests of the simulator, and of the core under it.

mod bad_disks;
mod counts;
mod few_replicas;
mod peer_links;
mod replica_count;
mod roaming;
mod short_logs;
mod storm;
mod support;
mod thin_slice;
mod upgrades;
mod wal_crash;
mod wal_damage;
mod wal_room;
mod windows;

/// A scenario makes millions of small allocations, which mimalloc serves faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
