//! The federated architectures: independent brokers that forward publishes to each other.
//!
//! A session lives on the node that its client connected to. The [`RoutingPolicy`] decides whether
//! sessions migrate with their clients and which nodes receive a publish. A publish is acknowledged
//! once the local node has persisted what it must keep. Data is not replicated: it survives a
//! crash, but is unavailable until its node is back.
//!
//! Like an MQTT bridge, each node has a session on every peer. Peers thus reuse the client code for
//! queueing while unreachable, for deduplication of retransmissions, and for backpressure.

mod architecture_impl;
mod frame;
mod local_subscriptions;
mod migration;
mod migration_inbound;
mod migration_outbound;
mod migration_state;
mod partition_policy;
mod peer_link;
mod routes;
mod tree;
mod tree_forwarding;

use super::centralized::Centralized;
use crate::api::{Federation, Forward, Output, RoutingPolicy, TimerKind};
use crate::base::ids::{ConnId, NodeId, PacketId};
use crate::base::limits::Limits;
use crate::base::time::{Duration, Instant};
use crate::codec;
use crate::codec::packet::{
    Connect, Packet, QoS, RetainHandling, Subscribe, SubscribeFilter, SubscribeProperties,
    SubscriptionOptions, Version,
};
use crate::event::Event;
use crate::gateway::Gateway;
use crate::message::{is_node, name_of_edge, name_of_node};
use crate::shard::session::NEVER_S;
use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
pub use frame::told;
use frame::{Frame, Hello};
use local_subscriptions::LocalSubscriptions;
use migration_state::Moving;
use peer_link::{LinkStage, PeerLink};
use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU16, NonZeroU32};
use tree_forwarding::TreeForwarding;

/// The first identifier of internal connections. The driver's connections use lower identifiers.
const FIRST_CONN: u64 = 1 << 63;

/// The filter for all topics except those that start with `$`, such as `$SYS`.
const EVERYTHING: &str = "#";

/// The packet identifier of all injected SUBSCRIBE and UNSUBSCRIBE packets, whose responses are
/// discarded.
const REQUEST_ID: PacketId = PacketId::new(1).expect("1 is one");

/// The delay before a new handshake with a peer whose connection this node has closed.
const AGAIN: Duration = Duration::from_secs(1);

/// Consumed bytes are reported to the peer at this threshold, with the next packets, or after
/// [`FLOW_REPORT_DELAY`]. The timeout is needed because the peer may wait for the last bytes before
/// sending a large message.
const FLOW_REPORT_BYTES: u64 = 4 << 10;
const FLOW_REPORT_DELAY: Duration = Duration::from_secs(1);

/// The routing layer of a federated node.
pub struct Federated {
    own: NodeId,
    home: Centralized,
    federation: Federation,
    roads: BTreeMap<NodeId, PeerLink>,
    last_conn: ConnId,
    /// The boot epoch, which increases at each start on the same data.
    life: u64,
    receive_max: u16,
    packet_bytes_max: u32,
    is_stopping: bool,
    /// The local clients' topic filters, if the policy advertises them to peers.
    listened: Option<LocalSubscriptions>,
    /// The spanning tree state, if the policy uses a tree.
    branches: Option<TreeForwarding>,
    moving: Moving,
    /// When link maintenance is next due.
    looks_at: Option<Instant>,
}

impl Federated {
    /// Creates a federated node around the standalone broker `home`. With durable forwarding,
    /// sessions for `peers` are created immediately, so that messages published before the first
    /// handshake are queued.
    pub fn new(
        own: NodeId,
        home: Centralized,
        mut federation: Federation,
        peers: Vec<NodeId>,
        limits: &Limits,
        gateway: &mut Gateway,
    ) -> Self {
        let is_tree = federation.policy == RoutingPolicy::Tree;
        if is_tree {
            federation.forward = Forward::Memory;
        }
        let life = home.opened_at().0 + 1;
        let mut federated = Federated {
            own,
            life,
            home,
            federation,
            roads: peers.into_iter().map(|peer| (peer, PeerLink::new())).collect(),
            last_conn: ConnId(FIRST_CONN),
            receive_max: limits.receive_max,
            packet_bytes_max: limits.packet_bytes_max,
            is_stopping: false,
            listened: None,
            branches: is_tree.then(|| TreeForwarding::new(own, life)),
            moving: Moving::default(),
            looks_at: None,
        };
        federated.remove_former_members(gateway);
        if federation.policy == RoutingPolicy::Routes {
            federated.listened = Some(federated.recovered_subscriptions());
        }
        if federation.forward == Forward::Durable {
            federated.home.keep_forwarding_headroom();
            let peers = federated.roads.keys().copied();
            let unknown: Vec<NodeId> = peers.filter(|peer| federated.is_unknown(*peer)).collect();
            for peer in unknown {
                let conn = federated.open(peer, 1, u32::MAX, gateway);
                federated.listen(conn, RetainHandling::Never, gateway);
                federated.road(peer).enlisting = Some(conn);
            }
        }
        federated
    }

