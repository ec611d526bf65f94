//! Applies the scenario's faults to the [`Cluster`] of a run, and records its nodes' output and exits.

use super::log_parser::{self, NotALogRecord};
use super::reconnect_loop::ReconnectLoopDetector;
use super::volume::DataVolume;
use crate::run::engines::run_context::SharedRunContext;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use quorate_node::os::child::{ChildEvent, ChildEvents};
use quorate_process::{Cluster, FakeClock, Signal, StatusLine};
use sim::history::{DownReason, EventKind};
use sim::scenario::{FaultKind, NodeSpec, Scenario};
use sim::scenario_driver::EngineCommand;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::{io, mem};

/// How many trailing lines of non-log output are kept to explain an exit.
const STDERR_TAIL_LINES: usize = 12;
/// The log message of a node that has left its cluster.
const HAS_LEFT: &str = "it may be switched off";
/// The error message of a node that refuses the data on its disk.
const REFUSES: &str = "cannot use the data in";

/// The processes of a run.
pub(super) struct ProcessNodes {
    run_context: SharedRunContext,
    cluster: Cluster,
    /// The nodes, in the order of the cluster.
    nodes: Vec<ProcessNode>,
    rng: Rng,
    links: ReconnectLoopDetector,
    /// The first failure of the system under test, such as a panic or a reconnect loop.
    pub(super) finding: Option<String>,
}

/// The part that a node of the cluster plays in the scenario.
pub(super) struct ProcessNode {
    pub(super) spec: NodeSpec,
    pub(super) volume: DataVolume,
    /// Whether the node's disk may fill up in this run. Then the node may fail.
    pub(super) may_fail: bool,
    /// Whether the node is standalone, and so waits for no other members.
    pub(super) is_alone: bool,
    /// The node's wall clock, if the scenario changes it.
    pub(super) wall: Option<FakeClock>,
    pub(super) state: ProcessNodeState,
}

#[derive(Default)]
pub(super) struct ProcessNodeState {
    /// The events of the process, until its end is noticed.
    events: Option<ChildEvents>,
    /// Whether the node has at some time been ready to serve all clients.
    was_ready: bool,
    /// Whether the node has reported that it listens, and has not gone down since.
    serves: bool,
    /// Why the process is about to end.
    ending: Option<ExpectedExit>,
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
    wall_offset_ms: i64,
    stderr_tail: VecDeque<String>,
}

/// The reason why a process is about to exit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExpectedExit {
    /// A graceful shutdown was requested.
    Stopped,
    /// It was killed, and that has been recorded.
    Killed,
}

impl ProcessNodes {
    pub(super) fn new(
        run_context: SharedRunContext,
        cluster: Cluster,
        mut nodes: Vec<ProcessNode>,
        scenario: &Scenario,
    ) -> Self {
        nodes.iter_mut().for_each(|node| node.state.schedule_start(Instant::ZERO));
        let (rng, links) =
            (Rng::from_seed(scenario.seed).fork("disks"), ReconnectLoopDetector::new(scenario));
        ProcessNodes { run_context, cluster, nodes, rng, links, finding: None }
    }

    /// Whether every node has at some time been ready to serve all clients.
    pub(super) fn is_ready(&self) -> bool {
        self.nodes.iter().all(|node| node.state.was_ready)
    }

    /// The process ID of each node, or `None` while the node does not serve.
    pub(super) fn pids(&self) -> impl Iterator<Item = Option<u32>> {
        self.cluster.iter().zip(&self.nodes).map(|(real, node)| real.pid().filter(|_| node.state.serves))
    }

