//! Tests the ranking of a run's causes, and its coverage.

use super::{TrialOutcome, TrialResult, ViolatedInvariant};
use crate::check::case::SimCase;
use crate::generate::families;
use crate::generate::seeded_bugs::SeededBug;
use broker_core::time::Instant;
use chaos_checkers::checkers::{ALL, CONVERGES, Violation};
use chaos_checkers::coverage::Coverage;
use sim::RunOptions;

fn number(name: &str) -> u8 {
    ALL.iter().find(|checker| checker.name == name).expect("the checker exists").number
}

/// A run that violates invariants, each given by its number, its message and the record that proves it.
fn trial(violated: &[(u8, &str, usize)]) -> TrialResult {
    let broken = violated.iter().map(|&(number, what, proof)| ViolatedInvariant {
        number,
        name: "",
        violation: Violation::new(Instant::ZERO, what.to_owned()).after([proof]),
    });
    let family = families::find("swarm").expect("the family exists");
    TrialResult { broken: broken.collect(), crash: None, ..TrialResult::broken_off(family, 0, String::new()) }
}

#[test]
fn the_root_cause_comes_before_its_consequences() {
    let [lost, order, resume, state] =
        ["NoAcknowledgedLoss", "PublishOrder", "SessionResumed", "ReplicasAgree"].map(number);
    let mut trial =
        trial(&[(lost, "", 3), (order, "", 9), (resume, "", 7), (CONVERGES, "", 1), (state, "", 20)]);
    trial.crash = Some("a panic".to_owned());
    let ranked: Vec<Option<u8>> = trial.causes().iter().map(|cause| cause.invariant).collect();
    assert_eq!(ranked, [Some(state), None, Some(resume), Some(order), Some(lost), Some(CONVERGES)]);
    assert_eq!(trial.finding().map(|finding| finding.number), Some(state));
    assert_eq!(trial.ending(), TrialOutcome::Crash);
}

#[test]
fn a_cause_keeps_the_field_and_omits_the_values() {
    let cause = |what| trial(&[(number("ReplicasAgree"), what, 0)]).cause();
    assert_eq!(cause("node 1 differs in `will`; found None"), cause("node 2 differs in `will`; found Some"));
    assert_ne!(cause("node 1 differs in `will`; found None"), cause("node 1 differs in `epoch`; found None"));
}

#[test]
fn a_leak_is_a_liveness_failure() {
    assert_eq!(trial(&[(number("NoLeak"), "", 0)]).ending(), TrialOutcome::Liveness);
}

#[test]
fn a_run_tells_what_was_under_way_when_its_faults_began() {
    let family = families::find("queued-at-crash").expect("the family exists");
    let case = SimCase::of(family, 1, SeededBug::None);
    let outcome = case.perform(RunOptions::default());
    let coverage = Coverage::of(&case.scenario, &outcome.history);
    let under_way: Vec<&str> =
        coverage.faults.values().flat_map(|phases| phases.keys().map(String::as_str)).collect();
    assert!(under_way.contains(&"client away"), "{under_way:?}");
    let missing: Vec<&str> = coverage.packets_missing().collect();
    assert!(missing.contains(&"sent AUTH") && !missing.contains(&"sent CONNECT"), "{missing:?}");
    let mut twice = coverage.clone();
    assert!(!twice.join(&coverage), "the same again is nothing new");
    assert!(Coverage::default().join(&coverage));
}

#[test]
fn a_message_that_is_missing_when_a_crash_aborts_the_run_is_not_reported_as_lost() {
    let family = families::find("queued-at-crash").expect("the family exists");
    let case = SimCase::of(family, 5, SeededBug::EarlyAcknowledgement);
    let mut outcome = case.perform(RunOptions::default());
    let is_lost =
        |trial: &TrialResult| trial.broken.iter().any(|violated| violated.name == "NoAcknowledgedLoss");
    assert!(is_lost(&super::judge(family, &case.scenario, &outcome)));
    outcome.crash = Some("a panic".to_owned());
    let aborted = super::judge(family, &case.scenario, &outcome);
    assert!(!is_lost(&aborted) && aborted.ending() == TrialOutcome::Crash);
}