    /// Ends the sessions of nodes that are no longer members, because their queues would never
    /// drain.
    fn remove_former_members(&mut self, gateway: &mut Gateway) {
        let names: BTreeSet<ByteString> = self.roads.keys().map(|peer| self.name_of(*peer)).collect();
        let held = self.home.machine().sessions().map(|session| session.client_id.clone());
        let former: Vec<ByteString> =
            held.filter(|client_id| is_node(client_id) && !names.contains(client_id)).collect();
        for client_id in former {
            self.last_conn = self.last_conn.next();
            gateway.open_for_node(self.last_conn, Connect::new(Version::V5, client_id));
            gateway.lost(self.last_conn);
        }
    }

    /// Returns the client identifier of a peer's session on this node.
    fn name_of(&self, peer: NodeId) -> ByteString {
        match self.federation.policy {
            RoutingPolicy::Tree | RoutingPolicy::Bridges => name_of_edge(peer),
            RoutingPolicy::Flooding | RoutingPolicy::Routes => name_of_node(peer),
        }
    }

    fn road(&mut self, peer: NodeId) -> &mut PeerLink {
        self.roads.entry(peer).or_insert_with(PeerLink::new)
    }

    /// Whether a peer has no session with subscriptions on this node.
    fn is_unknown(&self, peer: NodeId) -> bool {
        let session = self.home.machine().session_of(&self.name_of(peer));
        session.is_none_or(|session| session.subscriptions.is_empty())
    }

    /// Resets the link to a peer and sends `Hello` with a new link generation.
    fn greet(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let is_new = self.home.began_empty() && !self.road(peer).was_met;
        let (receive_max, packet_bytes_max) = (self.receive_max, self.packet_bytes_max);
        let road = self.road(peer);
        road.own += 1;
        let hello = Hello { end: road.own, receive_max, packet_bytes_max, is_new };
        road.leave(LinkStage::Greeting).into_iter().for_each(|conn| gateway.lost(conn));
        gateway.output(Output::SendPeer { peer, frame: Frame::Hello(hello).encode(&[]) });
    }

    /// Handles a peer's `Hello`: replies unless this node has already sent its own, and opens the
    /// peer's connection.
    fn on_hello(&mut self, peer: NodeId, hello: Hello, gateway: &mut Gateway) {
        if self.road(peer).stage != LinkStage::Greeting {
            self.greet(peer, gateway);
        }
        let conn = self.open(peer, hello.receive_max, hello.packet_bytes_max, gateway);
        // Retained messages from different nodes cannot be ordered, so existing ones are sent only
        // to a peer that started without data.
        let retained = if hello.is_new { RetainHandling::Always } else { RetainHandling::Never };
        // Subscribing again would briefly narrow a known peer's existing `#` subscription.
        let is_known = self.federation.forward == Forward::Durable && !self.is_unknown(peer);
        if hello.is_new || !is_known {
            self.listen(conn, retained, gateway);
        }
        let road = self.road(peer);
        (road.stage, road.enlisting, road.was_met) = (LinkStage::Met { theirs: hello.end, conn }, None, true);
        road.is_new = hello.is_new;
        self.advertise_all_filters(peer, gateway);
        self.resend_settled(peer, gateway);
    }

    /// Opens a peer's internal connection, with the peer's Receive Maximum and Maximum Packet Size.
    fn open(
        &mut self,
        peer: NodeId,
        receive_max: u16,
        packet_bytes_max: u32,
        gateway: &mut Gateway,
    ) -> ConnId {
        self.last_conn = self.last_conn.next();
        let mut connect = Connect::new(Version::V5, self.name_of(peer));
        let is_durable = self.federation.forward == Forward::Durable;
        connect.clean_start = !is_durable;
        connect.properties.session_expiry_s = is_durable.then_some(NEVER_S);
        connect.properties.receive_max = NonZeroU16::new(receive_max);
        connect.properties.packet_bytes_max = NonZeroU32::new(packet_bytes_max);
        gateway.open_for_node(self.last_conn, connect);
        self.last_conn
    }

