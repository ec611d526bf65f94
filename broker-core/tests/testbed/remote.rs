//! Lets a test play the remote broker of a bridge.

use super::{TICK, Testbed};
use broker_core::Input;
use broker_core::broker::Node;
use broker_core::codec::packet::ConnAck;
use broker_core::codec::{Frame, Framer, PACKET_BYTES_MAX, Packet, PacketType, Version, decode, encode};
use broker_core::ids::NodeId;
use broker_core::internal::admin::browse::Browser;
use broker_core::internal::bridge::{
    self, BridgeConfig, BridgeEntry, BridgePort, BridgeStatus, Protocol, SetAside, SocketCommand,
    SocketEvent, SocketId,
};
use bytes::BytesMut;

pub(super) struct Socket {
    remote: Remote,
    framer: Framer,
    is_new: bool,
    is_open: bool,
}

/// The remote end of a bridge's connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Remote {
    index: usize,
    id: SocketId,
    pub(crate) node: u32,
    pub(crate) address: usize,
}

pub(super) fn execute(sockets: &mut Vec<Socket>, NodeId(node): NodeId, broker: &mut Node) {
    for (id, command) in BridgePort::of(broker).expect("a port").take_commands() {
        let socket = sockets.iter_mut().rfind(|socket| (socket.remote.node, socket.remote.id) == (node, id));
        match command {
            SocketCommand::Dial { address, .. } => {
                let remote = Remote { index: sockets.len(), id, node, address };
                sockets.push(Socket {
                    remote,
                    framer: Framer::new(PACKET_BYTES_MAX),
                    is_new: true,
                    is_open: true,
                });
            }
            SocketCommand::Send(bytes) => socket.expect("the socket was dialled").framer.push(bytes),
            SocketCommand::Close => socket.expect("the socket was dialled").is_open = false,
            SocketCommand::SetReading(_) => {}
        }
    }
}

impl Testbed {
    /// Waits for the next connection, and returns it with its CONNECT.
    pub(crate) fn await_dial(&mut self) -> (Remote, Frame) {
        for _ in 0..600 {
            if let Some(dialled) = self.poll_dial() {
                return dialled;
            }
            self.advance(TICK);
        }
        panic!("the bridge did not dial: {:?}", self.bridge_statuses())
    }

    /// Like [`Testbed::await_dial`], but does not wait.
    pub(crate) fn poll_dial(&mut self) -> Option<(Remote, Frame)> {
        let socket = self.sockets.last_mut().filter(|socket| socket.is_new && socket.is_open)?;
        socket.is_new = false;
        let remote = socket.remote;
        self.socket_event(remote, SocketEvent::Connected(None));
        Some((remote, self.remote_frame(remote).expect("CONNECT")))
    }

    pub(crate) fn accept(&mut self, connack: ConnAck) -> Remote {
        let (remote, _) = self.await_dial();
        self.remote_send(remote, &Packet::ConnAck(connack));
        remote
    }

    pub(crate) fn remote_send(&mut self, remote: Remote, packet: &Packet) {
        let mut bytes = BytesMut::new();
        encode(self.remote_version(), packet, &mut bytes);
        self.socket_event(remote, SocketEvent::Received(bytes.freeze()));
    }

    pub(crate) fn remote_close(&mut self, remote: Remote) {
        self.socket_event(remote, SocketEvent::Closed("reset".to_owned()));
    }

    /// The packets that the bridge has sent after a short wait, except pings.
    pub(crate) fn remote_receive(&mut self, remote: Remote) -> Vec<Packet> {
        self.advance(TICK * 3);
        let version = self.remote_version();
        let frames = std::iter::from_fn(|| self.remote_frame(remote))
            .filter(|frame| frame.packet_type() != PacketType::PingReq);
        frames.map(|frame| decode(version, frame).expect("the bridge's packets are valid")).collect()
    }

    /// The next packet that the bridge has already sent.
    pub(crate) fn remote_next(&mut self, remote: Remote) -> Option<Packet> {
        let frame = self.remote_frame(remote)?;
        Some(decode(self.remote_version(), frame).expect("the bridge's packets are valid"))
    }

    /// The messages that `bridge` has set aside, oldest first.
    pub(crate) fn set_aside(&self, bridge: &str) -> Vec<SetAside> {
        let browsers = self.nodes.values().filter_map(|(node, _)| Browser::of(node, self.now));
        let mut all: Vec<_> =
            browsers.flat_map(|browser| browser.set_aside(bridge).collect::<Vec<_>>()).collect();
        all.sort_by_key(|stored| stored.id);
        all
    }

    pub(crate) fn is_open(&self, remote: Remote) -> bool {
        self.sockets[remote.index].is_open
    }

    pub(crate) fn bridge_statuses(&self) -> Vec<BridgeStatus> {
        self.nodes.values().flat_map(|(node, _)| bridge::statuses(node)).collect()
    }

    /// Gives `node` a bridge with a key, or none, as from its own file.
    pub(crate) fn reconfigure(&mut self, node: u32, bridge: Option<(usize, BridgeConfig)>) {
        let entry = bridge.map(|(key, config)| BridgeEntry { key, config, may_differ: true });
        self.bridge_port(NodeId(node)).reconfigure(entry.into_iter().collect());
        self.input(NodeId(node), Input::Wake);
        self.settle();
    }

    /// Lets all nodes poll each other for the bridge `name`, and waits for a second.
    pub(crate) fn poll_members(&mut self, name: &str) {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let reports: Vec<_> =
            nodes.iter().map(|node| (*node, self.bridge_port(*node).report(name))).collect();
        nodes.iter().for_each(|node| self.bridge_port(*node).on_poll(name, reports.clone()));
        self.advance(TICK * 10);
    }

    fn bridge_port(&mut self, node: NodeId) -> BridgePort<'_> {
        BridgePort::of(&mut self.nodes.get_mut(&node).expect("the node is running").0).expect("a port")
    }

    /// Suspends a node while `action` runs. The other nodes see their links to it fail, and it notices nothing.
    pub(crate) fn while_suspended(&mut self, node: u32, action: impl FnOnce(&mut Self)) {
        let suspended = self.nodes.remove(&NodeId(node)).expect("the node is running");
        for other in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.input(other, Input::PeerDown { peer: NodeId(node) });
        }
        action(self);
        self.nodes.insert(NodeId(node), suspended);
    }

    pub(crate) fn socket_event(&mut self, remote: Remote, event: SocketEvent) {
        let (node, _) = self.nodes.get_mut(&NodeId(remote.node)).expect("the node is running");
        BridgePort::of(node).expect("a port").push(remote.id, event);
        self.input(NodeId(remote.node), Input::Wake);
        self.settle();
    }

    fn remote_frame(&mut self, remote: Remote) -> Option<Frame> {
        self.sockets[remote.index].framer.next_frame().expect("the bridge frames its packets")
    }

    fn remote_version(&self) -> Version {
        if self.bridges.first().is_none_or(|bridge| bridge.protocol == Protocol::V5) {
            Version::V5
        } else {
            Version::V3
        }
    }
}
