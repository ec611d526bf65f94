//! Partial linearizations, and the moves between them.
//!
//! As in Lowe's just-in-time linearization (2017), a configuration stands just before the completion
//! of one operation, the *due* operation. It lists only the operations in progress at that time, so
//! its size depends on the concurrency and not on the length of the history.

use super::model::{INITIAL_STATE, MemoizedModel, OperationId, OutOfBudget, StateId};
use super::types::Operation;
use std::rc::Rc;

/// The real-time order of the operations on one key. Completed operations are numbered first, by completion
/// time; incomplete operations follow, by invocation time.
pub(super) struct OperationIntervals {
    /// For each operation, its index in the caller's history.
    indices: Vec<usize>,
    /// Entry `i` lists the operations invoked between completions `i - 1` and `i`, except those that never
    /// complete.
    invoked: Vec<Vec<OperationId>>,
    /// Entry `i` counts the operations that never complete and were invoked by the time of completion `i`.
    incomplete_invoked: Vec<u32>,
}

impl OperationIntervals {
    pub(super) fn new<I, O>(operations: &[Operation<'_, I, O>], partition: &[usize]) -> Self {
        assert!(partition.len() < 1 << 31, "a key has 2^31 operations or more: check a shorter history");
        let (mut indices, mut incomplete): (Vec<usize>, Vec<usize>) =
            partition.iter().partition(|index| operations[**index].completion.is_some());
        indices.sort_by_key(|index| operations[*index].completed_at());
        incomplete.sort_by_key(|index| operations[*index].invoked_at);
        let completions: Vec<_> =
            indices.iter().filter_map(|index| operations[*index].completed_at()).collect();
        let mut invoked = vec![Vec::new(); completions.len()];
        for (id, index) in (0..).zip(&indices) {
            invoked[completions.partition_point(|at| *at < operations[*index].invoked_at)].push(id);
        }
        let incomplete_invoked = completions
            .iter()
            .map(|at| incomplete.partition_point(|index| operations[*index].invoked_at <= *at) as u32)
            .collect();
        indices.append(&mut incomplete);
        OperationIntervals { indices, invoked, incomplete_invoked }
    }

    pub(super) fn index(&self, operation: OperationId) -> usize {
        self.indices[operation as usize]
    }

    /// The number of completed operations, which is also the id of the first incomplete operation.
    pub(super) fn completed(&self) -> u32 {
        self.invoked.len() as u32
    }

    /// The number of incomplete operations that were invoked by the time that the operation `due` completed.
    pub(super) fn incomplete_before(&self, due: OperationId) -> u32 {
        self.incomplete_invoked[due as usize]
    }
}

/// An operation in progress at this point of the search: it is invoked, completes later, and has not changed
/// the model's state yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PendingOperation {
    pub(super) id: OperationId,
    /// Whether the model has accepted this operation without a state change at some time since its
    /// invocation. The operation can be linearized at that time, so reads cause no branching. It stays
    /// pending because it might instead change a later state, as a write of the current value can.
    pub(super) is_satisfied: bool,
}

/// A bit set of the incomplete (never answered) operations that a partial linearization has applied.
#[derive(Clone, Default)]
pub(super) struct LinearizedSet {
    bits: Rc<[u64]>,
    /// The number of operations in the set. The intersection of two sets keeps the smaller of their counts,
    /// which may be too high.
    pub(super) count: u32,
}

impl LinearizedSet {
    fn word(&self, index: usize) -> u64 {
        if index < self.bits.len() { self.bits[index] } else { 0 }
    }

    pub(super) fn contains(&self, member: u32) -> bool {
        self.word(member as usize / 64) >> (member % 64) & 1 == 1
    }

    fn with(&self, member: u32) -> Self {
        let mut bits = self.bits.to_vec();
        bits.resize(bits.len().max(member as usize / 64 + 1), 0);
        bits[member as usize / 64] |= 1 << (member % 64);
        LinearizedSet { bits: bits.into(), count: self.count + 1 }
    }

    pub(super) fn is_subset(&self, other: &Self) -> bool {
        self.count <= other.count
            && (Rc::ptr_eq(&self.bits, &other.bits)
                || self.bits.iter().enumerate().all(|(index, word)| word & !other.word(index) == 0))
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        let bits = self.bits.iter().zip(other.bits.iter()).map(|(ours, theirs)| ours & theirs).collect();
        LinearizedSet { bits, count: self.count.min(other.count) }
    }
}

