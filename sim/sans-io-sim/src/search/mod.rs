//! Searches for failing runs, minimizes them and finds their decisive moments, for any kind of system.

mod parallel;
mod runner;
mod shrink;
mod why;

pub use parallel::in_order;
pub use runner::{Runner, Schedule, Target};
pub use shrink::{Budget, Reducer, Tried};
pub use why::{Chance, decisive_window, failure_chances};
