//! The sequential model as a graph of numbered states, so that the search stores each state once and
//! compares integers. Also counts steps against the budget.

use super::types::CheckBudget;
use crate::rng::mix;
use std::collections::btree_map::{BTreeMap, Entry};
use std::rc::Rc;

/// The number of a model state.
pub(super) type StateId = u32;
/// The number of an operation among the operations on its key.
pub(super) type OperationId = u32;

pub(super) const INITIAL_STATE: StateId = 0;

const CACHE_SLOTS_PER_OPERATION: usize = 64;
const CACHE_SLOTS_MAX: usize = 1 << 18;
/// The key of an unused cache slot.
const VACANT: u64 = u64::MAX;

/// A limit of the [`CheckBudget`] was reached.
pub(super) struct OutOfBudget;

pub(super) struct MemoizedModel<'a, S> {
    apply: &'a dyn Fn(&mut S, OperationId) -> bool,
    states: Vec<Rc<S>>,
    ids: BTreeMap<Rc<S>, StateId>,
    /// A direct-mapped cache of transitions, keyed by state and operation.
    cache: Vec<(u64, Option<StateId>)>,
    steps: u64,
    calls: u64,
    budget: CheckBudget,
}

impl<'a, S: Clone + Ord> MemoizedModel<'a, S> {
    pub(super) fn new(
        initial: S,
        apply: &'a dyn Fn(&mut S, OperationId) -> bool,
        operations: usize,
        budget: CheckBudget,
    ) -> Self {
        let initial = Rc::new(initial);
        let slots = (operations * CACHE_SLOTS_PER_OPERATION).next_power_of_two().min(CACHE_SLOTS_MAX);
        MemoizedModel {
            apply,
            states: vec![Rc::clone(&initial)],
            ids: BTreeMap::from([(initial, INITIAL_STATE)]),
            cache: vec![(VACANT, None); slots],
            steps: 0,
            calls: 0,
            budget,
        }
    }

    pub(super) fn steps(&self) -> u64 {
        self.steps
    }

    pub(super) fn state(&self, id: StateId) -> &S {
        &self.states[id as usize]
    }

    /// Whether the model accepts `operation` in `state`. Only used to explain a violation, so it costs no
    /// budget.
    pub(super) fn accepts(&self, state: StateId, operation: OperationId) -> bool {
        (self.apply)(&mut self.state(state).clone(), operation)
    }

    pub(super) fn charge_step(&mut self) -> Result<(), OutOfBudget> {
        if self.steps >= self.budget.steps {
            return Err(OutOfBudget);
        }
        self.steps += 1;
        Ok(())
    }

    /// The state after the operation, or `None` if the model rejects the operation.
    pub(super) fn step(
        &mut self,
        state: StateId,
        operation: OperationId,
    ) -> Result<Option<StateId>, OutOfBudget> {
        self.charge_step()?;
        let key = u64::from(state) << 32 | u64::from(operation);
        let slot = mix(key) as usize & (self.cache.len() - 1);
        let (cached_key, cached) = self.cache[slot];
        if cached_key == key {
            return Ok(cached);
        }
        if self.calls >= self.budget.model_calls {
            return Err(OutOfBudget);
        }
        self.calls += 1;
        let mut next = self.state(state).clone();
        let next = if !(self.apply)(&mut next, operation) {
            None
        } else if next.cmp(self.state(state)).is_eq() {
            Some(state)
        } else {
            Some(self.intern(next)?)
        };
        self.cache[slot] = (key, next);
        Ok(next)
    }

    fn intern(&mut self, state: S) -> Result<StateId, OutOfBudget> {
        let count = self.states.len();
        match self.ids.entry(Rc::new(state)) {
            Entry::Occupied(known) => Ok(*known.get()),
            Entry::Vacant(_) if count >= self.budget.states => Err(OutOfBudget),
            Entry::Vacant(new) => {
                let id = StateId::try_from(count).map_err(|_| OutOfBudget)?;
                self.states.push(Rc::clone(new.key()));
                Ok(*new.insert(id))
            }
        }
    }
}
