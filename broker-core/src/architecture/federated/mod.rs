//! The federated architectures: independent brokers that forward publishes to each other.
//!
//! A session lives on the node that its client connected to. The [`RoutingPolicy`] decides whether
//! sessions migrate with their clients and which nodes receive a publish. A publish is acknowledged
//! once the local node has persisted what it must keep. Data is not replicated: it survives a
//! crash, but is unavailable until its node is back.
//!
//! Like an MQTT bridge, each node has a session on every peer. The code for client sessions
//! therefore also queues messages for an unreachable peer, deduplicates its retransmissions, and
//! applies backpressure.

mod architecture_impl;
mod frame;
mod group_routes;
mod local_groups;
mod local_subscriptions;
mod migration;
mod migration_inbound;
mod migration_outbound;
mod migration_pause;
mod migration_routes;
mod migration_state;
mod migration_table;
mod partition_policy;
mod peer_link;
mod router_driver;
mod routes;
mod tree;
mod tree_forwarding;

use super::Architecture as _;
use super::centralized::CentralizedNode;
use crate::api::{Federation, ForwardPolicy, Output, RoutingPolicy, TimerKind};
use crate::base::collect::CollectBTree as _;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ConnId, NodeId, PacketId};
use crate::base::limits::Limits;
use crate::base::time::{Duration, Instant};
use crate::codec;
use crate::codec::packet::{
    Connect, Packet, QoS, RetainHandling, Subscribe, SubscribeFilter, SubscribeProperties,
    SubscriptionOptions, Unsubscribe, UserProperties, Version,
};
use crate::event::Event;
use crate::extension::RoutingOptions;
use crate::extension::routing::{Overlay, session_name};
use crate::gateway::{ClientIntent, Gateway};
use crate::message::{audience, is_node, name_of_edge, name_of_node};
use crate::shard::session::NEVER_S;
use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
pub use frame::describe_frame;
pub(super) use frame::purpose;
use frame::{
    FEATURES, FederationHello, Frame, SUPPORTS_ANNOTATIONS, SUPPORTS_GROUPS, SUPPORTS_LINK_COSTS,
    SUPPORTS_PAUSES,
};
use local_groups::LocalGroups;
use local_subscriptions::{FilterChanges, LocalSubscriptions};
use migration_pause::PublishPauses;
use migration_state::SessionMigrations;
use peer_link::{LinkStage, PeerLink};
use router_driver::RouterDriver;
use routes::retain_handling_for;
use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU16, NonZeroU32};
use tree_forwarding::TreeForwarding;

/// The first identifier of internal connections, which have no socket and represent a peer at the
/// gateway. The driver's connections use lower identifiers.
const FIRST_CONN: u64 = 1 << 63;

/// The filter for all topics except those that start with `$`, such as `$SYS`.
const ALL_TOPICS: &str = "#";

/// The packet identifier of all injected SUBSCRIBE and UNSUBSCRIBE packets, whose responses are
/// discarded.
const REQUEST_ID: PacketId = PacketId::new(1).expect("1 is a valid packet identifier");

/// The maximum number of filters in one injected SUBSCRIBE or UNSUBSCRIBE.
const FILTERS_PER_PACKET_MAX: usize = 512;

/// The delay before a new handshake with a peer whose connection this node has closed.
const HANDSHAKE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The number of processed bytes at which a flow-control report is sent to the peer. A smaller
/// count is sent with the next outgoing packets or after [`FLOW_REPORT_DELAY`], because the peer
/// may need that credit to send a large message.
const FLOW_REPORT_BYTES: u64 = 4 << 10;
const FLOW_REPORT_DELAY: Duration = Duration::from_secs(1);

