//! Deterministic simulation of the link state machine. Real handshakes run over simulated TCP with
//! fault injection.
//!
//! `QUORATE_LINK_SEEDS` sets the number of seeds per test. A failure prints its seed, the faults
//! that remain after shrinking, and the end of the shrunk run's history.

mod checker;
mod cluster;
mod faults;
mod sockets;

use cluster::{LinkScenario, run};
use faults::{FaultPlan, FaultSet};
use sans_io_sim::search::{CaseReducer, ShrinkAttempt, ShrinkBudget};
use std::env;
use std::time::Duration;

/// Upper bound on the time that links need to recover after the last fault. In the worst case, a
/// connection that took 5 s to dial waits 9 s for the connection in the opposite direction, the
/// backoff takes 1 s, and two more handshakes with their backoff take 2 s.
const RECOVERY_MAX: Duration = Duration::from_secs(12);

/// How many lines of a failing run's history are shown, from its end.
const HISTORY_LINES: usize = 200;

fn seeds(default: u64) -> std::ops::Range<u64> {
    0..env::var("QUORATE_LINK_SEEDS").map_or(default, |text| text.parse().expect("a number of seeds"))
}

fn scenario(nodes: usize) -> LinkScenario {
    LinkScenario { nodes, faults: FaultSet::All, lookup: Duration::ZERO, recovery_max: RECOVERY_MAX }
}

/// Runs one simulation per seed, cycling through `scenarios`.
fn campaign(default_seeds: u64, scenarios: &[LinkScenario]) {
    let mut slowest = Duration::ZERO;
    for (seed, scenario) in seeds(default_seeds).zip(scenarios.iter().cycle()) {
        let plan = scenario.plan(seed);
        let recovery = run(scenario, &plan, None).unwrap_or_else(|violation| {
            panic!("{}\nseed {seed} of {scenario:?}\nviolated: {violation}", explain(scenario, plan))
        });
        slowest = slowest.max(recovery);
    }
    println!("the slowest recovery took {slowest:?}");
}

/// Removes the faults that a failing run does not need, and describes the remaining run.
fn explain(scenario: &LinkScenario, plan: FaultPlan) -> String {
    let attempt =
        |plan: &FaultPlan| ShrinkAttempt { events: 1, fails: run(scenario, plan, None).err().map(drop) };
    let budget = ShrinkBudget { events: u64::MAX, in_vain: u64::MAX };
    let mut shrunk = CaseReducer::new(plan, (), 1, budget, 1, |plan, _| plan, &attempt);
    shrunk.thin(
        |plan| plan.config.faults.len(),
        |plan, removed| {
            let mut plan = plan.clone();
            plan.config.faults.drain(removed);
            plan
        },
    );
    let (plan, mut history) = (shrunk.case, Vec::new());
    let result = run(scenario, &plan, Some(&mut history));
    let last = history[history.len().saturating_sub(HISTORY_LINES)..].join("\n");
    format!("{last}\n{:?}\n{:?}\n{result:?}", plan.packets, plan.config.faults)
}

#[test]
fn links_converge_after_any_fault() {
    let (two, three) = (scenario(2), scenario(3));
    campaign(2_000, &[two, two, two, three]);
}

#[test]
fn links_are_back_within_five_seconds_of_a_restart() {
    let recovery_max = Duration::from_secs(5);
    campaign(300, &[LinkScenario { faults: FaultSet::Restarts, recovery_max, ..scenario(3) }]);
}

#[test]
fn members_whose_lookups_take_longer_than_the_pairing_timeout_still_link() {
    let lookup = Duration::from_secs(10);
    let slow = LinkScenario { lookup, recovery_max: 3 * lookup, ..scenario(2) };
    campaign(100, &[LinkScenario { faults: FaultSet::Restarts, ..slow }]);
}

#[test]
fn same_seed_gives_the_same_trace() {
    let scenario = scenario(3);
    let trace = |mut history| (run(&scenario, &scenario.plan(1), Some(&mut history)), history);
    assert_eq!(trace(Vec::new()), trace(Vec::new()));
}
