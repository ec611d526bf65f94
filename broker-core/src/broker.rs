//! The broker facade: dispatches inputs to the gateway and the routing layer, and collects their
//! outputs.
//!
//! The *gateway* handles the client connections and turns their packets into requests, called
//! *intents*. The *routing layer* is the node's architecture (centralized, ownership or federated):
//! it stores or replicates each intent, and tells the gateway when to respond.

pub(crate) mod admin;
mod archive;
pub(crate) mod bridges;
pub(crate) mod browse;
pub(crate) mod diagnostics;
pub(crate) mod latency_budget;
mod open_error;
mod read_rules;
mod view;

pub use open_error::OpenError;

use crate::api::{
    Broker, ClientPrincipal, ClusterSetup, DiskSpace, Durability, Federation, Input, MemoryPressure, Output,
    RateLimits, Recovered, Setup, TimerKind,
};
use crate::architecture::Architecture;
use crate::architecture::centralized::{CentralizedNode, StandaloneState};
use crate::architecture::federated::FederatedNode;
use crate::architecture::ownership::FoundingKey;
use crate::architecture::ownership::{MemberSetup, OwnershipNode};
use crate::archiver::Archiver;
use crate::auth::{AuthRequest, AuthResponse, ClientIdPolicy, Permissions};
use crate::base::collect::CollectBTree as _;
use crate::base::feature_level::FeatureLevel;
use crate::base::rng::Rng;
use crate::base::time::{Duration, Instant, WallTime};
use crate::bridge::Bridges;
use crate::codec::QoS;
use crate::event::Event;
use crate::gateway::annotator::MessageOptions;
use crate::gateway::outbound::deliver::drop_event;
use crate::gateway::{Gateway, PacketIdRanges};
use crate::ids::{COUNTER_MAX, ConnId, Lsn, NodeId, ShardId};
use crate::membership::ClusterMetadata;
use crate::message::Message;
use crate::replication::local;
use crate::shard::{QueueLimits, ShardState, SideEffect, SnapshotError};
use crate::topic::{TopicFilter, TopicName};
use crate::view::{MonitoringView, TraceBatch, TraceFilter};
use crate::wal::message_files::SegmentIoQueues;
use bytestring::ByteString;
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

/// If a deadline is handled this late, the process is assumed to have been suspended rather than
/// busy.
const SUSPENSION_THRESHOLD: Duration = Duration::from_secs(1);

/// A broker node.
pub struct Node {
    id: NodeId,
    seed: u64,
    started: Instant,
    /// The time at startup on the clock that expires sessions and messages; the elapsed monotonic
    /// time is added to it. A standalone node continues from the time stored in its recovered
    /// shard. A cluster member uses the wall-clock time instead, because each of its shards has its
    /// own clock.
    time_at_start: WallTime,
    now: Instant,
    gateway: Gateway,
    routing: Box<dyn Architecture>,
    commands: admin::PendingCommands,
    bridges: Bridges,
    /// Set once the driver has a store for the archive.
    archiver: Option<Box<Archiver>>,
    disk_space: DiskSpace,
    read_rules: read_rules::ReadRuleScan,
}

/// Opens a node on the data recovered from its disk.
///
/// # Errors
/// If the recovered data cannot be read. Nothing is modified in that case.
pub fn open(setup: Setup, recovered: Recovered, now: Instant) -> Result<Node, OpenError> {
    open_with(OpenOptions::default(), setup, recovered, now)
}

/// The choices of [`open_with`].
#[derive(Clone, Copy, Debug)]
pub struct OpenOptions {
    /// The node behaves like a build with this highest feature level: it reads, writes and sends no newer
    /// formats. The simulator uses this to test mixed-version clusters. A federated node ignores it.
    pub max_level: FeatureLevel,
    /// The highest feature level at which a new cluster starts to serve while a founder is absent. The simulator
    /// lowers it to model a cluster that an older release has founded.
    pub founding_level: FeatureLevel,
    /// The shard key and the placement policy of a new cluster.
    pub founding_key: FoundingKey,
    /// Makes the node federated. It then stores all its data locally, like a standalone node, and forwards
    /// publishes to the members of [`Setup::cluster`].
    pub federation: Option<Federation>,
}