/// The [`Architecture`](super::Architecture) of a federated node.
pub struct FederatedNode {
    own: NodeId,
    /// The configured members, including this node, in ascending order.
    members: Vec<NodeId>,
    local: CentralizedNode,
    federation: Federation,
    links: BTreeMap<NodeId, PeerLink>,
    last_conn: ConnId,
    /// The boot epoch, which increases at each start on the same data.
    boot_epoch: u64,
    receive_max: u16,
    packet_bytes_max: u32,
    is_stopping: bool,
    /// The local clients' topic filters, if the policy advertises them to peers.
    local_filters: Option<LocalSubscriptions>,
    local_groups: LocalGroups,
    /// The spanning tree state, if the policy uses a tree.
    spanning_tree: Option<TreeForwarding>,
    /// The router, if the policy is an extension that has one.
    router: Option<RouterDriver>,
    migrations: SessionMigrations,
    pauses: PublishPauses,
    /// When link maintenance is next due.
    maintenance_at: Option<Instant>,
}

impl FederatedNode {
    /// Creates a federated node around the standalone broker `local`. With durable forwarding,
    /// sessions for `peers` are created immediately, so that messages published before the first
    /// handshake are queued.
    pub fn new(
        own: NodeId,
        local: CentralizedNode,
        mut federation: Federation,
        peers: Vec<NodeId>,
        limits: &Limits,
        gateway: &mut Gateway,
    ) -> Self {
        let mut members = [&peers[..], &[own]].concat();
        members.sort_unstable();
        let overlay = federation.policy.strategy().overlay();
        let is_tree = overlay == Overlay::SpanningTree;
        if is_tree {
            federation.forward = ForwardPolicy::Memory;
        }
        let boot_epoch = local.opened_at().0 + 1;
        let mut federated = FederatedNode {
            own,
            members,
            boot_epoch,
            local,
            federation,
            links: peers.into_iter().map(|peer| (peer, PeerLink::new())).collect_btree(),
            last_conn: ConnId(FIRST_CONN),
            receive_max: limits.receive_max,
            packet_bytes_max: limits.peer_packet_bytes_max(),
            is_stopping: false,
            local_filters: None,
            local_groups: LocalGroups::default(),
            spanning_tree: is_tree.then(|| TreeForwarding::new(own, boot_epoch)),
            router: None,
            migrations: SessionMigrations::default(),
            pauses: PublishPauses::default(),
            maintenance_at: None,
        };
        federated.remove_former_members(gateway);
        let has_router =
            matches!(federation.policy, RoutingPolicy::Custom(it) if it.router_factory().is_some());
        if overlay == Overlay::MeshWithSubscriptions || has_router {
            federated.local_filters = Some(federated.recovered_subscriptions());
            federated.local.record_member_changes();
            federated.group_changes();
            federated.packet_bytes_max = audience::packet_bytes_max(limits);
        }
        if federation.forward == ForwardPolicy::Durable {
            federated.local.keep_forwarding_headroom();
            let peers = federated.links.keys().copied();
            let unknown: Vec<NodeId> = peers.filter(|peer| federated.is_unknown(*peer)).collect();
            for peer in unknown {
                let conn = federated.open(peer, 1, u32::MAX, gateway);
                federated.subscribe_default(conn, RetainHandling::Never, gateway);
                federated.link(peer).bootstrap_conn = Some(conn);
            }
        }
        federated.configure(RoutingOptions::default(), gateway);
        federated
    }

    /// Applies the link costs, and starts the router anew. No peer may be connected yet.
    fn configure(&mut self, options: RoutingOptions, gateway: &Gateway) {
        if let Some(spanning_tree) = &mut self.spanning_tree {
            let cost = |peer: &NodeId| Some((*peer, options.link_cost(self.own, *peer)?));
            spanning_tree.set_costs(self.links.keys().filter_map(cost).collect_btree());
        }
        let RoutingPolicy::Custom(extension) = self.federation.policy else { return };
        self.router = RouterDriver::start(extension, self.own, &self.members, options, gateway.now());
        let mut begun = self.local_filters.as_ref().map(LocalSubscriptions::advertised).unwrap_or_default();
        begun.extend(self.group_filters());
        if let Some(router) = &mut self.router {
            router.on_filters(None, true, FilterChanges { begun, ended: Vec::new() });
        }
    }

