//! The checker's input and output.

use crate::time::Instant;

/// One call of the system under test. Two operations are concurrent unless one completes strictly
/// before the other is invoked.
#[derive(Debug)]
pub struct Operation<'a, I, O> {
    pub(super) invoked_at: Instant,
    pub(super) input: &'a I,
    pub(super) completion: Option<(Instant, &'a O)>,
}

impl<'a, I, O> Operation<'a, I, O> {
    /// An operation that returned `output`.
    pub fn completed(invoked_at: Instant, input: &'a I, completed_at: Instant, output: &'a O) -> Self {
        Operation { invoked_at, input, completion: Some((completed_at, output)) }
    }

    /// An operation that never returned. It may take effect at any later time, or never.
    pub fn incomplete(invoked_at: Instant, input: &'a I) -> Self {
        Operation { invoked_at, input, completion: None }
    }

    pub(super) fn completed_at(&self) -> Option<Instant> {
        self.completion.map(|(at, _)| at)
    }
}

/// Limits on the work and memory of a check. No limit is a time, so a verdict is reproducible.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckBudget {
    /// The maximum number of steps. A step tries one operation on one state of the model.
    pub steps: u64,
    /// The maximum number of steps that are not cached, and so clone a state and call the model.
    pub model_calls: u64,
    /// The maximum number of distinct model states in memory.
    pub states: usize,
    /// The maximum number of partial linearizations in memory. Each takes about 300 bytes.
    pub configurations: usize,
}

impl CheckBudget {
    /// The default budget for a history of `count` operations.
    pub fn for_operations(count: usize) -> Self {
        CheckBudget {
            steps: (count as u64).saturating_mul(2_000).saturating_add(5_000_000),
            model_calls: (count as u64).saturating_mul(200).saturating_add(300_000),
            states: count.saturating_mul(10).saturating_add(100_000),
            configurations: count.saturating_mul(50).saturating_add(300_000),
        }
    }
}

/// The result of a check.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinearizabilityReport<S> {
    /// Whether the history is linearizable.
    pub verdict: Verdict<S>,
    /// The number of times that the search tried an operation on a model state, summed over all keys.
    pub steps: u64,
}

/// Whether a history is linearizable.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict<S> {
    /// Some order of the operations explains all outputs.
    Linearizable,
    /// No order of the operations explains all outputs.
    Violation(ConflictingOperations<S>),
    /// The budget ran out. The history may or may not be linearizable.
    Unknown,
}

/// The operations that conflict, as indices into the checked history.
///
/// The fields refer to the longest valid order that the search found for the operations that completed before
/// [`operation`](Self::operation).
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConflictingOperations<S> {
    /// The operation that cannot be linearized.
    pub operation: usize,
    /// The last operation that changed the state, in the longest valid order found, if there is one.
    pub last_change: Option<usize>,
    /// The operation after which the model rejects the output of `operation`: for a stale read, the write
    /// that replaced the value. `None` if the output fits no state in the longest valid order found.
    pub invalidated_by: Option<usize>,
    /// The state of the model after the longest valid order found.
    pub state: S,
}
