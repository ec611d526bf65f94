//! The node processes of a run. Applies the scenario's faults to them, and handles their exits.

use super::log_parser::{self, NotALogRecord};
use super::reconnect_loop::ReconnectLoopDetector;
use super::volume::Volume;
use crate::run::engines::run_context::SharedRunContext;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use quorate_node::os::child::{Child, ChildEvent};
use quorate_process::{StatusLine, WallClock};
use sim::conductor::Cue;
use sim::history::{NodeDown, What};
use sim::scenario::{FaultKind, NodeSpec, Scenario};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;
use tokio::task::spawn_local;

/// How many trailing lines of non-log output are kept to explain an exit.
const STDERR_TAIL_LINES: usize = 12;
/// The log message of a node that has left its cluster.
const HAS_LEFT: &str = "it may be switched off";
/// The error message of a node that refuses the data on its disk.
const REFUSES: &str = "cannot use the data in";

/// The processes of a run.
pub(super) struct ProcessNodes {
    run_context: SharedRunContext,
    program: PathBuf,
    process_nodes: BTreeMap<NodeId, Rc<ProcessNode>>,
    rng: RefCell<Rng>,
    links: Rc<RefCell<ReconnectLoopDetector>>,
    finding: Rc<RefCell<Option<String>>>,
}

/// A node, whether or not its process is running.
pub(super) struct ProcessNode {
    pub(super) spec: NodeSpec,
    pub(super) config: PathBuf,
    pub(super) volume: RefCell<Volume>,
    /// Whether the node's disk may fill up in this run. Then the node may fail.
    pub(super) may_fail: bool,
    /// Whether the node is standalone, and so waits for no other members.
    is_alone: bool,
    state: RefCell<ProcessNodeState>,
    is_ready: Cell<bool>,
}

#[derive(Default)]
struct ProcessNodeState {
    /// The process, until its end is noticed.
    process: Option<Rc<RefCell<Child>>>,
    /// Whether the node has reported that it listens, and has not gone down since.
    serves: bool,
    /// Why the process is about to end.
    ending: Option<ProcessEnd>,
    /// When to start the node, provided that its earlier process is gone.
    start_at: Option<Instant>,
    is_paused: bool,
    /// Whether the node comes back with an empty disk.
    loses_data: bool,
    /// How many bits of the disk will flip before the node comes back.
    bits: u32,
    /// Whether bits of the disk have flipped.
    is_corrupted: bool,
    /// Whether the node must not be started again.
    is_retired: bool,
    /// The node's wall clock, if the scenario changes it.
    wall: Option<WallClock>,
    wall_offset_ms: i64,
    stderr_tail: VecDeque<String>,
}

/// The reason why a process is about to exit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProcessEnd {
    /// A graceful shutdown was requested.
    Stopped,
    /// It was killed, and that has been recorded.
    Killed,
}

impl ProcessNode {
    pub(super) fn new(
        spec: &NodeSpec,
        config: PathBuf,
        volume: Volume,
        may_fail: bool,
        is_alone: bool,
        wall: Option<WallClock>,
    ) -> Rc<Self> {
        let state = RefCell::new(ProcessNodeState {
            start_at: Some(Instant::ZERO),
            wall,
            ..ProcessNodeState::default()
        });
        let (volume, is_ready) = (RefCell::new(volume), Cell::new(false));
        Rc::new(ProcessNode { spec: spec.clone(), config, volume, may_fail, is_alone, state, is_ready })
    }
}

impl ProcessNodes {
    pub(super) fn new(
        run_context: SharedRunContext,
        program: PathBuf,
        process_nodes: Vec<Rc<ProcessNode>>,
        scenario: &Scenario,
    ) -> Self {
        let process_nodes =
            process_nodes.into_iter().map(|process_node| (process_node.spec.node, process_node)).collect();
        let rng = RefCell::new(Rng::from_seed(scenario.seed).fork("disks"));
        let links = Rc::new(RefCell::new(ReconnectLoopDetector::new(scenario)));
        ProcessNodes { run_context, program, process_nodes, rng, links, finding: Rc::default() }
    }

    /// Whether every node has at some time been ready to serve all clients.
    pub(super) fn is_ready(&self) -> bool {
        self.process_nodes.values().all(|process_node| process_node.is_ready.get())
    }

    /// The process ID of each node, or `None` while the node does not serve.
    pub(super) fn pids(&self) -> impl Iterator<Item = Option<u32>> {
        self.process_nodes.values().map(|process_node| {
            let state = process_node.state.borrow();
            state.process.as_ref().filter(|_| state.serves).map(|process| process.borrow().pid())
        })
    }