    /// Sends the router's frames, at the end of an event-loop turn.
    fn release_router(&mut self, out: &mut Vec<Output>, gateway: &mut Gateway) {
        let Some(router) = self.router.as_mut().filter(|_| !self.is_stopping) else { return };
        let (frames, deadline) = (router.take_frames(), router.deadline());
        out.extend(
            frames.iter().map(|(peer, frame)| Output::SendPeer { peer: *peer, frame: frame.encode(&[]) }),
        );
        deadline.into_iter().for_each(|at| self.schedule_maintenance(at, gateway));
    }

    /// Ends the sessions of nodes that are no longer members, because their queues would never
    /// drain.
    fn remove_former_members(&mut self, gateway: &mut Gateway) {
        let names: BTreeSet<ByteString> = self.links.keys().map(|peer| self.name_of(*peer)).collect_btree();
        let client_ids = self.local.shard_state().sessions().map(|session| session.client_id.clone());
        let former: Vec<ByteString> =
            client_ids.filter(|client_id| is_node(client_id) && !names.contains(client_id)).collect();
        for client_id in former {
            self.last_conn = self.last_conn.next();
            gateway.open_for_peer(self.last_conn, Connect::new(Version::V5, client_id));
            gateway.on_connection_lost(self.last_conn);
        }
    }

    /// Returns the client identifier of a peer's session on this node.
    fn name_of(&self, peer: NodeId) -> ByteString {
        match self.federation.policy {
            RoutingPolicy::Tree | RoutingPolicy::Bridges => name_of_edge(peer),
            RoutingPolicy::Flooding | RoutingPolicy::Routes => name_of_node(peer),
            RoutingPolicy::Custom(extension) => session_name(extension.name(), self.own, &self.members, peer),
        }
    }

    fn link(&mut self, peer: NodeId) -> &mut PeerLink {
        self.links.entry(peer).or_insert_with(PeerLink::new)
    }

    /// Whether a peer has no session with subscriptions on this node.
    fn is_unknown(&self, peer: NodeId) -> bool {
        let session = self.local.shard_state().session_of(&self.name_of(peer));
        session.is_none_or(|session| session.subscriptions.is_empty())
    }

    /// The bits of [`FederationHello::end`] that this node announces, and that its peers must announce too.
    fn required_features(&self, gateway: &Gateway) -> u64 {
        let groups = if self.supports_groups() { SUPPORTS_GROUPS } else { 0 };
        groups | if gateway.annotates_messages() { SUPPORTS_ANNOTATIONS } else { 0 }
    }

    /// Resets the link to a peer, increments its handshake counter, and sends `FederationHello`.
    fn start_handshake(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let is_new = self.local.began_empty() && !self.link(peer).was_established;
        let (receive_max, packet_bytes_max) = (self.receive_max, self.packet_bytes_max);
        let mut features = self.required_features(gateway);
        if self.spanning_tree.as_ref().is_some_and(TreeForwarding::has_costs) {
            features |= SUPPORTS_LINK_COSTS;
        }
        if self.migrates_sessions() {
            features |= SUPPORTS_PAUSES;
        }
        let link = self.link(peer);
        link.own += 1;
        let hello = FederationHello { end: link.own | features, receive_max, packet_bytes_max, is_new };
        link.reset(LinkStage::Handshaking).into_iter().for_each(|conn| gateway.on_connection_lost(conn));
        gateway.output(Output::SendPeer { peer, frame: Frame::Hello(hello).encode(&[]) });
    }

