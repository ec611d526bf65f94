//! The search for a linearization: a graph search over configurations, with memoization.
//!
//! From each new configuration the search linearizes due operations for as long as the model accepts
//! them. The alternatives, which put another operation before the due one, wait in queues. Three
//! reductions hold for any deterministic model:
//!
//! - An incomplete operation is applied only where it changes the state.
//! - A configuration is dropped if an otherwise equal one has used a subset of its incomplete
//!   operations.
//! - An operation is not put before the due operation if leaving it for later gives the same result.

use super::configuration::{Configuration, Intervals, Move, Pending};
use super::model::{Model, OperationId, OutOfBudget, StateId};
use super::types::Conflict;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::rc::Rc;

/// The steps spent on reordering after a dead end, before incomplete operations are tried.
const FIRST_QUANTUM_STEPS: u64 = 1_024;
/// The minimum step budget of a task queue in one round. A queue that would get less waits for a later round.
const SHARE_STEPS_MIN: u64 = 32;

/// How to merge two configurations that differ only in the set of incomplete operations that they have
/// applied, when neither set contains the other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Merge {
    /// Keeps the smaller set of applied operations. Any order found is valid, but the search may miss one.
    KeepSmallest,
    /// Keeps the intersection of the sets. The search misses no order, but may find an invalid one.
    Intersect,
    /// Keeps every set of applied operations, so the search is exact.
    KeepAll,
}

/// The result of a search that found no order.
pub(super) struct DeadEnd<S> {
    pub(super) conflict: Conflict<S>,
    /// No configuration was lost or altered by a merge.
    pub(super) is_exact: bool,
}

type NodeId = usize;
/// The visited search nodes that have the same next operation to complete (`due`).
type Visited = BTreeMap<(StateId, Rc<[Pending]>), Vec<NodeId>>;

struct Node {
    configuration: Configuration,
    origin: Option<(NodeId, Move)>,
    /// Whether this node only applies one more operation than its parent, without advancing `due`.
    is_detour: bool,
    /// A later node has replaced this node.
    is_superseded: bool,
}

/// The untried moves from a search node. The heap yields the node furthest in the history, then the oldest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    due: OperationId,
    node: Reverse<NodeId>,
    /// Whether the alternatives are the incomplete operations or the pending ones.
    is_incomplete: bool,
    tried: u32,
}

pub(super) struct Search<'a, 'm, S> {
    intervals: &'a Intervals,
    model: &'a mut Model<'m, S>,
    merge: Merge,
    nodes_max: usize,
    nodes: Vec<Node>,
    visited: Vec<Visited>,
    /// The tasks, indexed by *level*: the number of incomplete operations applied after the task's move.
    queues: Vec<BinaryHeap<Task>>,
    /// The search node that got furthest in the history; of several, the first with the fewest incomplete
    /// operations applied.
    best: NodeId,
    is_exact: bool,
}

impl<'a, 'm, S: Clone + Ord> Search<'a, 'm, S> {
    pub(super) fn new(
        intervals: &'a Intervals,
        model: &'a mut Model<'m, S>,
        merge: Merge,
        nodes_max: usize,
    ) -> Self {
        let visited = vec![Visited::new(); intervals.completed() as usize + 1];
        let (nodes, queues) = (Vec::new(), Vec::new());
        Search { intervals, model, merge, nodes_max, nodes, visited, queues, best: 0, is_exact: true }
    }

