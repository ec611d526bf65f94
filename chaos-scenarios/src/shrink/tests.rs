use super::{Shrunk, shrink, shrink_while, written};
use crate::case::Case;
use crate::families;
use crate::seeded_bugs::SeededBug;
use std::sync::atomic::{AtomicUsize, Ordering};

fn case(seed: u64, mistake: SeededBug) -> Case {
    Case::of(families::find("qos2-replay").expect("it is told"), seed, mistake)
}

/// A case that reveals acknowledgements before the disk write. It does so by a crash that needs few
/// messages before it.
fn failing() -> Case {
    let mut cases = (100..200).map(|seed| case(seed, SeededBug::EarlyAcknowledgement));
    cases.find(|case| case.trial().cause().is_some()).expect("it is noticed soon")
}

#[test]
fn what_is_left_of_a_failure_is_small_and_fails_by_the_same() {
    let case = failing();
    let Shrunk { case: small, cause, before, after, .. } = shrink(&case, 2, &|_, _| {}).expect("it fails");
    assert_eq!(Some(&cause), case.trial().cause().as_ref());
    assert_eq!(small.trial().cause(), Some(cause));
    assert!(before.faults > after.faults && after.faults <= 2, "{before:?} to {after:?}");
    assert!(after.published <= 8 && after.clients <= 2, "{before:?} to {after:?}");
}

#[test]
fn the_number_of_threads_makes_no_difference() {
    let case = failing();
    let rest = |jobs| written(&shrink(&case, jobs, &|_, _| {}).expect("it fails").case.scenario);
    assert_eq!(rest(1), rest(3));
}

#[test]
fn a_run_that_holds_has_nothing_to_explain() {
    assert!(shrink(&case(0, SeededBug::None), 1, &|_, _| {}).is_none());
}

#[test]
fn a_run_in_a_file_is_the_same_run() {
    let folder = tempfile::tempdir().expect("there is room for a folder");
    let (path, case) = (folder.path().join("run.json"), failing());
    case.store(&path).expect("it can be written");
    assert_eq!(Case::load(&path).expect("it was written").trial(), case.trial());
    std::fs::write(&path, "{").expect("it can be written");
    assert!(Case::load(&path).is_err());
}

#[test]
fn what_is_stopped_leaves_the_smallest_run_so_far() {
    let case = failing();
    let runs = AtomicUsize::new(0);
    let goes_on = || runs.fetch_add(1, Ordering::Relaxed) < 30;
    let Shrunk { case: smaller, cause, before, after, .. } =
        shrink_while(&case, 1, &|_, _| {}, &goes_on).expect("it fails");
    assert_eq!(smaller.trial().cause(), Some(cause));
    assert!(after.published < before.published, "{before:?} to {after:?}");
    let whole = shrink_while(&case, 1, &|_, _| {}, &|| false).expect("it fails");
    assert_eq!(written(&whole.case.scenario), written(&case.scenario));
}

#[test]
fn the_seed_changes_only_where_it_has_to() {
    let case = failing();
    let small = shrink(&case, 2, &|_, _| {}).expect("it fails").case;
    let mut asked = small.clone();
    asked.scenario.seed = case.scenario.seed;
    assert!(small.scenario.seed == case.scenario.seed || asked.trial().cause() != small.trial().cause());
}
