//! What happens when faults begin and end.

use super::World;
use crate::history::{FaultId, NodeDown};
use crate::link::Link;
use crate::scenario::FaultKind;
use crate::stage::{Happening, Life, NodeIx};
use broker_core::Input;
use broker_core::time::Duration;
use sans_io_sim::fault::{Back, Effects, Fault};

/// How often to check whether a node that was told to stop has stopped.
const STOP_CHECK: Duration = Duration::from_millis(20);

impl World<'_> {
    pub(super) fn fault_start(&mut self, id: FaultId) {
        let begun = (!self.healed).then(|| self.active.begin(&mut self.stage, self.scenario, id));
        let Some(kind) = begun.flatten() else { return };
        self.apply(&kind);
        match self.active.machine_fault(id).cloned() {
            Some(fault) => self.strike_machines(&fault),
            None => self.strike(&kind),
        }
    }

    pub(super) fn fault_end(&mut self, id: FaultId) {
        let fault = self.active.machine_fault(id).cloned();
        let Some(kind) = self.active.end(&mut self.stage, id) else {
            return;
        };
        self.apply(&kind);
        match fault {
            Some(fault) => self.relieve_machines(&fault),
            None => self.relieve(&kind),
        }
    }

    /// Checks whether a node that was told to stop has stopped.
    pub(super) fn stop_check(&mut self, ix: NodeIx, life: Life) {
        if self.nodes[ix.0].life() != Some(life) {
            return;
        }
        if self.nodes[ix.0].is_idle() {
            self.node_down(ix, NodeDown::Stopped);
            // The stop may have taken longer than the fault.
            if !self.active.keeps_stopped(self.nodes[ix.0].spec.node) {
                self.stage.schedule(self.stage.now(), Happening::Start(ix));
            }
        } else {
            self.stage.after(STOP_CHECK, Happening::StopCheck(ix, life));
        }
    }

    /// Applies the lasting effects of all active faults to the nodes or the client that `kind`
    /// concerns.
    fn apply(&mut self, kind: &FaultKind) {
        if let Some(node) = kind.node() {
            let ix = self.node_ix(node);
            let ground = self.active.ground(node);
            self.nodes[ix.0].set_ground(&mut self.stage, ground);
            let disk = &self.nodes[ix.0].host.disk;
            disk.set_capacity(
                self.active.is_full(node).then(|| disk.used_bytes()).or(self.active.capacity(node)),
            );
            self.listen();
        }
        if kind.is_between_nodes() {
            self.peer_weather_changes();
        }
        if let Some(number) = kind.client() {
            self.roads[number.index()].weather = self.active.weather(number);
            let mood = self.active.mood(number);
            self.crowd.set_mood(number, mood);
            for link in self.links.values_mut().filter(|link| link.client == number) {
                link.look_again(&mut self.stage);
            }
            self.crowd.plan_timer(&mut self.stage, number);
        }
    }

    /// A fault of nodes or of the network between them begins.
    fn strike_machines(&mut self, fault: &Fault) {
        if let Some(ix) = fault.node() {
            let Effects { down, blow, back } = fault.effects();
            if let Some(power) = down {
                self.bring_down(ix, if power { NodeDown::PowerLost } else { NodeDown::Killed });
            }
            self.nodes[ix.0].host.strike(blow);
            if back == Back::BySupervisor {
                let restart = Duration::from_millis(self.nodes[ix.0].spec.restart_ms);
                self.stage.after(restart, Happening::Start(ix));
            }
        }
        if let Some((a, b)) = fault.resets() {
            self.peer_reset(a, b);
        }
    }

    /// A fault of nodes or of the network between them ends.
    fn relieve_machines(&mut self, fault: &Fault) {
        if let Some(ix) = fault.node() {
            let Effects { blow, back, .. } = fault.effects();
            self.nodes[ix.0].host.relieve(blow);
            if back != Back::Never {
                self.stage.schedule(self.stage.now(), Happening::Start(ix));
            }
        }
    }

    /// A fault that only a broker has begins.
    fn strike(&mut self, kind: &FaultKind) {
        match kind {
            FaultKind::Stop { node } => self.tell_to_stop(self.node_ix(*node)),
            FaultKind::Upgrade { node, orderly } | FaultKind::UpgradeFrom { node, orderly, .. } => {
                self.end_old_program(self.node_ix(*node), *orderly);
            }
            FaultKind::Join { .. }
            | FaultKind::Leave { .. }
            | FaultKind::Drain { .. }
            | FaultKind::SetReplicas { .. }
            | FaultKind::PermanentFailure { .. }
            | FaultKind::Replace { .. } => self.members_begin(kind),
            FaultKind::Reset { client } => {
                let road = &mut self.roads[client.index()];
                let links = self.links.values_mut().filter(|link| link.client == *client);
                links.for_each(|link| link.reset(&mut self.stage, road));
            }
            FaultKind::HalfOpen { client } => {
                self.links.values_mut().filter(|link| link.client == *client).for_each(Link::forget);
            }
            FaultKind::ClientCrash { client } => self.with_client(*client, |client, desk| client.crash(desk)),
            // These only last: `Active` tells what they do.
            FaultKind::Latency { .. }
            | FaultKind::PacketLoss { .. }
            | FaultKind::Stall { .. }
            | FaultKind::SlowReader { .. }
            | FaultKind::Fragment { .. }
            | FaultKind::ClientStall { .. }
            | FaultKind::LateAck { .. }
            | FaultKind::NoAck { .. }
            | FaultKind::SmallDisk { .. }
            | FaultKind::Stranger { .. } => {}
            machines => unreachable!("{machines:?} is a fault of nodes"),
        }
    }

    /// A fault that only a broker has ends.
    fn relieve(&mut self, kind: &FaultKind) {
        self.members_end(kind);
        if let FaultKind::Stop { node }
        | FaultKind::Upgrade { node, .. }
        | FaultKind::UpgradeFrom { node, .. } = kind
        {
            let ix = self.node_ix(*node);
            // Something may have started the old program again, or it may not have stopped yet.
            if let FaultKind::Upgrade { orderly, .. } | FaultKind::UpgradeFrom { orderly, .. } = kind
                && self.nodes[ix.0].program().is_some_and(|program| program < self.active.program(*node))
            {
                self.end_old_program(ix, *orderly);
            }
            self.stage.schedule(self.stage.now(), Happening::Start(ix));
        }
        if let Some(client) = kind.client().filter(|client| !self.active.keeps_down(*client)) {
            self.with_client(client, |client, desk| client.restart(desk));
        }
    }

    fn end_old_program(&mut self, ix: NodeIx, orderly: bool) {
        if orderly { self.tell_to_stop(ix) } else { self.bring_down(ix, NodeDown::Killed) }
    }

    /// Tells a running process to stop. Once the process has stopped, it is started again unless a
    /// fault keeps it down.
    fn tell_to_stop(&mut self, ix: NodeIx) {
        if let Some(life) = self.nodes[ix.0].life() {
            self.nodes[ix.0].input(&mut self.stage, Input::Shutdown);
            self.stage.after(5 * STOP_CHECK, Happening::StopCheck(ix, life));
        }
    }

    pub(super) fn bring_down(&mut self, ix: NodeIx, why: NodeDown) {
        if self.nodes[ix.0].life().is_some() {
            self.node_down(ix, why);
        }
    }
}
