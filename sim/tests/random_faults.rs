//! Random clients under every kind of fault. These tests assert only the properties of any run. The
//! checkers of the broker's invariants are tested elsewhere.

use crate::support::random_scenario::random_scenario;
use sim::history::EventKind;
use sim::scenario::Scenario;
use sim::{CoreFactory, RunOptions, RunOutcome, run};

fn assert_sound(seed: u64, outcome: &RunOutcome) {
    assert_eq!(outcome.crash, None, "seed {seed}");
    for record in &outcome.history.records {
        match &record.kind {
            EventKind::Undecodable { why, .. } => {
                panic!("seed {seed}: a client could not read the broker: {why}")
            }
            EventKind::NodeRefused { why, .. } => panic!("seed {seed}: the node did not start: {why}"),
            EventKind::End { restless } => {
                assert!(restless.is_empty(), "seed {seed}: {restless:?} have pending work");
            }
            _ => {}
        }
    }
}

#[test]
fn all_clients_become_quiescent_under_random_faults() {
    for seed in 0..60 {
        assert_sound(seed, &run(&random_scenario(seed), &CoreFactory, RunOptions::default()));
    }
}

#[test]
fn a_random_scenario_gives_the_same_trace_twice() {
    for seed in 0..20 {
        let options = RunOptions { events: true, ..RunOptions::default() };
        let (first, second) = (
            run(&random_scenario(seed), &CoreFactory, options),
            run(&random_scenario(seed), &CoreFactory, options),
        );
        let events = first.events.iter().flatten().zip(second.events.iter().flatten());
        for (index, (one, other)) in events.enumerate() {
            assert_eq!(one, other, "seed {seed}: the runs diverge at event {index}");
        }
        assert_eq!(first.trace, second.trace, "seed {seed}");
        assert!(first.stats.published > 0 && first.stats.delivered > 0, "seed {seed}: nothing happened");
    }
}

#[test]
fn a_serialized_scenario_gives_the_same_run() {
    for seed in 0..10 {
        let scenario = random_scenario(seed);
        let bytes = postcard::to_allocvec(&scenario).expect("a scenario can be serialized");
        let again: Scenario = postcard::from_bytes(&bytes).expect("a scenario can be deserialized");
        let options = RunOptions::default();
        assert_eq!(run(&scenario, &CoreFactory, options).trace, run(&again, &CoreFactory, options).trace);
    }
}
