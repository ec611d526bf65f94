//! A run depends only on its scenario. Its trace is the same in this process, in another one, and
//! on any number of threads.

use crate::documents::chaos;
use chaos_scenarios::check::trial;
use chaos_scenarios::generate::families;
use chaos_scenarios::run::campaign;
use quorate_testbed::length::short_or_full;

#[test]
fn seeds_give_the_same_trace_in_this_process_and_in_another() {
    for seed in 0..short_or_full(4, 50) {
        let family = families::turn(seed);
        let scenario = family.scenario(seed);
        let trace = trial::perform(&scenario).trace;
        assert_eq!(trial::perform(&family.scenario(seed)).trace, trace, "{} {seed}", family.name);
        assert_eq!(trace_of(family.name, seed), format!("trace {trace}"), "{} {seed}", family.name);
    }
}

/// The last line of `chaos replay`.
fn trace_of(family: &str, seed: u64) -> String {
    let (_, text) = chaos(&["replay", family, &seed.to_string()]);
    text.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn a_campaign_does_not_depend_on_the_number_of_threads() {
    let tasks = campaign::tasks(10, 24, None);
    let result =
        |jobs| serde_json::to_string(&campaign::run(&tasks, jobs, |_| {})).expect("a summary can be written");
    assert_eq!(result(1), result(3));
}

#[test]
fn the_last_line_has_its_released_form() {
    let (status, text) =
        chaos(&["run", "--scenario", "torn-tail", "--seeds", "3", "--from", "5", "--jobs", "2"]);
    assert_eq!(
        (status, text.lines().last()),
        (Some(0), Some("3 seeds, 0 violations, 0 liveness failures, 0 crashes"))
    );
    let (status, text) = chaos(&["list"]);
    let known = families::ALL.len() + families::cluster::all().len();
    assert_eq!((status, text.lines().count()), (Some(0), known));
    assert_eq!(chaos(&["run", "--scenario", "no-such-story"]).0, Some(2));
    assert_eq!(chaos(&["run", "--jobs", "0"]).0, Some(2));
    // The regression seeds take long, and the cluster campaign runs them anyway.
    assert_eq!(
        chaos(&["run", "--cluster", "--seeds", "4", "--shard", short_or_full("1/20", "1/1")]).0,
        Some(0)
    );
    assert_eq!(chaos(&["fly"]).0, Some(2));
}
