//! The API between the sans-IO core and its driver: inputs, outputs and configuration.
//!
//! A driver passes in inputs with the current time, drains the outputs at the end of each
//! event-loop turn, and passes in [`Input::Wake`] when [`Broker::deadline`] is due. All protocol
//! decisions are made in the core.

use crate::archive::api::{ArchiveInput, ArchiveOutput, ArchiveTimer};
use crate::auth::{AuthRequest, AuthResponse, Credentials, Decision, Permissions};
use crate::base::ids::{ConnId, Lsn, NodeId, ShardId, WriteId};
use crate::base::limits::Limits;
use crate::base::time::{Duration, Instant, WallTime};
use crate::event::Event;
use crate::extension::{Extension, RoutingStrategy, routing};
pub(crate) use crate::limits::GroupLimits;
use crate::membership::{ClusterMetadata, Member, MemberChange, MemberChangeError};
use crate::view::{MonitoringView, TraceBatch, TraceFilter};
use crate::wal::message_files::SegmentIoQueues;
pub(crate) use crate::wal::{DiskSpace, Recovered, Snapshot, WalRecord};
use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The configuration that a node is opened with.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The node's identifier in its cluster.
    pub node: NodeId,
    /// The seed of all randomness in the core.
    pub seed: u64,
    /// Resource limits.
    pub limits: Limits,
    /// Whether acknowledgements wait for fsync.
    pub durability: Durability,
    /// A snapshot is taken once the WAL records written since the previous snapshot total at least
    /// this many bytes, and also at least twice the size of that snapshot.
    pub snapshot_log_bytes: u64,
    /// The interval at which the node publishes its statistics as retained messages under
    /// `$SYS/brokers/NODE/`. `None` disables them.
    pub report_every: Option<Duration>,
    /// The wall-clock time at startup.
    pub wall: WallTime,
    /// The cluster configuration, or `None` for a standalone node.
    pub cluster: Option<ClusterSetup>,
}

/// The cluster configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSetup {
    /// The founding members, including this node. Used only at a node's first start, and must be
    /// identical on all founders. If empty, the node joins an existing cluster once that cluster
    /// has been asked to add it.
    pub founders: BTreeMap<NodeId, Member>,
    /// The number of shards, from 1 to [`SHARDS_MAX`]. Must be the same on all nodes and never
    /// change.
    pub shards: u16,
    /// The replication factor of each shard. With fewer members, every member holds a replica. Must
    /// be the same on all nodes and never change.
    pub replicas: u8,
    /// Limits on the data that each replica on this node buffers and sends at a time.
    pub groups: GroupLimits,
}

/// The configuration of a federation: independent brokers that forward publishes to each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Federation {
    /// Which nodes a publish is forwarded to.
    pub policy: RoutingPolicy,
    /// Whether messages for an unreachable node are queued or dropped.
    pub forward: ForwardPolicy,
    /// The partition policy: which client requests are served during a network partition.
    #[serde(rename = "apart")]
    pub partition_policy: PartitionPolicy,
}

/// The partition policy: whether a node serves each kind of client request while some peer is
/// unreachable. Refusing favours consistency; serving favours availability.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PartitionPolicy {
    /// The policy for CONNECT.
    pub register: Availability,
    /// The policy for PUBLISH.
    pub publish: Availability,
    /// The policy for SUBSCRIBE.
    pub subscribe: Availability,
    /// The policy for UNSUBSCRIBE.
    pub unsubscribe: Availability,
}

impl PartitionPolicy {
    /// Uses the same policy for all kinds of request.
    pub const fn all(policy: Availability) -> Self {
        PartitionPolicy { register: policy, publish: policy, subscribe: policy, unsubscribe: policy }
    }
}

/// Whether a node serves a kind of client request during a network partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// The request is served normally.
    #[default]
    Serve,
    /// The request is refused; the client should retry later or on another node.
    Refuse,
}

