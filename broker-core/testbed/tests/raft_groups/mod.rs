//! Raft groups under faults: frame loss, duplication, delay and reordering, partitions, power losses, slow
//! disks, and replicas that lag so far that they need a snapshot. A failure prints its seed and the faults
//! that remain after shrinking.

mod cluster;
mod node;
mod state_machine;

use cluster::{RaftTestCluster, RunSummary};
use sans_io_sim::fault::{Fault, FaultId, ScheduledFault};
use sans_io_sim::search::{CaseReducer, ShrinkAttempt, ShrinkBudget};
use sans_io_sim::world::{NetworkConfig, SimConfig};
use sans_io_sim::{Duration, Instant, Node, Rng, panics};
use std::sync::LazyLock;

const SEEDS: u64 = 300;
const FAULTS_MS: u64 = 12_000;
/// The time within which the replicas must converge after the faults.
const CONVERGENCE_MS_MAX: u64 = 60_000;

/// The summaries of the first 40 seeds, computed once because two tests need them.
static FIRST_RUNS: LazyLock<Vec<RunSummary>> = LazyLock::new(|| (0..40).map(run).collect());

/// The world of one seed, with its fault schedule.
fn plan(seed: u64, nodes: usize) -> SimConfig {
    let mut config = SimConfig::new(seed, nodes);
    config.network = NetworkConfig::Datagrams;
    config.heal_at = Instant::from_millis(FAULTS_MS);
    config.end_at = Instant::from_millis(FAULTS_MS + CONVERGENCE_MS_MAX);
    let mut add = |at_ms, duration_ms, fault| {
        let (at, duration) = (Instant::from_millis(at_ms), Duration::from_millis(duration_ms));
        config.faults.push(ScheduledFault::new(FaultId(config.faults.len() as u32), at, duration, fault));
    };
    let rng = &mut Rng::from_seed(seed).fork("faults");
    for (at_ms, _) in periods(rng, 200, 5_000) {
        add(at_ms, rng.between(10, 4_000), Fault::PowerLoss(Node(rng.index(nodes))));
    }
    for (at_ms, _) in periods(rng, 100, 2_000) {
        add(at_ms, rng.between(1, 100), Fault::SlowSync { node: Node(rng.index(nodes)), extra_ms: 1_000 });
    }
    let partitions = periods(rng, 300, 6_000);
    if rng.chance(1, 2) {
        // A node that starts out isolated falls far behind.
        add(0, partitions.first().map_or(FAULTS_MS, |first| first.0), Fault::Isolate(Node(rng.index(nodes))));
    }
    for (at_ms, duration_ms) in partitions {
        let (left, right): (Vec<_>, Vec<_>) = (0..nodes).map(Node).partition(|_| rng.chance(1, 2));
        match rng.below(8) {
            0..3 => add(at_ms, duration_ms, Fault::Partition(vec![left, right])),
            3 => left
                .iter()
                .flat_map(|from| right.iter().map(|to| Fault::Block(*from, *to)))
                .for_each(|block| add(at_ms, duration_ms, block)),
            _ => {}
        }
    }
    config
}

/// Draws the start and duration of consecutive fault periods, from the first elections until all faults end.
/// One call in three returns none, so that each run lacks some kinds of fault (swarm testing).
fn periods(rng: &mut Rng, min_ms: u64, max_ms: u64) -> Vec<(u64, u64)> {
    let first = rng.chance(2, 3).then(|| (rng.between(1_500, 4_000), rng.between(min_ms, max_ms)));
    let next = |(at, duration): &(u64, u64)| Some((at + duration, rng.between(min_ms, max_ms)));
    std::iter::successors(first, next).take_while(|(at, _)| *at < FAULTS_MS).collect()
}

/// Runs one seed. See [`RaftTestCluster::new`] for `replicas`.
fn simulate(seed: u64, nodes: usize, replicas: Option<usize>) -> RunSummary {
    panics::listen();
    let run = |config: &SimConfig| panics::guarded(|| RaftTestCluster::new(config, replicas).run(config));
    let config = plan(seed, nodes);
    run(&config).unwrap_or_else(|violation| {
        let attempt = |config: &SimConfig| ShrinkAttempt { events: 1, fails: run(config).err() };
        let budget = ShrinkBudget { events: u64::MAX, in_vain: u64::MAX };
        let mut shrunk =
            CaseReducer::new(config, violation.clone(), 1, budget, 1, |config, _| config, &attempt);
        shrunk.thin(
            |config| config.faults.len(),
            |config, removed| {
                let mut config = config.clone();
                config.faults.drain(removed);
                config
            },
        );
        panic!("seed {seed}: {violation}\nwith only the faults {:?}: {}", shrunk.case.faults, shrunk.size)
    })
}

fn run(seed: u64) -> RunSummary {
    match seed % 9 {
        0 => simulate(seed, 5, None),
        3 | 6 => simulate(seed, 5, Some(3)),
        _ => simulate(seed, 3, None),
    }
}

#[test]
fn replicas_agree_and_lose_nothing_that_was_acknowledged() {
    let runs: Vec<RunSummary> =
        FIRST_RUNS.iter().copied().chain((FIRST_RUNS.len() as u64..SEEDS).map(run)).collect();
    let sum = |of: fn(&RunSummary) -> usize| runs.iter().map(of).sum::<usize>();
    // Check that the faults exercised the intended code paths.
    assert!(sum(|run| run.acknowledged) > 20_000, "{} acknowledged", sum(|run| run.acknowledged));
    assert!(sum(|run| run.elections) > 1_500, "{} elections", sum(|run| run.elections));
    assert!(sum(|run| run.installs) > 200, "only {} snapshots were installed", sum(|run| run.installs));
    assert!(sum(|run| run.moves) > 100, "only {} replica moves completed", sum(|run| run.moves));
    assert!(sum(|run| run.joins) > 100, "only {} replicas joined", sum(|run| run.joins));
    assert!(sum(|run| run.losses) > 100, "only {} power losses dropped writes", sum(|run| run.losses));
}

#[test]
fn replicas_move_even_if_no_remaining_voter_can_lead() {
    for replicas in [1, 2] {
        let runs = (0..60).map(|seed| simulate(seed, 4, Some(replicas)));
        let moves: usize = runs.map(|run| run.moves).sum();
        assert!(moves > 100, "only {moves} moves completed with {replicas} replicas");
    }
}

#[test]
fn the_same_seed_is_the_same_run() {
    for (seed, first) in (0..).zip(&*FIRST_RUNS) {
        assert_eq!(run(seed), *first, "seed {seed}");
    }
    assert_ne!(FIRST_RUNS[1].trace, FIRST_RUNS[2].trace);
}
