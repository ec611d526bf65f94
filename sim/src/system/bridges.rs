//! Carries the connections of MQTT bridges between sites (separate clusters or standalone brokers).

mod operator;

use super::BrokerSystem;
use crate::context::BrokerTimeScheduler as _;
use crate::history::ClientIndex;
use crate::world_config::engine_node;
use broker_core::internal::base::password::Password;
use broker_core::internal::bridge::{self, BridgeHandle, BridgeState, SocketCommand, SocketEvent, SocketId};
use sans_io_sim::Node;
use sans_io_sim::world::{ClientEvent, StreamId, World};
use std::collections::BTreeMap;

/// The state that the bridges' driver and operator keep outside the cores.
#[derive(Default)]
pub(super) struct BridgeDriver {
    /// The open sockets of running processes. When a process stops, the remote broker's end stays open, as
    /// after a power loss, and data in transit still arrives.
    pub(super) sockets: BTreeMap<StreamId, (Node, SocketId)>,
    operator: operator::BridgeOperator,
}

impl BridgeDriver {
    pub(super) fn on_stopped(&mut self, node: Node) {
        self.sockets.retain(|_, (owner, _)| *owner != node);
        self.operator.on_stopped(node);
    }
}

impl BrokerSystem<'_> {
    /// The index of the site (bridged cluster or standalone broker) that `node` belongs to. 0 without
    /// bridges.
    pub(super) fn site(&self, node: Node) -> usize {
        self.sites.as_ref().map_or(0, |sites| sites.of(self.id(node)))
    }

    /// The number of nodes at the first site, which the operator administers and backs up.
    pub(super) fn first_site_len(&self) -> usize {
        self.sites.as_ref().map_or(self.processes.len(), |sites| sites.nodes[0].len())
    }

    fn bridge_port(&mut self, node: Node) -> Option<BridgeHandle<'_>> {
        BridgeHandle::of(self.processes[node.0].as_mut()?.broker_mut())
    }

    pub(super) fn execute_bridge_commands(&mut self, world: &mut World<Self>, node: Node) {
        if self.sites.is_none() {
            return;
        }
        self.operate_bridges(world, node);
        let Some(port) = self.bridge_port(node) else { return };
        for (socket, command) in port.take_commands() {
            let stream = self
                .bridges
                .sockets
                .iter()
                .find(|(_, owner)| **owner == (node, socket))
                .map(|(stream, _)| *stream);
            match (command, stream) {
                (SocketCommand::Dial { bridge: key, address }, _) => {
                    let sites = self.sites.as_ref().expect("only sites have bridges");
                    let bridges: Vec<_> = sites.bridges_of(self.site(node)).collect();
                    let bridge = bridges[key % bridges.len()];
                    let target = engine_node(self.scenario, sites.nodes[bridge.to][address].node);
                    self.clients.on_bridge_dialled(world.context.core_now());
                    let crossing = self.paths.crossing(node, target);
                    let stream = self.paths.connect(world, bridge.client, target, crossing);
                    self.bridges.sockets.insert(stream, (node, socket));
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
                    self.bridges.sockets.remove(&stream);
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
        let Some(owner) = self.bridges.sockets.get(&stream).copied() else { return };
        let event = match event {
            ClientEvent::Data(bytes) => {
                self.count_bridge_io(owner.0, &bytes);
                SocketEvent::Received(bytes)
            }
            _ => SocketEvent::Closed("the connection was closed".to_owned()),
        };
        self.push_socket_event(world, owner, event);
    }

    /// Whether each bridge runs on exactly one node, is connected, and has no queued message. Only a shard's
    /// leader reports its queues and retained messages, so each shard must have one.
    pub(super) fn are_bridges_settled(&self) -> bool {
        let Some(sites) = &self.sites else { return true };
        (0..sites.nodes.len()).all(|site| {
            let running = super::running_nodes(self.scenario, &self.processes, Some(sites), site);
            let statuses: Vec<_> = running.iter().flat_map(|node| bridge::statuses(node.broker)).collect();
            let active =
                statuses.iter().map(|status| status.state).filter(|state| *state != BridgeState::Standby);
            let browsers = running.iter().filter_map(|node| operator::browse(node.broker));
            let led: usize = browsers.map(|browser| browser.led_shards().count()).sum();
            led == if sites.nodes[site].len() > 1 { self.scenario.shards() } else { 1 }
                && active.eq(sites.bridges_of(site).map(|_| BridgeState::Connected))
                && statuses.iter().all(|status| status.queued_messages == 0)
        })
    }

    /// The client that stands for the bridges, unless they are settled.
    pub(super) fn unsettled_bridge(&self) -> Option<ClientIndex> {
        self.sites.as_ref().filter(|_| !self.are_bridges_settled()).map(|sites| sites.bridges[0].client)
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
            BridgeHandle::of(process.broker_mut())
                .expect("the socket came from this port")
                .push(socket, event);
            process.schedule_turn(cx);
        });
    }
}
