//! The parameters of one run.

use crate::checks::Check;
use crate::history::Timeouts;
use crate::outcomes::Baseline;
use crate::schedule::Fault;
use std::time::Duration;

/// The least duration of a run without faults. It shows a topic whose first message comes after 5 s.
pub(crate) const OBSERVATION: Duration = Duration::from_secs(6);

#[derive(Clone)]
pub(crate) struct RunPlan {
    pub(crate) schedule: Vec<Fault>,
    pub(crate) timing: Timeouts,
    /// The work that must resume after the faults.
    pub(crate) baseline: Option<Baseline>,
    /// The least duration, if the schedule is empty.
    pub(crate) observation: Duration,
    /// The run ends at the first finding of this check.
    pub(crate) target: Option<Check>,
    /// Whether a violation ends the wait for the outcomes.
    pub(crate) until_failure: bool,
}

impl RunPlan {
    pub(crate) fn new(schedule: Vec<Fault>, timing: Timeouts) -> Self {
        RunPlan {
            schedule,
            timing,
            baseline: None,
            observation: OBSERVATION,
            target: None,
            until_failure: false,
        }
    }
}
