//! Applies faults to hosts, links and streams.

use super::config::SimConfig;
use super::context::WorldEvent;
use super::engine::World;
use super::history::StopReason;
use super::system::{FaultPhase, System};
use crate::fault::{Fault, FaultEffects, FaultId, FaultPoint, PointKind, RestartPolicy};
use crate::host::Node;
use crate::time::Duration;

/// Panics if a fault names a node or a client that does not exist.
pub(super) fn validate(config: &SimConfig) {
    for scheduled in &config.faults {
        let (fault, nodes, clients) = (&scheduled.fault, config.nodes.len(), config.clients);
        if let Some(node) = fault.nodes().into_iter().find(|node| node.0 >= nodes) {
            panic!(
                "the fault \"{fault}\" names node {node}, but the run has only {nodes} nodes, numbered from 0"
            );
        }
        if let Fault::Client { client, .. } = fault {
            assert!(
                *client < clients,
                "the fault \"{fault}\" needs a client with streams, but the run has {clients}"
            );
        }
    }
}

impl<S: System> World<S> {
    pub(super) fn start_fault(&mut self, system: &mut S, index: usize) {
        if self.context.healing {
            return;
        }
        let id = self.context.schedule[index].id;
        if self.context.schedule[index].exclusive {
            let now = self.now();
            let earlier: Vec<_> = self.exclusive.extract_if(.., |(start, _)| *start < now).collect();
            earlier.into_iter().for_each(|(_, id)| self.end_fault(system, id));
            self.exclusive.push((now, id));
        }
        let fault = system.resolve_fault(id, self.context.schedule[index].fault.clone());
        self.context.start_fault(id, system.fault_name(id, &fault), &fault);
        if let Fault::SmallDisk { node, bytes } = fault {
            self.nodes[node.0].capacity_bytes = Some(bytes);
        }
        self.apply_active_faults(system, &fault);
        if let Some(node) = fault.node() {
            self.inject(system, node, &fault);
        }
        if let Fault::Client { client, fault } = fault {
            self.inject_into_streams(client, fault);
        }
        if let Some((a, b)) = fault.resets() {
            self.peers.mesh.reset(&mut self.context.queue, a, b);
        }
        self.reach_fault_point(PointKind::FaultStart, &fault);
        system.on_fault(self, id, FaultPhase::Started);
    }

    pub(super) fn end_fault(&mut self, system: &mut S, id: FaultId) {
        let Some(fault) = self.context.end_fault(id) else { return };
        self.apply_active_faults(system, &fault);
        if let Some(node) = fault.node() {
            self.clear(system, node, id, &fault);
        }
        self.reach_fault_point(PointKind::FaultEnd, &fault);
        system.on_fault(self, id, FaultPhase::Ended);
    }

    pub(super) fn step_fault(&mut self, system: &mut S, id: FaultId) {
        let Some(is_cut) = self.context.step_fault(id) else { return };
        let reset = self.context.faults().get(id).and_then(Fault::resets).filter(|_| is_cut);
        if let Some((a, b)) = reset {
            self.peers.mesh.reset(&mut self.context.queue, a, b);
        }
        self.apply_link_faults();
        if is_cut {
            system.on_fault(self, id, FaultPhase::Recurred);
        }
    }

    /// Ends all faults, starts the nodes that are down, and resets black-holed connections.
    pub(super) fn heal(&mut self, system: &mut S) {
        self.context.healing = true;
        self.probe.disable();
        for id in self.context.faults().ids() {
            self.end_fault(system, id);
        }
        self.context.record_heal();
        self.nodes.iter_mut().for_each(|slot| slot.absent = false);
        self.start_all();
        self.reset_dead_streams();
        self.peers.mesh.heal(&mut self.context.queue);
        system.on_healed(self);
    }

    fn inject(&mut self, system: &mut S, node: Node, fault: &Fault) {
        let FaultEffects { down, action, back: restart } = fault.effects();
        if let Some(power) = down {
            self.stop_node(system, node, if power { StopReason::PowerLost } else { StopReason::Killed });
        }
        self.nodes[node.0].host.inject(action);
        if restart == RestartPolicy::BySupervisor {
            self.schedule_restart(node);
        }
        match fault {
            Fault::Stop(_) | Fault::Upgrade { graceful: true, .. } => self.shut_down(system, node),
            Fault::Join(_) => {
                self.nodes[node.0].absent = false;
                self.context.queue.after(Duration::ZERO, WorldEvent::Start(node));
            }
            _ => {}
        }
    }

    fn clear(&mut self, system: &mut S, node: Node, id: FaultId, fault: &Fault) {
        let FaultEffects { action, back: restart, .. } = fault.effects();
        self.nodes[node.0].host.clear(action);
        if let Fault::Upgrade { graceful, .. } = *fault {
            self.nodes[node.0].upgrades.remove(&id);
            // The node may still run its old version: it is still shutting down, or another fault restarted
            // it.
            match self.version(node) < self.installed_version(node) {
                true if graceful => self.shut_down(system, node),
                true => self.stop_node(system, node, StopReason::Killed),
                false => {}
            }
        }
        if restart != RestartPolicy::Never {
            self.context.queue.after(Duration::ZERO, WorldEvent::Start(node));
        }
    }

    /// Applies the combined effect of all active faults to the target of `fault`.
    fn apply_active_faults(&mut self, system: &mut S, fault: &Fault) {
        match (fault, fault.node()) {
            (Fault::Custom(_), _) => {}
            (Fault::Client { client, .. }, _) => self.apply_path_faults(*client),
            (_, Some(node)) => self.apply_node_faults(system, node),
            (_, None) => self.apply_link_faults(),
        }
    }

    fn apply_node_faults(&mut self, system: &mut S, node: Node) {
        let (now, faults) = (self.now(), self.context.faults().node_faults(node));
        let before = self.nodes[node.0].host.set_faults(now, faults);
        if before.ppm != faults.ppm && self.is_running(node) {
            system.on_clock_change(self, node);
        }
        let slot = &mut self.nodes[node.0];
        if before.paused && !faults.paused {
            slot.postponed.drain(..).for_each(|event| self.context.queue.schedule(now, event));
        }
        let full = self.context.faults().is_full(node).then(|| slot.host.disk.used_bytes());
        slot.host.disk.set_capacity(full.or(slot.capacity_bytes));
        self.update_silence();
    }

    fn reach_fault_point(&self, kind: PointKind, fault: &Fault) {
        if self.probe.is_enabled() {
            let nodes = fault.nodes();
            if let Some(node) = nodes.first() {
                self.probe.reach(FaultPoint {
                    peer: nodes.get(1).copied(),
                    ..FaultPoint::new(kind, fault.name(), *node)
                });
            }
        }
    }
}
