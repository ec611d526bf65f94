//! The search for a linearization: a memoized graph search over partial linearizations (*configurations*).
//!
//! From each new configuration, the search linearizes the next operation to complete (the *due* operation)
//! for as long as the model accepts it. The alternatives, which put another operation before the due one,
//! wait in queues. Three reductions hold for any deterministic model:
//!
//! - An incomplete operation is applied only where it changes the state.
//! - A configuration is dropped if an otherwise equal one has used a subset of its incomplete
//!   operations.
//! - An operation is not put before the due operation if leaving it for later gives the same result.

use super::configuration::{OperationIntervals, PendingOperation, SearchMove, SearchState};
use super::model::{MemoizedModel, OperationId, OutOfBudget, StateId};
use super::types::ConflictingOperations;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::rc::Rc;

/// The initial step budget of a search round. After a dead end, the first steps go to reordering completed
/// operations, before incomplete operations are tried.
const FIRST_QUANTUM_STEPS: u64 = 1_024;
/// The minimum number of model steps that a search round gives to a queue of untried moves. A queue whose
/// share would be smaller waits for a later round.
const SHARE_STEPS_MIN: u64 = 32;

/// How to merge two partial linearizations that differ only in which incomplete operations they have applied,
/// when neither set of operations contains the other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MergeStrategy {
    /// Keeps only the smaller set of applied incomplete operations. Any linearization found is valid, but the
    /// search may miss one.
    KeepSmallest,
    /// Keeps only the incomplete operations that both sides have applied. The search misses no linearization,
    /// but may accept an invalid one.
    Intersect,
    /// Keeps every set of applied incomplete operations separately, so the search is exact.
    KeepAll,
}

/// The result of a search that found no linearization.
pub(super) struct FailedSearch<S> {
    pub(super) conflict: ConflictingOperations<S>,
    /// Whether the search was exact: it never dropped or altered a partial linearization by merging two.
    pub(super) is_exact: bool,
}

type NodeId = usize;
/// The visited search nodes that have the same next operation to complete (`due`).
type VisitedNodes = BTreeMap<(StateId, Rc<[PendingOperation]>), Vec<NodeId>>;

struct SearchNode {
    configuration: SearchState,
    origin: Option<(NodeId, SearchMove)>,
    /// Whether this search node linearizes another operation ahead of the next one to complete (`due`).
    is_detour: bool,
    /// Whether a later search node has made this one redundant, so that it need not be expanded.
    is_superseded: bool,
}

/// The untried moves from a search node. The priority queue prefers the node that has linearized the most of
/// the history, then the oldest node.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SearchTask {
    due: OperationId,
    node: Reverse<NodeId>,
    /// Whether this task tries operations that never completed, rather than concurrent ones that complete
    /// later.
    is_incomplete: bool,
    tried: u32,
}

pub(super) struct LinearizationSearch<'a, 'm, S> {
    intervals: &'a OperationIntervals,
    model: &'a mut MemoizedModel<'m, S>,
    merge: MergeStrategy,
    nodes_max: usize,
    nodes: Vec<SearchNode>,
    visited: Vec<VisitedNodes>,
    /// The queues of untried moves. A queue's index (*level*) is the number of incomplete operations that are
    /// applied once its move is made.
    queues: Vec<BinaryHeap<SearchTask>>,
    /// The search node that got furthest in the history; of several, the first with the fewest incomplete
    /// operations applied.
    best: NodeId,
    is_exact: bool,
}

impl<'a, 'm, S: Clone + Ord> LinearizationSearch<'a, 'm, S> {
    pub(super) fn new(
        intervals: &'a OperationIntervals,
        model: &'a mut MemoizedModel<'m, S>,
        merge: MergeStrategy,
        nodes_max: usize,
    ) -> Self {
        let visited = vec![VisitedNodes::new(); intervals.completed() as usize + 1];
        let (nodes, queues) = (Vec::new(), Vec::new());
        LinearizationSearch {
            intervals,
            model,
            merge,
            nodes_max,
            nodes,
            visited,
            queues,
            best: 0,
            is_exact: true,
        }
    }

    /// Returns `None` if there is a linearization.
    pub(super) fn run(mut self) -> Result<Option<FailedSearch<S>>, OutOfBudget> {
        let initial = SearchState::initial(self.intervals, self.model)?;
        self.visit(initial, None)?;
        let mut quantum = FIRST_QUANTUM_STEPS;
        while self.furthest() < self.intervals.completed() {
            let Some(lowest) = self.queues.iter().position(|queue| !queue.is_empty()) else {
                return Ok(Some(FailedSearch { conflict: self.conflict(), is_exact: self.is_exact }));
            };
            if self.merge == MergeStrategy::Intersect {
                // This mode runs only after a first search has failed, so it will probably visit every node.
                // Starting with the fewest applied incomplete operations avoids visiting nodes again after a
                // merge.
                self.work_on(lowest, u64::MAX)?;
            } else if self.round(quantum)? {
                quantum = FIRST_QUANTUM_STEPS;
            } else {
                quantum = quantum.saturating_mul(2);
            }
        }
        Ok(None)
    }