/// Which nodes of a federation a publish is forwarded to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutingPolicy {
    /// Forward directly to all other nodes. Messages received from a node are not forwarded again.
    #[default]
    Flooding,
    /// Forward to the nodes that have a matching subscriber; retained messages go to all nodes.
    /// Messages received from a node are not forwarded again.
    Routes,
    /// Forward to the neighbours in a spanning tree, which forward in turn. Messages for an
    /// unreachable node are dropped, as with [`ForwardPolicy::Memory`].
    Tree,
    /// Forward to all peers, which forward to all their peers except the sender, as MQTT bridges
    /// do. If the nodes form a cycle, a message loops forever; this policy exists to demonstrate
    /// that.
    Bridges,
    /// Forward as the strategy of a registered [`Extension::routing`] decides.
    Custom(Extension),
}

impl RoutingPolicy {
    pub(crate) fn strategy(self) -> &'static dyn RoutingStrategy {
        match self {
            RoutingPolicy::Flooding => &routing::FLOODING,
            RoutingPolicy::Routes => &routing::ROUTES,
            RoutingPolicy::Tree => &routing::TREE,
            RoutingPolicy::Bridges => &routing::BRIDGES,
            RoutingPolicy::Custom(extension) => crate::extension::find(extension.name())
                .and_then(Extension::routing_strategy)
                .expect("a custom routing policy names a registered routing strategy"),
        }
    }
}

/// How a federation handles messages for an unreachable node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ForwardPolicy {
    /// Messages for an unreachable node are queued on disk, subject to the queue limits. A publish
    /// is acknowledged once it is queued.
    #[default]
    Durable,
    /// Messages for an unreachable node are dropped; that node never receives them.
    Memory,
}

/// The maximum number of shards in a cluster. It is limited because the 65,535 packet identifiers
/// of a connection are divided among the shards.
pub const SHARDS_MAX: u16 = 64;

/// Whether acknowledgements wait for fsync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Durability {
    /// Data is synced to disk (fdatasync) before it is acknowledged.
    #[default]
    Sync,
    /// Data is written in the background. A crash may lose recently acknowledged messages.
    Async,
}

/// An input from the driver to the core.
#[derive(Debug)]
pub enum Input {
    /// A deadline is due.
    Wake,
    /// A connection was accepted.
    ClientOpened {
        /// The connection's identifier, which must not have been used before.
        conn: ConnId,
        /// The remote address, for logs and authentication.
        peer: String,
    },
    /// Bytes were received from a client.
    ClientBytes {
        /// The connection.
        conn: ConnId,
        /// The next chunk of the byte stream; it need not end at a packet boundary.
        bytes: Bytes,
    },
    /// Bytes were written to a client's socket, which frees space in the connection's send buffer.
    ClientSent {
        /// The connection.
        conn: ConnId,
        /// The number of bytes written.
        bytes: usize,
    },
    /// A connection ended: by a reset, by end of stream, or because the driver is shutting down.
    ClientClosed {
        /// The connection.
        conn: ConnId,
    },
    /// The response to [`Output::Authenticate`].
    Authenticated {
        /// The connection. The input is ignored if the connection is already closed.
        conn: ConnId,
        /// The authentication result.
        decision: Decision,
    },
    /// A WAL write and all earlier writes are durable.
    Persisted {
        /// The identifier of the write.
        write: WriteId,
    },
    /// A snapshot emitted by [`Output::Snapshot`] is durable.
    SnapshotStored {
        /// The last WAL record that the snapshot includes.
        upto: Lsn,
    },
    /// A bidirectional link to a peer was established. Earlier frames for the peer that have not
    /// arrived are lost.
    PeerUp {
        /// The peer.
        peer: NodeId,
    },
    /// A frame was received from a peer. Frames arrive in the order in which they were sent.
    PeerFrame {
        /// The sender.
        peer: NodeId,
        /// A whole frame.
        frame: Bytes,
    },
    /// The link to a peer was lost.
    PeerDown {
        /// The peer.
        peer: NodeId,
    },
    /// An operator requests a membership change. [`Output::MembersChanged`] reports the outcome. If
    /// there is no response within 5 s, the outcome is unknown and the request can be retried
    /// through any member.
    ChangeMembers {
        /// Correlates the response with this request. Must be unique since the process started.
        request: u64,
        /// The requested change.
        change: MemberChange,
    },
    /// Starts a graceful shutdown: clients are disconnected (0x8B), pending writes are persisted,
    /// and shard leadership is transferred to other members. The process must not exit before
    /// [`Broker::may_stop`] returns true.
    Shutdown,
    /// An input of the archive. A driver without a store for the archive has none.
    Archive(Box<ArchiveInput>),
}