impl Default for OpenOptions {
    fn default() -> Self {
        OpenOptions {
            max_level: FeatureLevel::NEWEST,
            founding_level: FeatureLevel::NEWEST,
            founding_key: FoundingKey::WHOLE_TOPIC,
            federation: None,
        }
    }
}

/// Like [`open`], with other than the default `options`.
///
/// Below [`FeatureLevel::OLDEST_SERVED`], this is no model of an older release: its peers refuse a member, and a
/// standalone node only applies its entries at that level.
///
/// # Errors
/// As for [`open`], and if the data has a higher feature level than [`OpenOptions::max_level`].
pub fn open_with(
    options: OpenOptions,
    setup: Setup,
    recovered: Recovered,
    now: Instant,
) -> Result<Node, OpenError> {
    if let Some(federation) = options.federation {
        return open_federated(federation, setup, recovered, now);
    }
    let wall = setup.wall;
    let mut node = match setup.cluster.clone() {
        Some(cluster) => open_member(options, setup, cluster, &recovered, now),
        None => {
            let (id, seed) = (setup.node, setup.seed);
            let parts = open_standalone_parts(options.max_level, false, setup, recovered, now)?;
            Ok(Node::new(id, seed, now, parts.time_at_start, parts.gateway, Box::new(parts.routing)))
        }
    }?;
    node.set_wall(now, wall);
    Ok(node)
}

fn open_federated(
    federation: Federation,
    setup: Setup,
    recovered: Recovered,
    now: Instant,
) -> Result<Node, OpenError> {
    let (own, seed, wall, limits) = (setup.node, setup.seed, setup.wall, setup.limits.clone());
    let founders = setup.cluster.as_ref().map(|cluster| cluster.founders.keys().copied().collect());
    let peers: Vec<NodeId> = founders.unwrap_or_default();
    let peers = peers.into_iter().filter(|node| *node != own).collect();
    let StandaloneParts { routing, mut gateway, time_at_start } =
        open_standalone_parts(FeatureLevel::NEWEST, true, setup, recovered, now)?;
    let routing = FederatedNode::new(own, routing, federation, peers, &limits, &mut gateway);
    let mut node = Node::new(own, seed, now, time_at_start, gateway, Box::new(routing));
    node.set_wall(now, wall);
    Ok(node)
}

fn open_member(
    OpenOptions { max_level, founding_level, founding_key: key, .. }: OpenOptions,
    setup: Setup,
    cluster: ClusterSetup,
    recovered: &Recovered,
    now: Instant,
) -> Result<Node, OpenError> {
    if setup.durability == Durability::Async {
        return Err(OpenError::AsyncMember);
    }
    let id_ranges = PacketIdRanges::of(cluster.shards);
    let member = MemberSetup {
        node: setup.node,
        cluster,
        seed: setup.seed,
        limits: QueueLimits::from(&setup.limits),
        snapshot_log_bytes: setup.snapshot_log_bytes,
        founding_level,
    };
    let mut routing =
        OwnershipNode::open(max_level, key, member, recovered, now).map_err(OpenError::Member)?;
    let rng =
        Rng::from_seed(setup.seed).fork("gateway").fork(&format!("{}.{}", setup.node, routing.boot_epoch()));
    let mut gateway = Gateway::new(setup.limits, id_ranges, rng);
    gateway.set_time(now, setup.wall);
    gateway.enable_progress_postponement();
    routing.report_membership(&mut gateway);
    setup.report_every.into_iter().for_each(|period| gateway.report_every(setup.node, period));
    let (id, routing) = (setup.node, Box::new(routing));
    Ok(Node::new(id, setup.seed, now, setup.wall, gateway, routing))
}

/// The components of a standalone broker, which is also the basis of a federated node.
struct StandaloneParts {
    routing: CentralizedNode,
    gateway: Gateway,
    time_at_start: WallTime,
}

