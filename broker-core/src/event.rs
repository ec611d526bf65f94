//! Events of the core. They become log lines and counters, appear in timelines, and record why
//! messages were dropped, which checkers read.

use crate::base::ids::{ConnId, Lsn, NodeId, ShardId, WriteId};
use crate::base::level::Level;
use crate::cluster::Stranger;
use bytes::Bytes;
use bytestring::ByteString;
use serde::Serialize;

/// One thing that happened in the core.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Event {
    /// A node has opened its data. A member of a cluster holds only its snapshot at first, until
    /// leaders say what else is committed.
    Recovered {
        /// Entries replayed after the snapshot.
        entries: u64,
        /// The last record read.
        last: Lsn,
        /// Sessions held.
        sessions: u64,
        /// Messages held.
        messages: u64,
    },
    /// A client was accepted.
    Connected {
        /// The connection.
        conn: ConnId,
        /// Its client identifier, assigned or given.
        client_id: ByteString,
        /// 4 for 3.1.1, 5 for 5.0.
        protocol: u8,
        /// Session Present, as sent in CONNACK.
        session_present: bool,
    },
    /// A client was refused before it was connected.
    Refused {
        /// The connection.
        conn: ConnId,
        /// The client's address, as named by the driver.
        peer: String,
        /// The reason code (MQTT 5.0 numbering).
        code: u8,
        /// Why, in words.
        why: String,
    },
    /// Another member sent a frame that this node cannot read, or that cannot be right.
    PeerFrameRefused {
        /// The member.
        peer: NodeId,
    },
    /// The node claiming to be this member lost its data, or a part of it. It is told nothing else,
    /// and must be replaced by a node with another number.
    StrangerRefused {
        /// The number that it claims.
        peer: NodeId,
        /// What is wrong with it.
        why: Stranger,
    },
    /// A member refuses this node, for the reason given at [`Event::StrangerRefused`].
    TakenForStranger {
        /// The member.
        peer: NodeId,
        /// What is wrong with this node.
        why: Stranger,
    },
    /// This cluster's directory has another number of shards, or of replicas of each, than this
    /// node. So the node cannot be a member of that cluster. Nothing was changed.
    OtherShape {
        /// Those of the directory.
        cluster: (u16, u8),
        /// Those of this node.
        own: (u16, u8),
    },
    /// This node holds a replica of the shard from now on.
    ReplicaBegun {
        /// The shard.
        shard: ShardId,
    },
    /// This node no longer holds a replica of the shard: others have taken its place.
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
        /// Why, in words.
        why: String,
    },
    /// A message does not reach a session, for this recorded reason.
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
        /// The client that left it.
        client_id: ByteString,
    },
    /// This node leads a shard from now on, and serves it.
    Leading {
        /// The shard.
        shard: ShardId,
        /// The term.
        term: u64,
    },
    /// This node knows who leads and serves a shard.
    LeaderKnown {
        /// The shard.
        shard: ShardId,
        /// Its leader.
        leader: NodeId,
        /// The term.
        term: u64,
    },
    /// This node asks another one to lead a shard in its place. Requests to the shard wait until
    /// that one leads, or the attempt has failed.
    HandingOver {
        /// The shard.
        shard: ShardId,
        /// The member that is asked.
        to: NodeId,
    },
    /// This node leads a shard, and has not heard of a gateway for the length of its lease. The
    /// shard has dropped the gateway, and ended the connections of its sessions.
    GatewayDropped {
        /// The shard.
        shard: ShardId,
        /// The node that is the gateway.
        node: NodeId,
    },
    /// A write is on disk.
    Durable {
        /// The write.
        write: WriteId,
    },
    /// A snapshot was taken.
    Snapshot {
        /// The last record that it includes.
        upto: Lsn,
    },
    /// The cluster has begun to use this level, because every member knows it. Programs that do not
    /// know it cannot be members any more.
    LevelRisen {
        /// The level.
        level: Level,
    },
    /// The program of another member does not know the cluster's level. It is told nothing else.
    PeerProgramTooOld {
        /// The member.
        peer: NodeId,
        /// The level that the cluster uses.
        level: Level,
        /// The highest that the member knows.
        newest: Level,
    },
    /// This program does not know the cluster's level, so this node cannot take part.
    ProgramTooOld {
        /// The level that the cluster uses.
        level: Level,
        /// The highest that this program knows.
        newest: Level,
    },
    /// This node's replica of a shard was too far behind, and continues with the state that its
    /// leader has sent.
    StateTaken {
        /// The shard.
        shard: ShardId,
        /// The leader.
        from: NodeId,
    },
    /// A client was refused, cut off, or denied something.
    ClientTrouble {
        /// The connection.
        conn: ConnId,
        /// The client.
        who: Box<Who>,
        /// What happened.
        trouble: Trouble,
        /// The reason code.
        code: u8,
        /// The reason, in words.
        why: String,
    },
    /// The disk has no room: whatever would have to be stored is refused from now on.
    NoRoom,
    /// The disk has room again.
    RoomAgain,
    /// This node started with an empty data directory, and a member reports that it once had
    /// another one. It neither votes nor serves, also after a restart, and must be replaced.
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
    /// This node's replica has committed entries that its leader lacks, so data directories were
    /// rolled back. The replica keeps its data and takes no further part in its group.
    ReplicaDiverged {
        /// The group.
        shard: ShardId,
        /// Its leader.
        leader: NodeId,
        /// The two logs differ at or before this entry.
        index: u64,
    },
}