    /// Takes the first failure of the system under test, such as a panic or a reconnect loop.
    pub(super) fn finding(&self) -> Option<String> {
        self.finding.take()
    }

    /// Starts the nodes that are due. Pauses and resumes processes, and fills disks, as the
    /// scenario says.
    pub(super) fn tick(&self) -> io::Result<()> {
        let now = self.run_context.now();
        for (node, process_node) in &self.process_nodes {
            process_node.volume.borrow_mut().set_full(self.run_context.is_full(*node))?;
            let state = &mut *process_node.state.borrow_mut();
            if state.process.is_none() && state.start_at.take_if(|at| *at <= now).is_some() {
                if std::mem::take(&mut state.loses_data) {
                    process_node.volume.borrow().wipe()?;
                }
                for _ in 0..std::mem::take(&mut state.bits) {
                    process_node.volume.borrow().flip_bit(&mut self.rng.borrow_mut())?;
                    state.is_corrupted = true;
                }
                let mut command = Command::new(&self.program);
                state.wall.iter().for_each(|wall| wall.attach(&mut command));
                let child = Rc::new(RefCell::new(Child::start_with(command.into(), &process_node.config)?));
                state.process = Some(child.clone());
                spawn_local(watch_process(
                    self.run_context.clone(),
                    process_node.clone(),
                    child,
                    self.links.clone(),
                    self.finding.clone(),
                ));
            }
            let is_paused = self.run_context.ground(*node).paused;
            if let Some(process) = state.process.as_ref().filter(|_| is_paused != state.is_paused) {
                process.borrow().pause(is_paused)?;
                state.is_paused = is_paused;
            }
        }
        Ok(())
    }

    /// Applies a fault action (`Cue`) of the scenario to the node processes.
    pub(super) fn apply_cue(&self, cue: &Cue) -> io::Result<()> {
        match cue {
            Cue::Begin(kind) => {
                let Some(process_node) = kind.node().and_then(|node| self.process_nodes.get(&node)) else {
                    return Ok(());
                };
                match kind {
                    FaultKind::Kill { .. } | FaultKind::PowerLoss { .. } => self.kill(process_node)?,
                    FaultKind::Wipe { .. } => {
                        self.kill(process_node)?;
                        process_node.state.borrow_mut().loses_data = true;
                    }
                    FaultKind::BitRot { bits, .. } => {
                        self.kill(process_node)?;
                        process_node.state.borrow_mut().bits = *bits;
                    }
                    FaultKind::Stop { .. } => process_node.stop()?,
                    FaultKind::WallJump { by_ms, .. } => {
                        let state = &mut *process_node.state.borrow_mut();
                        state.wall_offset_ms += by_ms;
                        state.wall.iter().try_for_each(|wall| wall.set_offset_ms(state.wall_offset_ms))?;
                    }
                    _ => {}
                }
            }
            Cue::End(
                FaultKind::Kill { node }
                | FaultKind::PowerLoss { node }
                | FaultKind::Wipe { node }
                | FaultKind::BitRot { node, .. }
                | FaultKind::Stop { node },
            ) => {
                if let Some(process_node) = self.process_nodes.get(node) {
                    process_node.start_at(self.run_context.now());
                }
            }
            Cue::Heal => self
                .process_nodes
                .values()
                .for_each(|process_node| process_node.start_at(self.run_context.now())),
            _ => {}
        }
        Ok(())
    }

    /// Kills a node and never restarts it.
    pub(super) fn fail_permanently(&self, node: NodeId) -> io::Result<()> {
        let Some(process_node) = self.process_nodes.get(&node) else { return Ok(()) };
        self.kill(process_node)?;
        process_node.state.borrow_mut().is_retired = true;
        Ok(())
    }

    /// Ends all processes, and waits until they are gone.
    pub(super) async fn end(&self) {
        for process_node in self.process_nodes.values() {
            let state = &mut *process_node.state.borrow_mut();
            state.ending = Some(ProcessEnd::Killed);
            if let Some(process) = &state.process {
                // Errors are ignored: dropping the process kills it again.
                let _ = process.borrow_mut().kill();
            }
        }
        while self.process_nodes.values().any(|process_node| process_node.state.borrow().process.is_some()) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    fn kill(&self, process_node: &ProcessNode) -> io::Result<()> {
        let state = &mut *process_node.state.borrow_mut();
        state.start_at = None;
        let Some(process) = &state.process else { return Ok(()) };
        process.borrow_mut().kill()?;
        state.ending = Some(ProcessEnd::Killed);
        if std::mem::take(&mut state.serves) {
            self.run_context.node_down(process_node.spec.node, NodeDown::Killed);
        }
        Ok(())
    }
}

impl ProcessNode {
    fn stop(&self) -> io::Result<()> {
        let state = &mut *self.state.borrow_mut();
        state.start_at = None;
        if let Some(process) = state.process.as_ref().filter(|_| state.ending.is_none()) {
            process.borrow().terminate()?;
            state.ending = Some(ProcessEnd::Stopped);
        }
        Ok(())
    }

