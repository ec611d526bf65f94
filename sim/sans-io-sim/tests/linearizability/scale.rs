//! Tests the checker on long histories. Cost is counted in search steps, so it is the same on every host.

use super::histories::{Command, RecordedCall, Workload, check_each_key, check_whole_store};
use sans_io_sim::Rng;
use sans_io_sim::linearizability::{LinearizabilityReport, Verdict};
use std::fmt::Debug;

const STORE: Workload = Workload {
    clients: 10,
    requests_per_client: 1_000,
    keys: 100,
    timeout_percent: 10,
    command: |rng| if rng.chance(1, 2) { Command::Read } else { Command::Write(rng.next_u64()) },
};

fn history(workload: Workload, seed: u64) -> Vec<RecordedCall> {
    workload.generate(&mut Rng::from_seed(seed))
}

/// Makes the last read return the first value that was written to its key. Returns the read's index.
fn make_last_read_stale(calls: &mut [RecordedCall]) -> usize {
    let completed = || calls.iter().enumerate().filter(|(_, call)| call.completion.is_some());
    let reads = completed().filter(|(_, call)| call.input.1 == Command::Read);
    let (index, read) = reads.max_by_key(|(_, call)| call.invoked_at).expect("a read completed");
    let writes = completed().filter_map(|(_, call)| match call.input {
        (key, Command::Write(value)) if key == read.input.0 => Some((call.invoked_at, value)),
        _ => None,
    });
    let (_, value) = writes.min().expect("a write completed");
    calls[index].completion.as_mut().expect("the read completed").1 = vec![value];
    index
}

#[track_caller]
fn assert_linearizable<S: Debug + PartialEq>(report: &LinearizabilityReport<S>, steps_max: u64) {
    assert_eq!(report.verdict, Verdict::Linearizable);
    assert!(report.steps <= steps_max, "{} steps", report.steps);
}

#[track_caller]
fn assert_stale_read_is_found(mut calls: Vec<RecordedCall>, steps_max: u64) {
    let read = make_last_read_stale(&mut calls);
    let report = check_each_key(&calls);
    let Verdict::Violation(conflict) = report.verdict else { panic!("{report:?}") };
    assert_eq!(conflict.operation, read);
    let write = &calls[conflict.last_change.expect("the key was written")];
    assert_eq!(write.input, (calls[read].input.0, Command::Write(conflict.state[0])));
    assert!(report.steps <= steps_max, "{} steps", report.steps);
}

#[test]
fn ten_thousand_requests_over_a_hundred_keys_are_linearizable() {
    assert_linearizable(&check_each_key(&history(STORE, 0)), 60_000);
}

#[test]
fn one_stale_read_among_ten_thousand_requests_is_found() {
    assert_stale_read_is_found(history(STORE, 0), 60_000);
}

#[test]
fn ten_thousand_requests_on_one_key_are_linearizable() {
    assert_linearizable(&check_each_key(&history(Workload { keys: 1, ..STORE }, 0)), 9_000_000);
}

#[test]
fn a_stale_read_on_one_hot_key_is_found() {
    let workload = Workload { clients: 6, requests_per_client: 100, keys: 1, ..STORE };
    assert_stale_read_is_found(history(workload, 0), 5_000_000);
}

#[test]
fn a_model_of_the_whole_store_confirms_correct_histories_with_timeouts() {
    for keys in [1, 3, 10, 30, 100] {
        for seed in 0..2 {
            let workload = Workload { clients: 6, requests_per_client: 100, keys, ..STORE };
            assert_linearizable(&check_whole_store(&history(workload, seed)), 300_000);
        }
    }
}

#[test]
fn a_counter_with_many_interchangeable_timeouts_is_decided() {
    let command = |_: &mut Rng| Command::AddAndGet(1);
    let workload = Workload { clients: 4, requests_per_client: 40, keys: 1, timeout_percent: 20, command };
    let mut calls = history(workload, 0);
    assert_linearizable(&check_each_key(&calls), 50_000);
    let last = calls.iter().rposition(|call| call.completion.is_some()).expect("a request completed");
    calls[last].completion.as_mut().expect("the request completed").1 = vec![1];
    let report = check_each_key(&calls);
    assert!(
        matches!(&report.verdict, Verdict::Violation(conflict) if conflict.operation == last),
        "{report:?}"
    );
}
