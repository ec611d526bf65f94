//! Finds the earliest time at which a run's history proves its violation.
//!
//! That time can be later than [`Violation::at`](chaos_checkers::checkers::Violation::at). For example, a
//! lost message is reported at its acknowledgement, but only the end of the run proves that it is never
//! delivered.

use crate::check::trial::TrialResult;
use broker_core::time::Instant;
use chaos_checkers::checkers;
use chaos_checkers::model::Model;
use sim::history::{ClientIndex, EventKind, History, Record};
use sim::scenario::Scenario;

/// The earliest time at which `history` proves the run's violation: the deadline, if one was missed, or else
/// the end of the shortest prefix in which the checker finds the violation. For a crash, the end of the run.
pub(super) fn established_at(scenario: &Scenario, history: &History, trial: &TrialResult) -> Instant {
    let records = &history.records;
    let end = records.last().map_or(Instant::ZERO, |record| record.at);
    let Some(finding) = trial.finding() else { return end };
    // Until the end, a node may still restart and a client may still finish.
    if finding.number == checkers::CONVERGES {
        return end;
    }
    let violation = &finding.violation;
    let cited = violation.causes.iter().map(|index| records[*index].at);
    let checker = checkers::all().iter().find(|checker| checker.number == finding.number);
    // If none of the history records that the violation cites is at `violation.at`, then that time is a
    // missed deadline, and is the result.
    let Some(checker) = checker.filter(|_| cited.clone().any(|at| at == violation.at)) else {
        return violation.at;
    };
    let is_proven = |at: Instant| {
        let prefix = cut(scenario, history, at);
        let verdict = (checker.check)(&Model::new(scenario, &prefix));
        verdict
            .violation()
            .is_some_and(|found| (found.at, found.statement()) == (violation.at, violation.statement()))
    };
    let first = cited.fold(violation.at, Instant::max);
    let mut times: Vec<Instant> =
        records.iter().map(|record| record.at).filter(|at| (first..end).contains(at)).collect();
    times.dedup();
    if times.is_empty() || is_proven(first) {
        return first;
    }
    times.get(times.partition_point(|at| !is_proven(*at))).copied().unwrap_or(end)
}

/// Truncates `history` at the time `at`. Omits the heal and marks all clients as still busy, so that checkers
/// expect no completion.
fn cut(scenario: &Scenario, history: &History, at: Instant) -> History {
    let records = history.records.iter().filter(|record| {
        record.at <= at || matches!(record.kind, EventKind::ExactTiming | EventKind::Sockets(_))
    });
    let records = records.filter(|record| !matches!(record.kind, EventKind::Healed));
    let records = records.map(|record| Record { at: record.at.min(at), kind: record.kind.clone() });
    let mut prefix = History { records: records.collect() };
    prefix
        .push(at, EventKind::End { restless: (0..).map(ClientIndex).take(scenario.clients.len()).collect() });
    prefix
}
