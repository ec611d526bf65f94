//! The state that the tasks of a run share. All times are milliseconds since the start of the run.

use super::cases::InvariantCase;
use super::model::{AppliedVersions, PossibleNodeState, SettingsModel};
use super::topology::{JOINER, SETTLE_MS, Topology};
use super::webhook::MockWebhook;
use crate::check::trial::ViolatedInvariant;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Instant;
use chaos_checkers::checkers::Violation;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tempfile::TempDir;

/// A request to the simulator.
pub(super) enum SimulatorCommand {
    Start(usize),
    Kill(usize),
    Cut(usize, usize),
    Repair(usize, usize),
}

/// The result of a run so far.
#[derive(Default)]
pub(super) struct RunLog {
    pub(super) lines: Vec<String>,
    pub(super) cases: BTreeMap<&'static str, u32>,
    pub(super) faults: BTreeMap<&'static str, u64>,
    pub(super) violation: Option<ViolatedInvariant>,
    pub(super) connections: u64,
    pub(super) published: u64,
    /// The deliveries that were compared with the access rules.
    pub(super) delivered: u64,
}

/// The clients' actions that can cause an alert.
#[derive(Default)]
pub(super) struct ClientTraffic {
    /// When the last message on each watched topic can have arrived, and when the last acknowledged one was
    /// sent.
    pub(super) topics: BTreeMap<String, (u64, u64)>,
    /// The watched topics whose retained message may be deleted.
    pub(super) cleared: BTreeSet<String>,
    /// The node and the time of each failed login, and whether the client saw it refused for its credentials.
    pub(super) failed_logins: Vec<(usize, u64, bool)>,
    /// The number of logins that have begun, and that have ended, at each node.
    pub(super) logins: [(u64, u64); JOINER + 1],
    /// The connections that have ended on the current message of the client `stuck`.
    pub(super) stuck_connections: Option<u32>,
}

pub(super) struct OperationsRun {
    pub(super) seed: u64,
    pub(super) folder: TempDir,
    pub(super) clock: Cell<u64>,
    rng: RefCell<Rng>,
    pub(super) log: RefCell<RunLog>,
    pub(super) commands: RefCell<Vec<SimulatorCommand>>,
    pub(super) topology: RefCell<Topology>,
    pub(super) model: RefCell<SettingsModel>,
    pub(super) webhook: RefCell<MockWebhook>,
    pub(super) traffic: RefCell<ClientTraffic>,
    /// Password hashes are salted, so all files must use the same ones.
    pub(super) hashes: RefCell<BTreeMap<u64, String>>,
    /// The node that has last begun a change or a notification. The nemesis aims at it.
    pub(super) busy_node: Cell<Option<usize>>,
    /// Whether the sensors have lost their network.
    pub(super) are_sensors_offline: Cell<bool>,
    pub(super) is_ending: Cell<bool>,
    pub(super) is_over: Cell<bool>,
}

/// The knowledge about a node at the start of an operation.
#[derive(Clone, Copy)]
pub(super) struct NodeStateAtStart {
    pub(super) node: usize,
    pub(super) at: u64,
    pub(super) applied: AppliedVersions,
}

pub(super) async fn pause(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

impl OperationsRun {
    pub(super) fn new(seed: u64) -> Self {
        OperationsRun {
            seed,
            folder: tempfile::tempdir().expect("the temporary directory is writable"),
            clock: Cell::new(0),
            rng: RefCell::new(Rng::from_seed(seed).fork("operations")),
            log: RefCell::default(),
            commands: RefCell::default(),
            topology: RefCell::default(),
            model: RefCell::new(SettingsModel::new()),
            webhook: RefCell::new(MockWebhook::new(seed)),
            traffic: RefCell::default(),
            hashes: RefCell::default(),
            busy_node: Cell::new(None),
            are_sensors_offline: Cell::new(false),
            is_ending: Cell::new(false),
            is_over: Cell::new(false),
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.clock.get()
    }

    /// Whether this run has the option `name`. Of two consecutive seeds, exactly one has it.
    pub(super) fn has(&self, name: &str) -> bool {
        Rng::from_seed(self.seed / 2).fork(name).below(2) == self.seed % 2
    }

    pub(super) fn between(&self, low: u64, high: u64) -> u64 {
        self.rng.borrow_mut().between(low, high)
    }

    pub(super) fn below(&self, bound: usize) -> usize {
        self.between(0, bound as u64 - 1) as usize
    }

    pub(super) fn one_in(&self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Copy>(&self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    pub(super) fn members(&self) -> Vec<usize> {
        self.topology.borrow().members()
    }

    pub(super) fn any_node(&self) -> usize {
        self.pick(&self.members())
    }

    /// Waits for a random time. Returns whether the workloads go on.
    pub(super) async fn continues_after(&self, low: u64, high: u64) -> bool {
        pause(self.between(low, high)).await;
        !self.is_ending.get()
    }

    /// The time since the last change of the topology.
    pub(super) fn stable_ms(&self) -> u64 {
        self.now() - self.topology.borrow().changed_at
    }

    pub(super) fn probe(&self, node: usize) -> NodeStateAtStart {
        NodeStateAtStart { node, at: self.now(), applied: self.model.borrow().applied[node] }
    }

    /// Whether the node had to serve its clients during the whole operation.
    pub(super) fn is_undisturbed(&self, probe: NodeStateAtStart) -> bool {
        let topology = self.topology.borrow();
        topology.changed_at + SETTLE_MS <= probe.at && topology.has_quorum(probe.node)
    }

    /// The values of `read` in all states that the node can have had during the operation.
    pub(super) fn possible<T: PartialEq>(
        &self,
        probe: NodeStateAtStart,
        read: &dyn Fn(&PossibleNodeState<'_>) -> T,
    ) -> Vec<T> {
        let has_restarted = self.topology.borrow().hosts[probe.node].started_at >= probe.at;
        let applied =
            if has_restarted { AppliedVersions { settings: 0, ..probe.applied } } else { probe.applied };
        self.model.borrow().possible(probe.node, applied, (probe.at, self.now()), read)
    }

    /// The value of `read`, if it is the same in all those states.
    pub(super) fn certain<T: PartialEq>(
        &self,
        probe: NodeStateAtStart,
        read: &dyn Fn(&PossibleNodeState<'_>) -> T,
    ) -> Option<T> {
        let mut values = self.possible(probe, read);
        values.pop().filter(|_| values.is_empty())
    }

    /// Appends a line to the trace.
    pub(super) fn note(&self, text: &str) {
        if !self.is_over.get() {
            self.log.borrow_mut().lines.push(format!("{:8.3} s  {text}", self.now() as f64 / 1e3));
        }
    }

    /// Counts a judged case. If it does not hold, the run ends with `observed` as the evidence.
    pub(super) fn check(&self, case: InvariantCase, holds: bool, observed: &str) {
        *self.log.borrow_mut().cases.entry(case.statement()).or_default() += 1;
        if holds || self.is_over.replace(true) {
            return;
        }
        let what = format!("expected that {}, but {observed}", case.statement());
        let violation = Violation::new(Instant::from_millis(self.now()), what);
        let (number, name) = case.invariant();
        self.log.borrow_mut().violation = Some(ViolatedInvariant { number, name, violation });
    }
}

/// Formats `nodes` for the history.
pub(super) fn node_list(nodes: &[usize]) -> String {
    Vec::from_iter(nodes.iter().map(usize::to_string)).join(", ")
}
