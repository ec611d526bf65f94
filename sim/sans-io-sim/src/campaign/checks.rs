//! The invariants of a campaign, and their evaluation after a run.

use super::Campaign;
use crate::linearizability::{self, CheckBudget, ConflictingOperations, Verdict};
use crate::machine::{
    Cluster, History, InvariantFailure, LivenessCondition, Machine, Operation, RunOutcome, StateInvariant,
    Violation,
};
use crate::panics;
use crate::time::Duration;

/// The name of the invariant that [`Campaign::linearizable`] adds.
pub(super) const LINEARIZABILITY: &str = "linearizability";

pub(super) type HistoryCheck<M> = Box<dyn Fn(&History<M>) -> Result<CheckOutcome, Violation> + Sync>;

/// The result of checks that found no violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CheckOutcome {
    Holds,
    /// A linearizability check ran out of budget.
    Undecided,
}

/// Methods that add and evaluate invariants.
impl<M: Machine> Campaign<M> {
    /// Adds an invariant over the history of a run.
    #[must_use]
    pub fn check(
        mut self,
        invariant: &'static str,
        check: impl Fn(&History<M>) -> Result<(), Violation> + Sync + 'static,
    ) -> Self {
        self.checks.push((invariant, Box::new(move |history| check(history).map(|()| CheckOutcome::Holds))));
        self
    }

