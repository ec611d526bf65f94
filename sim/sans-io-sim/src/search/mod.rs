//! Searches for failing runs of any system, shrinks them, and finds when a failure became likely.

mod parallel;
mod runner;
mod shrink;
mod why;

pub use parallel::in_order;
pub use runner::{Runner, Schedule, Target};
pub use shrink::{Budget, Reducer, Tried};
pub use why::{Chance, decisive_window, failure_chances};