    /// Handles a peer's `FederationHello`: replies unless this node has already sent its own, and opens the
    /// peer's connection.
    fn on_hello(&mut self, peer: NodeId, hello: FederationHello, gateway: &mut Gateway) {
        let missing = self.required_features(gateway) & !hello.end;
        if missing != 0 {
            let newest = FeatureLevel::new(if missing & SUPPORTS_GROUPS == 0 { 3 } else { 2 });
            gateway.event(Event::PeerProgramTooOld { peer, level: FeatureLevel::OLDEST_SERVED, newest });
            return self.on_peer_down(peer, gateway);
        }
        if self.link(peer).stage != LinkStage::Handshaking {
            self.start_handshake(peer, gateway);
        }
        let conn = self.open(peer, hello.receive_max, hello.packet_bytes_max, gateway);
        // A router's origin travels in the same property as the audience.
        if self.supports_groups() || self.router.is_some() {
            gateway.conns.enable_audience(conn);
        }
        if gateway.annotates_messages() {
            gateway.conns.enable_annotations(conn);
        }
        // Skip the default subscription to `#` if the peer's session already has subscriptions. The
        // default may match only retained messages, and would briefly replace a full subscription
        // to `#`.
        let is_known = self.federation.forward == ForwardPolicy::Durable && !self.is_unknown(peer);
        if hello.is_new || !is_known {
            self.subscribe_default(conn, retain_handling_for(hello.is_new), gateway);
        }
        let link = self.link(peer);
        (link.stage, link.bootstrap_conn, link.was_established) =
            (LinkStage::Established { theirs: hello.end & !FEATURES, conn }, None, true);
        link.is_new = hello.is_new;
        link.supports_link_costs = hello.end & SUPPORTS_LINK_COSTS != 0;
        link.supports_pauses = hello.end & SUPPORTS_PAUSES != 0;
        self.router.iter_mut().for_each(|router| router.on_peer_up(peer, gateway.now()));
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
        let is_durable = self.federation.forward == ForwardPolicy::Durable;
        connect.clean_start = !is_durable;
        connect.properties.session_expiry_s = is_durable.then_some(NEVER_S);
        connect.properties.receive_max = NonZeroU16::new(receive_max);
        connect.properties.packet_bytes_max = NonZeroU32::new(packet_bytes_max);
        gateway.open_for_peer(self.last_conn, connect);
        self.last_conn
    }

    fn on_frame(&mut self, peer: NodeId, bytes: &Bytes, gateway: &mut Gateway) {
        let Some((frame, packets)) = Frame::decode(bytes) else {
            return gateway.event(Event::PeerFrameRefused { peer });
        };
        let link = self.link(peer);
        match frame {
            // The peer was refused.
            _ if !link.is_linked => {}
            Frame::Hello(hello) => self.on_hello(peer, hello, gateway),
            Frame::LinkStates(views) => {
                let now = gateway.now();
                self.spanning_tree
                    .iter_mut()
                    .for_each(|spanning_tree| spanning_tree.on_views(views.clone(), now));
            }
            Frame::LinkCosts(costs) => {
                if let Some(spanning_tree) = &mut self.spanning_tree {
                    spanning_tree.on_costs(costs, gateway.now());
                }
            }
            Frame::Control(payload) => {
                self.router.iter_mut().for_each(|router| router.on_control(peer, &payload, gateway.now()));
            }
            Frame::TopologyHash(topology_hash) => {
                self.spanning_tree
                    .iter_mut()
                    .for_each(|spanning_tree| spanning_tree.on_topology_hash(peer, topology_hash));
            }
            Frame::SessionRequest(request) => self.on_migration_request(peer, request, gateway),
            Frame::SessionResponse { number, client_id, answer } => {
                self.on_answer(peer, number, client_id, answer, gateway.now());
            }
            Frame::Chunk { number, client_id, session_chunk } => {
                self.on_chunk(peer, number, client_id, session_chunk, gateway);
            }
            Frame::Cancel { number } => self.on_declined(peer, number, gateway),
            Frame::ChunkAck { number } => self.on_chunk_ack(peer, number, gateway),
            Frame::Settled { requester, holder, number } => {
                self.on_settled(peer, requester, holder, number, gateway);
            }
            Frame::Complete { number } => self.on_moved(peer, number),
            Frame::Pause { id, client_id, filters } => {
                self.on_pause(id, client_id, filters, BTreeSet::new(), gateway);
            }
            Frame::Paused(id) => self.on_paused(peer, id),
            Frame::Resume(id) => self.pauses.on_resume(id),
            Frame::Filters { all, begun, ended } => {
                self.on_filter_advertisement(peer, all, &begun, ended, gateway);
            }
            Frame::Groups { all, groups } => self.on_group_advertisement(peer, all, &groups, gateway),
            // Ignore packets that the peer sent before the latest handshake.
            Frame::Packets { to, .. } if to & !FEATURES != link.own => {}
            Frame::Packets { taken, .. } => {
                if !packets.is_empty() {
                    link.unread.push_back(packets);
                }
                let taken = usize::try_from(taken).unwrap_or(usize::MAX);
                link.conn().into_iter().filter(|_| taken > 0).for_each(|conn| gateway.on_sent(conn, taken));
            }
        }
    }

