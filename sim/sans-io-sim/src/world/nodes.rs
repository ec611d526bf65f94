//! The life cycle of processes: start, pause, graceful shutdown, crash and supervised restart.

use super::config::SimConfig;
use super::context::{ProcessId, WorldContext, WorldEvent};
use super::engine::{RunEnd, World};
use super::history::{HistoryEvent, StopReason};
use super::system::{ExitReason, System};
use super::triggers::FaultPointReporter;
use crate::disk::{CrashModel, DiskOperation, ObserverGuard};
use crate::fault::{Fault, FaultId, FaultPoint, PointKind};
use crate::host::{BootEpoch, Node, SimHost};
use crate::net::ProcessState;
use crate::rng::RngStream;
use crate::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

/// The time from a shutdown request to the first check for its completion, and between later checks.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(100);
const SHUTDOWN_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The engine's state of one node.
pub(super) struct NodeSlot<E> {
    pub(super) host: SimHost,
    /// The boot epoch (start counter) of the running process. `None` while the node is down.
    pub(super) running: Option<BootEpoch>,
    /// The program version of the latest process.
    pub(super) version: u32,
    /// For each scheduled or active upgrade fault of this node, the version that the node upgrades from.
    pub(super) upgrades: BTreeMap<FaultId, u32>,
    /// Whether the node stays down because its [`Fault::Join`] has not started yet.
    pub(super) absent: bool,
    /// Whether the node is permanently down, and is never restarted.
    pub(super) retired: bool,
    /// The capacity that a [`Fault::SmallDisk`] has set.
    pub(super) capacity_bytes: Option<u64>,
    /// The events that fell due while the process was paused.
    pub(super) postponed: Vec<WorldEvent<E>>,
    _disk_observer: Option<ObserverGuard>,
}

impl<E> NodeSlot<E> {
    pub(super) fn new(config: &SimConfig, node: Node, probe: &FaultPointReporter) -> Self {
        let own = &config.nodes[node.0];
        let host = SimHost::new(RngStream::new(config.seed, &own.name), own.wall_ms);
        let disk_observer = probe.watch_disk(node, &host.disk);
        let faults = config.faults.iter().filter(|scheduled| scheduled.fault.node() == Some(node));
        let upgrades = faults.clone().filter_map(|scheduled| match scheduled.fault {
            Fault::Upgrade { from, .. } => Some((scheduled.id, from)),
            _ => None,
        });
        NodeSlot {
            host,
            running: None,
            version: config.version,
            upgrades: upgrades.collect(),
            absent: faults.into_iter().any(|scheduled| matches!(scheduled.fault, Fault::Join(_))),
            retired: false,
            capacity_bytes: None,
            postponed: Vec::new(),
            _disk_observer: disk_observer,
        }
    }

    pub(super) fn state(&self) -> ProcessState {
        ProcessState { epoch: self.running, paused: self.host.is_paused() }
    }
}

impl<S: System> World<S> {
    /// The hardware of a node.
    pub fn host(&self, node: Node) -> &SimHost {
        &self.nodes[node.0].host
    }

    /// The hardware of a node together with the context, for code that runs on that node.
    pub fn host_mut(&mut self, node: Node) -> (&mut SimHost, &mut WorldContext<S::Event, S::Record>) {
        (&mut self.nodes[node.0].host, &mut self.context)
    }

    /// The node's latest process, including a process that is starting.
    pub fn process(&self, node: Node) -> ProcessId {
        ProcessId { node, epoch: self.host(node).epoch() }
    }

    /// Whether a process runs on the node. A paused process counts as running.
    pub fn is_running(&self, node: Node) -> bool {
        self.nodes[node.0].running.is_some()
    }

    /// The program version of the node's latest process.
    pub fn version(&self, node: Node) -> u32 {
        self.nodes[node.0].version
    }

    /// Ends the node's process, if one runs. The node restarts when one of its faults or the fault period
    /// ends.
    pub fn stop_node(&mut self, system: &mut S, node: Node, reason: StopReason) {
        if self.is_running(node) {
            self.halt(system, node, reason);
        }
    }