    /// Adds a peer's default subscription, which depends on the policy: all messages, only retained
    /// messages, or none for a spanning tree.
    fn listen(&self, conn: ConnId, retain_handling: RetainHandling, gateway: &mut Gateway) {
        let all = match self.federation.policy {
            RoutingPolicy::Tree => return,
            RoutingPolicy::Flooding | RoutingPolicy::Bridges => true,
            RoutingPolicy::Routes => false,
        };
        subscribe(conn, vec![ByteString::from_static(EVERYTHING)], all, retain_handling, gateway);
    }

    fn on_frame(&mut self, peer: NodeId, bytes: &Bytes, gateway: &mut Gateway) {
        let Some((frame, packets)) = Frame::decode(bytes) else {
            return gateway.event(Event::PeerFrameRefused { peer });
        };
        let road = self.road(peer);
        match frame {
            Frame::Hello(hello) => self.on_hello(peer, hello, gateway),
            Frame::Links(views) => {
                let now = gateway.now();
                self.branches.iter_mut().for_each(|branches| branches.on_views(views.clone(), now));
            }
            Frame::Picture(picture) => {
                self.branches.iter_mut().for_each(|branches| branches.on_topology_hash(peer, picture));
            }
            Frame::Asks(question) => self.on_migration_request(peer, question, gateway),
            Frame::Answers { number, client_id, answer } => self.on_answer(peer, number, client_id, answer),
            Frame::Gives { number, client_id, piece } => {
                self.on_piece(peer, number, client_id, piece, gateway);
            }
            Frame::Declines { number } => self.on_declined(peer, number, gateway),
            Frame::Has { number } => self.on_chunk_ack(peer, number, gateway),
            Frame::Settled { asker, holder, number } => {
                self.on_settled(peer, asker, holder, number);
            }
            Frame::Moved { number } => self.on_moved(peer, number),
            Frame::Listens { all, begun, ended } => {
                self.on_filter_advertisement(peer, all, &begun, ended, gateway);
            }
            // Ignore packets for an earlier link generation.
            Frame::Packets { to, .. } if to != road.own => {}
            Frame::Packets { taken, .. } => {
                if !packets.is_empty() {
                    road.unread.push_back(packets);
                }
                let taken = usize::try_from(taken).unwrap_or(usize::MAX);
                road.conn().into_iter().filter(|_| taken > 0).for_each(|conn| gateway.sent(conn, taken));
            }
        }
    }

    /// Passes the MQTT bytes received from peers to the gateway, unless reading is paused.
    fn take_packets(&mut self, gateway: &mut Gateway) {
        for road in self.roads.values_mut() {
            let Some(conn) = road.conn() else { continue };
            while road.reads
                && gateway.is_open(conn)
                && let Some(packets) = road.unread.pop_front()
            {
                road.taken += packets.len() as u64;
                gateway.bytes(conn, packets);
            }
        }
    }

    /// Closes each temporary connection that creates a peer's session, once its subscription is
    /// committed.
    fn close_bootstrap_connections(&mut self, gateway: &mut Gateway) {
        let done = |(peer, road): (&NodeId, &PeerLink)| {
            let conn = road.enlisting?;
            let session = self.home.machine().session_of(&self.name_of(*peer));
            session.is_some_and(|session| !session.subscriptions.is_empty()).then_some((*peer, conn))
        };
        let done: Vec<(NodeId, ConnId)> = self.roads.iter().filter_map(done).collect();
        for (peer, conn) in done {
            self.road(peer).enlisting = None;
            gateway.lost(conn);
        }
    }

    /// Reports consumed bytes to peers for flow control: any non-zero count if `all` is set,
    /// otherwise only counts that have reached the threshold.
    fn report_consumed_bytes(&mut self, all: bool, gateway: &mut Gateway) {
        let mut waits = false;
        for (peer, road) in &mut self.roads {
            let LinkStage::Met { theirs, .. } = road.stage else { continue };
            if road.taken >= FLOW_REPORT_BYTES || (all && road.taken > 0) {
                let taken = Frame::Packets { to: theirs, taken: std::mem::take(&mut road.taken) };
                gateway.output(Output::SendPeer { peer: *peer, frame: taken.encode(&[]) });
            }
            waits |= road.taken > 0;
        }
        if waits {
            self.look_at(gateway.now() + FLOW_REPORT_DELAY, gateway);
        }
    }

