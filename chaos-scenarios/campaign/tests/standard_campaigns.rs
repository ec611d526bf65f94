//! The standard campaigns, which are part of `cargo test`. They test the broker alone, as a member
//! of a cluster, and in every other architecture.
//!
//! By default the campaigns run 3,600 seeds in all. With `QUORATE_CAMPAIGN=full`, as in `ci/full`, they run
//! 15,700, and also check that every fault has occurred, and that enough runs reach every coverage point,
//! marker and buggify point.
//! Each checker must also have judged enough cases of each kind.

use chaos_scenarios::check::architectures;
use chaos_scenarios::check::coverage_points::markers;
use chaos_scenarios::check::trial::{TrialOutcome, TrialResult};
use chaos_scenarios::check::{cases, coverage_points, pairs};
use chaos_scenarios::generate::families;
use chaos_scenarios::run::campaign::{self, PlannedRun, Summary};
use chaos_scenarios::run::mutation;
use quorate_testbed::length::{is_full, short_or_full};
use sim::scenario::{Architecture, FaultKind};
use std::fs;
use std::io::{self, Write as _};
use std::num::NonZeroUsize;
use std::os::unix::process::parent_id;
use std::path::Path;

#[test]
fn single_node() {
    let tasks = campaign::tasks(0, short_or_full(1_850, 2_000), None);
    let summary = run("single node", &tasks);
    if is_full() {
        // `archived_readings` runs a single node with an archive.
        assert_reach(&summary, |name| !name.contains("archive"));
    }
}

#[test]
fn cluster() {
    let mut tasks = campaign::tasks_of_cluster(0, short_or_full(300, 5_000));
    // Eight scenario families use seeds that would otherwise go to the randomized (swarm) families. Run those
    // seeds with a swarm family too, so that its coverage is not reduced.
    let taken = tasks.iter().filter(|task| {
        [
            "backup-and-restore",
            "bridged-sites",
            "recorded-readings",
            "lost-gateway",
            "latency-budget",
            "archived-readings",
            "alert-handover",
            "watched-values",
        ]
        .contains(&task.family.name)
            && !task.regression
    });
    let swarms: Vec<PlannedRun> =
        taken.map(|task| PlannedRun { family: families::cluster::turn(task.seed), ..*task }).collect();
    tasks.extend(swarms);
    // The first 1,500 seeds suffice for the pairs. The rare coverage points need the other families.
    for task in tasks.iter_mut().filter(|task| task.seed >= 1_500 && !task.regression) {
        if task.family.name.starts_with("dense-") {
            task.family = families::cluster::turn(task.seed);
        }
    }
    let summary = run("cluster", &tasks);
    if is_full() {
        assert_pairs(&summary);
        assert_reach(&summary, |_| true);
        let injected = |name: &&str| summary.faults.get(name).is_some_and(|times| *times > 0);
        let never: Vec<&str> = FaultKind::names().into_iter().filter(|name| !injected(name)).collect();
        assert!(never.is_empty(), "no seed had {never:?}");
        let vacuous = cases::below_minimum(&summary.coverage);
        assert!(vacuous.is_empty(), "too few judged cases:\n{}", vacuous.join("\n"));
        let mixed = summary.coverage_points[coverage_points::MIXED];
        assert!(mixed >= 2_000, "only {mixed} seeds had {}", coverage_points::MIXED);
    }
}

#[test]
fn bridged_sites() {
    let family = families::find("bridged-sites").expect("the family exists");
    run("bridged sites", &campaign::tasks(0, short_or_full(50, 400), Some(family)));
}

#[test]
fn recorded_readings() {
    let family = families::find("recorded-readings").expect("the family exists");
    run("recorded readings", &campaign::tasks(0, short_or_full(22, 220), Some(family)));
}

#[test]
fn archived_readings() {
    let family = families::find("archived-readings").expect("the family exists");
    let tasks = campaign::tasks(0, short_or_full(500, 2_000), Some(family));
    let (single, cluster): (Vec<_>, Vec<_>) =
        tasks.into_iter().partition(|task| family.scenario(task.seed).topology.nodes.len() == 1);
    run("archived readings", &cluster);
    let summary = run("archive of a single node", &single);
    if is_full() {
        let points = coverage_points::names().chain(markers::names(Architecture::Centralized));
        let points: Vec<&str> = points.filter(|name| name.contains("archive")).collect();
        assert_reach(&summary, |name| points.contains(&name));
    }
}

#[test]
fn alert_handover() {
    let family = families::find("alert-handover").expect("the family exists");
    let summary = run("alert handover", &campaign::tasks(0, short_or_full(200, 2_000), Some(family)));
    let mut counts = cases::CaseCounts::all(&summary.coverage);
    counts.retain(|it| it.checker.name.starts_with("Alert") && it.judged() >= 200);
    assert_eq!(counts.len(), 3, "both states and the order must be judged: {counts:?}");
}

