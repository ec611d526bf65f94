//! Events emitted by the core. They feed logs, metrics and simulation timelines, and record the
//! reasons for dropped messages, which the invariant checkers read.

use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ConnId, Lsn, NodeId, ShardId, WriteId};
use crate::membership::IdentityMismatch;
use bytes::Bytes;
use bytestring::ByteString;
use serde::Serialize;

/// An event emitted by the core.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Event {
    /// A node has recovered its data. A cluster member starts from its snapshot only, and applies
    /// further entries once the leaders report them as committed.
    Recovered {
        /// Entries replayed after the snapshot.
        entries: u64,
        /// The sequence number of the last WAL record that was read.
        last: Lsn,
        /// The number of recovered sessions.
        sessions: u64,
        /// The number of recovered messages.
        messages: u64,
    },
    /// A client was accepted.
    Connected {
        /// The connection.
        conn: ConnId,
        /// Its client identifier, assigned or given.
        client_id: ByteString,
        /// The MQTT protocol level: 4 for MQTT 3.1.1, 5 for MQTT 5.0.
        protocol: u8,
        /// Session Present, as sent in CONNACK.
        session_present: bool,
    },
    /// A client was refused before it was connected.
    Refused {
        /// The connection.
        conn: ConnId,
        /// The client's address, as reported by the driver.
        peer: String,
        /// The reason code (MQTT 5.0 numbering).
        code: u8,
        /// A human-readable reason.
        why: String,
    },
    /// A peer sent a frame that is malformed or invalid.
    PeerFrameRefused {
        /// The member.
        peer: NodeId,
    },
    /// This node refuses a peer that claims to be a member but has lost some or all of that
    /// member's data. The peer is sent no frame other than the refusal, and must be replaced by a
    /// node with a new identifier.
    PeerIdentityRefused {
        /// The node identifier that the peer claims.
        peer: NodeId,
        /// The reason for the refusal.
        why: IdentityMismatch,
    },
    /// A member refuses this node, because this node has lost some or all of its data. The member
    /// itself emits [`Event::PeerIdentityRefused`].
    IdentityRejected {
        /// The member.
        peer: NodeId,
        /// The reason for the refusal.
        why: IdentityMismatch,
    },
    /// The cluster's shard count or replication factor differs from this node's, so the node cannot
    /// be a member. Nothing was modified.
    OtherShape {
        /// The cluster's shard count and replication factor.
        cluster: (u16, u8),
        /// This node's shard count and replication factor.
        own: (u16, u8),
    },
    /// This node has started a replica of the shard.
    ReplicaBegun {
        /// The shard.
        shard: ShardId,
    },
    /// This node has dropped its replica of the shard, which has moved to another member.
    ReplicaGivenUp {
        /// The shard.
        shard: ShardId,
    },
    /// A connection ended.
    Disconnected {
        /// The connection.
        conn: ConnId,
        /// Its client identifier, if it had given one.
        client_id: Option<ByteString>,
        /// The reason code (MQTT 5.0 numbering), 0 for a normal end.
        code: u8,
        /// A human-readable reason.
        why: String,
    },
    /// A message was dropped instead of being delivered to a session.
    Dropped {
        /// The session's client identifier; `None` if the message reached no session at all.
        client_id: Option<ByteString>,
        /// The topic.
        topic: ByteString,
        /// The payload (shared, not copied).
        payload: Bytes,
        /// The reason.
        reason: DropReason,
    },
    /// A limit was reached.
    LimitReached {
        /// The name of the field in `Limits`.
        limit: &'static str,
        /// The client, if it concerns one.
        client_id: Option<ByteString>,
    },
    /// A session ended and its state was discarded.
    SessionEnded {
        /// The session's client identifier.
        client_id: ByteString,
        /// The reason.
        why: SessionEnd,
    },
    /// A will was published.
    WillSent {
        /// The client that registered the will.
        client_id: ByteString,
    },
    /// This node has become the leader of a shard and has applied the first entry of its term, so
    /// it can handle the shard's requests.
    Leading {
        /// The shard.
        shard: ShardId,
        /// The Raft term in which the leader was elected.
        term: u64,
    },
    /// This node has learned which member is the leader of a shard.
    LeaderKnown {
        /// The shard.
        shard: ShardId,
        /// Its leader.
        leader: NodeId,
        /// The Raft term in which the leader was elected.
        term: u64,
    },
    /// This node has started to transfer the leadership of a shard. Requests to the shard wait
    /// until the transfer has completed or failed.
    HandingOver {
        /// The shard.
        shard: ShardId,
        /// The target of the transfer.
        to: NodeId,
    },
    /// A gateway's lease expired at a shard that this node leads. The shard has discarded the
    /// gateway's state and marked its sessions as disconnected.
    GatewayDropped {
        /// The shard.
        shard: ShardId,
        /// The node whose gateway has lost its lease.
        node: NodeId,
    },
    /// A WAL write is durable.
    Durable {
        /// The identifier of the WAL write.
        write: WriteId,
    },
    /// A snapshot was taken.
    Snapshot {
        /// The last WAL record that the snapshot includes.
        upto: Lsn,
    },
    /// The cluster has raised its feature level. Builds that do not support this level can no longer be
    /// members.
    LevelRisen {
        /// The new feature level.
        level: FeatureLevel,
    },
    /// A peer's build does not support the cluster's feature level. The peer is sent no frame other
    /// than a refusal.
    PeerProgramTooOld {
        /// The member.
        peer: NodeId,
        /// The cluster's feature level.
        level: FeatureLevel,
        /// The highest feature level that the peer supports.
        newest: FeatureLevel,
    },
    /// This build does not support the cluster's feature level, so this node cannot participate.
    ProgramTooOld {
        /// The cluster's feature level.
        level: FeatureLevel,
        /// The highest feature level that this build supports.
        newest: FeatureLevel,
    },
    /// This node's replica of a shard was too far behind, and has installed a snapshot from the
    /// leader.
    StateTaken {
        /// The shard.
        shard: ShardId,
        /// The leader.
        from: NodeId,
    },
    /// A client was refused, disconnected by the broker, or denied an operation.
    ClientIncident {
        /// The connection.
        conn: ConnId,
        /// The client.
        who: Box<ClientIdentity>,
        /// The kind of incident.
        incident: IncidentKind,
        /// The reason code.
        code: u8,
        /// A human-readable reason.
        why: String,
    },
    /// Disk space is low: requests that would store new data are refused from now on.
    DiskFull,
    /// Enough disk space is available again.
    DiskSpaceRecovered,
    /// This node started with an empty data directory, but a member knows this node's identifier
    /// with a different data directory, so data was lost. This node neither votes in Raft elections
    /// nor accepts clients, even after a restart, and must be replaced.
    EmptyMemberFenced {
        /// The member that reported it.
        by: NodeId,
    },
    /// A peer holds the data of another cluster with the same configuration. The link is not used.
    ForeignCluster {
        /// The peer.
        peer: NodeId,
        /// The identity of this node's cluster.
        own: u64,
        /// The identity of the peer's cluster.
        theirs: u64,
    },
    /// This node's replica has committed entries that its leader lacks, which means that a data
    /// directory was rolled back to an older state. The replica keeps its data and takes no further
    /// part in its Raft group. After a restart, the whole node stays out of the cluster.
    ReplicaDiverged {
        /// The shard whose replica has diverged.
        shard: ShardId,
        /// The leader of the shard's Raft group.
        leader: NodeId,
        /// The two logs differ at or before this entry.
        index: u64,
    },
    /// Messages that were queued on disk were dropped without being read.
    BacklogDropped {
        /// The subscriber that misses the messages.
        client_id: ByteString,
        /// The number of messages.
        count: u64,
        /// The reason.
        reason: DropReason,
    },
    /// A file of queued messages is missing or corrupt. Queues that reach the damage wait for a repair.
    SegmentDamaged {
        /// The name of the file in the data directory.
        file: String,
        /// The error.
        reason: String,
    },
    /// A missing or corrupt file of queued messages is intact again.
    SegmentRepaired {
        /// The name of the file in the data directory.
        file: String,
    },
    /// A peer was founded with another shard key. The link is not used.
    ShardKeyMismatch {
        /// The peer.
        peer: NodeId,
        /// The number of topic levels in this node's key; 0 is the whole topic.
        own: u8,
        /// The number of topic levels in the peer's key; 0 is the whole topic.
        theirs: u8,
    },
    /// This node's clients publish at a high rate, and most of their messages go to one shard.
    HotShard {
        /// The shard.
        shard: ShardId,
        /// Its share of the publishes.
        percent: u8,
        /// A shard key that is frequent among those publishes.
        key: String,
    },
    /// A bridge is connected to its remote broker, and all its subscriptions are granted.
    BridgeConnected {
        /// The name of the bridge.
        bridge: String,
        /// The address of the remote broker.
        address: String,
    },
    /// A bridge has lost its connection, cannot connect, or is refused a request. It retries by itself.
    BridgeFailed {
        /// The name of the bridge.
        bridge: String,
        /// The address of the remote broker.
        address: String,
        /// The cause.
        reason: String,
    },
    /// A bridge has dropped or dead-lettered messages that it cannot forward.
    BridgeDropped {
        /// The name of the bridge.
        bridge: String,
        /// The topic of the last such message, at its source.
        topic: ByteString,
        /// The cause.
        reason: String,
    },
    /// This member's disk hangs, or is much slower than those of the others. It transfers its shard
    /// leaderships.
    DiskStalled,
    /// This member's disk is no longer stalled.
    DiskRecovered,
    /// A retained will message was not published, because it was late and another client had retained a newer
    /// message on its topic.
    WillSuperseded {
        /// The client that registered the will.
        client_id: ByteString,
        /// The will's topic.
        topic: ByteString,
        /// The will's payload.
        payload: Bytes,
    },
    /// A member has seen a start of this node that its data directory lacks, so the directory is an outdated
    /// copy. This node neither links with members nor accepts clients, even after a restart.
    OutdatedMemberFenced {
        /// The member that reported it.
        by: NodeId,
    },
    /// Another site's bridge has forwarded a delayed message, but no rule lets it state the original arrival time.
    /// Reported once for each connection.
    OriginTimeIgnored {
        /// The bridge's client identifier.
        client_id: ByteString,
    },
    /// This node's lease with a shard has ended, so it closes the connections that depend on that shard.
    LeaseLost {
        /// The shard.
        shard: ShardId,
    },
    /// A full queue has refused a publish.
    PublishRefused {
        /// The client identifier or the shared subscription that owns the queue.
        queue: ByteString,
    },
    /// A queued message was withheld and kept, because its subscriber has lost the permission to read it. Reported
    /// again for each connection.
    Locked {
        /// The subscriber.
        client_id: ByteString,
        /// The message's topic.
        topic: ByteString,
        /// The message's payload.
        payload: Bytes,
    },
}

