//! Carries the connections of MQTT bridges between sites (separate clusters or standalone brokers).

use super::BrokerSystem;
use crate::context::CoreTime as _;
use crate::world_config::engine_node;
use broker_core::internal::base::password::Password;
use broker_core::internal::bridge::{self, BridgeState, SocketCommand, SocketEvent, SocketId};
use sans_io_sim::Node;
use sans_io_sim::world::{ClientEvent, StreamId, World};
use std::collections::BTreeMap;

/// The open bridge sockets of running processes. When a process stops, the remote broker's end stays open, as
/// after a power loss, and data in transit still arrives.
pub(super) type BridgeSockets = BTreeMap<StreamId, (Node, SocketId)>;

impl BrokerSystem<'_> {
    /// The index of the site (bridged cluster or standalone broker) that `node` belongs to. 0 without
    /// bridges.
    pub(super) fn site(&self, node: Node) -> usize {
        self.sites.as_ref().map_or(0, |sites| sites.of(self.id(node)))
    }

    pub(super) fn execute_bridge_commands(&mut self, world: &mut World<Self>, node: Node) {
        if self.sites.is_none() {
            return;
        }
        let Some(port) = self.processes[node.0].as_mut().and_then(|process| process.bridge_port()) else {
            return;
        };
        for (socket, command) in port.take_commands() {
            let stream =
                self.sockets.iter().find(|(_, owner)| **owner == (node, socket)).map(|(stream, _)| *stream);
            match (command, stream) {
                (SocketCommand::Dial { bridge, address }, _) => {
                    let sites = self.sites.as_ref().expect("only sites have bridges");
                    let bridge =
                        sites.bridges_of(self.site(node)).nth(bridge).expect("the bridge is configured");
                    let target = engine_node(self.scenario, sites.nodes[bridge.to][address].node);
                    self.clients.on_bridge_dialled(world.context.core_now());
                    self.sockets.insert(world.connect(bridge.client.index(), target), (node, socket));
                    let password = Password::new(bridge.client.to_string());
                    self.push_socket_event(world, (node, socket), SocketEvent::Connected(Some(password)));
                }
                (SocketCommand::Send(bytes), Some(stream)) => {
                    world.context.trace("bridge send", &[node.0 as u64, stream.0 as u64], &bytes);
                    self.count_bridge_io(node, &bytes);
                    self.push_socket_event(world, (node, socket), SocketEvent::Sent(bytes.len()));
                    world.client_write(stream, bytes);
                }
                (SocketCommand::Close, Some(stream)) => {
                    self.sockets.remove(&stream);
                    world.client_close(stream, false);
                }
                // The dialling end of a simulated stream has no flow control.
                (SocketCommand::SetReading(_), _) | (_, None) => {}
            }
        }
    }

    pub(super) fn on_bridge_stream_event(
        &mut self,
        world: &mut World<Self>,
        stream: StreamId,
        event: ClientEvent,
    ) {
        let Some(owner) = self.sockets.get(&stream).copied() else { return };
        let event = match event {
            ClientEvent::Data(bytes) => {
                self.count_bridge_io(owner.0, &bytes);
                SocketEvent::Received(bytes)
            }
            _ => SocketEvent::Closed("the connection was closed".to_owned()),
        };
        self.push_socket_event(world, owner, event);
    }

    /// Whether each bridge runs on exactly one node, is connected, and has no queued or dead-letter message.
    pub(super) fn are_bridges_settled(&self) -> bool {
        let Some(sites) = &self.sites else { return true };
        (0..sites.nodes.len()).all(|site| {
            let running = super::running_nodes(self.scenario, &self.processes, Some(sites), site);
            let statuses: Vec<_> = running.iter().flat_map(|node| bridge::statuses(node.broker)).collect();
            let active =
                statuses.iter().map(|status| status.state).filter(|state| *state != BridgeState::Standby);
            active.eq(sites.bridges_of(site).map(|_| BridgeState::Connected))
                && statuses.iter().all(|status| status.queued_messages + status.dead_letters == 0)
        })
    }

    fn count_bridge_io(&mut self, node: Node, bytes: &[u8]) {
        if let Some(cpu) = self.processes[node.0].as_mut().and_then(|process| process.cpu.as_mut()) {
            cpu.count_bridge_io(bytes);
        }
    }

    fn push_socket_event(
        &mut self,
        world: &mut World<Self>,
        (node, socket): (Node, SocketId),
        event: SocketEvent,
    ) {
        self.with_process(world, node, |process, cx| {
            process.bridge_port().expect("the socket came from this port").push(socket, event);
            process.schedule_turn(cx);
        });
    }
}
