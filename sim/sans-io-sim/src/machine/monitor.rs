//! Checks that run during a simulation: invariants over all nodes, replica agreement and bounded
//! liveness.

use super::api::Machine;
use super::violation::{Violation, panic_location};
use crate::host::Node;
use crate::panics;
use crate::time::{Duration, Instant};
use std::collections::BTreeMap;

/// A view of all nodes during a run.
pub struct Cluster<'a, M> {
    pub(super) machines: &'a [Option<M>],
    pub(super) now: Instant,
}

impl<'a, M> Cluster<'a, M> {
    /// The nodes that have a process, including paused ones.
    pub fn running(&self) -> impl Iterator<Item = (Node, &'a M)> + use<'a, M> {
        self.machines.iter().enumerate().filter_map(|(node, machine)| Some((Node(node), machine.as_ref()?)))
    }

    /// The state of a node, unless it is down.
    pub fn get(&self, node: Node) -> Option<&'a M> {
        self.machines.get(node.0)?.as_ref()
    }

    /// The simulated time.
    pub fn now(&self) -> Instant {
        self.now
    }
}

/// A violation of an invariant, found in a run.
#[derive(Clone, Debug)]
pub(crate) struct InvariantFailure {
    pub(crate) invariant: &'static str,
    pub(crate) violation: Violation,
}

/// The invariants that every campaign checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BuiltInInvariant {
    NoPanic,
    Termination,
    ValidDestination,
    AnswersOwnRequests,
    AnswersOnce,
    Recovery,
    Availability,
    ReplicaAgreement,
}

impl BuiltInInvariant {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            BuiltInInvariant::NoPanic => "no panics",
            BuiltInInvariant::Termination => "no livelock",
            BuiltInInvariant::ValidDestination => "messages go to other nodes",
            BuiltInInvariant::AnswersOwnRequests => "nodes answer only their own requests",
            BuiltInInvariant::AnswersOnce => "nodes answer once",
            BuiltInInvariant::Recovery => "every node recovers",
            BuiltInInvariant::Availability => "every node answers after the heal",
            BuiltInInvariant::ReplicaAgreement => "replicas apply the same entries",
        }
    }

    pub(super) fn violated(self, violation: impl Into<Violation>) -> InvariantFailure {
        let violation: Violation = violation.into();
        let origin = if self == BuiltInInvariant::NoPanic {
            panic_location(&violation.message)
        } else {
            String::new()
        };
        InvariantFailure { invariant: self.name(), violation: Violation { origin, ..violation } }
    }
}

type StateCheck<M> = Box<dyn FnMut(&Cluster<'_, M>) -> Result<(), Violation>>;
type ClusterCondition<M> = Box<dyn Fn(&Cluster<'_, M>) -> bool + Sync>;

/// An invariant over the state of all nodes.
pub(crate) struct StateInvariant<M> {
    pub(crate) name: &'static str,
    /// Creates the check for one run. The check may keep state between its calls.
    pub(crate) new_check: Box<dyn Fn() -> StateCheck<M> + Sync>,
}

/// A liveness condition, which must become true within a time limit after all faults have ended.
pub(crate) struct LivenessCondition<M> {
    pub(crate) name: &'static str,
    pub(crate) within: Duration,
    pub(crate) condition: ClusterCondition<M>,
}

/// The state of the checks during one run.
pub(super) struct InvariantMonitor<'a, M> {
    invariants: Vec<(&'static str, StateCheck<M>)>,
    /// The liveness conditions that have not yet been true since all faults ended.
    pending: Vec<&'a LivenessCondition<M>>,
    healed_at: Option<Instant>,
    /// The first entry that was applied at each index, and the node that applied it.
    log: BTreeMap<u64, (Node, String)>,
}

impl<'a, M: Machine> InvariantMonitor<'a, M> {
    pub(super) fn new(invariants: &[StateInvariant<M>], liveness: &'a [LivenessCondition<M>]) -> Self {
        InvariantMonitor {
            invariants: invariants
                .iter()
                .map(|invariant| (invariant.name, (invariant.new_check)()))
                .collect(),
            pending: liveness.iter().collect(),
            healed_at: None,
            log: BTreeMap::new(),
        }
    }

    pub(super) fn on_healed(&mut self, now: Instant) {
        self.healed_at = Some(now);
    }

    /// Whether every liveness condition has been met.
    pub(super) fn is_satisfied(&self) -> bool {
        self.pending.is_empty()
    }

    /// Checks the invariants and the liveness conditions.
    pub(super) fn check(&mut self, cluster: &Cluster<'_, M>) -> Result<(), InvariantFailure> {
        let panicked = |message: String| Violation::of_panicking_check(&message);
        for (invariant, check) in &mut self.invariants {
            let result = panics::guarded(|| check(cluster)).map_err(panicked).flatten();
            result.map_err(|violation| InvariantFailure { invariant, violation })?;
        }
        let Some(healed_at) = self.healed_at else { return Ok(()) };
        for liveness in std::mem::take(&mut self.pending) {
            let violated = |violation| InvariantFailure { invariant: liveness.name, violation };
            if panics::guarded(|| (liveness.condition)(cluster))
                .map_err(|message| violated(panicked(message)))?
            {
                continue;
            }
            if cluster.now >= healed_at + liveness.within {
                let message = format!("the condition was still false {:?} after the heal", liveness.within);
                return Err(violated(Violation::built_in(message)));
            }
            self.pending.push(liveness);
        }
        Ok(())
    }

    /// Compares an entry with the entry that was applied first at the same index.
    pub(super) fn applied(&mut self, node: Node, index: u64, entry: &str) -> Result<(), InvariantFailure> {
        let (first_node, first) = self.log.entry(index).or_insert_with(|| (node, entry.to_owned()));
        if first == entry {
            return Ok(());
        }
        let message = format!(
            "replicas differ at index {index}: node {first_node} applied {first}, and later node {node} applied {entry}"
        );
        Err(BuiltInInvariant::ReplicaAgreement
            .violated(Violation::from(message).at_nodes([*first_node, node])))
    }
}