/// Everything about a partial linearization that affects how it can continue.
#[derive(Clone)]
pub(super) struct SearchState {
    /// The earliest-completing operation that is not linearized yet. Equals [`OperationIntervals::completed`]
    /// once all completed operations are linearized.
    pub(super) due: OperationId,
    pub(super) state: StateId,
    /// The operations in progress, sorted by id, which is the order of their completion.
    pub(super) pending: Rc<[PendingOperation]>,
    pub(super) used: LinearizedSet,
}

/// One edge of the search graph.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SearchMove {
    /// Linearizes an operation that changes the state.
    Apply(OperationId),
    /// Linearizes the next operation to complete as a no-op, because an earlier state already accepted it
    /// unchanged.
    Pass,
}

impl SearchState {
    pub(super) fn initial<S: Clone + Ord>(
        intervals: &OperationIntervals,
        model: &mut MemoizedModel<'_, S>,
    ) -> Result<Self, OutOfBudget> {
        Self::normalized(0, 0, INITIAL_STATE, Vec::new(), LinearizedSet::default(), intervals, model)
    }

    /// The partial linearization after the move `next`. `None` if the move is impossible or has no effect.
    pub(super) fn after<S: Clone + Ord>(
        &self,
        next: SearchMove,
        intervals: &OperationIntervals,
        model: &mut MemoizedModel<'_, S>,
    ) -> Result<Option<Self>, OutOfBudget> {
        let (id, state) = match next {
            SearchMove::Pass if self.pending[0].is_satisfied => (self.due, self.state),
            SearchMove::Pass => return Ok(None),
            SearchMove::Apply(id) => match model.step(self.state, id)? {
                Some(state) if state != self.state => (id, state),
                _ => return Ok(None),
            },
        };
        let mut pending = self.pending.to_vec();
        let used = match id.checked_sub(intervals.completed()) {
            Some(member) => self.used.with(member),
            None => {
                pending.retain(|operation| operation.id != id);
                self.used.clone()
            }
        };
        Self::normalized(self.due, self.due + 1, state, pending, used, intervals, model).map(Some)
    }

    /// Builds a configuration: advances `due` to the next operation that is not linearized, adds the
    /// operations invoked until then to `pending`, and marks those that `state` accepts without changing. On
    /// entry, `pending` covers the invocations up to the completion of operation `admitted - 1`.
    fn normalized<S: Clone + Ord>(
        mut due: OperationId,
        admitted: OperationId,
        state: StateId,
        mut pending: Vec<PendingOperation>,
        used: LinearizedSet,
        intervals: &OperationIntervals,
        model: &mut MemoizedModel<'_, S>,
    ) -> Result<Self, OutOfBudget> {
        while due < intervals.completed() {
            if due >= admitted {
                for &id in &intervals.invoked[due as usize] {
                    let at = pending.partition_point(|operation| operation.id < id);
                    pending.insert(at, PendingOperation { id, is_satisfied: false });
                }
            }
            if pending.first().is_some_and(|first| first.id == due) {
                break;
            }
            due += 1;
        }
        for operation in &mut pending {
            if operation.is_satisfied {
                // Count this operation against the step budget, so that the budget also bounds the memory of
                // `pending` lists.
                model.charge_step()?;
            } else {
                operation.is_satisfied = model.step(state, operation.id)? == Some(state);
            }
        }
        Ok(SearchState { due, state, pending: pending.into(), used })
    }

    /// Whether every continuation of `other` is also possible from `self`.
    pub(super) fn dominates(&self, other: &Self) -> bool {
        if (self.due, self.state) != (other.due, other.state) || !self.used.is_subset(&other.used) {
            return false;
        }
        // An operation that was already accepted as a no-op (`is_satisfied`) may be applied later or skipped.
        // So it matches `other` whether `other` still has it pending or has linearized it.
        let mut theirs = other.pending.iter().peekable();
        self.pending.iter().all(|ours| match theirs.next_if(|theirs| theirs.id == ours.id) {
            Some(theirs) => ours.is_satisfied || !theirs.is_satisfied,
            None => ours.is_satisfied,
        }) && theirs.next().is_none()
    }
}
