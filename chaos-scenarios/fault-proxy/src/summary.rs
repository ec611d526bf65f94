//! Adds up the results of a campaign's runs, and keeps the simplest finding of each check.

use crate::checks::{Check, Finding};
use crate::history::Event;
use crate::outcomes::remedies;
use crate::run::FinishedRun;
use crate::schedule::{Fault, FaultKind, Side, Step};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Shrinking starts from the first of this many schedules that fails again, because a schedule may have hit
/// the critical moment by chance.
const CANDIDATES_MAX: usize = 4;

/// A finding with the run that shows it.
#[derive(Clone)]
pub(crate) struct FindingExample {
    pub(crate) run: Arc<FinishedRun>,
    pub(crate) finding: Finding,
    /// The faults that began before the finding.
    pub(crate) schedule: Vec<Fault>,
    /// Whether the finding failed to recur in all reruns.
    pub(crate) is_rare: bool,
}

impl FindingExample {
    pub(crate) fn of(run: &Arc<FinishedRun>, check: Check) -> Option<Self> {
        let mut finding = run.results.findings.get(&check)?.clone();
        let schedule = run.faults_before(*finding.evidence.last()?);
        // The run without faults has passed, so the payload is the cause.
        if check.is_invariant() && matches!(schedule[..], [Fault { kind: FaultKind::UnexpectedPayload, .. }])
        {
            remedies::UNEXPECTED_PAYLOAD.clone_into(&mut finding.change);
        }
        Some(FindingExample { run: run.clone(), finding, schedule, is_rare: false })
    }

    fn describe_faults(&self) -> String {
        let faults = Vec::from_iter(self.schedule.iter().map(ToString::to_string));
        if faults.is_empty() { "none".to_owned() } else { faults.join(", then ") }
    }

    /// A schedule that cuts at the last packet of the evidence from an earlier connection, and keeps the
    /// faults of the reconnect. Unlike a cut at an unrelated packet, it does not depend on timing.
    pub(crate) fn aimed_schedule(&self) -> Option<Vec<Fault>> {
        let cut = self.schedule.iter().rposition(|fault| !fault.at.is_handshake())?;
        let mut records = self.finding.evidence.iter().rev().map(|index| &self.run.history[*index]);
        let last = records.next()?;
        let packet = records.find(|record| record.conn != last.conn)?.packet()?;
        let aimed = Fault::new(FaultKind::CutAfter, Step(Side::Client, packet.packet_type()));
        Some([&[aimed], &self.schedule[cut + 1..]].concat())
    }
}

/// The results of one check in all runs.
#[derive(Clone, Default)]
pub(crate) struct CheckTally {
    pub(crate) cases: u64,
    pub(crate) failed_runs: u64,
    /// The finding with the fewest faults.
    pub(crate) example: Option<FindingExample>,
    /// The shortest schedules with a finding.
    pub(crate) candidates: Vec<Vec<Fault>>,
}

#[derive(Default)]
pub(crate) struct TestSummary {
    /// Describes the client's work without faults.
    pub(crate) work: Option<String>,
    /// The longest outage from which the client recovered.
    pub(crate) outage_max: Option<Duration>,
    /// The rows of a logger that repeat a message.
    pub(crate) duplicate_rows: u64,
    pub(crate) runs: u64,
    pub(crate) connections: u64,
    pub(crate) faults_planned: u64,
    /// The number of injected faults of each kind.
    pub(crate) faults: HashMap<String, u64>,
    /// The client's highest protocol level.
    pub(crate) level: u8,
    pub(crate) checks: HashMap<Check, CheckTally>,
    /// The first warning about a run that was not fully judged.
    pub(crate) warning: Option<String>,
    /// The reason why the campaign stopped early.
    pub(crate) error: Option<String>,
}

impl TestSummary {
    pub(crate) fn violations(&self) -> Vec<(Check, FindingExample)> {
        let invariants = self.checks.iter().filter(|(check, _)| check.is_invariant());
        invariants.filter_map(|(check, tally)| Some((*check, tally.example.clone()?))).collect()
    }

    /// Adds a run, and returns the lines about each invariant that it is the first to violate.
    pub(crate) fn add(&mut self, schedule: &[Fault], run: &Arc<FinishedRun>) -> Vec<String> {
        self.runs += 1;
        self.duplicate_rows += run.results.duplicate_rows;
        self.outage_max = self.outage_max.max(run.results.outage_max);
        self.faults_planned += schedule.len() as u64;
        for record in &run.history {
            match &record.event {
                Event::Opened { .. } => self.connections += 1,
                Event::Sent { level, .. } => self.level = self.level.max(*level),
                Event::Fault(fault) => *self.faults.entry(fault.kind.to_string()).or_default() += 1,
                Event::Unsupported(why) => _ = self.warning.get_or_insert_with(|| why.clone()),
                _ => {}
            }
        }
        if run.is_truncated {
            self.warning.get_or_insert_with(|| "a run ended at its size limit; publish less".to_owned());
        }
        let mut lines = Vec::new();
        for (check, cases) in &run.results.cases {
            let tally = self.checks.entry(*check).or_default();
            tally.cases += cases;
            let Some(example) = FindingExample::of(run, *check) else { continue };
            tally.failed_runs += 1;
            if tally.failed_runs == 1 && check.is_invariant() {
                lines.push(format!("found {check:?}: {}", example.finding.message));
                lines.push(format!("  faults    {}", example.describe_faults()));
                lines.push(format!("  change    {}", example.finding.change));
            }
            tally.candidates.push(example.schedule.clone());
            // A half-open connection takes long to run.
            tally
                .candidates
                .sort_by_key(|it| (it.len(), it.iter().any(|fault| fault.kind == FaultKind::HalfOpen)));
            tally.candidates.truncate(CANDIDATES_MAX);
            if tally.example.as_ref().is_none_or(|known| example.schedule.len() < known.schedule.len()) {
                tally.example = Some(example);
            }
        }
        lines
    }
}
