//! Carries the MQTT clients' connections over the simulation engine's byte streams.

use super::BrokerSystem;
use super::sockets::SocketRecorder;
use crate::clients::Transport;
use crate::context::{BrokerTimeScheduler, SimContext};
use crate::history::ClientIndex;
use crate::measure::Wan;
use crate::scenario::Scenario;
use crate::world_config::engine_node;
use broker_core::ids::{ConnId, NodeId};
use bytes::Bytes;
use sans_io_sim::world::{StreamId, World};
use std::collections::BTreeMap;

/// Assigns a network path to each connection.
pub(super) struct NetworkPaths<'a> {
    scenario: &'a Scenario,
    pub(super) wan: Wan,
    /// The client of each stream that crosses the WAN. Such streams share the network path of an uplink, so
    /// the path does not identify the client.
    remote: BTreeMap<StreamId, ClientIndex>,
}

impl<'a> NetworkPaths<'a> {
    pub(super) fn new(scenario: &'a Scenario) -> Self {
        NetworkPaths { scenario, wan: Wan::default(), remote: BTreeMap::new() }
    }

    /// The client that opened `stream`, which uses the simulated network path with the index `path`.
    pub(super) fn client(&self, stream: StreamId, path: usize) -> ClientIndex {
        self.remote.get(&stream).copied().unwrap_or(ClientIndex(path as u32))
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
        let path = self.1.wan.path(client, node.0, self.0.context.core_now());
        let stream = self.0.connect(path.index(), node);
        self.2.on_open(stream);
        if path != client {
            self.1.remote.insert(stream, client);
        }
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
