//! Applies a scenario's faults to the simulated nodes of an engine, and handles processes that end
//! by themselves.

use super::machine::{Fate, Machine};
use super::stage::SharedStage;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sans_io_sim::fault::{Effects, Restart};
use sim::conductor::{Cue, PeerWeather};
use sim::history::{NodeDown, What};
use sim::scenario::{FaultKind, Scenario};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The hosts that run the nodes' processes, and the network between them.
pub(super) trait Hosts {
    /// Starts the process of a node.
    fn start(&mut self, node: NodeId);
    /// Removes the process of a node with all its tasks. If `silently`, the machine has lost its
    /// power, so nobody is told.
    fn tear_down(&mut self, node: NodeId, silently: bool);
    /// Pauses the process of a node, or resumes it.
    fn pause(&mut self, node: NodeId, on: bool);
    /// Sets the state of the network from one node to another.
    fn set_road(&mut self, from: NodeId, to: NodeId, weather: PeerWeather);
}

/// Keeps the nodes of a scenario running, except where its faults bring them down.
pub(super) struct Supervisor {
    machines: BTreeMap<NodeId, Rc<Machine>>,
    roads: BTreeMap<(NodeId, NodeId), PeerWeather>,
    up: BTreeSet<NodeId>,
    /// Nodes that refused their disks.
    refused: BTreeSet<NodeId>,
    paused: BTreeSet<NodeId>,
    /// Nodes that a fault stops. They start again when the fault is over.
    stopped: BTreeSet<NodeId>,
    /// Nodes that were told to stop and are still running. A second request would end them at once.
    stopping: BTreeSet<NodeId>,
    /// When to restart the processes that ended by themselves.
    restarts: BTreeMap<NodeId, Instant>,
    crash: Option<String>,
}