/// The identity of a client, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClientIdentity {
    /// Its address.
    pub peer: String,
    /// Its client identifier.
    pub client_id: Option<ByteString>,
    /// Its user name.
    pub user: Option<ByteString>,
}

/// The kind of a client incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum IncidentKind {
    /// The connection attempt was refused.
    Refused,
    /// The broker closed an established connection.
    CutOff,
    /// An operation was not authorized or exceeded a limit. The client stays connected.
    Denied,
}

/// Why a message did not reach a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum DropReason {
    /// The message's expiry interval passed. \[MQTT-3.3.2-5\]
    Expired,
    /// `queue_messages_max` or `queue_bytes_max` was reached.
    QueueFull,
    /// A QoS 0 message for a client that reads too slowly (`outbox_bytes_max`).
    SlowConsumer,
    /// The session ended.
    SessionEnded,
    /// The ACL does not allow the client to publish or receive the message.
    NotAuthorized,
    /// The message is larger than the client's Maximum Packet Size. \[MQTT-3.1.2-25\]
    PacketTooLarge,
    /// A retained message would have exceeded the limits of the retained store.
    RetainedFull,
    /// A message could not be stored for lack of disk space or memory.
    DiskFull,
    /// A QoS 0 message was published during a network partition, at a federated node that is
    /// configured to refuse publishes then.
    Partition,
    /// A QoS 0 message could not pass between members in order: its shard had lost its leader, or a
    /// message of its publisher's next connection had overtaken it.
    InTransit,
}

