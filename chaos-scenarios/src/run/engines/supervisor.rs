//! Applies a scenario's faults to an engine's simulated nodes, and handles their exits.

use super::run_context::SharedRunContext;
use super::sim_node::{NodeExit, SimNode};
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::time::{Duration, Instant};
use sans_io_sim::fault::{FaultEffects, RestartPolicy};
use sim::history::{DownReason, EventKind};
use sim::scenario::{FaultKind, Scenario};
use sim::scenario_driver::{EngineCommand, LinkFaults};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The hosts that run the nodes' processes, and the network between them.
pub(super) trait HostControl {
    /// Starts the process of a node.
    fn start(&mut self, node: NodeId);
    /// Removes a node's process with all its tasks. `silently` models a power loss: peers see no close.
    fn tear_down(&mut self, node: NodeId, silently: bool);
    /// Pauses the process of a node, or resumes it.
    fn pause(&mut self, node: NodeId, on: bool);
    /// Sets the state of the network from one node to another.
    fn set_link_faults(&mut self, from: NodeId, to: NodeId, faults: LinkFaults);
}

/// Keeps the nodes of a scenario running, except where its faults bring them down.
#[derive(Default)]
pub(super) struct NodeSupervisor {
    sim_nodes: BTreeMap<NodeId, Rc<SimNode>>,
    links: BTreeMap<(NodeId, NodeId), LinkFaults>,
    up: BTreeSet<NodeId>,
    /// Nodes that refused to start because of the data on their disks.
    refused: BTreeSet<NodeId>,
    paused: BTreeSet<NodeId>,
    /// Nodes that a fault stops. They start again when the fault is over.
    stopped: BTreeSet<NodeId>,
    /// Nodes that are shutting down. A second request would terminate them immediately.
    stopping: BTreeSet<NodeId>,
    /// When to restart the processes that exited.
    restarts: BTreeMap<NodeId, Instant>,
    crash: Option<String>,
}

