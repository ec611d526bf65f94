//! Compares verdicts with those of a brute-force search and of the checker in `todc-utils`, an
//! independent implementation of the Wing-Gong-Lowe algorithm that porcupine uses.

use super::histories::{
    Command, CommandOutput, ObjectState, RecordedCall, Workload, check_each_key, check_whole_store, step,
};
use sans_io_sim::Rng;
use sans_io_sim::linearizability::Verdict;
use todc_utils::{Action, History, Specification, WGLChecker};

type CommandGenerator = fn(&mut Rng) -> Command;

/// A command generator for each object type. Values repeat, so that many linearization orders are plausible.
const MODELS: [(&str, CommandGenerator); 6] = [
    ("register", |rng| if rng.chance(1, 2) { Command::Read } else { Command::Write(rng.below(4)) }),
    ("compare-and-swap", |rng| match rng.below(4) {
        0 => Command::Read,
        1 => Command::Write(rng.below(3)),
        _ => Command::CompareAndSwap(rng.below(3), rng.below(3)),
    }),
    ("counter", |rng| match rng.below(3) {
        0 => Command::Read,
        1 => Command::Add(rng.below(4)),
        _ => Command::AddAndGet(rng.below(4)),
    }),
    ("queue", |rng| if rng.chance(1, 2) { Command::Pop } else { Command::Push(rng.below(3)) }),
    ("append", |rng| if rng.chance(1, 2) { Command::Read } else { Command::Push(rng.below(3)) }),
    ("arbitrary", |rng| Command::Arbitrary(rng.below(40))),
];

/// Tries every permutation that respects real time, with every subset of the incomplete operations.
fn brute_force(remaining: &[&RecordedCall], state: &ObjectState) -> bool {
    let completions = remaining.iter().filter_map(|call| call.completion.as_ref());
    let Some(deadline) = completions.map(|(at, _)| *at).min() else { return true };
    (0..remaining.len()).filter(|index| remaining[*index].invoked_at <= deadline).any(|index| {
        let (mut rest, mut state) = (remaining.to_vec(), state.clone());
        let call = rest.remove(index);
        step(&mut state, call.input.1, call.output()) && brute_force(&rest, &state)
    })
}

struct ModelObject;

impl Specification for ModelObject {
    type State = ObjectState;
    type Operation = (Command, Option<CommandOutput>);

    fn init() -> ObjectState {
        ObjectState::new()
    }

    fn apply((command, output): &Self::Operation, state: &ObjectState) -> (bool, ObjectState) {
        let mut next = state.clone();
        match step(&mut next, *command, output.as_ref()) {
            true => (true, next),
            // `todc-utils` linearizes every operation, so a rejected incomplete one must be a no-op.
            false => (output.is_none(), state.clone()),
        }
    }
}

/// Whether `todc-utils` finds `calls` linearizable. Each call becomes a separate process, and incomplete
/// calls return after all others.
fn todc(calls: &[&RecordedCall]) -> bool {
    let mut events = Vec::new();
    for (process, call) in calls.iter().enumerate() {
        let operation = (call.input.1, call.output().cloned());
        let completed_at = call.completion.as_ref().map_or(u64::MAX, |(at, _)| *at);
        events.push(((call.invoked_at, 0), process, Action::Call(operation.clone())));
        events.push(((completed_at, 1), process, Action::Response(operation)));
    }
    events.sort_by_key(|(order, ..)| *order);
    let actions: Vec<_> = events.into_iter().map(|(_, process, action)| (process, action)).collect();
    actions.is_empty() || WGLChecker::<ModelObject>::is_linearizable(History::from_actions(actions))
}