    /// Requires linearizability: the answers must be those of a sequential model that executes each
    /// request at one instant between its invocation and its answer.
    ///
    /// `initial` is the model's state. `step` executes a request on the model, and returns whether the
    /// answer fits. A request without an answer may take effect at any later time, or never.
    ///
    /// The check has a [`CheckBudget`]. A run that exhausts it is no violation: it is counted in
    /// [`Summary::undecided`](super::Summary::undecided), and the campaign fails only if every run is
    /// undecided. For a store, prefer [`Campaign::linearizable_by_key`], which decides far longer runs.
    #[must_use]
    pub fn linearizable<S: Clone + Ord + Sync + 'static>(
        self,
        initial: S,
        step: impl Fn(&mut S, &M::Request, Option<&M::Answer>) -> bool + Sync + 'static,
    ) -> Self {
        // Report the write that made the rejected answer stale, if there is one. The last write overall may
        // be to an unrelated key.
        self.linearizable_with(
            |_| (),
            initial,
            step,
            |conflict| conflict.invalidated_by.or(conflict.last_change),
        )
    }

    /// Like [`Campaign::linearizable`], for a store in which each request accesses one key, and keys are
    /// independent. `key` returns the key of a request. `initial` and `step` model the value of one key.
    #[must_use]
    pub fn linearizable_by_key<K: Ord, S: Clone + Ord + Sync + 'static>(
        self,
        key: impl Fn(&M::Request) -> K + Sync + 'static,
        initial: S,
        step: impl Fn(&mut S, &M::Request, Option<&M::Answer>) -> bool + Sync + 'static,
    ) -> Self {
        self.linearizable_with(key, initial, step, |conflict| conflict.last_change)
    }

    /// Adds an invariant over the state of all nodes. It is checked each time that a node has handled an
    /// input.
    #[must_use]
    pub fn invariant(
        self,
        name: &'static str,
        check: impl Fn(&Cluster<'_, M>) -> Result<(), Violation> + Send + Sync + 'static,
    ) -> Self {
        self.invariant_with(name, (), move |(), cluster| check(cluster))
    }

    /// Like [`Campaign::invariant`], for an invariant that needs to remember earlier states. Each run
    /// starts with a clone of `initial`.
    #[must_use]
    pub fn invariant_with<S: Clone + Sync + 'static>(
        mut self,
        name: &'static str,
        initial: S,
        check: impl Fn(&mut S, &Cluster<'_, M>) -> Result<(), Violation> + Send + Sync + 'static,
    ) -> Self {
        let check = std::sync::Arc::new(check);
        let new_check = Box::new(move || {
            let (mut state, check) = (initial.clone(), check.clone());
            Box::new(move |cluster: &Cluster<'_, M>| check(&mut state, cluster)) as _
        });
        self.setup.invariants.push(StateInvariant { name, new_check });
        self
    }

    /// Adds a bounded-liveness check: `condition` must become true at most `within` after all faults end.
    #[must_use]
    pub fn eventually(
        mut self,
        name: &'static str,
        within: Duration,
        condition: impl Fn(&Cluster<'_, M>) -> bool + Sync + 'static,
    ) -> Self {
        self.setup.liveness.push(LivenessCondition { name, within, condition: Box::new(condition) });
        self
    }

    /// Requires that at least one run of the campaign reaches the [marker](crate::Io::marker) `name`.
    #[must_use]
    pub fn reachable(mut self, name: &'static str) -> Self {
        self.required_markers.push(name);
        self
    }

    /// The first invariant that a run violates.
    pub(super) fn judge(&self, outcome: &RunOutcome<M>) -> Option<InvariantFailure> {
        self.evaluate(outcome).err()
    }

    /// Evaluates the invariants of a run, up to the first violation.
    pub(super) fn evaluate(&self, outcome: &RunOutcome<M>) -> Result<CheckOutcome, InvariantFailure> {
        if let Some(finding) = &outcome.finding {
            return Err(finding.clone());
        }
        self.checks.iter().try_fold(CheckOutcome::Holds, |decision, (invariant, check)| {
            let result = panics::guarded(|| check(&outcome.history));
            let result = result.unwrap_or_else(|message| Err(Violation::of_panicking_check(&message)));
            Ok(decision.max(result.map_err(|violation| InvariantFailure { invariant, violation })?))
        })
    }

    fn linearizable_with<K: Ord, S: Clone + Ord + Sync + 'static>(
        mut self,
        key: impl Fn(&M::Request) -> K + Sync + 'static,
        initial: S,
        step: impl Fn(&mut S, &M::Request, Option<&M::Answer>) -> bool + Sync + 'static,
        conflicting: fn(&ConflictingOperations<S>) -> Option<usize>,
    ) -> Self {
        let check = move |history: &History<M>| {
            let requests = history.operations();
            let operations: Vec<_> = requests.iter().map(checker_operation).collect();
            let budget = CheckBudget::for_operations(operations.len());
            match linearizability::check_by_key(&operations, &key, &initial, &step, budget).verdict {
                Verdict::Linearizable => Ok(CheckOutcome::Holds),
                Verdict::Unknown => Ok(CheckOutcome::Undecided),
                Verdict::Violation(conflict) => {
                    let earlier = conflicting(&conflict).map(|index| &requests[index]);
                    Err(linearizability_violation(&requests[conflict.operation], earlier))
                }
            }
        };
        self.checks.push((LINEARIZABILITY, Box::new(check)));
        self
    }
}

fn checker_operation<'a, M: Machine>(
    operation: &Operation<'a, M>,
) -> linearizability::Operation<'a, M::Request, M::Answer> {
    let Operation { asked_at, request, answer, .. } = *operation;
    match answer {
        Some((at, answer)) => linearizability::Operation::completed(asked_at, request, at, answer),
        None => linearizability::Operation::incomplete(asked_at, request),
    }
}

fn linearizability_violation<M: Machine>(
    rejected: &Operation<'_, M>,
    earlier: Option<&Operation<'_, M>>,
) -> Violation {
    let describe = |Operation { id, request, answer, .. }: &Operation<'_, M>| match answer {
        Some((_, answer)) => format!("{id} requested {request:?} and got {answer:?}"),
        None => format!("{id} requested {request:?} and took effect without an answer"),
    };
    let context = match earlier {
        Some(earlier) => format!("after {}", describe(earlier)),
        None => "while the model was in its initial state".to_owned(),
    };
    Violation::built_in(format!(
        "no order of the requests explains the answers: {}, {context}",
        describe(rejected)
    ))
    .about(earlier.into_iter().chain([rejected]).map(|operation| operation.id))
}
