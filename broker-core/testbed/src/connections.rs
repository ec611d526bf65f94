//! The sockets of clients. These methods do not call `settle`, so a test can cause simultaneous events.

use super::{Testbed, TestbedEvent};
use broker_core::Input;
use broker_core::codec::{Framer, PACKET_BYTES_MAX, Packet, Version, decode, encode};
use broker_core::ids::ConnId;
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct TestConnections {
    /// Every connection that was ever opened, in the order of the identifiers.
    pub(super) all: Vec<TestConnection>,
    /// While the sockets are stalled, the sizes of the writes that they have not accepted.
    unaccepted: Option<Vec<(ConnId, usize)>>,
}

pub(super) struct TestConnection {
    node: u32,
    version: Version,
    framer: Framer,
    /// The packets that the client has received and the test has not read.
    pub(super) inbox: VecDeque<Packet>,
    pub(super) is_open: bool,
    pub(super) is_read_paused: bool,
}

impl TestConnections {
    pub(super) fn get(&mut self, conn: ConnId) -> &mut TestConnection {
        &mut self.all[conn.0 as usize - 1]
    }

    pub(super) fn close_all_at(&mut self, node: u32) {
        self.all.iter_mut().filter(|it| it.node == node).for_each(|it| it.is_open = false);
    }
}

impl Testbed {
    /// Opens a connection to a node, and sends nothing.
    pub fn open(&mut self, node: u32, version: Version) -> ConnId {
        let (all, framer) = (&mut self.connections.all, Framer::new(PACKET_BYTES_MAX));
        let inbox = VecDeque::new();
        all.push(TestConnection { node, version, framer, inbox, is_open: true, is_read_paused: false });
        let conn = ConnId(all.len() as u64);
        self.input(node, Input::ClientOpened { conn, peer: String::new() });
        conn
    }

    /// Writes `packets` in one chunk, unless the connection is closed.
    pub fn write(&mut self, conn: ConnId, packets: &[Packet]) {
        let (version, mut bytes) = (self.connection(conn).version, BytesMut::new());
        packets.iter().for_each(|packet| encode(version, packet, &mut bytes));
        self.write_bytes(conn, bytes.freeze());
    }

    /// Writes any bytes, unless the connection is closed.
    pub fn write_bytes(&mut self, conn: ConnId, bytes: Bytes) {
        self.input_if_open(conn, Input::ClientBytes { conn, bytes });
    }

    /// Closes a connection from the client's side.
    pub fn close(&mut self, conn: ConnId) {
        self.input_if_open(conn, Input::ClientClosed { conn });
        self.connections.get(conn).is_open = false;
    }

    /// Whether neither side has closed the connection.
    pub fn is_open(&self, conn: ConnId) -> bool {
        self.connection(conn).is_open
    }

    /// Whether the node has paused reading from the connection.
    pub fn is_read_paused(&self, conn: ConnId) -> bool {
        self.connection(conn).is_read_paused
    }

    /// The packets that the client has received and [`Testbed::next`] has not returned.
    pub fn inbox(&self, conn: ConnId) -> &VecDeque<Packet> {
        &self.connection(conn).inbox
    }

    /// Stops reporting sent bytes to the nodes, so that their send buffers fill.
    pub fn stall_sockets(&mut self) {
        self.connections.unaccepted.get_or_insert_default();
    }

    /// Ends [`Testbed::stall_sockets`].
    pub fn resume_sockets(&mut self) {
        for (conn, bytes) in self.connections.unaccepted.take().unwrap_or_default() {
            self.input_if_open(conn, Input::ClientSent { conn, bytes });
        }
    }

    pub(super) fn on_client_bytes(&mut self, node: u32, conn: ConnId, bytes: Bytes) {
        if !self.is_open(conn) {
            return;
        }
        self.work.client_bytes += bytes.len() as u64;
        match &mut self.connections.unaccepted {
            Some(unaccepted) => unaccepted.push((conn, bytes.len())),
            None => self.host(node).inputs.push_back(Input::ClientSent { conn, bytes: bytes.len() }),
        }
        self.connections.get(conn).framer.push(bytes);
        while let Some(frame) = self.connections.get(conn).framer.next_frame().expect("a valid header") {
            let size = frame.packet_bytes();
            let packet = decode(self.connection(conn).version, frame).expect("a valid packet");
            self.observe(node, TestbedEvent::Packet(conn, packet, size));
        }
    }

    fn input_if_open(&mut self, conn: ConnId, input: Input) {
        if self.is_open(conn) {
            self.input(self.connection(conn).node, input);
        }
    }

    fn connection(&self, conn: ConnId) -> &TestConnection {
        &self.connections.all[conn.0 as usize - 1]
    }
}
