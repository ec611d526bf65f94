//! What happens on the links between nodes.

use super::World;
use crate::history::{FaultId, What};
use crate::scenario::{Architecture, Scenario};
use crate::stage::NodeIx;
use broker_core::Input;
use broker_core::ids::NodeId;
use bytes::Bytes;
use sans_io_sim::parts::link::{LinkEvent, Net, Tell, Told};

/// The links between a scenario's nodes. There are none if each node runs alone.
pub(super) fn net(scenario: &Scenario) -> Net<Bytes> {
    let alone = scenario.architecture == Architecture::Centralized;
    let nodes = if alone { 0 } else { scenario.topology.nodes.len() };
    Net::new(scenario.seed, nodes, scenario.topology.peers)
}

impl World<'_> {
    /// A node sends a frame to another.
    pub(super) fn peer_sends(&mut self, ix: NodeIx, peer: NodeId, frame: Bytes) {
        self.stage.note("send frame", &[ix.0 as u64, peer.0.into()], &frame);
        self.stage.frames.0 += 1;
        self.stage.frames.1 += frame.len() as u64;
        let peer = self.node_ix(peer);
        self.net.send(&mut self.stage.agenda, ix, peer, frame);
    }

    /// Something happens to a link.
    pub(super) fn peer_happens(&mut self, event: LinkEvent) {
        let nodes = &self.nodes;
        let told = self.net.happen(&mut self.stage.agenda, event, |ix| nodes[ix.0].presence());
        if let Some(told) = told {
            self.tell(told);
        }
    }

    /// Updates what the ends of all links can hear.
    pub(super) fn listen(&mut self) {
        let nodes = &self.nodes;
        self.net.listen(&mut self.stage.agenda, |ix| nodes[ix.0].presence());
    }

    /// The state of the network between nodes changes. The new state follows from the active
    /// faults.
    pub(super) fn peer_weather_changes(&mut self) {
        let active = &self.active;
        self.net.set_weather(&mut self.stage.agenda, |from, to| active.weather_between(from, to));
        self.listen();
    }

    /// The link between two nodes is reset.
    pub(super) fn peer_reset(&mut self, a: NodeIx, b: NodeIx) {
        self.net.reset(&mut self.stage.agenda, a, b);
    }

    /// A flapping link is cut or restored.
    pub(super) fn flap(&mut self, id: FaultId) {
        let resets = self.active.machine_fault(id).and_then(|fault| fault.resets());
        let Some(cut) = self.active.flap(&mut self.stage, id) else { return };
        if let Some((a, b)) = resets.filter(|_| cut) {
            self.peer_reset(a, b);
        }
        self.peer_weather_changes();
    }

    fn tell(&mut self, told: Told<Bytes>) {
        let Told { node: ix, peer, tells } = told;
        let [node, peer] = [ix, peer].map(|ix| self.nodes[ix.0].spec.node);
        let mut changed = false;
        for one in tells {
            let input = match one {
                Tell::Up => {
                    self.stage.record(What::PeerUp { node, peer });
                    Input::PeerUp { peer }
                }
                Tell::Down => {
                    self.stage.record(What::PeerDown { node, peer });
                    Input::PeerDown { peer }
                }
                Tell::Frame(frame) => Input::PeerFrame { peer, frame },
            };
            changed |= !matches!(input, Input::PeerFrame { .. });
            self.nodes[ix.0].input(&mut self.stage, input);
        }
        if changed {
            self.listen();
        }
    }
}
