//! The settings of a run that measures real nodes, and checks no invariant.

use broker_core::time::Instant;
use sim::RunOutcome;
use sim::measure::{MeasurementEnvironment, Measurements};

/// A history with its readings, like the result of [`sim::run_measured`].
pub(crate) type MeasuredRun = (RunOutcome, Measurements);

#[derive(Clone, Copy)]
pub(crate) struct MeasurementSetup<'a> {
    pub(crate) environment: &'a MeasurementEnvironment,
    /// The time of the scenario at which the run begins, once the nodes are ready. No client may act earlier.
    pub(crate) starts_at: Instant,
}

impl MeasurementSetup<'_> {
    /// The time at which a run begins, whether or not it is measured.
    pub(super) fn start_of(measurement: Option<Self>) -> Instant {
        measurement.map_or(Instant::ZERO, |it| it.starts_at)
    }
}