    /// Prevents all further starts of the node.
    pub fn retire(&mut self, node: Node) {
        self.nodes[node.0].retired = true;
    }

    /// Ends the node's process after `delay`, so that the outputs it has already produced are still sent.
    /// Returns whether the host will lose power.
    pub fn exit_after(&mut self, node: Node, delay: Duration, exit: ExitReason) -> bool {
        // Schedule a fault that interrupted the process before the exit, so the history shows the cause
        // first.
        self.schedule_triggered_faults();
        let (reason, supervised) = self.classify(node, exit);
        let loses_power = reason == StopReason::PowerLost;
        let exit = Box::new((self.process(node), reason, supervised));
        self.context.queue.after(delay, WorldEvent::Exit(exit));
        loses_power
    }

    /// Adds the node's completed syncs and failed disk calls to the trace, timestamped `busy` from now.
    pub(crate) fn trace_syncs(&mut self, node: Node, busy: Duration) {
        for file in self.host(node).disk.take_synced() {
            self.context.trace_at(self.now() + busy, "synced", &[node.0 as u64], file.as_bytes());
        }
        for (operation, file) in self.host(node).disk.take_failures() {
            let kind = if operation == DiskOperation::Sync { "sync failed" } else { "write failed" };
            self.context.trace_at(self.now() + busy, kind, &[node.0 as u64], file.as_bytes());
        }
    }

    pub(crate) fn set_crash_model(&self, model: CrashModel) {
        self.nodes.iter().for_each(|slot| slot.host.disk.set_crash_model(model));
    }

    /// The crash models of the disks. The code under test may have changed them.
    pub(crate) fn crash_models(&self) -> BTreeSet<CrashModel> {
        self.nodes.iter().map(|slot| slot.host.disk.crash_state().0).collect()
    }

    pub(super) fn start_all(&mut self) {
        for node in 0..self.nodes.len() {
            self.context.queue.after(Duration::ZERO, WorldEvent::Start(Node(node)));
        }
    }

    pub(super) fn schedule_restart(&mut self, node: Node) {
        self.context.queue.after(self.config.nodes[node.0].restart_delay, WorldEvent::Start(node));
    }

    /// The version that the node's next process will run.
    pub(super) fn installed_version(&self, node: Node) -> u32 {
        self.nodes[node.0].upgrades.values().copied().min().unwrap_or(self.config.version)
    }

    pub(super) fn start_node(&mut self, system: &mut S, node: Node) {
        let (now, version) = (self.now(), self.installed_version(node));
        let slot = &mut self.nodes[node.0];
        if slot.running.is_some() || slot.retired || slot.absent {
            return;
        }
        slot.version = version;
        let epoch = slot.host.boot(now);
        self.probe.reach(FaultPoint::new(PointKind::Start, "", node));
        let started = system.start(self, node);
        let slot = &mut self.nodes[node.0];
        self.context.trace("start", &[node.0 as u64, epoch.0, slot.host.rng.draws()], b"");
        match started {
            Ok(()) => {
                if !self.config.recovers_after_start {
                    slot.host.disarm();
                }
                slot.running = Some(epoch);
                self.context.record_event(HistoryEvent::NodeUp(node));
                system.on_started(self, node);
                self.abort_stale_streams(node);
                self.peers.mesh.process_up(&mut self.context.queue, node);
            }
            Err(ExitReason::Refused(message)) => {
                slot.retired = true;
                self.context.record_event(HistoryEvent::NodeRefused(node, message));
            }
            Err(exit) => self.exit(system, node, exit),
        }
    }

    pub(super) fn process_event(&mut self, system: &mut S, process: ProcessId, event: S::Event) {
        let slot = &mut self.nodes[process.node.0];
        if slot.running != Some(process.epoch) {
            return;
        }
        if slot.host.is_paused() {
            return slot.postponed.push(WorldEvent::Process(process, event));
        }
        match system.handle_process_event(self, process.node, event) {
            Ok(()) => {}
            // Ignore the error: the handler has already stopped the process, which must not exit twice.
            Err(ExitReason::Error(_)) if !self.is_running(process.node) => {}
            Err(exit) => self.exit(system, process.node, exit),
        }
    }

