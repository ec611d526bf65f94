//! Searches for failing runs of any system, shrinks them, and finds when a failure was decided.

mod decision;
mod parallel;
mod runner;
mod shrink;
mod why;

pub use decision::{Conclusion, Sampling};
pub use parallel::in_order;
pub use runner::{Runner, Schedule, Target};
pub use shrink::{Budget, Reducer, Tried};
pub use why::{Chance, decisive_window, failure_chances};
