//! The asynchronous code of a node under turmoil.

#[path = "support/engine.rs"]
mod engine;

use chaos_scenarios::engines::Engine;

#[test]
fn a_hundred_seeds_of_clusters() {
    engine::seeds_hold(Engine::Turmoil, 100);
}

#[test]
fn twenty_seeds_are_deterministic() {
    engine::runs_repeat(Engine::Turmoil, 20);
}

#[test]
fn conformance_scripts_agree_with_the_simulator() {
    engine::agrees_with_the_simulator(Engine::Turmoil);
}