/// An action that the driver must perform. Outputs must be executed in order.
#[derive(Debug)]
pub enum Output {
    /// Send these bytes, after those of earlier outputs for the same connection.
    SendClient {
        /// The connection.
        conn: ConnId,
        /// The encoded MQTT packets. The bytes need not start or end at a packet boundary.
        bytes: Bytes,
    },
    /// Close the connection once its pending bytes are written, or after a timeout if the client
    /// does not read them. The core has already dropped its state, so no `ClientClosed` is needed.
    CloseClient {
        /// The connection.
        conn: ConnId,
    },
    /// Pause or resume reading from the connection. This applies backpressure, for example to a
    /// publisher that is faster than the disk. Bytes that were already read may still be passed in.
    /// Reading is enabled when a connection opens.
    ReadClient {
        /// The connection.
        conn: ConnId,
        /// Whether to read.
        on: bool,
    },
    /// Send a frame to a peer, after earlier frames for the same peer. The frame is dropped if
    /// there is no link.
    SendPeer {
        /// The recipient.
        peer: NodeId,
        /// A whole frame.
        frame: Bytes,
    },
    /// Authenticate a client and respond with [`Input::Authenticated`].
    Authenticate {
        /// The connection.
        conn: ConnId,
        /// The credentials that the client presented.
        credentials: Credentials,
    },
    /// Append `records` to the write-ahead log, fsync, and respond with [`Input::Persisted`].
    Persist {
        /// The identifier of this write.
        write: WriteId,
        /// The records. Their sequence numbers continue from the previous write.
        records: Vec<WalRecord>,
        /// False if nothing is waiting for the fsync, so it may be deferred and batched with a
        /// later write.
        urgent: bool,
    },
    /// Store this snapshot and respond with [`Input::SnapshotStored`]. The driver may keep the
    /// previous snapshot as a fallback, and may delete the WAL records that the oldest kept
    /// snapshot covers.
    Snapshot(Snapshot),
    /// The current cluster membership as known to this node. The driver must maintain links to
    /// exactly these peers.
    Members {
        /// The version of the cluster [`ClusterMetadata`], the replicated list of members; 0 until this
        /// node has learned the metadata.
        version: u64,
        /// The address of each member.
        members: BTreeMap<NodeId, String>,
    },
    /// The response to [`Input::ChangeMembers`].
    MembersChanged {
        /// The identifier of the request.
        request: u64,
        /// The metadata version in which the change is in effect, or the reason for refusing it.
        result: Result<u64, MemberChangeError>,
    },
    /// An event for logs and metrics.
    Event(Event),
    /// An output of the archive. There is none before the first [`Input::Archive`].
    Archive(Box<ArchiveOutput>),
}

impl Output {
    /// The connection whose bytes or lifecycle the output concerns.
    pub(crate) fn conn(&self) -> Option<ConnId> {
        match self {
            Output::SendClient { conn, .. }
            | Output::ReadClient { conn, .. }
            | Output::CloseClient { conn }
            | Output::Event(
                Event::Connected { conn, .. }
                | Event::Refused { conn, .. }
                | Event::Disconnected { conn, .. }
                | Event::ClientIncident { conn, .. },
            ) => Some(*conn),
            _ => None,
        }
    }
}

