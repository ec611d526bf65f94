//! Writes scripts, runs scenarios on the production core, and queries their histories.

use broker_core::time::Instant;
use sim::history::EventKind;
use sim::scenario::{Scenario, Trigger};
use sim::{CoreFactory, RunOptions, RunOutcome, run};

/// Triggers a step `ms` milliseconds after the start of the run.
pub(crate) fn at(ms: u64) -> Trigger {
    Trigger::At(Instant::from_millis(ms))
}

/// Runs `scenario`, and asserts that the broker does not crash.
#[track_caller]
pub(crate) fn simulate(scenario: &Scenario) -> RunOutcome {
    let outcome = run(scenario, &CoreFactory, RunOptions::default());
    assert_eq!(outcome.crash, None, "{}, seed {}", scenario.name, scenario.seed);
    outcome
}

/// The number of records for which `matches` holds.
pub(crate) fn count(outcome: &RunOutcome, matches: impl Fn(&EventKind) -> bool) -> usize {
    outcome.history.records.iter().filter(|record| matches(&record.kind)).count()
}

/// Whether the run ended without a client that has pending work.
pub(crate) fn ends_quiescent(outcome: &RunOutcome) -> bool {
    let last = outcome.history.records.last().map(|record| &record.kind);
    matches!(last, Some(EventKind::End { restless }) if restless.is_empty())
}
