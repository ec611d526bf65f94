//! Checks the values of archived readings against limits. See `docs/internals/value-alerts.md`.
//!
//! ```text
//!   rows ──► monitor ──samples──► series ──► tracker ──► Excursion
//!          (each topic)        (each rule)  (each alert)
//! ```
//! The state is a function of the rows and of the times at which they were seen. An observation changes nothing, so
//! the state can be rebuilt from the archive at any time. `archiver::value_watch` decides when.

mod monitor;
mod report;
mod rule;
mod rule_set;
mod sample;
mod sample_value;
mod series;
#[cfg(test)]
mod tests;
mod tracker;

pub(crate) use monitor::{MonitorTime, ValueMonitor};
pub use report::{Excursion, FiringTest, ValueAlert, ValueFinding, ValueReport};
pub use rule::{RuleError, VALUE_RULES_MAX, ValueRule};
pub use rule_set::{ActiveRule, RuleSet};
pub use sample_value::{SampleValue, Verdict};
