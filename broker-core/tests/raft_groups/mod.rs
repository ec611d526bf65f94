//! Raft groups under faults: frame loss, delay and reordering, partitions, crashes that lose
//! unsynced writes, and replicas that lag so far that they need a snapshot.

mod machine;
mod node;
mod world;

use world::{Summary, World};

const SEEDS: u64 = 300;
const FAULTS_MS: u64 = 12_000;

fn run(seed: u64) -> Summary {
    let size = if seed.is_multiple_of(3) { 5 } else { 3 };
    World::new(seed, size, None).run(FAULTS_MS)
}

#[test]
fn replicas_agree_and_lose_nothing_that_was_acknowledged() {
    let runs: Vec<Summary> = (0..SEEDS).map(run).collect();
    let sum = |of: fn(&Summary) -> usize| runs.iter().map(of).sum::<usize>();
    // Check that the faults exercised the intended code paths.
    assert!(sum(|run| run.acknowledged) > 20_000, "{} acknowledged", sum(|run| run.acknowledged));
    assert!(sum(|run| run.elections) > 1_500, "{} elections", sum(|run| run.elections));
    assert!(sum(|run| run.installs) > 200, "only {} snapshots were installed", sum(|run| run.installs));
    assert!(sum(|run| run.moves) > 100, "only {} replica moves completed", sum(|run| run.moves));
    assert!(sum(|run| run.joins) > 100, "only {} replicas joined", sum(|run| run.joins));
    assert!(sum(|run| run.losses) > 100, "only {} crashes lost records", sum(|run| run.losses));
}

#[test]
fn replicas_move_even_if_no_remaining_voter_can_lead() {
    for replicas in [1, 2] {
        let runs = (0..60).map(|seed| World::new(seed, 4, Some(replicas)).run(FAULTS_MS));
        let moves: usize = runs.map(|run| run.moves).sum();
        assert!(moves > 100, "only {moves} moves completed with {replicas} replicas");
    }
}

#[test]
fn the_same_seed_is_the_same_run() {
    for seed in 0..40 {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
    assert_ne!(run(1).trace, run(2).trace);
}
