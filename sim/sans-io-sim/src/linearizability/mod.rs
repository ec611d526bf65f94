//! A linearizability checker (Herlihy and Wing, 1990) for any list of operations and any
//! deterministic sequential model. It does not depend on the simulator.
//!
//! A history is linearizable if its operations can be put into one order that the model accepts and
//! that respects real time. An *incomplete* operation, such as a request that timed out, may take
//! effect at any time after its invocation, or never. The problem is NP-complete, so a check has a
//! [`CheckBudget`], and ends with [`Verdict::Unknown`] when the budget runs out.
//!
//! Prefer [`check_by_key`] where operations on different keys are independent (Horn and Kroening,
//! 2015). With a model of a whole store, [`check`] usually confirms a correct history quickly, but
//! must try every combination of incomplete writes to prove a violation.
//!
//! ```
//! use sans_io_sim::Instant;
//! use sans_io_sim::linearizability::{CheckBudget, Operation, Verdict, check};
//!
//! // A register: `Some(value)` writes and `None` reads. Both return the register's new value.
//! let step = |state: &mut u32, input: &Option<u32>, output: Option<&u32>| {
//!     *state = input.unwrap_or(*state);
//!     output.is_none_or(|output| output == state)
//! };
//! let ms = Instant::from_millis;
//! let history = [
//!     Operation::completed(ms(0), &Some(7), ms(1), &7),
//!     Operation::incomplete(ms(2), &Some(8)),
//!     Operation::completed(ms(3), &None, ms(4), &0), // A stale read.
//! ];
//! let report = check(&history, &0, step, CheckBudget::for_operations(history.len()));
//! let Verdict::Violation(conflict) = report.verdict else { panic!("the read is stale") };
//! assert_eq!((conflict.operation, conflict.last_change, conflict.state), (2, Some(0), 7));
//! ```

mod configuration;
mod model;
mod search;
mod types;

pub use types::{CheckBudget, ConflictingOperations, LinearizabilityReport, Operation, Verdict};

use configuration::OperationIntervals;
use model::{MemoizedModel, OutOfBudget};
use search::{LinearizationSearch, MergeStrategy};
use std::collections::BTreeMap;

/// Checks a history against a model that starts in the state `initial`.
///
/// `step` applies an input to the state, and returns whether the output is correct. The output is
/// `None` for an incomplete operation. `step` must depend on its arguments only.
///
/// # Panics
/// If an operation completes before its invocation.
pub fn check<I, O, S: Clone + Ord>(
    operations: &[Operation<'_, I, O>],
    initial: &S,
    step: impl Fn(&mut S, &I, Option<&O>) -> bool,
    budget: CheckBudget,
) -> LinearizabilityReport<S> {
    check_by_key(operations, |_| (), initial, step, budget)
}

/// Like [`check`], for a system of independent objects. `key` names the object of an input, and the
/// model describes one object. Each key has the whole `budget`.
///
/// A violation on any key takes precedence over an unknown verdict on another key. Of several
/// violations, the report has the one whose operation completed first.
///
/// # Panics
/// If an operation completes before its invocation.
pub fn check_by_key<I, O, K: Ord, S: Clone + Ord>(
    operations: &[Operation<'_, I, O>],
    key: impl Fn(&I) -> K,
    initial: &S,
    step: impl Fn(&mut S, &I, Option<&O>) -> bool,
    budget: CheckBudget,
) -> LinearizabilityReport<S> {
    let mut partitions: BTreeMap<K, Vec<usize>> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        assert!(
            operation.completed_at().is_none_or(|at| at >= operation.invoked_at),
            "operation {index} completes before its invocation: take both times from one monotonic clock"
        );
        partitions.entry(key(operation.input)).or_default().push(index);
    }
    let completed_at = |conflict: &ConflictingOperations<S>| operations[conflict.operation].completed_at();
    let mut report = LinearizabilityReport { verdict: Verdict::Linearizable, steps: 0 };
    for partition in partitions.values() {
        let intervals = OperationIntervals::new(operations, partition);
        let apply = |state: &mut S, id: u32| {
            let operation = &operations[intervals.index(id)];
            step(state, operation.input, operation.completion.map(|(_, output)| output))
        };
        let mut model = MemoizedModel::new(initial.clone(), &apply, partition.len(), budget);
        let verdict = decide(&intervals, &mut model, budget).unwrap_or(Verdict::Unknown);
        report.steps += model.steps();
        report.verdict = match (report.verdict, verdict) {
            (Verdict::Violation(old), Verdict::Violation(new)) => {
                Verdict::Violation(std::cmp::min_by_key(old, new, completed_at))
            }
            (old @ Verdict::Violation(_), _) | (old, Verdict::Linearizable) => old,
            (_, new) => new,
        };
    }
    report
}

/// Checks the operations on one key. The exact search is exponential in the number of incomplete operations,
/// so two approximations run first. The first may miss a valid order, so only its successes are trusted. The
/// second may accept an invalid order, so only its violations are trusted.
fn decide<S: Clone + Ord>(
    intervals: &OperationIntervals,
    model: &mut MemoizedModel<'_, S>,
    budget: CheckBudget,
) -> Result<Verdict<S>, OutOfBudget> {
    let mut search = |merge| LinearizationSearch::new(intervals, model, merge, budget.configurations).run();
    let Some(under) = search(MergeStrategy::KeepSmallest)? else { return Ok(Verdict::Linearizable) };
    if under.is_exact {
        return Ok(Verdict::Violation(under.conflict));
    }
    // If this over-approximating search runs out of budget, go on: the exact search may still find a valid
    // order.
    let over = search(MergeStrategy::Intersect).unwrap_or(None);
    if over.as_ref().is_some_and(|over| over.conflict.operation == under.conflict.operation) {
        return Ok(Verdict::Violation(under.conflict));
    }
    match (search(MergeStrategy::KeepAll), over) {
        (Ok(None), _) => Ok(Verdict::Linearizable),
        (Ok(Some(dead_end)), _) | (Err(OutOfBudget), Some(dead_end)) => {
            Ok(Verdict::Violation(dead_end.conflict))
        }
        (Err(OutOfBudget), None) => Err(OutOfBudget),
    }
}