/// A client, as far as it has given its names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Who {
    /// Its address.
    pub peer: String,
    /// Its client identifier.
    pub client_id: Option<ByteString>,
    /// Its user name.
    pub user: Option<ByteString>,
}

/// What happened to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Trouble {
    /// It was not let in.
    Refused,
    /// Its connection was closed.
    CutOff,
    /// It may not do what it asked for, and stays connected.
    Denied,
}

/// Why a message did not reach a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum DropReason {
    /// Its expiry interval passed. \[MQTT-3.3.2-5\]
    Expired,
    /// `queue_messages_max` or `queue_bytes_max` was reached.
    QueueFull,
    /// QoS 0 towards a client that reads too slowly (`outbox_bytes_max`).
    SlowConsumer,
    /// The session ended.
    SessionEnded,
    /// The access list does not let this client receive it.
    NotAuthorized,
    /// It is larger than the client's Maximum Packet Size. \[MQTT-3.1.2-25\]
    PacketTooLarge,
    /// A retained message that a limit refused.
    RetainedFull,
    /// A retained message for which the disk had no room.
    NoRoom,
    /// QoS 0, at a node that only serves while it can reach all others.
    Apart,
}

impl DropReason {
    /// Every reason.
    pub const ALL: [DropReason; 9] = [
        DropReason::Expired,
        DropReason::QueueFull,
        DropReason::SlowConsumer,
        DropReason::SessionEnded,
        DropReason::NotAuthorized,
        DropReason::PacketTooLarge,
        DropReason::RetainedFull,
        DropReason::NoRoom,
        DropReason::Apart,
    ];

    /// Its name for programs.
    pub const fn name(self) -> &'static str {
        match self {
            DropReason::Expired => "expired",
            DropReason::QueueFull => "queue_full",
            DropReason::SlowConsumer => "slow_consumer",
            DropReason::SessionEnded => "session_ended",
            DropReason::NotAuthorized => "not_authorized",
            DropReason::PacketTooLarge => "packet_too_large",
            DropReason::RetainedFull => "retained_full",
            DropReason::NoRoom => "no_room",
            DropReason::Apart => "apart",
        }
    }
}

/// Why a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum SessionEnd {
    /// Its expiry interval passed after the connection closed.
    Expired,
    /// A CONNECT with Clean Start replaced it.
    CleanStart,
    /// It ended with its connection.
    ConnectionClosed,
}