    /// Shuts the node down permanently, because it has left its cluster.
    fn retire(&self) {
        self.state.borrow_mut().is_retired = true;
        // If the process cannot be asked to stop, the end of the run kills it.
        let _ = self.stop();
    }

    /// Schedules a start of the node at `at`, unless its process is running and not about to end.
    fn start_at(&self, at: Instant) {
        let state = &mut *self.state.borrow_mut();
        if !state.is_retired && (state.process.is_none() || state.ending.is_some()) {
            state.start_at = Some(at);
        }
    }

    /// Handles a line that the node wrote to its standard output.
    fn on_stdout(&self, run_context: &SharedRunContext, line: &str) {
        let status = StatusLine::parse(line);
        if let StatusLine::Listening { kind: "mqtt" | "mqtts", .. } = status {
            let mut state = self.state.borrow_mut();
            if state.ending != Some(ProcessEnd::Killed) {
                state.serves = true;
                run_context.record(What::NodeUp { node: self.spec.node });
            }
            self.is_ready.set(self.is_ready.get() || self.is_alone || self.spec.joins);
        } else if status == StatusLine::ClusterReady {
            self.is_ready.set(true);
        }
    }

    /// Handles the exit of the node's process. Returns a failure message if the exit was unexpected.
    fn ended(&self, run_context: &SharedRunContext, how: &str) -> Option<String> {
        let node = self.spec.node;
        let state = &mut *self.state.borrow_mut();
        (state.process, state.is_paused) = (None, false);
        let message = state.stderr_tail.drain(..).collect::<Vec<_>>().join("\n");
        let served = std::mem::take(&mut state.serves);
        if state.is_corrupted && message.contains(REFUSES) {
            state.is_retired = true;
            run_context.record(What::NodeRefused { node, why: message });
            return None;
        }
        let (why, finding) = match state.ending.take() {
            _ if message.contains("panicked at") => (NodeDown::Panicked(message.clone()), true),
            Some(ProcessEnd::Killed) => return None,
            // A process that has just started may not handle signals yet, so SIGTERM may kill it.
            Some(ProcessEnd::Stopped) if ["with status 0", "by signal 15"].contains(&how) => {
                (NodeDown::Stopped, false)
            }
            _ => (NodeDown::DiskFailed(message.clone()), !self.may_fail),
        };
        if served {
            run_context.node_down(node, why.clone());
        }
        if why != NodeDown::Stopped && !state.is_retired {
            state.start_at = Some(run_context.now() + Duration::from_millis(self.spec.restart_ms));
        }
        finding.then(|| format!("node {node} ended {how}: {message}"))
    }
}

/// Handles the output of a process until it exits.
async fn watch_process(
    run_context: SharedRunContext,
    process_node: Rc<ProcessNode>,
    child: Rc<RefCell<Child>>,
    links: Rc<RefCell<ReconnectLoopDetector>>,
    finding: Rc<RefCell<Option<String>>>,
) {
    loop {
        match poll_fn(|context| child.borrow_mut().poll_event(context)).await {
            ChildEvent::Said(line) => process_node.on_stdout(&run_context, &line),
            ChildEvent::Logged(line) => match log_parser::read(process_node.spec.node, &line) {
                Ok(Some(what)) => {
                    if let What::PeerDown { node, peer } = what
                        && let Some(message) = links.borrow_mut().lost(run_context.now(), node, peer)
                    {
                        finding.borrow_mut().get_or_insert(message);
                    }
                    run_context.record(what);
                }
                Ok(None) if line.contains(HAS_LEFT) => process_node.retire(),
                Ok(None) => {}
                Err(NotALogRecord) => {
                    let tail = &mut process_node.state.borrow_mut().stderr_tail;
                    tail.push_back(line);
                    tail.drain(..tail.len().saturating_sub(STDERR_TAIL_LINES));
                }
            },
            ChildEvent::Ended(how) => {
                if let Some(message) = process_node.ended(&run_context, &how) {
                    finding.borrow_mut().get_or_insert(message);
                }
                return;
            }
        }
    }
}
