//! Lets a test play the remote broker of a bridge.

use super::{TICK, Testbed};
use broker_core::codec::packet::ConnAck;
use broker_core::codec::{Frame, Framer, PACKET_BYTES_MAX, Packet, PacketType, Version, decode, encode};
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::internal::bridge::{
    self, BridgeHandle, BridgeProtocol, BridgeStatus, DeadLetter, SocketCommand, SocketEvent, SocketId,
};
use bytes::BytesMut;

pub(super) struct BridgeSocket {
    remote: RemoteBrokerEnd,
    framer: Framer,
    is_new: bool,
    is_open: bool,
}

/// The remote end of a bridge's connection.
#[derive(Clone, Copy, Debug)]
pub struct RemoteBrokerEnd {
    index: usize,
    id: SocketId,
    /// The node that runs the bridge.
    pub node: u32,
    /// The index of the address that the bridge has dialled.
    pub address: usize,
}

impl Testbed {
    /// Waits for the next connection, and returns it with its CONNECT.
    pub fn await_dial(&mut self) -> (RemoteBrokerEnd, Frame) {
        for _ in 0..600 {
            if let Some(dialled) = self.poll_dial() {
                return dialled;
            }
            self.advance(TICK);
        }
        panic!("the bridge did not dial: {:?}", self.bridge_statuses())
    }

    /// Like [`Testbed::await_dial`], but does not wait.
    pub fn poll_dial(&mut self) -> Option<(RemoteBrokerEnd, Frame)> {
        let socket = self.bridge_sockets.last_mut().filter(|socket| socket.is_new && socket.is_open)?;
        socket.is_new = false;
        let remote = socket.remote;
        self.socket_event(remote, SocketEvent::Connected(None));
        Some((remote, self.remote_frame(remote).expect("CONNECT")))
    }

    /// Waits for the next connection, and answers its CONNECT.
    pub fn accept(&mut self, connack: ConnAck) -> RemoteBrokerEnd {
        let (remote, _) = self.await_dial();
        self.remote_send(remote, &Packet::ConnAck(connack));
        remote
    }

    /// Sends a packet to the bridge.
    pub fn remote_send(&mut self, remote: RemoteBrokerEnd, packet: &Packet) {
        let mut bytes = BytesMut::new();
        encode(self.remote_version(), packet, &mut bytes);
        self.socket_event(remote, SocketEvent::Received(bytes.freeze()));
    }

    /// Resets the bridge's connection.
    pub fn remote_close(&mut self, remote: RemoteBrokerEnd) {
        self.socket_event(remote, SocketEvent::Closed("reset".to_owned()));
    }

    /// The packets that the bridge has sent after a short wait, except pings.
    pub fn remote_receive(&mut self, remote: RemoteBrokerEnd) -> Vec<Packet> {
        self.advance(TICK * 3);
        let version = self.remote_version();
        let frames = std::iter::from_fn(|| self.remote_frame(remote))
            .filter(|frame| frame.packet_type() != PacketType::PingReq);
        frames.map(|frame| decode(version, frame).expect("the bridge's packets are valid")).collect()
    }

    /// The next packet that the bridge has already sent.
    pub fn remote_next(&mut self, remote: RemoteBrokerEnd) -> Option<Packet> {
        let frame = self.remote_frame(remote)?;
        Some(decode(self.remote_version(), frame).expect("the bridge's packets are valid"))
    }

    /// The messages that `bridge` has dead-lettered, oldest first.
    pub fn dead_letters(&self, bridge: &str) -> Vec<DeadLetter> {
        let browsers = self.nodes().filter_map(|(_, node)| NodeBrowser::of(node, self.now));
        let mut all: Vec<_> =
            browsers.flat_map(|browser| browser.dead_letters(bridge).collect::<Vec<_>>()).collect();
        all.sort_by_key(|stored| stored.id);
        all
    }

    /// Whether the bridge has kept its connection open.
    pub fn is_remote_open(&self, remote: RemoteBrokerEnd) -> bool {
        self.bridge_sockets[remote.index].is_open
    }

    /// The status of each bridge at each running node.
    pub fn bridge_statuses(&self) -> Vec<BridgeStatus> {
        self.nodes().flat_map(|(_, node)| bridge::statuses(node)).collect()
    }

    /// The interface of a node's bridges.
    pub fn bridge_port(&mut self, node: u32) -> BridgeHandle<'_> {
        BridgeHandle::of(self.node_mut(node)).expect("a node has a port")
    }

    /// Reports an event of the connection to the bridge.
    pub fn socket_event(&mut self, remote: RemoteBrokerEnd, event: SocketEvent) {
        self.bridge_port(remote.node).push(remote.id, event);
        self.wake(remote.node);
    }

    pub(super) fn execute_bridge_commands(&mut self, node: u32) {
        for (id, command) in self.bridge_port(node).take_commands() {
            let sockets = &mut self.bridge_sockets;
            let socket = sockets.iter_mut().rfind(|it| (it.remote.node, it.remote.id) == (node, id));
            match command {
                SocketCommand::Dial { address, .. } => {
                    let remote = RemoteBrokerEnd { index: sockets.len(), id, node, address };
                    let framer = Framer::new(PACKET_BYTES_MAX);
                    sockets.push(BridgeSocket { remote, framer, is_new: true, is_open: true });
                }
                SocketCommand::Send(bytes) => socket.expect("the socket was dialled").framer.push(bytes),
                SocketCommand::Close => socket.expect("the socket was dialled").is_open = false,
                SocketCommand::SetReading(_) => {}
            }
        }
    }

    fn remote_frame(&mut self, remote: RemoteBrokerEnd) -> Option<Frame> {
        self.bridge_sockets[remote.index].framer.next_frame().expect("the bridge frames its packets")
    }

    fn remote_version(&self) -> Version {
        let is_v5 = self.config.bridges.first().is_none_or(|bridge| bridge.protocol == BridgeProtocol::V5);
        if is_v5 { Version::V5 } else { Version::V3 }
    }
}