fn open_standalone_parts(
    max_level: FeatureLevel,
    is_federated: bool,
    setup: Setup,
    recovered: Recovered,
    now: Instant,
) -> Result<StandaloneParts, OpenError> {
    let (mut last, mut log_bytes, mut snapshot_bytes) = (Lsn(0), 0, 0);
    let mut state = match recovered.snapshot {
        Some(snapshot) => {
            if snapshot.upto.0 > COUNTER_MAX {
                return Err(OpenError::Snapshot(SnapshotError::Malformed));
            }
            last = snapshot.upto;
            snapshot_bytes = snapshot.chunks.iter().map(|chunk| chunk.len() as u64).sum();
            ShardState::check_snapshot(max_level, &snapshot.chunks).map_err(OpenError::Snapshot)?;
            ShardState::restore_standalone(&snapshot.chunks).map_err(OpenError::Snapshot)?
        }
        None => ShardState::standalone(),
    };
    let mut effects = Vec::new();
    let mut dropped = Vec::new();
    let entries = recovered.records.len() as u64;
    for record in &recovered.records {
        if record.lsn != last.next() {
            return Err(OpenError::Gap { expected: last.next(), found: record.lsn });
        }
        let entry = local::decode_as(max_level, record).map_err(OpenError::Record)?;
        state.apply(&entry, &mut effects);
        dropped.extend(effects.drain(..).filter_map(replay_event));
        last = record.lsn;
        log_bytes += record.body.len() as u64;
    }
    let (sessions, messages) = state.counts();
    let time_at_start = state.clock().time_at_start(state.time(), setup.wall);
    let queue_limits = QueueLimits::from(&setup.limits);
    // Mix the last LSN into the seed, so that a restarted node does not repeat its random numbers.
    // It could otherwise assign a client identifier that a stored session already has.
    let rng = Rng::from_seed(setup.seed).fork("gateway").fork(&last.to_string());
    let mut gateway = Gateway::new(setup.limits, PacketIdRanges::of(1), rng);
    gateway.set_time(now, time_at_start);
    gateway.event(Event::Recovered { entries, last, sessions: sessions as u64, messages: messages as u64 });
    dropped.into_iter().for_each(|event| gateway.record(event));
    let standalone = StandaloneState { state, last, log_bytes, snapshot_bytes };
    let mut routing =
        CentralizedNode::new(max_level, standalone, setup.durability, setup.snapshot_log_bytes, now);
    if is_federated {
        routing.mark_federated();
    }
    routing.boot(queue_limits, &mut gateway);
    setup.report_every.into_iter().for_each(|period| gateway.report_every(setup.node, period));
    Ok(StandaloneParts { routing, gateway, time_at_start })
}

/// Returns the event to emit for an effect of WAL replay. No clients are connected yet, so only
/// message drops matter: the previous process may have crashed after logging the entry but before
/// reporting the drop. A drop that it had already reported is reported a second time.
fn replay_event(effect: SideEffect) -> Option<Event> {
    match effect {
        SideEffect::Dropped { client_id, message, reason } => Some(drop_event(client_id, &message, reason)),
        SideEffect::BacklogDropped { client_id, count, reason } => {
            Some(Event::BacklogDropped { client_id, count, reason })
        }
        _ => None,
    }
}

impl Node {
    fn new(
        id: NodeId,
        seed: u64,
        now: Instant,
        time_at_start: WallTime,
        gateway: Gateway,
        routing: Box<dyn Architecture>,
    ) -> Self {
        Node {
            id,
            seed,
            started: now,
            time_at_start,
            now,
            gateway,
            routing,
            commands: Default::default(),
            bridges: Bridges::default(),
            archiver: None,
            disk_space: DiskSpace::AMPLE,
            read_rules: Default::default(),
        }
    }

    /// Restricts each user to its own client identifiers. Call this before the first client
    /// connects. By default any user may use any identifier.
    pub fn bind_client_ids(&mut self, client_ids: ClientIdPolicy) {
        self.gateway.admission.set_client_ids(client_ids);
    }

    /// Sets whether clients may subscribe to filters that are wider than their read permissions
    /// (off by default). Unauthorized messages are filtered out at delivery in either case.
    pub fn accept_wide_subscriptions(&mut self, accepted: bool) {
        self.gateway.accept_wide_subscriptions(accepted);
    }

    /// Sets whether a publish or a will is refused if its topic or a property contains a control character or
    /// a Unicode noncharacter (off by default).
    pub fn refuse_control_characters(&mut self, is_enabled: bool) {
        self.gateway.refuse_control_characters(is_enabled);
    }

    /// Tells a cluster's member for how long the driver lets a write wait that is not urgent. By default, the
    /// member requests the sync itself after 0.6 s.
    pub fn set_sync_delay(&mut self, delay: Duration) {
        self.gateway.turn().sync_delay = delay;
    }

