//! Reports when a run's failure became likely, measured by reseeding the run at different times.

use super::transitions::Transition;
use crate::campaign::steps::format::seconds;
use crate::search::{Chance, decisive_window};
use std::fmt;

/// The length in characters of the chart's bar for a failure rate of 100 %.
const BAR_MAX: usize = 40;
/// The number of steps that `Display` prints.
const STEPS_MAX: usize = 12;

/// The result of [`Campaign::why`](crate::Campaign::why). `Display` prints a chart and the decisive steps.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Why {
    /// For each sampled time, how often the run still fails if it is reseeded at that time.
    pub chances: Vec<Chance>,
    /// The steps during which the failure rate jumps, or else reaches 100 %. Empty if it does neither.
    pub decisive_steps: Vec<Transition>,
}

impl Why {
    pub(in crate::campaign) fn new(chances: Vec<Chance>, steps: &[Transition]) -> Self {
        let decisive_steps = window(&chances).map_or_else(Vec::new, |(before, after)| {
            // Include at least one step: a random draw, such as a latency, shows only in the next step.
            let [from, until] =
                [before, after].map(|chance| steps.partition_point(|step| step.at < chance.from));
            steps[from..until.max(from + 1).min(steps.len())].to_vec()
        });
        Why { chances, decisive_steps }
    }
}

/// The [`decisive_window`], or else the window in which the failure becomes certain by a rise of at least 20
/// percentage points.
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
