//! The asynchronous code of a node under madsim.

#![cfg(madsim)]

#[path = "support/engine.rs"]
mod engine;

use chaos_scenarios::run::engines::Engine;

/// A scenario makes millions of small allocations, which mimalloc serves faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[test]
fn three_hundred_seeds_of_clusters() {
    engine::seeds_hold(Engine::Madsim, 300);
}

#[test]
fn operations_hold() {
    engine::operations_hold(Engine::Madsim, 2);
}

#[test]
fn twenty_seeds_are_deterministic() {
    engine::runs_repeat(Engine::Madsim, 20);
}

#[test]
fn conformance_scripts_agree_with_the_simulator() {
    engine::agrees_with_the_simulator(Engine::Madsim);
}
