//! Reports a run's events to the nemesis as fault injection points, and schedules its faults and steps.

use super::BrokerSystem;
use crate::context::{BrokerTimeScheduler, ClientEvent, SimEvent};
use crate::history::ClientIndex;
use crate::nemesis::{FaultPoint, InjectionSite, frame_kind, packet_kind};
use crate::node::Process;
use crate::scenario::{Fault, Trigger};
use crate::time;
use crate::world_config::{engine_fault, engine_node};
use broker_core::ids::{ConnId, NodeId};
use broker_core::{Input, Output};
use sans_io_sim::Node;
use sans_io_sim::world::World;

/// The client or peer node that an input comes from, or that an output goes to.
#[derive(Clone, Copy)]
enum RemoteEndpoint {
    None,
    Peer(NodeId),
    Client(ConnId),
}

impl BrokerSystem<'_> {
    pub(super) fn observe_start(&mut self, world: &mut World<Self>, node: Node) {
        let Some(nemesis) = &mut self.nemesis else { return };
        let restarted = nemesis.on_started(node);
        for site in self.hooks.take_latest().into_iter().map(InjectionSite::Marker).chain(restarted) {
            self.reach(world, node, site, RemoteEndpoint::None);
        }
    }

    pub(super) fn observe_stop(&mut self, node: Node) {
        if let Some(nemesis) = &mut self.nemesis {
            nemesis.on_disk_state(node, false);
        }
    }

    pub(super) fn observe_accept(&mut self, conn: ConnId, client: ClientIndex) {
        if let Some(nemesis) = &mut self.nemesis {
            nemesis.clients.insert(conn, client);
        }
    }

    pub(super) fn observe_input(&mut self, world: &mut World<Self>, node: Node, input: &Input) {
        if self.nemesis.is_none() {
            return;
        }
        let (site, remote) = match input {
            Input::PeerFrame { peer, frame } => {
                (InjectionSite::FrameReceived(frame_kind(frame)), RemoteEndpoint::Peer(*peer))
            }
            Input::PeerUp { peer } => (InjectionSite::LinkUp, RemoteEndpoint::Peer(*peer)),
            Input::PeerDown { peer } => (InjectionSite::LinkDown, RemoteEndpoint::Peer(*peer)),
            Input::ClientBytes { conn, bytes } => {
                (InjectionSite::PacketReceived(packet_kind(bytes)), RemoteEndpoint::Client(*conn))
            }
            Input::ClientClosed { conn } => (InjectionSite::ConnectionClosed, RemoteEndpoint::Client(*conn)),
            _ => return,
        };
        self.reach(world, node, site, remote);
    }

    /// Reports to the nemesis the coverage markers, disk writes and outputs that a process produced for one
    /// event.
    pub(super) fn observe_step(&mut self, world: &mut World<Self>, node: Node, outputs: &[Output]) {
        let Some(nemesis) = &mut self.nemesis else { return };
        let is_unsynced = self.processes[node.0].as_deref().is_some_and(Process::has_unsynced_writes);
        let disk = nemesis.on_disk_state(node, is_unsynced);
        // A fault at a coverage marker usually targets the first peer to which the node sends a frame in this
        // step.
        let peer = outputs.iter().find_map(|output| match output {
            Output::SendPeer { peer, .. } => Some(RemoteEndpoint::Peer(*peer)),
            _ => None,
        });
        for site in self.hooks.take_latest().into_iter().map(InjectionSite::Marker).chain(disk) {
            self.reach(world, node, site, peer.unwrap_or(RemoteEndpoint::None));
        }
        for output in outputs {
            let (site, remote) = match output {
                Output::SendPeer { peer, frame } => {
                    (InjectionSite::FrameSent(frame_kind(frame)), RemoteEndpoint::Peer(*peer))
                }
                Output::SendClient { conn, bytes } => {
                    (InjectionSite::PacketSent(packet_kind(bytes)), RemoteEndpoint::Client(*conn))
                }
                _ => continue,
            };
            self.reach(world, node, site, remote);
        }
    }

    fn reach(&mut self, world: &mut World<Self>, node: Node, site: InjectionSite, remote: RemoteEndpoint) {
        let mut point = FaultPoint::new(site, node);
        let Some(nemesis) = &mut self.nemesis else { return };
        match remote {
            RemoteEndpoint::None => {}
            RemoteEndpoint::Peer(peer) => point.peer = Some(engine_node(self.scenario, peer)),
            RemoteEndpoint::Client(conn) => point.client = nemesis.clients.get(&conn).copied(),
        }
        for Fault { id, from, until, kind } in
            nemesis.at_point(self.scenario, world.context.core_now(), point)
        {
            let (duration, fault) = (until.saturating_since(*from), engine_fault(self.scenario, kind));
            world.context.add_fault(*id, time::to_engine(*from), duration, fault);
        }
        let InjectionSite::Marker(marker) = site else { return };
        for step in nemesis.at_marker(world.context.core_now(), marker, world.context.history()) {
            let Trigger::At(at) = step.when else { unreachable!("the nemesis adds only timed steps") };
            world.context.schedule_at(at, SimEvent::Client(ClientEvent::Step(step.id)));
        }
    }
}
