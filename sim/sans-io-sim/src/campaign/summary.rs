//! The results of a campaign.

use super::Failure;
use super::checks::CheckOutcome;
use crate::disk::CrashModel;
use crate::machine::Event;
use crate::machine::Machine;
use crate::machine::RunOutcome;
use crate::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const UNDECIDED_ADVICE: &str =
    "use `Campaign::linearizable_by_key` with more keys, or fewer clients, or fewer requests for each client";

/// The results of a campaign.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of runs.
    pub runs: u64,
    /// The runs in which a linearizability check ran out of budget. They may hide a violation.
    pub undecided: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// Requests that clients made.
    pub asked: u64,
    /// Requests that were answered.
    pub answered: u64,
    /// How often each kind of fault happened.
    pub faults: BTreeMap<&'static str, u64>,
    /// The number of runs that reached each marker, or made each `sometimes` condition true.
    pub markers: BTreeMap<&'static str, u64>,
    /// The crash models of the disks. There are several only if machines select their own.
    pub crash_models: BTreeSet<CrashModel>,
    warning: Option<&'static str>,
}

impl Summary {
    pub(super) fn of<M: Machine>(outcome: &RunOutcome<M>, decision: CheckOutcome) -> Self {
        let undecided = u64::from(decision == CheckOutcome::Undecided);
        let simulated = Duration::from_nanos(outcome.end.as_nanos());
        let mut summary =
            Summary { runs: 1, undecided, simulated, warning: outcome.warning, ..Summary::default() };
        summary.crash_models.clone_from(&outcome.crash_models);
        summary.markers.extend(outcome.markers.iter().map(|(name, hits)| (*name, u64::from(*hits > 0))));
        for record in &outcome.history.records {
            match &record.what {
                Event::Asked { .. } => summary.asked += 1,
                Event::Answered { .. } => summary.answered += 1,
                Event::FaultBegan { fault, .. } => *summary.faults.entry(fault.name()).or_default() += 1,
                _ => {}
            }
        }
        summary
    }

    pub(super) fn add(&mut self, run: &Summary) {
        self.runs += run.runs;
        self.undecided += run.undecided;
        self.simulated += run.simulated;
        self.asked += run.asked;
        self.answered += run.answered;
        self.warning = self.warning.or(run.warning);
        self.crash_models.extend(&run.crash_models);
        for (name, count) in &run.faults {
            *self.faults.entry(name).or_default() += count;
        }
        for (name, runs) in &run.markers {
            *self.markers.entry(name).or_default() += runs;
        }
    }

    /// Reports the required markers and the `sometimes` conditions that no run reached.
    pub(super) fn unreached(&self, required: &[&'static str]) -> Option<Failure> {
        let names: BTreeSet<&str> = required.iter().chain(self.markers.keys()).copied().collect();
        let unreached = names.into_iter().filter(|name| self.markers.get(name).is_none_or(|runs| *runs == 0));
        let list = unreached.map(|name| format!("\"{name}\"")).collect::<Vec<_>>().join(", ");
        let reason = format!(
            "none of {} runs reached {list}; run more seeds, or extend the workload or the faults",
            self.runs
        );
        (!list.is_empty()).then(|| Failure::general("reachability", &reason))
    }

    /// Returns a failure if the campaign tested nothing: no request was answered, or the linearizability
    /// check ran out of budget in every run.
    pub(super) fn vacuous(&self) -> Option<Failure> {
        if self.runs > 0 && self.undecided == self.runs {
            let reason = format!(
                "the linearizability check ran out of budget in every run, so it found neither a violation \
                 nor a valid order; {UNDECIDED_ADVICE}"
            );
            return Some(Failure::general("the linearizability check decides some run", &reason));
        }
        let is_vacuous = self.runs > 0 && self.answered == 0;
        is_vacuous.then(|| {
            Failure::general("something is answered", "no request was ever answered, so nothing was tested")
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { runs, simulated, asked, answered, faults, .. } = self;
        writeln!(
            f,
            "{runs} {}, {} s simulated, {answered} of {asked} requests answered",
            if *runs == 1 { "run holds" } else { "runs hold" },
            simulated.as_secs()
        )?;
        if self.undecided > 0 {
            writeln!(
                f,
                "undecided: {} of {runs} runs, in which the linearizability check ran out of budget; \
                 {UNDECIDED_ADVICE}",
                self.undecided
            )?;
        }
        let faults: Vec<String> = faults.iter().map(|(name, count)| format!("{count} {name}")).collect();
        write!(f, "faults: {}", if faults.is_empty() { "none".to_owned() } else { faults.join(", ") })?;
        self.crash_models.iter().try_for_each(|model| write!(f, "\n{}", model.summary()))?;
        if !self.markers.is_empty() {
            let reach: Vec<String> =
                self.markers.iter().map(|(name, runs)| format!("{runs} {name:?}")).collect();
            write!(f, "\nruns that reached each marker: {}", reach.join(", "))?;
        }
        self.warning.iter().try_for_each(|warning| write!(f, "\nwarning: {warning}"))
    }
}
