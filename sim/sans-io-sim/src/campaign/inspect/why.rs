//! Reports when a run's failure was decided, measured by reseeding the run at different times.

use super::transitions::StateTransition;
use crate::campaign::steps::format::seconds;
use crate::search::{CausalityConclusion, FailureRate};
use std::fmt;

/// The length in characters of the chart's bar for a failure rate of 100 %.
const BAR_MAX: usize = 40;
/// The maximum number of events printed for the interval in which the failure is decided.
const STEPS_MAX: usize = 12;

/// Shows when a run's failure was decided; see [`Campaign::why`](crate::Campaign::why). `Display` prints a
/// chart of the failure rate, and the [`CausalityConclusion`] that it supports.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CausalityReport {
    /// For each sampled time, how often the run still fails if it is reseeded at that time.
    pub chances: Vec<FailureRate>,
    /// The run's events in the interval in which the failure is [decided](CausalityConclusion::Decided).
    /// Empty if the measurements support no such interval.
    pub decisive_steps: Vec<StateTransition>,
}

impl CausalityReport {
    pub(in crate::campaign) fn new(chances: Vec<FailureRate>, steps: &[StateTransition]) -> Self {
        let decisive_steps =
            CausalityConclusion::of(&chances).window().map_or_else(Vec::new, |(before, after)| {
                // Include at least one event, because a random draw in the interval, such as a latency, may take
                // effect only in the first event after it.
                let [from, until] =
                    [before, after].map(|chance| steps.partition_point(|step| step.at < chance.from));
                steps[from..until.max(from + 1).min(steps.len())].to_vec()
            });
        CausalityReport { chances, decisive_steps }
    }
}

impl fmt::Display for CausalityReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "reseeded at  still fails")?;
        for FailureRate { from, failed, runs } in &self.chances {
            let line = format!(
                "{:>11}  {:>3} % {}",
                seconds(*from),
                failed * 100 / runs,
                "█".repeat(failed * BAR_MAX / runs)
            );
            writeln!(f, "{}", line.trim_end())?;
        }
        writeln!(f, "{}", CausalityConclusion::of(&self.chances))?;
        if !self.decisive_steps.is_empty() {
            writeln!(f, "the steps from the start of this window on, which need not be the cause:")?;
        }
        self.decisive_steps.iter().take(STEPS_MAX).try_for_each(|step| writeln!(f, "{step}"))?;
        match self.decisive_steps.len().saturating_sub(STEPS_MAX) {
            0 => Ok(()),
            more => writeln!(f, "and {more} more; SIM_STEP=1 prints all steps"),
        }
    }
}