impl DropReason {
    /// All drop reasons.
    pub const ALL: [DropReason; 10] = [
        DropReason::Expired,
        DropReason::QueueFull,
        DropReason::SlowConsumer,
        DropReason::SessionEnded,
        DropReason::NotAuthorized,
        DropReason::PacketTooLarge,
        DropReason::RetainedFull,
        DropReason::DiskFull,
        DropReason::Partition,
        DropReason::InTransit,
    ];

    /// Returns the machine-readable name of the reason.
    pub const fn name(self) -> &'static str {
        match self {
            DropReason::Expired => "expired",
            DropReason::QueueFull => "queue_full",
            DropReason::SlowConsumer => "slow_consumer",
            DropReason::SessionEnded => "session_ended",
            DropReason::NotAuthorized => "not_authorized",
            DropReason::PacketTooLarge => "packet_too_large",
            DropReason::RetainedFull => "retained_full",
            DropReason::DiskFull => "no_room",
            DropReason::Partition => "apart",
            DropReason::InTransit => "in_transit",
        }
    }
}

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum SessionEnd {
    /// The session expiry interval passed after the connection closed.
    Expired,
    /// A CONNECT with Clean Start replaced the session.
    CleanStart,
    /// The session ended when its connection closed.
    ConnectionClosed,
    /// An administrator deleted the session, or removed its user.
    Deleted,
}
