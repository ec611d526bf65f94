//! Searches for failing runs and minimizes them, for any kind of system.

mod parallel;
mod shrink;

pub use parallel::in_order;
pub use shrink::{Budget, Reducer, Tried};