    /// Refuses or serves a client's request that no pause holds. An earlier refusal could overtake a held publish.
    fn accept_intent(&mut self, intent: ClientIntent, gateway: &mut Gateway) {
        let Some(intent) = self.apply_partition_policy(intent, gateway) else { return };
        match intent {
            ClientIntent::Attach { receipt, claim, attach }
                if self.migrates_sessions() && !is_internal(receipt.conn()) =>
            {
                self.on_connect(receipt, claim, attach, gateway);
            }
            mut intent => {
                if let (ClientIntent::Publish { message, .. }, Some(router)) = (&mut intent, &mut self.router)
                {
                    router.route(message, gateway.now());
                }
                self.note_subscriptions(&intent);
                self.local.on_intent(intent, gateway);
            }
        }
    }

    /// Passes the MQTT bytes received from peers to the gateway, unless reading is paused.
    fn take_packets(&mut self, gateway: &mut Gateway) {
        for link in self.links.values_mut() {
            let Some(conn) = link.conn() else { continue };
            while link.reads
                && gateway.is_open(conn)
                && let Some(packets) = link.unread.pop_front()
            {
                link.taken += packets.len() as u64;
                gateway.on_bytes(conn, packets);
            }
        }
    }

    /// Closes each temporary connection that was opened at startup to create a peer's session, once
    /// that session's subscription is committed.
    fn close_bootstrap_connections(&mut self, gateway: &mut Gateway) {
        let done = |(peer, link): (&NodeId, &PeerLink)| {
            let conn = link.bootstrap_conn?;
            let session = self.local.shard_state().session_of(&self.name_of(*peer));
            session.is_some_and(|session| !session.subscriptions.is_empty()).then_some((*peer, conn))
        };
        let done: Vec<(NodeId, ConnId)> = self.links.iter().filter_map(done).collect();
        for (peer, conn) in done {
            self.link(peer).bootstrap_conn = None;
            gateway.on_connection_lost(conn);
        }
    }

    /// Reports consumed bytes to peers for flow control: any non-zero count if `all` is set,
    /// otherwise only counts that have reached the threshold.
    fn report_consumed_bytes(&mut self, all: bool, gateway: &mut Gateway) {
        let mut waits = false;
        for (peer, link) in &mut self.links {
            let LinkStage::Established { theirs, .. } = link.stage else { continue };
            if link.taken >= FLOW_REPORT_BYTES || (all && link.taken > 0) {
                let taken = Frame::Packets { to: theirs, taken: std::mem::take(&mut link.taken) };
                gateway.output(Output::SendPeer { peer: *peer, frame: taken.encode(&[]) });
            }
            waits |= link.taken > 0;
        }
        if waits {
            self.schedule_maintenance(gateway.now() + FLOW_REPORT_DELAY, gateway);
        }
    }

    /// Returns the peer that an internal connection belongs to.
    fn node_of(&self, conn: ConnId) -> Option<NodeId> {
        let mut links = self.links.iter();
        links.find(|(_, link)| link.conn() == Some(conn)).map(|(peer, _)| *peer)
    }