    /// Sets the link costs and the router's parameters of a federated node. Call this before the first input.
    pub fn configure_routing(&mut self, options: crate::extension::RoutingOptions) {
        self.routing.configure_routing(options, &self.gateway);
    }

    /// Records the arrival times of messages, and applies `options`. Call this before the first input.
    #[doc(hidden)]
    pub fn annotate_messages(&mut self, options: MessageOptions) {
        self.gateway.turn().annotator.options = Some(options);
    }

    /// Replaces the filters that extend [`MessageOptions::upgrade_qos0`] while the node runs.
    #[doc(hidden)]
    pub fn set_qos0_upgrades(&mut self, filters: Vec<TopicFilter>) {
        self.gateway.turn().annotator.added_upgrades = filters;
    }

    /// Returns the state of each shard that this node replicates, for inspection and
    /// comparison.
    pub fn shard_states(&self) -> Vec<&ShardState> {
        self.routing.machines()
    }

    /// Returns the boot epoch of a cluster member, which increases at each start on the same data.
    /// Always 0 for a standalone node.
    pub fn boot_epoch(&self) -> u64 {
        self.routing.boot_epoch()
    }

    /// Advances the clock to `now`, never backwards, and detects a suspension of the process.
    fn advance_to(&mut self, now: Instant) {
        let before = self.now;
        self.now = before.max(now);
        self.gateway.set_time(self.now, self.time_at_start + self.now.saturating_since(self.started));
        if now.saturating_since(before) >= SUSPENSION_THRESHOLD {
            let due_at = self.gateway.deadline().map_or(now, |(deadline, _)| deadline.max(before));
            let late = now.saturating_since(due_at);
            if late >= SUSPENSION_THRESHOLD {
                self.gateway.on_suspended(late);
            }
        }
    }

    /// Publishes the `$SYS` statistics if they are due. The retained report is skipped while the
    /// previous one is still pending, so that reports do not pile up.
    fn report(&mut self) {
        if !self.gateway.take_report_due() {
            return;
        }
        let totals = self.routing.led();
        self.gateway.publish_broker_statistics(totals);
        if !self.routing.is_reporting() {
            self.gateway.presence().statistics.clear();
            let messages = self.gateway.report(totals);
            self.routing.report(messages, &self.gateway);
        } else if self.gateway.presence().node.is_some() {
            self.gateway.presence().statistics = self.gateway.report(totals);
        }
    }

    /// Returns the number of connections, including those still in their handshake.
    pub fn connections(&self) -> usize {
        self.gateway.len()
    }

    fn drain_pass(&mut self, out: &mut Vec<Output>) {
        loop {
            self.settle();
            self.routing.advance_turn(&mut self.gateway);
            if !self.gateway.has_intents()
                && !self.routing.advance_backlog(&mut self.gateway)
                && !self.report_presence()
            {
                break;
            }
        }
        self.routing.drain(self.now, &mut self.gateway);
        self.gateway.drain(out);
        self.routing.release(out, &mut self.gateway);
    }

    fn settle(&mut self) {
        crate::architecture::settle(&mut *self.routing, &mut self.gateway);
    }
}

impl Broker for Node {
    fn handle(&mut self, now: Instant, input: Input) {
        self.advance_to(now);
        match input {
            Input::Wake => {
                if self.gateway.wake() {
                    self.routing.on_timer(self.now, &mut self.gateway);
                }
                self.report();
            }
            Input::ClientOpened { conn, peer } => self.gateway.open(conn, peer),
            Input::ClientBytes { conn, bytes } => self.gateway.on_bytes(conn, bytes),
            Input::ClientSent { conn, bytes } => self.gateway.on_sent(conn, bytes),
            Input::ClientClosed { conn } => self.gateway.on_connection_lost(conn),
            Input::Authenticated { conn, decision } => {
                self.check_remote_bridge(conn);
                self.gateway.authenticated(conn, decision);
            }
            Input::Persisted { write } => self.routing.on_persisted(write, &mut self.gateway),
            Input::SnapshotStored { .. } => self.routing.on_snapshot(true),
            Input::PeerUp { peer } => {
                self.routing.on_peer_up(peer, &mut self.gateway);
                self.archiver.iter_mut().for_each(|archiver| archiver.on_peer_up(self.now));
            }
            Input::PeerFrame { peer, frame } => self.routing.on_peer_frame(peer, &frame, &mut self.gateway),
            Input::PeerDown { peer } => {
                self.gateway.clear_peer_problems(peer);
                self.routing.on_peer_down(peer, &mut self.gateway);
                self.archiver.iter_mut().for_each(|archiver| archiver.on_peer_down(self.now, peer));
            }
            Input::ChangeMembers { request, change } => {
                self.routing.on_change(request, change, &mut self.gateway);
            }
            Input::Shutdown => {
                self.gateway.stop();
                self.routing.stop(self.now);
            }
            Input::Archive(input) => self.on_archive_input(*input),
        }
        // Finish all resulting work after every input, not once per event-loop turn: the effects of
        // one input must precede those of the next, or publishes could be reordered.
        self.settle();
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        self.drain_pass(out);
        while (!self.bridges.is_empty() && self.advance_bridges(out)) || self.advance_archive(out) {
            self.drain_pass(out);
        }
    }