impl NodeSupervisor {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let specs = scenario.topology.nodes.iter();
        let sim_nodes: BTreeMap<_, _> =
            specs.map(|spec| (spec.node, SimNode::new(scenario, spec))).collect_btree();
        let pairs = sim_nodes.keys().flat_map(|from| sim_nodes.keys().map(|to| (*from, *to)));
        let links = pairs.filter(|(from, to)| from != to).map(|pair| (pair, LinkFaults::default()));
        NodeSupervisor { links: links.collect(), sim_nodes, ..NodeSupervisor::default() }
    }

    /// All nodes.
    pub(super) fn sim_nodes(&self) -> &BTreeMap<NodeId, Rc<SimNode>> {
        &self.sim_nodes
    }

    /// Notes that the processes of all nodes have been started.
    pub(super) fn started(&mut self) {
        self.up = self.sim_nodes.keys().copied().collect();
    }

    /// Takes the message with which the program under test crashed, if it did.
    pub(super) fn crash(&mut self) -> Option<String> {
        self.crash.take()
    }

    /// Applies the fault actions, exits and restarts that are due. Returns true when the run is over.
    pub(super) fn tick(&mut self, run_context: &SharedRunContext, hosts: &mut impl HostControl) -> bool {
        let is_over = run_context.advance();
        while let Some(command) = run_context.next_command() {
            self.apply_command(run_context, hosts, command);
        }
        for (node, sim_node) in self.sim_nodes.clone() {
            if let Some(exit) = sim_node.take_exit() {
                self.ended(run_context, hosts, node, exit);
            }
            let paused = run_context.node_faults(node).paused;
            if paused != self.paused.contains(&node) {
                if paused {
                    self.paused.insert(node)
                } else {
                    self.paused.remove(&node)
                };
                hosts.pause(node, paused);
            }
        }
        for ((from, to), known) in &mut self.links {
            let faults = run_context.link_faults(*from, *to);
            if faults != *known {
                *known = faults;
                hosts.set_link_faults(*from, *to, faults);
            }
        }
        let now = run_context.now();
        let due: Vec<NodeId> =
            self.restarts.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node).collect();
        due.into_iter().for_each(|node| self.start(hosts, node));
        is_over || self.crash.is_some()
    }

    fn apply_command(
        &mut self,
        run_context: &SharedRunContext,
        hosts: &mut impl HostControl,
        command: EngineCommand,
    ) {
        match command {
            EngineCommand::Begin(kind) => self.inject(run_context, hosts, &kind),
            EngineCommand::End(kind) => self.clear(run_context, hosts, &kind),
            // No simulated network can reset links. A flapping link alternates between blocked and open.
            EngineCommand::ResetPeers(..) => {}
            EngineCommand::Heal => {
                for node in self.sim_nodes.keys().copied().collect::<Vec<_>>() {
                    self.start(hosts, node);
                }
            }
            other => unreachable!("{other:?} is handled by the client connections"),
        }
    }

    fn inject(&mut self, run_context: &SharedRunContext, hosts: &mut impl HostControl, kind: &FaultKind) {
        let Some(sim_node) = kind.node().and_then(|node| self.sim_nodes.get(&node)).cloned() else {
            return;
        };
        let node = sim_node.spec.node;
        if let Some(FaultEffects { down, action, .. }) = kind.effects() {
            if let Some(power) = down {
                let why = if power { DownReason::PowerLost } else { DownReason::Killed };
                self.bring_down(run_context, hosts, node, why);
            }
            sim_node.host.borrow_mut().inject(action);
            sim_node.set_disk_full(run_context.is_full(node));
        } else if matches!(kind, FaultKind::Stop { .. }) && self.up.contains(&node) {
            self.stopped.insert(node);
            if self.stopping.insert(node) {
                sim_node.stop();
            }
        }
    }

    fn clear(&mut self, run_context: &SharedRunContext, hosts: &mut impl HostControl, kind: &FaultKind) {
        let Some(sim_node) = kind.node().and_then(|node| self.sim_nodes.get(&node)).cloned() else {
            return;
        };
        let node = sim_node.spec.node;
        if let Some(FaultEffects { action, back, .. }) = kind.effects() {
            sim_node.host.borrow_mut().clear(action);
            sim_node.set_disk_full(run_context.is_full(node));
            if back != RestartPolicy::Never {
                self.start(hosts, node);
            }
        } else if matches!(kind, FaultKind::Stop { .. }) {
            self.stopped.remove(&node);
            self.start(hosts, node);
        }
    }

    /// Handles a process that exited without being killed.
    fn ended(
        &mut self,
        run_context: &SharedRunContext,
        hosts: &mut impl HostControl,
        node: NodeId,
        exit: NodeExit,
    ) {
        let sim_node = self.sim_nodes[&node].clone();
        let is_crashed = sim_node.host.borrow().disk.is_crashed();
        match exit {
            NodeExit::Stopped => {
                self.bring_down(run_context, hosts, node, DownReason::Stopped);
                // The stop may have taken longer than the fault lasted.
                if !self.stopped.contains(&node) {
                    self.start(hosts, node);
                }
            }
            NodeExit::DiskFailed(_) if is_crashed => {
                let (power, _) = sim_node.host.borrow_mut().take_crash();
                let why = if power { DownReason::PowerLost } else { DownReason::Killed };
                self.bring_down(run_context, hosts, node, why);
            }
            NodeExit::DiskFailed(message) => {
                self.bring_down(run_context, hosts, node, DownReason::DiskFailed(message));
                self.restart_later(run_context, node);
            }
            NodeExit::Refused(why) => {
                self.up.remove(&node);
                self.refused.insert(node);
                hosts.tear_down(node, false);
                run_context.record(EventKind::NodeRefused { node, why });
            }
            NodeExit::Bug(message) => {
                self.crash = Some(message.clone());
                self.bring_down(run_context, hosts, node, DownReason::Panicked(message));
            }
        }
    }

    fn restart_later(&mut self, run_context: &SharedRunContext, node: NodeId) {
        let after = Duration::from_millis(self.sim_nodes[&node].spec.restart_ms);
        self.restarts.insert(node, run_context.now() + after);
    }

    fn bring_down(
        &mut self,
        run_context: &SharedRunContext,
        hosts: &mut impl HostControl,
        node: NodeId,
        why: DownReason,
    ) {
        self.restarts.remove(&node);
        self.stopping.remove(&node);
        if !self.up.remove(&node) {
            return;
        }
        let sim_node = &self.sim_nodes[&node];
        hosts.tear_down(node, why == DownReason::PowerLost);
        // Discard an exit that raced with the teardown.
        sim_node.take_exit();
        sim_node.host.borrow_mut().halt(why == DownReason::PowerLost);
        run_context.node_down(node, why);
    }

    fn start(&mut self, hosts: &mut impl HostControl, node: NodeId) {
        self.restarts.remove(&node);
        if !self.refused.contains(&node) && self.up.insert(node) {
            hosts.start(node);
            if self.paused.contains(&node) {
                hosts.pause(node, true);
            }
        }
    }
}
