//! `chaos compare FILE --vary KEY=A,B`: measures a site file or a scenario file with each combination of
//! values and each seed. `docs/guide/experiments.md` describes it.
//!
//! Each combination is an edited copy of the file, which the file's own parser validates. It becomes a
//! [`SweepPoint`], which builds one [`Experiment`](crate::study::experiment::Experiment) for each seed.

mod axis;
mod csv;
#[cfg(test)]
mod geography_tests;
#[cfg(test)]
mod invariance_tests;
mod keys;
mod map;
mod metrics;
mod page;
mod plan;
mod plot;
mod point;
mod results;
mod scenario;
mod settings;
#[cfg(test)]
mod site_tests;
mod table;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use axis::{Axis, label};
pub(crate) use metrics::metric_named;
pub(crate) use plan::SweepPlan;
pub(crate) use point::SweepPoint;
pub(crate) use results::{DesignRow, RunSource, SweepResults, SweepRun, Verdict};