/// The reason for a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerKind {
    /// A new connection has not completed its handshake in time.
    ConnectTimeout(ConnId),
    /// A client has been silent for 1.5 times its keep alive. \[MQTT-3.1.2-22\]
    KeepAlive(ConnId),
    /// A rate-limited client may be read from again.
    Rate(ConnId),
    /// A timer of the routing layer: session expiry, will delay and message expiry; in a cluster
    /// also elections, heartbeats and leases.
    Expiry,
    /// The delivery progress of subscribers is due to be persisted.
    Progress,
    /// The node's `$SYS` statistics are due to be published.
    Report,
    /// A timer of a bridge: reconnect, keep alive or takeover.
    Bridge,
    /// A client that was sent one message at a time, to find the one that it rejects, gets its window back.
    Isolation(ConnId),
    /// A connection whose publish was refused has had the time to acknowledge its deliveries, and is closed.
    Linger(ConnId),
    /// The next timer of the archive.
    Archive(ArchiveTimer),
}

/// Per-client rate limits; 0 means unlimited. A client that exceeds them is throttled by pausing
/// reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimits {
    /// PUBLISH packets per second.
    pub publishes_per_s: u32,
    /// Bytes per second, over all packet types.
    pub bytes_per_s: u32,
}

/// The memory pressure of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryPressure {
    /// No memory pressure.
    #[default]
    Ample,
    /// Memory is low: the core refuses new sessions and subscriptions.
    Short,
    /// Memory is exhausted: the core also refuses messages that it would have to store, and
    /// disconnects the clients with the largest backlogs.
    Full,
}

/// The identity of a connected client, from which its permissions are derived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientPrincipal {
    /// Its connection.
    pub conn: ConnId,
    /// Its client identifier.
    pub client_id: ByteString,
    /// Its user name, if it gave one.
    pub user: Option<ByteString>,
}

