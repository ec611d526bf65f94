//! Deterministic simulation of the link state machine. Real handshakes run over simulated TCP with
//! fault injection, between the current implementation and models of released versions.
//!
//! `QUORATE_LINK_SEEDS` sets the number of seeds per test. A failure prints its seed and the end of
//! its trace.

mod checker;
mod endpoint;
mod faults;
mod network;
mod released;
mod world;

use checker::Invariant;
use endpoint::Program;
use faults::FaultSet;
use std::collections::BTreeMap;
use std::env;
use std::time::Duration;
use world::{Scenario, World};

/// Upper bound on the time that links need to recover after the last fault. In the worst case, a
/// connection that took 5 s to dial waits 9 s for the connection in the opposite direction, the
/// backoff takes 1 s, and two more handshakes with their backoff take 2 s.
const RECOVERY_MAX: Duration = Duration::from_secs(12);

fn seeds(default: u64) -> std::ops::Range<u64> {
    0..env::var("QUORATE_LINK_SEEDS").map_or(default, |text| text.parse().expect("a number of seeds"))
}

fn scenario(programs: &'static [Program]) -> Scenario {
    Scenario { programs, faults: FaultSet::All, lookup: Duration::ZERO, recovery_max: RECOVERY_MAX }
}

/// Runs one simulation per seed, cycling through `scenarios`.
fn campaign(default_seeds: u64, scenarios: &[Scenario]) {
    let mut slowest = Duration::ZERO;
    for (seed, scenario) in seeds(default_seeds).zip(scenarios.iter().cycle()) {
        match World::new(seed, *scenario).run() {
            Ok(recovery) => slowest = slowest.max(recovery),
            Err(violation) => {
                let trace = World::new(seed, *scenario).trace();
                panic!("{trace}\nseed {seed} of {scenario:?}\nviolated: {violation}");
            }
        }
    }
    println!("the slowest recovery took {slowest:?}");
}

#[test]
fn links_converge_after_any_fault() {
    let (two, three) = (scenario(&[Program::Current; 2]), scenario(&[Program::Current; 3]));
    campaign(2_000, &[two, two, two, three]);
}

#[test]
fn links_with_released_programs_converge_after_any_fault() {
    use Program::{Current, TalkBack, TwoWay};
    let pairs: [&[Program]; 4] =
        [&[Current, TalkBack], &[TalkBack, Current], &[Current, TwoWay], &[TwoWay, Current]];
    campaign(1_000, &pairs.map(scenario));
}

#[test]
fn links_are_back_within_five_seconds_of_a_restart() {
    let recovery_max = Duration::from_secs(5);
    campaign(
        300,
        &[Scenario { faults: FaultSet::Restarts, recovery_max, ..scenario(&[Program::Current; 3]) }],
    );
}

#[test]
fn members_whose_lookups_take_longer_than_the_pairing_timeout_still_link() {
    let lookup = Duration::from_secs(10);
    let slow = Scenario { lookup, recovery_max: 3 * lookup, ..scenario(&[Program::Current; 2]) };
    campaign(100, &[Scenario { faults: FaultSet::Restarts, ..slow }]);
}

/// Checks that the simulation can find a known bug: after some faults, two nodes that model an
/// older release reconnect to each other forever.
#[test]
fn two_released_programs_reconnect_forever_after_some_faults() {
    let mut violated = BTreeMap::new();
    for seed in 0..100 {
        if let Err(violation) = World::new(seed, scenario(&[Program::TalkBack; 2])).run() {
            *violated.entry(violation.invariant).or_insert(0) += 1;
        }
    }
    println!("{violated:?}");
    assert!(violated.contains_key(&Invariant::DialRate), "{violated:?}");
}

#[test]
fn same_seed_gives_the_same_trace() {
    let trace = || World::new(1, scenario(&[Program::Current; 3])).trace();
    assert_eq!(trace(), trace());
}