/// Changes an output, an input or an interval. The history may still be linearizable.
fn corrupt(calls: &mut [RecordedCall], command: CommandGenerator, rng: &mut Rng) {
    let other = rng.pick(calls).clone();
    let call = &mut calls[rng.index(calls.len())];
    match (rng.below(4), &mut call.completion) {
        (0, Some((_, output))) => *output = other.output().cloned().unwrap_or_default(),
        (1, Some((_, output))) => output.iter_mut().for_each(|value| *value ^= 1),
        (2, Some((at, _))) => (call.invoked_at, *at) = (other.invoked_at, other.invoked_at + 1),
        _ => call.input.1 = command(rng),
    }
}

/// The history as it was just after the first `count` completions.
fn prefix(calls: &[RecordedCall], count: usize) -> (Vec<RecordedCall>, Option<usize>) {
    let mut order: Vec<usize> = (0..calls.len()).filter(|index| calls[*index].completion.is_some()).collect();
    order.sort_by_key(|index| calls[*index].completion.as_ref().map(|(at, _)| *at));
    let mut prefix = calls.to_vec();
    order[count..].iter().for_each(|index| prefix[*index].completion = None);
    (prefix, order.get(count).copied())
}

fn compare(histories_per_model: u64, requests_max: u64, oracle: fn(&[&RecordedCall]) -> bool) {
    for (name, command) in MODELS {
        let mut violations = 0;
        for seed in 0..histories_per_model {
            let mut rng = Rng::from_seed(seed).fork(name);
            let clients = rng.between(1, 4);
            let workload = Workload {
                clients,
                requests_per_client: requests_max / clients,
                keys: *rng.pick(&[1, 1, 2]),
                timeout_percent: *rng.pick(&[0, 20, 40]),
                command,
            };
            let mut calls = workload.generate(&mut rng);
            let corruptions = rng.below(4);
            (0..corruptions).for_each(|_| corrupt(&mut calls, command, &mut rng));
            let expected = (0..workload.keys)
                .all(|key| oracle(&calls.iter().filter(|call| call.input.0 == key).collect::<Vec<_>>()));
            assert!(expected || corruptions > 0, "{name}, seed {seed}: the generator is wrong");
            let verdicts =
                [decided(&check_each_key(&calls).verdict), decided(&check_whole_store(&calls).verdict)];
            assert_eq!(verdicts, [Some(expected); 2], "{name}, seed {seed}: {calls:#?}");
            violations += u64::from(!expected);
        }
        let balanced = histories_per_model / 10..histories_per_model * 9 / 10;
        assert!(balanced.contains(&violations), "{name}: {violations} violations");
    }
}

fn decided<S>(verdict: &Verdict<S>) -> Option<bool> {
    match verdict {
        Verdict::Linearizable => Some(true),
        Verdict::Violation(_) => Some(false),
        _ => None,
    }
}

#[test]
fn verdicts_equal_those_of_a_brute_force_search() {
    compare(1_000, 9, |calls| brute_force(calls, &ObjectState::new()));
}

#[test]
fn verdicts_equal_those_of_another_checker() {
    compare(400, 14, todc);
}

#[test]
fn operations_that_completed_before_the_reported_one_are_linearizable() {
    let mut violations = 0;
    for (name, command) in MODELS {
        for seed in 0..150 {
            let mut rng = Rng::from_seed(seed).fork(name);
            let workload =
                Workload { clients: 3, requests_per_client: 3, keys: 1, timeout_percent: 25, command };
            let mut calls = workload.generate(&mut rng);
            corrupt(&mut calls, command, &mut rng);
            let Verdict::Violation(conflict) = check_each_key(&calls).verdict else { continue };
            let (earlier, _) = (0..calls.len())
                .map(|count| prefix(&calls, count))
                .find(|(_, next)| *next == Some(conflict.operation))
                .expect("the reported operation is a completed one");
            assert!(
                brute_force(&earlier.iter().collect::<Vec<_>>(), &ObjectState::new()),
                "{name}, seed {seed}"
            );
            let call = &calls[conflict.operation];
            assert!(!step(&mut conflict.state.clone(), call.input.1, call.output()), "{name}, seed {seed}");
            violations += 1;
        }
    }
    assert!(violations > 100, "{violations} violations");
}
