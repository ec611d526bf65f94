//! Sequential models, and a generator of linearizable histories.

use sans_io_sim::linearizability::{CheckBudget, LinearizabilityReport, Operation, check, check_by_key};
use sans_io_sim::rng::mix;
use sans_io_sim::{Instant, Rng};
use std::collections::BTreeMap;

/// The input of an operation on one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Read,
    Write(u64),
    CompareAndSwap(u64, u64),
    /// Adds to a counter, and returns nothing.
    Add(u64),
    /// Adds to a counter, and returns the new total.
    AddAndGet(u64),
    /// Appends to a list or a queue.
    Push(u64),
    Pop,
    /// A transition of a pseudo-random automaton with four states. Some transitions are disabled.
    Arbitrary(u64),
}

/// The state of an object: a list, whose first element is the value of a register or counter.
pub(crate) type ObjectState = Vec<u64>;
pub(crate) type CommandOutput = Vec<u64>;

/// Executes a command. `None` if the command is disabled in this state.
fn execute(state: &mut ObjectState, command: Command) -> Option<CommandOutput> {
    let value = state.first().copied().unwrap_or(0);
    let (value, output) = match command {
        Command::Read => return Some(state.clone()),
        Command::Push(element) => {
            state.push(element);
            return Some(Vec::new());
        }
        Command::Pop => return Some(state.drain(..state.len().min(1)).collect()),
        Command::Write(new) => (new, Vec::new()),
        Command::CompareAndSwap(old, new) if old == value => (new, vec![1]),
        Command::CompareAndSwap(..) => return Some(vec![0]),
        Command::Add(amount) => (value + amount, Vec::new()),
        Command::AddAndGet(amount) => (value + amount, vec![value + amount]),
        Command::Arbitrary(symbol) => match mix(symbol * 4 + value) {
            hash if hash % 11 == 0 => return None,
            hash => ((hash >> 8) % 4, vec![(hash >> 16) % 2]),
        },
    };
    *state = vec![value];
    Some(output)
}

pub(crate) fn step(state: &mut ObjectState, command: Command, output: Option<&CommandOutput>) -> bool {
    execute(state, command).is_some_and(|correct| output.is_none_or(|output| *output == correct))
}

#[derive(Clone, Debug)]
pub(crate) struct RecordedCall {
    pub(crate) invoked_at: u64,
    /// The key and the command.
    pub(crate) input: (u64, Command),
    pub(crate) completion: Option<(u64, CommandOutput)>,
}

impl RecordedCall {
    pub(crate) fn output(&self) -> Option<&CommandOutput> {
        self.completion.as_ref().map(|(_, output)| output)
    }
}

pub(crate) fn operations(calls: &[RecordedCall]) -> Vec<Operation<'_, (u64, Command), CommandOutput>> {
    let at = Instant::from_nanos;
    let operations = calls.iter().map(|call| match &call.completion {
        Some((end, output)) => Operation::completed(at(call.invoked_at), &call.input, at(*end), output),
        None => Operation::incomplete(at(call.invoked_at), &call.input),
    });
    operations.collect()
}

pub(crate) fn check_each_key(calls: &[RecordedCall]) -> LinearizabilityReport<ObjectState> {
    check_each_key_within(calls, CheckBudget::for_operations(calls.len()))
}

pub(crate) fn check_each_key_within(
    calls: &[RecordedCall],
    budget: CheckBudget,
) -> LinearizabilityReport<ObjectState> {
    let step = |state: &mut ObjectState, input: &(u64, Command), output: Option<&CommandOutput>| {
        step(state, input.1, output)
    };
    check_by_key(&operations(calls), |input| input.0, &ObjectState::new(), step, budget)
}

pub(crate) fn check_whole_store(calls: &[RecordedCall]) -> LinearizabilityReport<BTreeMap<u64, ObjectState>> {
    let step = |store: &mut BTreeMap<u64, ObjectState>,
                &(key, command): &(u64, Command),
                output: Option<&CommandOutput>| {
        let mut state = store.remove(&key).unwrap_or_default();
        let is_correct = step(&mut state, command, output);
        if !state.is_empty() {
            store.insert(key, state);
        }
        is_correct
    };
    check(&operations(calls), &BTreeMap::new(), step, CheckBudget::for_operations(calls.len()))
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) clients: u64,
    pub(crate) requests_per_client: u64,
    pub(crate) keys: u64,
    pub(crate) timeout_percent: u64,
    pub(crate) command: fn(&mut Rng) -> Command,
}

impl Workload {
    /// Generates a linearizable history with nearly always busy clients and many equal timestamps. Half of
    /// the timed-out requests take effect, some of them long after the client's next request.
    pub(crate) fn generate(&self, rng: &mut Rng) -> Vec<RecordedCall> {
        let mut calls = Vec::new();
        let mut effects = Vec::new();
        for _ in 0..self.clients {
            let mut now = 0;
            for _ in 0..self.requests_per_client {
                let invoked_at = now + rng.below(4);
                now = invoked_at + rng.below(20);
                let times_out = rng.chance(self.timeout_percent, 100);
                if !times_out || rng.chance(1, 2) {
                    let latest = if times_out { now + 60 } else { now };
                    effects.push((rng.between(invoked_at, latest), rng.next_u64(), calls.len()));
                }
                let input = (rng.below(self.keys), (self.command)(rng));
                calls.push(RecordedCall {
                    invoked_at,
                    input,
                    completion: (!times_out).then_some((now, Vec::new())),
                });
            }
        }
        effects.sort_unstable();
        let mut store: BTreeMap<u64, ObjectState> = BTreeMap::new();
        for (_, _, index) in effects {
            let call = &mut calls[index];
            let output = execute(store.entry(call.input.0).or_default(), call.input.1);
            call.completion = call.completion.take().and_then(|(at, _)| Some((at, output?)));
        }
        calls
    }
}