    /// Rewrites an output for a peer's internal connection into a peer frame. Returns false if the
    /// output was handled here and must not reach the driver.
    fn route_internal_output(&mut self, output: &mut Output, gateway: &mut Gateway) -> bool {
        let conn = match output {
            Output::SendClient { conn, .. }
            | Output::CloseClient { conn }
            | Output::ReadClient { conn, .. }
            | Output::Event(
                Event::Connected { conn, .. }
                | Event::Disconnected { conn, .. }
                | Event::Refused { conn, .. }
                | Event::ClientIncident { conn, .. },
            ) if is_internal(*conn) => *conn,
            _ => return true,
        };
        let Some(peer) = self.node_of(conn) else { return false };
        let now = gateway.now();
        let link = self.link(peer);
        match (&*output, link.stage) {
            (Output::SendClient { bytes, .. }, LinkStage::Established { theirs, .. }) => {
                let taken = std::mem::take(&mut link.taken);
                let frame = Frame::Packets { to: theirs, taken }.encode(bytes);
                *output = Output::SendPeer { peer, frame };
                return true;
            }
            (Output::CloseClient { .. }, _) => {
                link.reset(LinkStage::Down);
                self.schedule_maintenance(now + HANDSHAKE_RETRY_DELAY, gateway);
            }
            (Output::ReadClient { on, .. }, _) => {
                link.reads = *on;
                if *on && !link.unread.is_empty() {
                    self.schedule_maintenance(now, gateway);
                }
            }
            // Drop connection events: the driver reports the state of peer links itself.
            _ => {}
        }
        false
    }

    /// Schedules link maintenance for `at` or earlier.
    fn schedule_maintenance(&mut self, at: Instant, gateway: &mut Gateway) {
        self.maintenance_at = Some(self.maintenance_at.map_or(at, |planned| planned.min(at)));
        let next = gateway.timers().get(TimerKind::Expiry).map_or(at, |next| next.min(at));
        gateway.timers().set(TimerKind::Expiry, next);
    }

    /// Runs link maintenance if it is due: reports consumed bytes, restarts the handshake with
    /// peers whose connection this node has closed, and repeats migration requests.
    fn maintain_links(&mut self, now: Instant, gateway: &mut Gateway) {
        if self.is_stopping || self.maintenance_at.is_none_or(|at| at > now) {
            return;
        }
        self.maintenance_at = None;
        self.report_consumed_bytes(true, gateway);
        let is_down = |(peer, link): (&NodeId, &PeerLink)| {
            (link.is_linked && link.stage == LinkStage::Down).then_some(*peer)
        };
        let down: Vec<NodeId> = self.links.iter().filter_map(is_down).collect();
        down.into_iter().for_each(|peer| self.start_handshake(peer, gateway));
        let linked = self.links.iter().filter(|(_, link)| link.is_linked).map(|(peer, _)| *peer);
        linked
            .collect::<Vec<NodeId>>()
            .into_iter()
            .for_each(|peer| self.resend_migration_requests(peer, gateway));
    }
}

/// Whether a connection is internal, rather than a socket of the driver.
fn is_internal(conn: ConnId) -> bool {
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
    subscribe_with_id(conn, filters, all, retain_handling, None, gateway);
}

/// Like [`subscribe`], with a subscription identifier.
fn subscribe_with_id(
    conn: ConnId,
    filters: Vec<ByteString>,
    all: bool,
    retain_handling: RetainHandling,
    subscription_id: Option<u32>,
    gateway: &mut Gateway,
) {
    let qos = QoS::ExactlyOnce;
    let options = SubscriptionOptions { qos, no_local: all, retain_as_published: true, retain_handling };
    let filters = filters.into_iter().map(|filter| SubscribeFilter { filter, options });
    let properties = SubscribeProperties { subscription_id, ..SubscribeProperties::default() };
    inject_packet(
        conn,
        &Packet::Subscribe(Subscribe { id: REQUEST_ID, properties, filters: filters.collect() }),
        gateway,
    );
}

fn unsubscribe(conn: ConnId, filters: &[ByteString], gateway: &mut Gateway) {
    for filters in filters.chunks(FILTERS_PER_PACKET_MAX) {
        let (filters, user) = (filters.to_vec(), UserProperties::default());
        inject_packet(conn, &Packet::Unsubscribe(Unsubscribe { id: REQUEST_ID, user, filters }), gateway);
    }
}

/// Injects a packet into an internal connection, as if the peer had sent it.
fn inject_packet(conn: ConnId, packet: &Packet, gateway: &mut Gateway) {
    let mut bytes = BytesMut::new();
    codec::encode(Version::V5, packet, &mut bytes);
    gateway.inject_packet(conn, bytes.freeze());
}
