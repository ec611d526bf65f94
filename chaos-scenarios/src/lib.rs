//! Families, the swarm generator, the checkers and the `chaos` command. This crate decides which
//! invariants are checked, on which runs.
//!
//! A [`sim::scenario::Scenario`] comes from a seed and from a [`families::ScenarioFamily`], the
//! [`generator`] or a [`scenario_file`]. The simulator runs it and records a history. [`model::Model`]
//! reads the history, the [`checkers`] judge it, and [`situations`] counts which situations the run
//! reached. A [`campaign`] does this for many seeds.
//!
//! # Example
//!
//! [`trial::run`] does all of this for one scenario family and one seed:
//!
//! ```
//! use chaos_scenarios::{families, trial};
//!
//! let family = families::find("lost-pubrel").expect("the scenario exists");
//! let trial = trial::run(family, 7);
//! assert!(trial.messages > 0);
//! assert_eq!(trial.ending(), trial::Ending::Holds, "{:?}", trial.causes());
//! ```

pub mod campaign;
pub mod case;
pub mod compare;
mod compat;
pub mod deployment;
#[doc(hidden)]
pub mod diagnosis;
pub mod diagram;
pub mod engines;
mod experiment;
pub mod failover;
pub mod families;
#[doc(hidden)]
pub mod fault_free;
pub mod generator;
mod input_file;
pub mod regressions;
pub mod report;
pub mod scenario_file;
pub mod seeded_bugs;
pub mod shrink;
#[doc(hidden)]
pub mod study;
pub mod trial;
pub mod why;
mod wire;

#[doc(hidden)]
pub use chaos_checkers::latency;
#[doc(inline)]
pub use chaos_checkers::{architectures, checkers, coverage, model, situations};

#[doc(hidden)]
pub use crate::compat::modules::*;
