//! Carries the MQTT clients' connections over the simulation engine's byte streams.

use super::BrokerSystem;
use super::sockets::SocketRecorder;
use crate::clients::Transport;
use crate::context::{BrokerTimeScheduler, SimContext};
use crate::history::ClientIndex;
use crate::measure::{PacketStream, SiteNetwork, Wan};
use crate::scenario::Scenario;
use crate::world_config::engine_node;
use broker_core::ids::{ConnId, NodeId};
use bytes::Bytes;
use sans_io_sim::world::{StreamId, System, World};
use sans_io_sim::{Instant, Node};
use std::collections::BTreeMap;

/// Sends the traffic between sites over their links, in a run that measures performance.
pub(super) struct NetworkPaths<'a> {
    scenario: &'a Scenario,
    pub(super) wan: Wan,
    pub(super) network: Option<SiteNetwork>,
    /// The streams between sites: the direction towards the node, and that towards the client.
    remote: BTreeMap<StreamId, [PacketStream; 2]>,
}

impl<'a> NetworkPaths<'a> {
    pub(super) fn new(scenario: &'a Scenario) -> Self {
        NetworkPaths { scenario, wan: Wan::default(), network: None, remote: BTreeMap::new() }
    }

    /// The sites of two nodes, if they differ.
    pub(super) fn crossing(&self, from: Node, to: Node) -> Option<(usize, usize)> {
        let site = |node: Node| self.wan.node_sites.get(node.0).copied();
        site(from).zip(site(to)).filter(|(from, to)| from != to)
    }

    /// Opens a stream, which leads from the first of `sites` to the second.
    pub(super) fn connect<S: System>(
        &mut self,
        world: &mut World<S>,
        client: ClientIndex,
        node: Node,
        sites: Option<(usize, usize)>,
    ) -> StreamId {
        let Some(((from, to), network)) = sites.zip(self.network.as_ref()) else {
            return world.connect(client.index(), node);
        };
        let directions = [(from, to), (to, from)];
        let stream = world.connect_over(client.index(), node, directions.map(|sites| network.link(sites)));
        self.remote.insert(stream, directions.map(PacketStream::new));
        stream
    }

    /// Counts the bytes that have reached one end of a stream.
    pub(super) fn on_data(&mut self, now: Instant, stream: StreamId, is_at_client: bool, bytes: &[u8]) {
        if let Some((network, streams)) = self.network.as_mut().zip(self.remote.get_mut(&stream)) {
            network.on_mqtt(now, &mut streams[usize::from(is_at_client)], bytes);
        }
    }
}

pub(super) struct StreamTransport<'w, 'a>(
    pub(super) &'w mut World<BrokerSystem<'a>>,
    pub(super) &'w mut NetworkPaths<'a>,
    pub(super) &'w mut SocketRecorder,
);

impl Transport for StreamTransport<'_, '_> {
    fn context(&mut self) -> &mut SimContext {
        &mut self.0.context
    }

    fn open(&mut self, conn: ConnId, client: ClientIndex, node: NodeId) {
        let node = engine_node(self.1.scenario, node);
        let sites = self.1.wan.crossing(client, node.0, self.0.context.core_now());
        let stream = self.1.connect(self.0, client, node, sites);
        self.2.on_open(stream);
        assert_eq!(conn_of(stream), conn, "connections are opened in the order of their numbers");
    }

    fn write(&mut self, conn: ConnId, bytes: Bytes) {
        self.2.on_client_write(self.0.context.core_now(), conn, bytes.len());
        self.0.client_write(stream_of(conn), bytes);
    }

    fn close(&mut self, conn: ConnId, orderly: bool) {
        self.0.client_close(stream_of(conn), orderly);
    }
}

/// Connections are numbered from 1, and streams from 0.
pub(super) fn conn_of(stream: StreamId) -> ConnId {
    ConnId(stream.0 as u64 + 1)
}

pub(super) fn stream_of(conn: ConnId) -> StreamId {
    StreamId(usize::try_from(conn.0 - 1).expect("each connection has a stream in memory"))
}