    /// Returns `None` if there is a linearization.
    pub(super) fn run(mut self) -> Result<Option<DeadEnd<S>>, OutOfBudget> {
        let initial = Configuration::initial(self.intervals, self.model)?;
        self.visit(initial, None)?;
        let mut quantum = FIRST_QUANTUM_STEPS;
        while self.furthest() < self.intervals.completed() {
            let Some(lowest) = self.queues.iter().position(|queue| !queue.is_empty()) else {
                return Ok(Some(DeadEnd { conflict: self.conflict(), is_exact: self.is_exact }));
            };
            if self.merge == Merge::Intersect {
                // Expect an exhaustive search. Trying few incomplete operations first minimizes revisits.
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

    /// Tries to get past the furthest dead end, and returns whether that succeeded.
    ///
    /// The fix may be to reorder much earlier operations, or to apply several incomplete operations now.
    /// Exhausting either option first can take exponential time, so all task queues share the step budget.
    /// The closer a queue is to the best node's number of incomplete operations, the more steps it gets.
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

    /// Runs the tasks in `queues[level]` for about `steps`. Returns whether the search got further.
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

    /// Tries alternatives until one gets past the due operation, or until the step count is `until`.
    /// Returns the rest of the task.
    fn expand(&mut self, mut task: Task, until: u64) -> Result<Option<Task>, OutOfBudget> {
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
            if let Some(next) = from.after(Move::Apply(id), self.intervals, self.model)?
                && (self.visit(next, Some((node, Move::Apply(id))))? > from.due
                    || self.model.steps() >= until)
            {
                return Ok(Some(task));
            }
        }
        Ok(None)
    }

    /// The model state of the parent node, if `node` only adds an incomplete operation whose effect no
    /// pending operation observed. A move that overwrites that effect is better made from the parent.
    fn state_before_unobserved_operation(&self, node: NodeId) -> Option<StateId> {
        let Node { configuration, origin, is_detour, .. } = &self.nodes[node];
        let parent = &self.nodes[origin.filter(|_| *is_detour)?.0].configuration;
        (parent.pending == configuration.pending).then_some(parent.state)
    }

    /// Adds a configuration, and then linearizes due operations for as long as possible. Returns the
    /// due operation of the last new node, or 0 if no node is new.
    fn visit(
        &mut self,
        configuration: Configuration,
        origin: Option<(NodeId, Move)>,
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
            for next in [Move::Pass, Move::Apply(from.due)] {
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
        mut configuration: Configuration,
        origin: Option<(NodeId, Move)>,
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
        if self.merge != Merge::KeepAll
            && let Some(&rival) = rivals.first()
        {
            self.is_exact = false;
            let rival = &mut nodes[rival];
            if self.merge == Merge::Intersect {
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
        nodes.push(Node { configuration, origin, is_detour, is_superseded: false });
        let rank = |node: &Node| (node.configuration.due, Reverse(node.configuration.used.count));
        if rank(&nodes[node]) > rank(&nodes[self.best]) {
            self.best = node;
        }
        Ok(Some(node))
    }

    fn enqueue(&mut self, node: NodeId) {
        let Configuration { due, pending, used, .. } = &self.nodes[node].configuration;
        let level = used.count as usize;
        if self.queues.len() < level + 2 {
            self.queues.resize_with(level + 2, BinaryHeap::new);
        }
        let task = |is_incomplete| Task { due: *due, node: Reverse(node), is_incomplete, tried: 0 };
        if pending.len() > 1 {
            self.queues[level].push(task(false));
        }
        if used.count < self.intervals.incomplete_before(*due) {
            self.queues[level + 1].push(task(true));
        }
    }

    /// Whether one of the operations that `node` put before the due operation could be omitted, or
    /// applied after the move `last`, with a result that dominates `result`. The search then reaches
    /// that result from a node with fewer linearized operations, so the argument is not circular.
    fn has_needless_detour(
        &mut self,
        mut node: NodeId,
        last: Move,
        result: &Configuration,
    ) -> Result<bool, OutOfBudget> {
        // The moves that follow `candidate`, the move that might be deferred, in reverse order.
        let mut later = vec![last];
        while let Node { origin: Some((parent, candidate)), is_detour: true, .. } = self.nodes[node] {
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
        candidate: Move,
        later: &[Move],
        result: &Configuration,
    ) -> Result<bool, OutOfBudget> {
        // Most candidates fail on the state alone, which is cheaper to replay than a configuration.
        let mut state = self.nodes[start].configuration.state;
        for next in later.iter().rev() {
            if let Move::Apply(id) = *next {
                let Some(after) = self.model.step(state, id)? else { return Ok(false) };
                state = after;
            }
        }
        let Move::Apply(id) = candidate else { unreachable!("a detour applies an operation") };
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

    fn conflict(&self) -> Conflict<S> {
        let Configuration { due, state, .. } = self.nodes[self.best].configuration;
        // The operations that changed the state, last first, each with the state before it.
        let changes = || {
            let path =
                std::iter::successors(self.nodes[self.best].origin, |(node, _)| self.nodes[*node].origin);
            path.filter_map(|(parent, edge)| match edge {
                Move::Apply(id) => Some((self.intervals.index(id), self.nodes[parent].configuration.state)),
                Move::Pass => None,
            })
        };
        let invalidation = changes().find(|(_, before)| self.model.accepts(*before, due));
        Conflict {
            operation: self.intervals.index(due),
            last_change: changes().next().map(|(index, _)| index),
            invalidated_by: invalidation.map(|(index, _)| index),
            state: self.model.state(state).clone(),
        }
    }
}