impl Supervisor {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let specs = scenario.topology.nodes.iter();
        let machines: BTreeMap<_, _> = specs.map(|spec| (spec.node, Machine::new(scenario, spec))).collect();
        let pairs = machines.keys().flat_map(|from| machines.keys().map(|to| (*from, *to)));
        let roads = pairs.filter(|(from, to)| from != to).map(|pair| (pair, PeerWeather::default()));
        Supervisor {
            roads: roads.collect(),
            machines,
            up: BTreeSet::new(),
            refused: BTreeSet::new(),
            paused: BTreeSet::new(),
            stopped: BTreeSet::new(),
            stopping: BTreeSet::new(),
            restarts: BTreeMap::new(),
            crash: None,
        }
    }

    /// The machines of all nodes.
    pub(super) fn machines(&self) -> &BTreeMap<NodeId, Rc<Machine>> {
        &self.machines
    }

    /// Notes that the processes of all nodes have been started.
    pub(super) fn started(&mut self) {
        self.up = self.machines.keys().copied().collect();
    }

    /// Takes the message with which the program under test crashed, if it did.
    pub(super) fn crash(&mut self) -> Option<String> {
        self.crash.take()
    }

    /// Does everything that is due. Returns true when the run is over.
    pub(super) fn tend(&mut self, stage: &SharedStage, hosts: &mut impl Hosts) -> bool {
        let is_over = stage.advance();
        while let Some(cue) = stage.order() {
            self.follow(stage, hosts, cue);
        }
        for (node, machine) in self.machines.clone() {
            if let Some(fate) = machine.take_fate() {
                self.ended(stage, hosts, node, fate);
            }
            let paused = stage.ground(node).paused;
            if paused != self.paused.contains(&node) {
                if paused {
                    self.paused.insert(node)
                } else {
                    self.paused.remove(&node)
                };
                hosts.pause(node, paused);
            }
        }
        for ((from, to), known) in &mut self.roads {
            let weather = stage.peer_weather(*from, *to);
            if weather != *known {
                *known = weather;
                hosts.set_road(*from, *to, weather);
            }
        }
        let now = stage.now();
        let due: Vec<NodeId> =
            self.restarts.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node).collect();
        due.into_iter().for_each(|node| self.start(hosts, node));
        is_over || self.crash.is_some()
    }

    fn follow(&mut self, stage: &SharedStage, hosts: &mut impl Hosts, cue: Cue) {
        match cue {
            Cue::Begin(kind) => self.strike(stage, hosts, &kind),
            Cue::End(kind) => self.relieve(stage, hosts, &kind),
            // No simulated network can reset links. A flapping link alternates between cut and
            // free.
            Cue::ResetPeers(..) => {}
            Cue::Heal => {
                for node in self.machines.keys().copied().collect::<Vec<_>>() {
                    self.start(hosts, node);
                }
            }
            other => unreachable!("{other:?} is the clients' business"),
        }
    }

    fn strike(&mut self, stage: &SharedStage, hosts: &mut impl Hosts, kind: &FaultKind) {
        let Some(machine) = kind.node().and_then(|node| self.machines.get(&node)).cloned() else {
            return;
        };
        let node = machine.spec.node;
        if let Some(Effects { down, blow, .. }) = kind.effects() {
            if let Some(power) = down {
                let why = if power { NodeDown::PowerLost } else { NodeDown::Killed };
                self.bring_down(stage, hosts, node, why);
            }
            machine.host.borrow_mut().inject(blow);
            machine.note_room(stage.is_full(node));
        } else if matches!(kind, FaultKind::Stop { .. }) && self.up.contains(&node) {
            self.stopped.insert(node);
            if self.stopping.insert(node) {
                machine.stop();
            }
        }
    }

    fn relieve(&mut self, stage: &SharedStage, hosts: &mut impl Hosts, kind: &FaultKind) {
        let Some(machine) = kind.node().and_then(|node| self.machines.get(&node)).cloned() else {
            return;
        };
        let node = machine.spec.node;
        if let Some(Effects { blow, back, .. }) = kind.effects() {
            machine.host.borrow_mut().clear(blow);
            machine.note_room(stage.is_full(node));
            if back != Restart::Never {
                self.start(hosts, node);
            }
        } else if matches!(kind, FaultKind::Stop { .. }) {
            self.stopped.remove(&node);
            self.start(hosts, node);
        }
    }

    /// Handles a process that ended by itself.
    fn ended(&mut self, stage: &SharedStage, hosts: &mut impl Hosts, node: NodeId, fate: Fate) {
        let machine = self.machines[&node].clone();
        let is_crashed = machine.host.borrow().disk.is_crashed();
        match fate {
            Fate::Stopped => {
                self.bring_down(stage, hosts, node, NodeDown::Stopped);
                // The stop may have taken longer than the fault lasted.
                if !self.stopped.contains(&node) {
                    self.start(hosts, node);
                }
            }
            Fate::DiskFailed(_) if is_crashed => {
                let (power, _) = machine.host.borrow_mut().take_crash();
                let why = if power { NodeDown::PowerLost } else { NodeDown::Killed };
                self.bring_down(stage, hosts, node, why);
            }
            Fate::DiskFailed(words) => {
                self.bring_down(stage, hosts, node, NodeDown::DiskFailed(words));
                self.restart_later(stage, node);
            }
            Fate::Refused(why) => {
                self.up.remove(&node);
                self.refused.insert(node);
                hosts.tear_down(node, false);
                stage.record(What::NodeRefused { node, why });
            }
            Fate::Bug(words) => {
                self.crash = Some(words.clone());
                self.bring_down(stage, hosts, node, NodeDown::Panicked(words));
            }
        }
    }

    fn restart_later(&mut self, stage: &SharedStage, node: NodeId) {
        let after = Duration::from_millis(self.machines[&node].spec.restart_ms);
        self.restarts.insert(node, stage.now() + after);
    }

    fn bring_down(&mut self, stage: &SharedStage, hosts: &mut impl Hosts, node: NodeId, why: NodeDown) {
        self.restarts.remove(&node);
        self.stopping.remove(&node);
        if !self.up.remove(&node) {
            return;
        }
        let machine = &self.machines[&node];
        hosts.tear_down(node, why == NodeDown::PowerLost);
        // Discard an end that the process reported in its last moment: it came too late.
        machine.take_fate();
        machine.host.borrow_mut().halt(why == NodeDown::PowerLost);
        stage.node_down(node, why);
    }

    fn start(&mut self, hosts: &mut impl Hosts, node: NodeId) {
        self.restarts.remove(&node);
        if !self.refused.contains(&node) && self.up.insert(node) {
            hosts.start(node);
            if self.paused.contains(&node) {
                hosts.pause(node, true);
            }
        }
    }
}
