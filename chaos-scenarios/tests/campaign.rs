//! The standard campaigns, which are part of `cargo test`. They test the broker alone, as a member
//! of a cluster, and in every other architecture.
//!
//! Each campaign has a thread for every core.

use chaos_scenarios::architectures;
use chaos_scenarios::campaign::{self, Summary, Task};
use chaos_scenarios::situations;
use chaos_scenarios::trial::Ending;
use sim::scenario::FaultKind;
use std::num::NonZeroUsize;

#[test]
fn two_thousand_seeds_of_one_node() {
    holds(&campaign::tasks(0, 2_000, None));
}

#[test]
fn five_thousand_seeds_of_clusters() {
    let summary = holds(&campaign::tasks_of_cluster(0, 5_000));
    let struck = |name: &&str| summary.faults.get(name).is_some_and(|times| *times > 0);
    let never: Vec<&str> = FaultKind::ALL_NAMES.iter().copied().filter(|name| !struck(name)).collect();
    assert!(never.is_empty(), "no seed had {never:?}");
    let mixed = summary.situations[situations::MIXED];
    assert!(mixed >= 2_000, "only {mixed} seeds had {}", situations::MIXED);
}

#[test]
fn a_thousand_seeds_of_each_other_architecture() {
    for architecture in ["flooding", "flooding-memory", "routes", "routes-refusing", "single-log", "tree"] {
        let summary = run(&campaign::tasks_of_architecture(architecture, 0, 1_000));
        assert_eq!(summary.ending(), Ending::Holds, "{}", failures(&summary));
        let shortcomings = architectures::find(architecture).expect("it is one").shortcomings;
        for shortcoming in shortcomings {
            // Each known shortcoming must show. Otherwise the architecture can do it after all.
            assert!(summary.situations[shortcoming.what] > 0, "{architecture}: {}", shortcoming.what);
        }
    }
}

/// Runs all tasks. Checks that every promise holds and that all situations are reached.
fn holds(tasks: &[Task]) -> Summary {
    let summary = run(tasks);
    assert_eq!(summary.ending(), Ending::Holds, "{}", failures(&summary));
    assert!(summary.never().is_empty(), "no seed reached {:?}", summary.never());
    summary
}

fn run(tasks: &[Task]) -> Summary {
    let jobs = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    campaign::run(tasks, jobs, |_| {})
}

/// The failures, each with the command that replays it.
fn failures(summary: &Summary) -> String {
    let lines = summary.failures.iter().map(|trial| {
        let crash = trial.crash.clone().map(|words| format!("the broker crashed: {words}"));
        let broken = trial.broken.first().map(|broken| format!("{}: {}", broken.name, broken.because));
        let what = crash.or(broken).unwrap_or_default();
        format!(
            "cargo run -p chaos-scenarios --bin chaos -- replay {} {}\n    {what}",
            trial.story, trial.seed
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}
