//! Scenarios, checkers and engines for testing the broker under faults, and the `chaos` command.
//!
//! | module | job |
//! |---|---|
//! | [`generate`] | makes a [`sim::scenario::Scenario`] from a seed or a file |
//! | [`check`] | simulates one scenario, and checks the invariants on its history |
//! | [`explain`] | shrinks a failed run, and writes its report and timeline |
//! | [`run`] | runs campaigns of many seeds, in the simulator or on another engine |
//! | [`study`] | measures and compares architectures and deployments |
//! | [`cli`] | is the `chaos` command |
//!
//! Each module imports only from those above it in this table.
//!
//! # Example
//!
//! [`check::trial::run`] simulates and checks one seed of a scenario family:
//!
//! ```
//! use chaos_scenarios::check::trial;
//! use chaos_scenarios::generate::families;
//!
//! let family = families::find("lost-pubrel").expect("the scenario exists");
//! let trial = trial::run(family, 7);
//! assert!(trial.messages > 0);
//! assert_eq!(trial.ending(), trial::TrialOutcome::Holds, "{:?}", trial.causes());
//! ```

pub mod check;
pub mod cli;
pub mod explain;
pub mod generate;
mod input_file;
mod program;
pub mod run;
pub mod study;
