//! Runs the multi-node scenario families on a stand-in for a cluster: one broker, and nodes that relay to it.
//! No checker may report a violation for the stand-in.

mod relay;

use chaos_scenarios::check::coverage_points;
use chaos_scenarios::check::trial::{self, TrialOutcome, TrialResult};
use chaos_scenarios::generate::families::{ScenarioFamily, cluster};
use quorate_testbed::length::{is_full, short_or_full};
use relay::RelayFactory;
use sim::scenario::{FaultKind, Scenario};
use sim::{RunOptions, TraceHash};
use std::collections::BTreeSet;

/// How many seeds of each multi-node scenario family the full test runs.
const SEEDS: u64 = 10;

/// Coverage points that the single-broker stand-in for a cluster cannot reach.
const NEVER: [&str; 21] = [
    "leadership moved to another node",
    "lead handed over while publishes were not acknowledged",
    "lead not taken over by who was asked",
    "gateway dropped at the end of its lease",
    "gateway dropped although its process lived",
    "replica moved to another node",
    "node went down while replicas moved",
    "member without its data refused",
    "node switched off for good after it had left",
    "state of a shard sent to a member of another version",
    "level rose while members were cut off from each other",
    "member went down while the level rose",
    "backup retried a request",
    "restore killed and repeated",
    "owed message delivered after a restore",
    "QoS 2 exchange continued after a restore",
    "backup read a shard in several chunks",
    "salvage without loss",
    "salvage reported a loss",
    "damaged directory salvaged",
    "archive export continued at another copy",
];

/// Whether the scenario family needs more than the stand-in's single broker. It does if that broker may lose
/// its data or is backed up, if nodes shed or throttle load separately, if messages are annotated or
/// archived, if nodes exchange alerts, or if other nodes must lead in the end.
fn needs_others(family: &ScenarioFamily, seed: u64) -> bool {
    let Scenario { faults, phases, .. } = family.scenario(seed);
    phases.until_led
        || faults.iter().any(|fault| {
            matches!(
                fault.kind,
                FaultKind::Replace { lost: true, .. }
                    | FaultKind::PermanentFailure { .. }
                    | FaultKind::RestoreCopy { .. }
                    | FaultKind::Backup { .. }
                    | FaultKind::Salvage { .. }
                    | FaultKind::BridgedSites { .. }
                    | FaultKind::MemoryPressure { .. }
                    | FaultKind::RateLimit { .. }
                    | FaultKind::AnnotateMessages { .. }
                    | FaultKind::Configure { .. }
                    | FaultKind::Archive { .. }
                    | FaultKind::Alert { .. }
            )
        })
}

fn run(family: &ScenarioFamily, seed: u64) -> TrialResult {
    run_on(&RelayFactory { acknowledges: false }, family, seed)
}

fn run_on(cluster: &RelayFactory, family: &ScenarioFamily, seed: u64) -> TrialResult {
    let scenario = family.scenario(seed);
    let mut trial = trial::judge(family, &scenario, &sim::run(&scenario, cluster, RunOptions::default()));
    // A relay has no lease: it refuses and closes clients as soon as it loses its link to the broker.
    trial.broken.retain(|broken| !["RefusalJustified", "CloseJustified"].contains(&broken.name));
    trial
}

/// The failure of a run, if it has one.
fn failure(trial: &TrialResult) -> Option<String> {
    let crash = trial.crash.as_ref().map(|words| format!("crash: {words}"));
    let broken = trial.broken.first().map(|broken| format!("{}: {}", broken.name, broken.violation));
    let what = crash.or(broken).unwrap_or_default();
    (trial.ending() != TrialOutcome::Holds).then(|| format!("{} {}: {what}", trial.family, trial.seed))
}

fn assert_hold(trials: impl Iterator<Item = TrialResult>) {
    let failures: Vec<String> = trials.filter_map(|trial| failure(&trial)).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn cluster_families_hold_and_reach_every_situation_that_needs_no_second_leader() {
    let own = cluster::all().iter().filter(|family| !family.name.starts_with("cluster/"));
    // The dense swarms give each node and shard its own limits, which a single broker cannot have.
    let own = own.filter(|family| !family.name.starts_with("dense-"));
    let trials: Vec<TrialResult> = own
        .take(short_or_full(16, usize::MAX))
        .flat_map(|family| (0..short_or_full(1, SEEDS)).map(move |seed| (family, seed)))
        .filter(|(family, seed)| !needs_others(family, *seed))
        .map(|(family, seed)| run(family, seed))
        .collect();
    let reached: BTreeSet<&str> =
        trials.iter().flat_map(|trial| trial.coverage_points.keys().copied()).collect();
    assert_hold(trials.into_iter());
    if !is_full() {
        return;
    }
    let missing: Vec<&str> =
        coverage_points::names_of_cluster().filter(|name| !reached.contains(name)).collect();
    assert_eq!(missing, NEVER, "the stand-in has no elections, leases, replicas or membership");
}

#[test]
fn the_swarm_of_several_nodes_holds() {
    let swarm = &cluster::all()[0];
    let seeds = (SEEDS..short_or_full(2, 6) * SEEDS).filter(|seed| !needs_others(swarm, *seed));
    assert_hold(seeds.map(|seed| run(swarm, seed)));
}

#[test]
fn single_node_families_hold_on_a_cluster() {
    let others = cluster::all().iter().filter(|family| family.name.starts_with("cluster/"));
    assert_hold(
        others
            .step_by(short_or_full(4, 1))
            .flat_map(|family| (0..short_or_full(1, 3)).map(|seed| run(family, seed))),
    );
}

#[test]
fn premature_acknowledgement_by_a_gateway_is_detected() {
    let family =
        cluster::all().iter().find(|family| family.name == "partial-partitions").expect("the family exists");
    let cluster = RelayFactory { acknowledges: true };
    let loses =
        |seed| run_on(&cluster, family, seed).broken.iter().any(|broken| broken.name == "NoAcknowledgedLoss");
    assert!((0..200).any(loses), "no checker detected a premature acknowledgement in 200 partitions");
}

#[test]
fn cluster_families_are_deterministic() {
    for family in cluster::all().iter().step_by(short_or_full(24, 3)) {
        let trace = |seed| -> TraceHash { run(family, seed).trace };
        let first = trace(3);
        assert_eq!(first, trace(3), "{}", family.name);
        assert_ne!(first, trace(4), "{}", family.name);
    }
}
