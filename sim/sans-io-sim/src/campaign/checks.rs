//! The invariants of a campaign, and their evaluation after a run.

use super::{Campaign, linearizable};
use crate::machine::{Cluster, Finding, History, Liveness, Machine, Outcome, StateInvariant, Violation};
use crate::panics;
use crate::time::Duration;

/// The name of the invariant that [`Campaign::linearizable`] adds.
pub(super) const LINEARIZABILITY: &str = "linearizability";

pub(super) type Check<M> = Box<dyn Fn(&History<M>) -> Result<(), Violation> + Sync>;

/// Invariants.
impl<M: Machine> Campaign<M> {
    /// Adds an invariant over the history of a run.
    #[must_use]
    pub fn check(
        mut self,
        invariant: &'static str,
        check: impl Fn(&History<M>) -> Result<(), Violation> + Sync + 'static,
    ) -> Self {
        self.checks.push((invariant, Box::new(check)));
        self
    }

    /// Requires linearizability: the answers must be those of a sequential model that executes each
    /// request at one instant between its invocation and its answer.
    ///
    /// `initial` is the model's state. `step` executes a request on the model, and returns whether the
    /// answer fits. A request without an answer may take effect at any later time, or never.
    #[must_use]
    pub fn linearizable<S: Clone + Ord + Sync + 'static>(
        self,
        initial: S,
        step: impl Fn(&mut S, &M::Request, Option<&M::Answer>) -> bool + Sync + 'static,
    ) -> Self {
        self.check(LINEARIZABILITY, move |history| linearizable::check(history, &initial, &step))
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

    /// Adds a bounded-liveness check: `condition` must become true at most `within` after the heal.
    #[must_use]
    pub fn eventually(
        mut self,
        name: &'static str,
        within: Duration,
        condition: impl Fn(&Cluster<'_, M>) -> bool + Sync + 'static,
    ) -> Self {
        self.setup.liveness.push(Liveness { name, within, condition: Box::new(condition) });
        self
    }

    /// Requires that at least one run of the campaign reaches the [marker](crate::Io::marker) `name`.
    #[must_use]
    pub fn reachable(mut self, name: &'static str) -> Self {
        self.required_markers.push(name);
        self
    }

    /// The first invariant that a run violates.
    pub(super) fn judge(&self, outcome: &Outcome<M>) -> Option<Finding> {
        outcome.finding.clone().or_else(|| {
            self.checks.iter().find_map(|(invariant, check)| {
                let result = panics::guarded(|| check(&outcome.history));
                let result =
                    result.unwrap_or_else(|message| Err(format!("the check panicked: {message}").into()));
                Some(Finding { invariant, violation: result.err()? })
            })
        })
    }
}
