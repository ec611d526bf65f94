//! Integration tests: scenario families, engines, the `chaos` command and the generated documents.

#![cfg(not(madsim))]

mod broker_options;
mod client;
mod cluster_families;
mod command;
mod determinism;
mod documents;
mod farm;
mod fault_free;
mod full_disks;
mod merge;
mod pairs;
mod regressions;
mod reserved_names;
mod scenario_files;
mod sweep;
mod turmoil;

/// A scenario makes millions of small allocations, which mimalloc serves faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
