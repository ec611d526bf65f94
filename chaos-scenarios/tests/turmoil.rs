//! The asynchronous code of a node under turmoil.

#[path = "support/engine.rs"]
mod engine;

use chaos_scenarios::run::engines::Engine;
use quorate_testbed::length::short_or_full;

#[test]
fn cluster_seeds_hold() {
    engine::seeds_hold(Engine::Turmoil, short_or_full(12, 100));
}

#[test]
fn operations_hold() {
    engine::operations_hold(Engine::Turmoil, short_or_full(2, 10));
}

#[test]
fn seeds_are_deterministic() {
    engine::runs_repeat(Engine::Turmoil, short_or_full(3, 20));
}

#[test]
fn conformance_scripts_agree_with_the_simulator() {
    engine::agrees_with_the_simulator(Engine::Turmoil);
}
