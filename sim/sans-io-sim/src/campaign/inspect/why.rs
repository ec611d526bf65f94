//! Reports when a run's failure became likely, measured by reseeding the run at different times.

use super::transitions::Transition;
use crate::campaign::steps::format::seconds;
use crate::search::{Chance, decisive_window};
use std::fmt;

/// The length in characters of the chart's bar for a failure rate of 100 %.
const BAR_MAX: usize = 40;
/// The maximum number of events printed for the interval in which the failure rate jumps.
const STEPS_MAX: usize = 12;

/// Shows when a run's failure became likely; see [`Campaign::why`](crate::Campaign::why). `Display` prints a
/// chart of the failure rate, and the events during which that rate jumps.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Why {
    /// For each sampled time, how often the run still fails if it is reseeded at that time.
    pub chances: Vec<Chance>,
    /// The run's events in the interval in which the failure rate of reseeded reruns jumps, or else reaches
    /// 100 %. Empty if there is no such interval.
    pub decisive_steps: Vec<Transition>,
}

impl Why {
    pub(in crate::campaign) fn new(chances: Vec<Chance>, steps: &[Transition]) -> Self {
        let decisive_steps = window(&chances).map_or_else(Vec::new, |(before, after)| {
            // Include at least one event, because a random draw in the interval, such as a latency, may take
            // effect only in the first event after it.
            let [from, until] =
                [before, after].map(|chance| steps.partition_point(|step| step.at < chance.from));
            steps[from..until.max(from + 1).min(steps.len())].to_vec()
        });
        Why { chances, decisive_steps }
    }
}

/// The interval in which the failure rate of reseeded reruns jumps ([`decisive_window`]). Falls back to the
/// interval in which the rate reaches 100 %, if it rises there by at least 20 percentage points.
fn window(chances: &[Chance]) -> Option<(Chance, Chance)> {
    decisive_window(chances).or_else(|| {
        let index = chances.iter().rposition(|chance| chance.failed < chance.runs)?;
        let (before, after) = (chances[index], *chances.get(index + 1)?);
        (5 * before.failed <= 4 * before.runs).then_some((before, after))
    })
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "reseeded at  still fails")?;
        for Chance { from, failed, runs } in &self.chances {
            let line = format!(
                "{:>11}  {:>3} % {}",
                seconds(*from),
                failed * 100 / runs,
                "█".repeat(failed * BAR_MAX / runs)
            );
            writeln!(f, "{}", line.trim_end())?;
        }
        let Some((before, after)) = window(&self.chances) else {
            let is_likely = self.chances.first().is_some_and(|first| 2 * first.failed > first.runs);
            let reason = if is_likely {
                "the faults and requests cause it with most timings"
            } else {
                "its chance rises gradually"
            };
            return writeln!(f, "No single moment decides the failure: {reason}.");
        };
        writeln!(f, "The failure is decided between {} and {}:", seconds(before.from), seconds(after.from))?;
        self.decisive_steps.iter().take(STEPS_MAX).try_for_each(|step| writeln!(f, "{step}"))?;
        match self.decisive_steps.len().saturating_sub(STEPS_MAX) {
            0 => Ok(()),
            more => writeln!(f, "and {more} more; SIM_STEP=1 prints all steps"),
        }
    }
}
