//! Runs cases of any system in parallel, shrinks failing ones, and finds when a failure was decided.

mod decision;
mod parallel;
mod runner;
mod shrink;

pub use decision::{CausalityConclusion, FailureRate, ReseedSamplingPlan};
pub use parallel::in_order;
pub(crate) use runner::{SearchTarget, SeedRunner, SeedSchedule};
pub use shrink::{CaseReducer, ShrinkAttempt, ShrinkBudget};