    fn set_wall(&mut self, now: Instant, wall: WallTime) {
        self.advance_to(now);
        self.routing.set_wall(self.now, wall, &self.gateway);
        let turn = self.gateway.turn();
        turn.annotator.set_system_time(wall, turn.wall());
    }

    fn prove_user(&mut self, conn: ConnId, user: &str) {
        self.gateway.prove_user(conn, user);
    }

    fn proven_user(&self, conn: ConnId) -> Option<&str> {
        self.gateway.proven_user(conn)
    }

    fn connected(&self) -> Vec<ClientPrincipal> {
        self.gateway.connected()
    }

    fn set_permissions(&mut self, conn: ConnId, permissions: Option<Arc<Permissions>>) {
        self.gateway.set_permissions(conn, permissions);
    }

    fn deadline(&self) -> Option<(Instant, TimerKind)> {
        self.gateway.deadline()
    }

    fn set_room(&mut self, now: Instant, space: DiskSpace) {
        self.now = self.now.max(now);
        self.disk_space = space;
        self.routing.set_room(self.now, space, &mut self.gateway);
    }

    fn take_auth_requests(&mut self) -> Vec<AuthRequest> {
        self.gateway.take_auth_requests()
    }

    fn answer_auth(&mut self, now: Instant, conn: ConnId, answer: AuthResponse) {
        self.advance_to(now);
        self.gateway.answer_auth(conn, answer);
        self.settle();
    }

    fn set_memory(&mut self, now: Instant, memory: MemoryPressure) {
        self.advance_to(now);
        self.gateway.set_memory(memory);
    }

    fn set_rate_limits(&mut self, rates: RateLimits) {
        self.gateway.limit_rates(rates);
    }

    fn set_auth_methods(&mut self, methods: &[&'static str]) {
        self.gateway
            .admission
            .set_auth_methods(methods.iter().copied().map(ByteString::from_static).collect());
    }

    fn request_snapshot(&mut self) {
        self.routing.request_snapshot();
    }

    fn snapshot_given_up(&mut self, _: Instant, _: Lsn) {
        self.routing.on_snapshot(false);
    }

    fn may_stop(&self) -> bool {
        self.routing.may_stop()
    }

    fn states(&self) -> BTreeMap<ShardId, String> {
        let states = self.shard_states().into_iter();
        states.map(|state| (state.shard(), format!("{state:#?}"))).collect_btree()
    }

    fn metadata(&self) -> Option<&ClusterMetadata> {
        self.routing.metadata()
    }

    fn inspect(&self) -> Option<&dyn Any> {
        Some(self)
    }

    fn inspect_mut(&mut self) -> Option<&mut dyn Any> {
        Some(self)
    }

    fn segment_port(&mut self) -> Option<&mut SegmentIoQueues> {
        Some(self.routing.segment_port())
    }

    fn needs_sync_wakeup(&self) -> bool {
        self.routing.needs_sync_wakeup()
    }

    fn announce(&mut self, now: Instant, topic: &str, text: String) {
        self.advance_to(now);
        let message = Message::new(TopicName::of_parsed(topic.into()), text.into(), QoS::AtLeastOnce);
        self.routing.report(vec![message], &self.gateway);
        self.settle();
    }

    fn view(&self) -> Option<&dyn MonitoringView> {
        Some(self)
    }

    fn trace(&mut self, filters: Vec<TraceFilter>) {
        self.gateway.trace(filters);
    }

    fn take_traced(&mut self) -> TraceBatch {
        self.gateway.take_traced()
    }
}