    /// Starts the nodes that are due. Pauses and resumes processes, and fills disks, as the
    /// scenario says.
    pub(super) fn tick(&mut self) -> io::Result<()> {
        let now = self.run_context.now();
        for (real, ProcessNode { spec, volume, state, .. }) in self.cluster.iter_mut().zip(&mut self.nodes) {
            volume.set_full(self.run_context.is_full(spec.node))?;
            if state.events.is_none() && state.start_at.take_if(|at| *at <= now).is_some() {
                if mem::take(&mut state.loses_data) {
                    real.wipe()?;
                }
                for _ in 0..mem::take(&mut state.bits) {
                    volume.flip_bit(&mut self.rng)?;
                    state.is_corrupted = true;
                }
                state.events = Some(ChildEvents::of(real.start_piped()?)?);
            }
            let is_paused = self.run_context.node_faults(spec.node).paused;
            if state.events.is_some() && is_paused != state.is_paused {
                real.signal(if is_paused { Signal::STOP } else { Signal::CONT })?;
                state.is_paused = is_paused;
            }
        }
        Ok(())
    }

    /// Handles the output and the exits so far. The task of `context` is woken when there is more.
    pub(super) fn poll_events(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        for index in 0..self.nodes.len() {
            while let Some(events) = &mut self.nodes[index].state.events
                && let Some(process) = self.cluster[index].process()
                && let Poll::Ready(event) = events.poll(process, context)
            {
                match event {
                    ChildEvent::Said(line) => self.nodes[index].on_stdout(&self.run_context, &line),
                    ChildEvent::Logged(line) => self.on_log_line(index, line)?,
                    ChildEvent::Ended(how) => {
                        let finding = self.nodes[index].on_exit(&self.run_context, &how);
                        self.finding = self.finding.take().or(finding);
                        self.cluster[index].kill()?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Applies a fault action (`EngineCommand`) of the scenario to the node processes.
    pub(super) fn apply_command(&mut self, command: &EngineCommand) -> io::Result<()> {
        let now = self.run_context.now();
        match command {
            EngineCommand::Begin(kind) => {
                let Some(index) = kind.node().and_then(|node| self.index_of(node)) else { return Ok(()) };
                match kind {
                    FaultKind::Kill { .. } | FaultKind::PowerLoss { .. } => self.kill(index)?,
                    FaultKind::Wipe { .. } => {
                        self.kill(index)?;
                        self.nodes[index].state.loses_data = true;
                    }
                    FaultKind::BitRot { bits, .. } => {
                        self.kill(index)?;
                        self.nodes[index].state.bits = *bits;
                    }
                    FaultKind::Stop { .. } => self.stop(index)?,
                    FaultKind::WallJump { by_ms, .. } => {
                        let ProcessNode { wall, state, .. } = &mut self.nodes[index];
                        state.wall_offset_ms += by_ms;
                        wall.iter().try_for_each(|wall| wall.set_offset_ms(state.wall_offset_ms))?;
                    }
                    _ => {}
                }
            }
            EngineCommand::End(
                FaultKind::Kill { node }
                | FaultKind::PowerLoss { node }
                | FaultKind::Wipe { node }
                | FaultKind::BitRot { node, .. }
                | FaultKind::Stop { node },
            ) => {
                if let Some(index) = self.index_of(*node) {
                    self.nodes[index].state.schedule_start(now);
                }
            }
            EngineCommand::Heal => self.nodes.iter_mut().for_each(|node| node.state.schedule_start(now)),
            _ => {}
        }
        Ok(())
    }

    /// Kills a node and never restarts it.
    pub(super) fn fail_permanently(&mut self, node: NodeId) -> io::Result<()> {
        let Some(index) = self.index_of(node) else { return Ok(()) };
        self.nodes[index].state.is_retired = true;
        self.kill(index)
    }

    /// Ends all processes, and handles their remaining output.
    pub(super) async fn end(&mut self) -> io::Result<()> {
        self.nodes.iter_mut().for_each(|node| node.state.ending = Some(ExpectedExit::Killed));
        self.cluster.iter().try_for_each(|node| node.signal(Signal::KILL))?;
        poll_fn(|context| {
            self.poll_events(context)?;
            let is_running = self.nodes.iter().any(|node| node.state.events.is_some());
            if is_running { Poll::Pending } else { Poll::Ready(Ok(())) }
        })
        .await
    }

    fn index_of(&self, id: NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.spec.node == id)
    }

    /// Sends SIGKILL without waiting for the exit, which would delay the clients on this thread.
    fn kill(&mut self, index: usize) -> io::Result<()> {
        let ProcessNode { spec, state, .. } = &mut self.nodes[index];
        state.start_at = None;
        if state.events.is_some() {
            self.cluster[index].signal(Signal::KILL)?;
            state.ending = Some(ExpectedExit::Killed);
        }
        if mem::take(&mut state.serves) {
            self.run_context.node_down(spec.node, DownReason::Killed);
        }
        Ok(())
    }

    fn stop(&mut self, index: usize) -> io::Result<()> {
        let state = &mut self.nodes[index].state;
        state.start_at = None;
        if state.events.is_some() && state.ending.is_none() {
            self.cluster[index].signal(Signal::TERM)?;
            state.ending = Some(ExpectedExit::Stopped);
        }
        Ok(())
    }

    fn on_log_line(&mut self, index: usize, line: String) -> io::Result<()> {
        let ProcessNode { spec, state, .. } = &mut self.nodes[index];
        match log_parser::read(spec.node, &line) {
            Ok(Some(kind)) => {
                if let EventKind::PeerDown { node, peer } = kind
                    && let Some(message) = self.links.lost(self.run_context.now(), node, peer)
                {
                    self.finding.get_or_insert(message);
                }
                self.run_context.record(kind);
            }
            Ok(None) if line.contains(HAS_LEFT) => {
                state.is_retired = true;
                self.stop(index)?;
            }
            Ok(None) => {}
            Err(NotALogRecord) => {
                state.stderr_tail.push_back(line);
                state.stderr_tail.drain(..state.stderr_tail.len().saturating_sub(STDERR_TAIL_LINES));
            }
        }
        Ok(())
    }
}

impl ProcessNodeState {
    /// Schedules a start of the node at `at`, unless its process is running and not about to end.
    fn schedule_start(&mut self, at: Instant) {
        if !self.is_retired && (self.events.is_none() || self.ending.is_some()) {
            self.start_at = Some(at);
        }
    }
}

impl ProcessNode {
    fn on_stdout(&mut self, run_context: &SharedRunContext, line: &str) {
        let status = StatusLine::parse(line);
        if let StatusLine::Listening { kind: "mqtt" | "mqtts", .. } = status {
            if self.state.ending != Some(ExpectedExit::Killed) {
                self.state.serves = true;
                run_context.record(EventKind::NodeUp { node: self.spec.node });
            }
            self.state.was_ready |= self.is_alone || self.spec.joins;
        }
        self.state.was_ready |= status == StatusLine::ClusterReady;
    }

    /// Returns a failure message if the exit was unexpected.
    fn on_exit(&mut self, run_context: &SharedRunContext, how: &str) -> Option<String> {
        let (node, state) = (self.spec.node, &mut self.state);
        (state.events, state.is_paused) = (None, false);
        let message = state.stderr_tail.drain(..).collect::<Vec<_>>().join("\n");
        let served = mem::take(&mut state.serves);
        if state.is_corrupted && message.contains(REFUSES) {
            state.is_retired = true;
            run_context.record(EventKind::NodeRefused { node, why: message });
            return None;
        }
        let (why, finding) = match state.ending.take() {
            _ if message.contains("panicked at") => (DownReason::Panicked(message.clone()), true),
            Some(ExpectedExit::Killed) => return None,
            // A process that has just started may not handle signals yet, so SIGTERM may kill it.
            Some(ExpectedExit::Stopped) if ["with status 0", "by signal 15"].contains(&how) => {
                (DownReason::Stopped, false)
            }
            _ => (DownReason::DiskFailed(message.clone()), !self.may_fail),
        };
        if served {
            run_context.node_down(node, why.clone());
        }
        if why != DownReason::Stopped && !state.is_retired {
            state.start_at = Some(run_context.now() + Duration::from_millis(self.spec.restart_ms));
        }
        finding.then(|| format!("node {node} ended {how}: {message}"))
    }
}