    fn furthest(&self) -> OperationId {
        self.nodes[self.best].configuration.due
    }

    /// Tries to linearize the operation at which the search is stuck, and returns whether that succeeded.
    ///
    /// That may require reordering much earlier operations, or applying several incomplete operations now.
    /// Exhausting either option first can take exponential time, so all task queues share the step budget. A
    /// queue gets more steps the closer its count of applied incomplete operations is to that of the furthest
    /// node.
    fn round(&mut self, quantum: u64) -> Result<bool, OutOfBudget> {
        let focus = self.nodes[self.best].configuration.used.count as usize;
        let reach = usize::try_from((quantum / SHARE_STEPS_MIN).isqrt()).unwrap_or(usize::MAX);
        let reach = reach.min(self.queues.len() + 1);
        for level in (focus..focus + reach).chain((focus.saturating_sub(reach)..focus).rev()) {
            let distance = level.abs_diff(focus) as u64;
            if self.work_on(level, quantum / (1 + distance).pow(2))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Tries moves from `queues[level]` for about `steps` model steps. Returns whether the search linearized
    /// more of the history than before.
    fn work_on(&mut self, level: usize, steps: u64) -> Result<bool, OutOfBudget> {
        let (furthest, until) = (self.furthest(), self.model.steps().saturating_add(steps));
        while self.furthest() == furthest && self.model.steps() < until {
            let Some(task) = self.queues.get_mut(level).and_then(BinaryHeap::pop) else { break };
            if let Some(rest) = self.expand(task, until)? {
                self.queues[level].push(rest);
            }
        }
        Ok(self.furthest() > furthest)
    }

    /// Tries the task's moves until one lets the next operation to complete be linearized, or until the step
    /// count reaches `until`. Returns the task if it may have moves left.
    fn expand(&mut self, mut task: SearchTask, until: u64) -> Result<Option<SearchTask>, OutOfBudget> {
        let Reverse(node) = task.node;
        if self.nodes[node].is_superseded {
            return Ok(None);
        }
        let from = self.nodes[node].configuration.clone();
        let shortcut = self.state_before_unobserved_operation(node);
        let count = match task.is_incomplete {
            true => self.intervals.incomplete_before(from.due),
            false => from.pending.len() as u32 - 1,
        };
        while task.tried < count {
            task.tried += 1;
            // The most recent incomplete operation is the most likely to have taken effect.
            let id = match task.is_incomplete {
                true if from.used.contains(count - task.tried) => continue,
                true => self.intervals.completed() + count - task.tried,
                false => from.pending[task.tried as usize].id,
            };
            if let Some(earlier) = shortcut
                && self.model.step(earlier, id)? == self.model.step(from.state, id)?
            {
                continue;
            }
            if let Some(next) = from.after(SearchMove::Apply(id), self.intervals, self.model)?
                && (self.visit(next, Some((node, SearchMove::Apply(id))))? > from.due
                    || self.model.steps() >= until)
            {
                return Ok(Some(task));
            }
        }
        Ok(None)
    }

    /// The parent's model state, if search node `node` only applies an incomplete operation that no pending
    /// operation observed. Used to prune moves that overwrite that operation: the parent reaches the same
    /// state without it.
    fn state_before_unobserved_operation(&self, node: NodeId) -> Option<StateId> {
        let SearchNode { configuration, origin, is_detour, .. } = &self.nodes[node];
        let parent = &self.nodes[origin.filter(|_| *is_detour)?.0].configuration;
        (parent.pending == configuration.pending).then_some(parent.state)
    }

    /// Adds a search node, then greedily linearizes operations in completion order while the model accepts
    /// them. Returns the first operation that the furthest new node has not linearized, or 0 if no node is
    /// new.
    fn visit(
        &mut self,
        configuration: SearchState,
        origin: Option<(NodeId, SearchMove)>,
    ) -> Result<OperationId, OutOfBudget> {
        let mut reached = 0;
        let mut stack = vec![(configuration, origin)];
        while let Some((configuration, origin)) = stack.pop() {
            let Some(node) = self.insert(configuration, origin)? else { continue };
            let from = self.nodes[node].configuration.clone();
            reached = reached.max(from.due);
            if from.due == self.intervals.completed() {
                break;
            }
            self.enqueue(node);
            for next in [SearchMove::Pass, SearchMove::Apply(from.due)] {
                if let Some(result) = from.after(next, self.intervals, self.model)?
                    && !self.has_needless_detour(node, next, &result)?
                {
                    stack.push((result, Some((node, next))));
                }
            }
        }
        Ok(reached)
    }

    /// Stores a configuration as a search node, unless a visited node makes it redundant.
    fn insert(
        &mut self,
        mut configuration: SearchState,
        origin: Option<(NodeId, SearchMove)>,
    ) -> Result<Option<NodeId>, OutOfBudget> {
        let (nodes, due) = (&mut self.nodes, configuration.due);
        let key = (configuration.state, Rc::clone(&configuration.pending));
        let rivals = self.visited[due as usize].entry(key).or_default();
        for rival in rivals.iter() {
            self.model.charge_step()?;
            if nodes[*rival].configuration.used.is_subset(&configuration.used) {
                return Ok(None);
            }
        }
        rivals.retain(|rival| {
            let rival = &mut nodes[*rival];
            rival.is_superseded = configuration.used.is_subset(&rival.configuration.used);
            !rival.is_superseded
        });
        let mut is_detour = origin.is_some_and(|(parent, _)| nodes[parent].configuration.due == due);
        if self.merge != MergeStrategy::KeepAll
            && let Some(&rival) = rivals.first()
        {
            self.is_exact = false;
            let rival = &mut nodes[rival];
            if self.merge == MergeStrategy::Intersect {
                configuration.used = configuration.used.intersection(&rival.configuration.used);
                is_detour = false;
            } else if rival.configuration.used.count <= configuration.used.count {
                return Ok(None);
            }
            rival.is_superseded = true;
            rivals.clear();
        }
        let node = nodes.len();
        if node >= self.nodes_max {
            return Err(OutOfBudget);
        }
        rivals.push(node);
        nodes.push(SearchNode { configuration, origin, is_detour, is_superseded: false });
        let rank = |node: &SearchNode| (node.configuration.due, Reverse(node.configuration.used.count));
        if rank(&nodes[node]) > rank(&nodes[self.best]) {
            self.best = node;
        }
        Ok(Some(node))
    }

    fn enqueue(&mut self, node: NodeId) {
        let SearchState { due, pending, used, .. } = &self.nodes[node].configuration;
        let level = used.count as usize;
        if self.queues.len() < level + 2 {
            self.queues.resize_with(level + 2, BinaryHeap::new);
        }
        let task = |is_incomplete| SearchTask { due: *due, node: Reverse(node), is_incomplete, tried: 0 };
        if pending.len() > 1 {
            self.queues[level].push(task(false));
        }
        if used.count < self.intervals.incomplete_before(*due) {
            self.queues[level + 1].push(task(true));
        }
    }

    /// Whether `result` can be pruned: `node` linearized an operation early that could be omitted, or applied
    /// after the move `last`, with an outcome that dominates `result`. Pruning is sound because the search
    /// reaches that outcome from a node with fewer linearized operations.
    fn has_needless_detour(
        &mut self,
        mut node: NodeId,
        last: SearchMove,
        result: &SearchState,
    ) -> Result<bool, OutOfBudget> {
        // The moves to replay after skipping the move under test (`candidate`), latest first.
        let mut later = vec![last];
        while let SearchNode { origin: Some((parent, candidate)), is_detour: true, .. } = self.nodes[node] {
            if self.can_defer(parent, candidate, &later, result)? {
                return Ok(true);
            }
            later.push(candidate);
            node = parent;
        }
        Ok(false)
    }

    fn can_defer(
        &mut self,
        start: NodeId,
        candidate: SearchMove,
        later: &[SearchMove],
        result: &SearchState,
    ) -> Result<bool, OutOfBudget> {
        // Replay only the model state first. That is cheaper than a full replay, and rules out most
        // candidates.
        let mut state = self.nodes[start].configuration.state;
        for next in later.iter().rev() {
            if let SearchMove::Apply(id) = *next {
                let Some(after) = self.model.step(state, id)? else { return Ok(false) };
                state = after;
            }
        }
        let SearchMove::Apply(id) = candidate else { unreachable!("a detour applies an operation") };
        if state != result.state && self.model.step(state, id)? != Some(result.state) {
            return Ok(false);
        }
        let mut replayed = self.nodes[start].configuration.clone();
        for next in later.iter().rev() {
            let Some(after) = replayed.after(*next, self.intervals, self.model)? else { return Ok(false) };
            replayed = after;
        }
        if replayed.dominates(result) {
            return Ok(true);
        }
        if replayed.due == self.intervals.completed() {
            return Ok(false);
        }
        let deferred = replayed.after(candidate, self.intervals, self.model)?;
        Ok(deferred.is_some_and(|deferred| deferred.dominates(result)))
    }

    fn conflict(&self) -> ConflictingOperations<S> {
        let SearchState { due, state, .. } = self.nodes[self.best].configuration;
        // The operations that changed the state, last first, each with the state before it.
        let changes = || {
            let path =
                std::iter::successors(self.nodes[self.best].origin, |(node, _)| self.nodes[*node].origin);
            path.filter_map(|(parent, edge)| match edge {
                SearchMove::Apply(id) => {
                    Some((self.intervals.index(id), self.nodes[parent].configuration.state))
                }
                SearchMove::Pass => None,
            })
        };
        let invalidation = changes().find(|(_, before)| self.model.accepts(*before, due));
        ConflictingOperations {
            operation: self.intervals.index(due),
            last_change: changes().next().map(|(index, _)| index),
            invalidated_by: invalidation.map(|(index, _)| index),
            state: self.model.state(state).clone(),
        }
    }
}