#[test]
fn watched_values() {
    let family = families::find("watched-values").expect("the family exists");
    let summary = run("watched values", &campaign::tasks(0, short_or_full(40, 600), Some(family)));
    let mut counts = cases::CaseCounts::all(&summary.coverage);
    counts.retain(|it| it.checker.name == "ValuesAreWatched" && it.judged() >= 20);
    assert_eq!(counts.len(), 5, "topics, both values, excursions and holders must be judged: {counts:?}");
}

#[test]
fn lost_gateway() {
    let family = families::find("lost-gateway").expect("the family exists");
    run("lost gateway", &campaign::tasks(0, short_or_full(20, 200), Some(family)));
}

#[test]
fn latency_budget() {
    let family = families::find("latency-budget").expect("the family exists");
    run("latency budget", &campaign::tasks(0, short_or_full(20, 200), Some(family)));
}

#[test]
fn other_architectures() {
    for architecture in ["flooding", "flooding-memory", "routes", "routes-refusing", "single-log", "tree"] {
        let tasks = campaign::tasks_of_architecture(architecture, 0, short_or_full(150, 1_000));
        let summary = run(architecture, &tasks);
        if is_full() {
            // Require only the migration markers here. The single-node and cluster campaigns cover the
            // others.
            assert_reach(&summary, |name| architecture == "routes" && name.contains("migration-"));
            // Each known limitation must occur in some run. Otherwise it has been fixed, or is no longer
            // tested.
            for shortcoming in
                architectures::find(architecture).expect("the architecture exists").shortcomings
            {
                assert!(
                    summary.coverage_points[shortcoming.what] > 0,
                    "{architecture}: {}",
                    shortcoming.what
                );
            }
        }
    }
}

#[test]
fn the_checkers_reject_mutated_histories() {
    let mut tasks = campaign::tasks_of_cluster(1_000, short_or_full(20, 250));
    tasks.retain(|task| !task.regression);
    let tally = mutation::run(&tasks, jobs(), &|| {});
    // A single survivor weighs almost one percent in the short campaign.
    let minimum = if is_full() { 97.5 } else { 95.0 };
    assert!(tally.rejected_percent() >= Some(minimum) && !tally.has_failed_run(), "{tally}");
}

fn jobs() -> usize {
    std::thread::available_parallelism().map_or(1, NonZeroUsize::get)
}

/// Asserts that enough runs have reached each coverage point that `applies` selects.
fn assert_reach(summary: &Summary, applies: impl Fn(&str) -> bool) {
    let rare = summary.below_minimum().into_iter().filter(|(name, _)| applies(name));
    let rare: Vec<String> = rare
        .map(|(name, minimum)| format!("{name}: {} runs, expected {minimum}", summary.coverage_points[name]))
        .collect();
    assert!(rare.is_empty(), "too few of {} runs reached:\n{}", summary.seeds, rare.join("\n"));
}

/// Asserts that all pairs took effect together, except those that the simulator cannot run.
fn assert_pairs(summary: &Summary) {
    let missing = pairs::missing(&summary.coverage);
    assert!(missing.is_empty(), "too few runs have these pairs: {missing:?}");
}

/// Runs `tasks` on all cores, reports progress, and asserts that every invariant holds.
fn run(name: &str, tasks: &[PlannedRun]) -> Summary {
    let mut done = 0;
    let summary = campaign::run(tasks, jobs(), |trial| {
        done += 1;
        if trial.ending() != TrialOutcome::Holds {
            writeln!(io::stderr(), "failed: {}", replay_command(trial)).expect("stderr is open");
        }
        if done % 100 == 0 || done == tasks.len() {
            // The test harness captures `eprintln!`, but not direct writes.
            writeln!(io::stderr(), "campaign {name}: {done} of {} runs", tasks.len())
                .expect("stderr is open");
        }
    });
    record(name, &summary).expect("the target directory is writable");
    assert_eq!(summary.ending(), TrialOutcome::Holds, "{}", failures(&summary));
    summary
}

/// Stores the totals of a campaign for `tests/tests/summary.rs`.
fn record(name: &str, summary: &Summary) -> io::Result<()> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("campaigns");
    let totals = serde_json::json!({
        "cargo": parent_id(),
        "runs": summary.seeds + summary.regressions,
        "failed": summary.failures.len(),
        "faults": summary.faults,
        "published": summary.published,
        "simulated_ms": summary.simulated_ms,
    });
    fs::create_dir_all(&dir)?;
    fs::write(dir.join(name), totals.to_string())
}

/// The failures, each with the command that replays it.
fn failures(summary: &Summary) -> String {
    let lines = summary.failures.iter().map(|trial| {
        let crash = trial.crash.clone().map(|words| format!("the broker crashed: {words}"));
        let broken = trial.broken.first().map(|broken| format!("{}: {}", broken.name, broken.violation));
        let what = crash.or(broken).unwrap_or_default();
        format!("{}\n    {what}", replay_command(trial))
    });
    lines.chain(summary.latency_violation()).collect::<Vec<_>>().join("\n")
}

/// `cargo test` has built this program already, and the command rebuilds it after a fix.
fn replay_command(trial: &TrialResult) -> String {
    format!("cargo run --bin chaos -- replay {} {}", trial.family, trial.seed)
}
