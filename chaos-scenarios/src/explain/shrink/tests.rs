use super::{ShrinkResult, shrink, to_json};
use crate::check::case::SimCase;
use crate::generate::families;
use crate::generate::seeded_bugs::SeededBug;
use std::sync::atomic::{AtomicUsize, Ordering};

fn case(seed: u64, bug: SeededBug) -> SimCase {
    SimCase::of(families::find("qos2-replay").expect("the scenario family exists"), seed, bug)
}

/// A test case that fails because of the seeded bug that acknowledges publishes too early. It has few
/// messages before the crash.
fn failing() -> SimCase {
    let mut cases = (105..200).map(|seed| case(seed, SeededBug::EarlyAcknowledgement));
    cases.find(|case| case.trial().cause().is_some()).expect("one of these seeds catches the bug")
}

#[test]
fn shrunk_case_is_small_and_has_the_same_cause() {
    let case = failing();
    let ShrinkResult { case: small, cause, before, after, .. } =
        shrink(&case, 2, &|_, _| {}, &|| true).expect("it fails");
    assert_eq!(Some(&cause), case.trial().cause().as_ref());
    assert_eq!(small.trial().cause(), Some(cause));
    assert!(before.faults > after.faults && after.faults <= 2, "{before:?} to {after:?}");
    assert!(after.published <= 8 && after.clients <= 2, "{before:?} to {after:?}");
}

#[test]
fn the_number_of_threads_makes_no_difference() {
    let case = failing();
    let rest = |jobs| to_json(&shrink(&case, jobs, &|_, _| {}, &|| true).expect("it fails").case.scenario);
    assert_eq!(rest(1), rest(3));
}

#[test]
fn passing_run_is_not_shrunk() {
    assert!(shrink(&case(0, SeededBug::None), 1, &|_, _| {}, &|| true).is_none());
}

#[test]
fn case_round_trips_through_a_file() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (path, case) = (folder.path().join("run.json"), failing());
    case.store(&path).expect("the file is writable");
    assert_eq!(SimCase::load(&path).expect("the file exists").trial(), case.trial());
    std::fs::write(&path, "{").expect("the file is writable");
    assert!(SimCase::load(&path).is_err());
}

#[test]
fn interrupted_shrink_returns_the_smallest_case_so_far() {
    let case = failing();
    let runs = AtomicUsize::new(0);
    let should_continue = || runs.fetch_add(1, Ordering::Relaxed) < 30;
    let ShrinkResult { case: smaller, cause, before, after, .. } =
        shrink(&case, 1, &|_, _| {}, &should_continue).expect("it fails");
    assert_eq!(smaller.trial().cause(), Some(cause));
    assert!(after.published < before.published, "{before:?} to {after:?}");
    let whole = shrink(&case, 1, &|_, _| {}, &|| false).expect("it fails");
    assert_eq!(to_json(&whole.case.scenario), to_json(&case.scenario));
}

#[test]
fn the_seed_changes_only_where_it_has_to() {
    let case = failing();
    let small = shrink(&case, 2, &|_, _| {}, &|| true).expect("it fails").case;
    let mut asked = small.clone();
    asked.scenario.seed = case.scenario.seed;
    assert!(small.scenario.seed == case.scenario.seed || asked.trial().cause() != small.trial().cause());
}