    pub(super) fn deferred_exit(
        &mut self,
        system: &mut S,
        (process, reason, supervised): (ProcessId, StopReason, bool),
    ) {
        if self.nodes[process.node.0].running != Some(process.epoch) {
            return;
        }
        self.halt(system, process.node, reason);
        // A fault normally restarts the process when it ends, but it may have ended before this delayed exit.
        if supervised || !self.context.faults().will_restart(process.node) {
            self.schedule_restart(process.node);
        }
    }

    pub(super) fn shut_down(&mut self, system: &mut S, node: Node) {
        if self.is_running(node) {
            system.request_shutdown(self, node);
            self.context.queue.after(SHUTDOWN_GRACE, WorldEvent::ShutdownCheck(self.process(node)));
        }
    }

    pub(super) fn check_shutdown(&mut self, system: &mut S, process: ProcessId) {
        let node = process.node;
        if self.nodes[node.0].running != Some(process.epoch) {
            return;
        }
        if !system.is_shut_down(self, node) {
            return self.context.queue.after(SHUTDOWN_CHECK_INTERVAL, WorldEvent::ShutdownCheck(process));
        }
        self.halt(system, node, StopReason::Stopped);
        // Restart the node now if the fault that requested the shutdown has already ended.
        if !self.context.faults().keeps_stopped(node) {
            self.context.queue.after(Duration::ZERO, WorldEvent::Start(node));
        }
    }

    fn exit(&mut self, system: &mut S, node: Node, exit: ExitReason) {
        let (reason, supervised) = self.classify(node, exit);
        self.halt(system, node, reason);
        if supervised {
            self.schedule_restart(node);
        }
    }

    /// Returns the cause of an exit, and whether a supervisor restarts the process. Otherwise the end of
    /// the fault that crashed the process restarts it.
    fn classify(&mut self, node: Node, exit: ExitReason) -> (StopReason, bool) {
        let slot = &mut self.nodes[node.0];
        match exit {
            ExitReason::Panic(message) => (StopReason::Panicked(message), false),
            ExitReason::Refused(message) => {
                slot.retired = true;
                (StopReason::Halted(message), false)
            }
            ExitReason::Error(message) if !slot.host.disk.is_crashed() => (StopReason::Halted(message), true),
            ExitReason::Error(_) => {
                let triggered = self.probe.interruption(node).map(|power| (power, false));
                let (power, supervised) = triggered.unwrap_or_else(|| slot.host.take_crash());
                (if power { StopReason::PowerLost } else { StopReason::Killed }, supervised)
            }
        }
    }

    /// Ends the node's process, or its attempt to start.
    fn halt(&mut self, system: &mut S, node: Node, reason: StopReason) {
        if let StopReason::Panicked(message) = &reason {
            self.ending = Some(RunEnd::Panic(node, message.clone()));
        }
        let power_loss = reason == StopReason::PowerLost;
        let slot = &mut self.nodes[node.0];
        // A real crash runs no destructors, so their disk calls must have no effect.
        if matches!(reason, StopReason::Killed | StopReason::PowerLost | StopReason::Panicked(_)) {
            slot.host.disk.crash();
        }
        system.on_stopped(node);
        let epoch = slot.running.take();
        slot.postponed.clear();
        slot.host.halt(power_loss);
        self.context.trace("down", &[node.0 as u64, slot.host.epoch().0, slot.host.rng.draws()], b"");
        self.context.record_event(HistoryEvent::NodeDown(node, reason));
        for loss in slot.host.disk.take_losses() {
            self.context.record_event(HistoryEvent::DataLost(node, loss));
        }
        self.probe.reach(FaultPoint::new(PointKind::Stop, "", node));
        // A host without power sends no resets: its peers notice only the silence.
        if let Some(epoch) = epoch.filter(|_| !power_loss) {
            self.abort_streams(node, |accepted_by| accepted_by == epoch);
        }
        self.peers.mesh.process_down(&mut self.context.queue, node, power_loss);
        self.update_silence();
    }
}
