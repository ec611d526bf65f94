//! Searches for failing runs of any system, shrinks them, and finds when a failure was decided.

mod decision;
mod parallel;
mod runner;
mod shrink;

pub use decision::{CausalityConclusion, FailureRate, ReseedSamplingPlan};
pub use parallel::in_order;
pub use runner::{SearchTarget, SeedRunner, SeedSchedule};
pub use shrink::{CaseReducer, ShrinkAttempt, ShrinkBudget};