/// The interface through which a driver runs the core.
pub trait Broker {
    /// Handles one input at time `now`. Never fails: malformed input closes only the offending
    /// connection.
    fn handle(&mut self, now: Instant, input: Input);
    /// Ends the event-loop turn: appends the turn's WAL write and all releasable outputs to `out`.
    fn drain(&mut self, out: &mut Vec<Output>);
    /// Reports the wall-clock time at `now`. Call this in every event-loop turn, before draining.
    ///
    /// Only this call lets the core detect and log a step of the wall clock. If a forward step is
    /// not logged, the next restart counts it as downtime and expires sessions and messages too
    /// early.
    fn set_wall(&mut self, now: Instant, wall: WallTime) {
        let _ = (now, wall);
    }
    /// Reports that the client on `conn` has authenticated as `user` with a certificate. This
    /// overrides the user name in CONNECT. Call it after [`Input::ClientOpened`] and before passing
    /// in any bytes.
    fn prove_user(&mut self, conn: ConnId, user: &str) {
        let _ = (conn, user);
    }
    /// Returns the user set by [`Broker::prove_user`] for `conn`, while the connection exists.
    fn proven_user(&self, conn: ConnId) -> Option<&str> {
        let _ = conn;
        None
    }
    /// Takes the enhanced authentication steps that clients have sent since the last call. Call
    /// this at the end of each event-loop turn, and respond promptly.
    fn take_auth_requests(&mut self) -> Vec<AuthRequest> {
        Vec::new()
    }
    /// Responds to an enhanced authentication step. If a connecting client is authenticated,
    /// [`Output::Authenticate`] follows, with its user name and without a password.
    fn answer_auth(&mut self, now: Instant, conn: ConnId, answer: AuthResponse) {
        let _ = (now, conn, answer);
    }
    /// Lists the connected clients, so that the driver can recompute their permissions.
    fn connected(&self) -> Vec<ClientPrincipal> {
        Vec::new()
    }
    /// Replaces a client's permissions. `None` disconnects the client (0x87).
    fn set_permissions(&mut self, conn: ConnId, permissions: Option<Arc<Permissions>>) {
        let _ = (conn, permissions);
    }
    /// Reports the memory pressure. Call this repeatedly while memory is exhausted: each call sheds
    /// more load.
    fn set_memory(&mut self, now: Instant, memory: MemoryPressure) {
        let _ = (now, memory);
    }
    /// Replaces the per-client rate limits.
    fn set_rate_limits(&mut self, rates: RateLimits) {
        let _ = rates;
    }
    /// Replaces the enhanced authentication methods that clients may use. \[MQTT-4.12\]
    fn set_auth_methods(&mut self, methods: &[&'static str]) {
        let _ = methods;
    }
    /// Returns the time and reason of the next [`Input::Wake`].
    fn deadline(&self) -> Option<(Instant, TimerKind)>;
    /// Reports the disk space left for the WAL, after subtracting all drained writes. Call this at
    /// the end of an event-loop turn whenever the value has changed.
    ///
    /// When space is low, the core refuses new data. Writes that it emitted before the report may
    /// no longer fit; the driver must queue those in order until there is space.
    fn set_room(&mut self, now: Instant, space: DiskSpace) {
        let _ = (now, space);
    }
    /// Reports that a snapshot was discarded for lack of disk space. The core takes another one
    /// later.
    fn snapshot_given_up(&mut self, now: Instant, upto: Lsn) {
        let _ = (now, upto);
    }
    /// Whether a node that is shutting down may exit: its shards have new leaders, no other member
    /// can lead them, or 2 s have passed. Call this at the end of an event-loop turn.
    fn may_stop(&self) -> bool {
        true
    }
    /// Returns a text dump of each local shard's state, for debugging.
    fn states(&self) -> BTreeMap<ShardId, String> {
        BTreeMap::new()
    }
    /// Publishes a broker-generated message with QoS 1, not retained. The topic should start with
    /// `$SYS/`, which is reserved for the broker.
    fn announce(&mut self, now: Instant, topic: &str, text: String) {
        let _ = (now, topic, text);
    }
    /// Returns a read-only view of the node for monitoring, if the implementation has one.
    fn view(&self) -> Option<&dyn MonitoringView> {
        None
    }
    /// Replaces the set of packet trace filters.
    fn trace(&mut self, filters: Vec<TraceFilter>) {
        let _ = filters;
    }
    /// Takes the packets traced since the last call. The trace buffer is bounded.
    fn take_traced(&mut self) -> TraceBatch {
        TraceBatch::default()
    }
    /// Returns this node's copy of the cluster metadata, or `None` for a standalone node.
    fn metadata(&self) -> Option<&ClusterMetadata> {
        None
    }
    /// Returns the [`Node`](crate::broker::Node) behind this interface, so that the simulator can check its
    /// internal state. With `None`, the simulator checks only externally visible behavior.
    #[doc(hidden)]
    fn inspect(&self) -> Option<&dyn Any> {
        None
    }
    /// Like [`Broker::inspect`], for administrative commands.
    #[doc(hidden)]
    fn inspect_mut(&mut self) -> Option<&mut dyn Any> {
        None
    }

    /// Whether [`Input::Persisted`] alone could produce output. If not, the driver may save a wake-up, and
    /// report the pending writes with the next input or deadline. Valid after [`Broker::drain`].
    fn needs_sync_wakeup(&self) -> bool {
        true
    }

    /// Asks for a snapshot of the current state, with which the driver rewrites or erases the log.
    fn request_snapshot(&mut self) {}

    /// The request and completion queues through which the driver reads and writes message segments, the
    /// files that hold long session queues.
    #[doc(hidden)]
    fn segment_port(&mut self) -> Option<&mut SegmentIoQueues> {
        None
    }
}
