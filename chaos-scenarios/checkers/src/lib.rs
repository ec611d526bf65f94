//! Everything that reads the whole history of every run: the model, the checkers and the coverage counts.
//! Campaigns spend their time here and in the simulator, so tests optimise this crate.
//!
//! **Internal to Quorate.** Only the items that `chaos-scenarios` re-exports and documents are covered by the
//! compatibility promise.

pub mod architectures;
mod case_counter;
pub mod checkers;
pub mod coverage;
pub mod coverage_points;
pub mod impact;
pub mod latency;
pub mod losses;
pub mod model;
pub mod registry;