    /// Returns the peer that an internal connection belongs to.
    fn node_of(&self, conn: ConnId) -> Option<NodeId> {
        let mut roads = self.roads.iter();
        roads.find(|(_, road)| road.conn() == Some(conn)).map(|(peer, _)| *peer)
    }

    /// Rewrites an output for a peer's internal connection into a peer frame. Returns false if the
    /// output was handled here and must not reach the driver.
    fn divert(&mut self, output: &mut Output, gateway: &mut Gateway) -> bool {
        let conn = match output {
            Output::SendClient { conn, .. }
            | Output::CloseClient { conn }
            | Output::ReadClient { conn, .. }
            | Output::Event(
                Event::Connected { conn, .. }
                | Event::Disconnected { conn, .. }
                | Event::Refused { conn, .. }
                | Event::ClientTrouble { conn, .. },
            ) if is_stand_in(*conn) => *conn,
            _ => return true,
        };
        let Some(peer) = self.node_of(conn) else { return false };
        let now = gateway.now();
        let road = self.road(peer);
        match (&*output, road.stage) {
            (Output::SendClient { bytes, .. }, LinkStage::Met { theirs, .. }) => {
                let taken = std::mem::take(&mut road.taken);
                let frame = Frame::Packets { to: theirs, taken }.encode(bytes);
                *output = Output::SendPeer { peer, frame };
                return true;
            }
            (Output::CloseClient { .. }, _) => {
                road.leave(LinkStage::Apart);
                self.look_at(now + AGAIN, gateway);
            }
            (Output::ReadClient { on, .. }, _) => {
                road.reads = *on;
                if *on && !road.unread.is_empty() {
                    self.look_at(now, gateway);
                }
            }
            // Drop connection events: the driver reports the state of peer links itself.
            _ => {}
        }
        false
    }

    /// Schedules link maintenance for `at` or earlier.
    fn look_at(&mut self, at: Instant, gateway: &mut Gateway) {
        self.looks_at = Some(self.looks_at.map_or(at, |planned| planned.min(at)));
        let next = gateway.timers().get(TimerKind::Expiry).map_or(at, |next| next.min(at));
        gateway.timers().set(TimerKind::Expiry, next);
    }

    /// Runs link maintenance if it is due: reports consumed bytes, restarts the handshake with
    /// peers whose connection this node has closed, and repeats migration requests.
    fn maintain_links(&mut self, now: Instant, gateway: &mut Gateway) {
        if self.is_stopping || self.looks_at.is_none_or(|at| at > now) {
            return;
        }
        self.looks_at = None;
        self.report_consumed_bytes(true, gateway);
        let apart = |(peer, road): (&NodeId, &PeerLink)| {
            (road.is_linked && road.stage == LinkStage::Apart).then_some(*peer)
        };
        let apart: Vec<NodeId> = self.roads.iter().filter_map(apart).collect();
        apart.into_iter().for_each(|peer| self.greet(peer, gateway));
        let linked = self.roads.iter().filter(|(_, road)| road.is_linked).map(|(peer, _)| *peer);
        linked.collect::<Vec<NodeId>>().into_iter().for_each(|peer| self.ask_again(peer, gateway));
    }
}

/// Whether a connection is internal, rather than a socket of the driver.
fn is_stand_in(conn: ConnId) -> bool {
    conn.0 >= FIRST_CONN
}

/// Subscribes a peer's session to `filters`: to all matching messages if `all` is set, otherwise to
/// retained messages only.
fn subscribe(
    conn: ConnId,
    filters: Vec<ByteString>,
    all: bool,
    retain_handling: RetainHandling,
    gateway: &mut Gateway,
) {
    let qos = QoS::ExactlyOnce;
    let options = SubscriptionOptions { qos, no_local: all, retain_as_published: true, retain_handling };
    let filters = filters.into_iter().map(|filter| SubscribeFilter { filter, options });
    let properties = SubscribeProperties::default();
    say(
        conn,
        &Packet::Subscribe(Subscribe { id: REQUEST_ID, properties, filters: filters.collect() }),
        gateway,
    );
}

/// Injects a packet into an internal connection, as if the peer had sent it.
fn say(conn: ConnId, packet: &Packet, gateway: &mut Gateway) {
    let mut bytes = BytesMut::new();
    codec::encode(Version::V5, packet, &mut bytes);
    gateway.bytes(conn, bytes.freeze());
}
