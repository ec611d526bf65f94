//! The state of session migrations. The protocol is described in [`migration`](super::migration).

use super::migration_table::MigrationTable;
use crate::base::ids::{ConnId, Lsn, NodeId, QueuePos};
use crate::base::time::{Instant, WallTime};
use crate::codec::ReasonCode;
use crate::replication::Receipt;
use crate::shard::{AttachOp, MigrationChunk, OwnerClaim};
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A request for the session of a client that has connected to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MigrationRequest {
    /// The ID of this request. IDs increase until the requesting node restarts.
    pub(super) number: u64,
    pub(super) client_id: ByteString,
    /// The user that the client has connected as.
    pub(super) claim: OwnerClaim,
    /// Whether the session is to be discarded instead of migrated, as for Clean Start.
    pub(super) clean: bool,
    /// Whether this is a delayed request, for a client that connected while the two nodes were
    /// partitioned.
    pub(super) late: bool,
}

/// A response to a [`MigrationRequest`] that transfers no session state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MigrationResponse {
    /// The responding node has no session for the client, or has ended it.
    Nothing,
    /// The session belongs to another user.
    Stranger,
    /// The session stays, because the client has a newer connection to the responding node.
    Stays,
    /// The answer follows once the session has finished another move. Only peers that support pauses get this.
    Busy,
}

/// One chunk of a migrating session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SessionChunk {
    /// The session expiry interval in seconds.
    pub(super) expiry_s: u32,
    /// The time on the sending node's clock, to which the expiry times in the chunk refer.
    pub(super) at: WallTime,
    pub(super) moved: MigrationChunk,
    /// Whether this chunk ends the session's queue and carries its subscriptions, so that the
    /// receiving node can send CONNACK.
    pub(super) is_transferred: bool,
}

/// A client whose session may still be on another node.
#[derive(Clone, Debug)]
pub(super) struct RemoteSession {
    /// The user that the client has connected as on this node.
    pub(super) claim: OwnerClaim,
    pub(super) clean: bool,
    /// The ID of the unanswered migration request, or `None` if the request must be sent again when
    /// the peer reconnects.
    pub(super) asked: Option<u64>,
}

/// The state of all session migrations on this node.
#[derive(Debug, Default)]
pub(super) struct SessionMigrations {
    /// The ID of the last session migration request that this node sent.
    pub(super) last: u64,
    /// The last applied WAL record at the time of the last poll.
    pub(super) polled_at: Option<Lsn>,
    /// CONNECTs that wait for responses from peers, by request number.
    pub(super) pending_connects: MigrationTable<u64, PendingConnect>,
    pub(super) remote_sessions: BTreeMap<(NodeId, ByteString), RemoteSession>,
    /// Inbound migrations, by source node and request number.
    pub(super) inbound: MigrationTable<(NodeId, u64), InboundMigration>,
    /// Outbound migrations, by requesting node and request number.
    pub(super) outbound: MigrationTable<(NodeId, u64), OutboundMigration>,
    /// Clients whose sessions have migrated away. Ending the local copy emits no event.
    pub(super) migrated_away: BTreeSet<ByteString>,
    /// The source node and request number of each session that has just migrated here. The peers
    /// are told in this event-loop turn, with a `Settled` frame.
    pub(super) settled: Vec<(NodeId, u64)>,
    /// Requests from peers that are deferred, for example because the session is still migrating
    /// here.
    pub(super) deferred_requests: Vec<(NodeId, MigrationRequest)>,
    /// Unsent `Settled` frames, which tell a migration's source node that this node routes to the
    /// new node. Each waits until the earlier messages for its recipient are sent.
    /// The key is the requesting node, the source node and the request number.
    pub(super) notices: BTreeMap<(NodeId, NodeId, u64), PendingRouteNotice>,
    /// Migrated sessions for which this node still awaits the filters of their new node. The key is the new
    /// node, and each value is a source node and a request number.
    pub(super) awaiting_routes: BTreeMap<NodeId, Vec<(NodeId, u64)>>,
    /// The `Settled` frames for requesting nodes, which wait until the routes are committed. In log order.
    pub(super) uncommitted_routes: VecDeque<RouteConfirmation>,
}

/// Identifies a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct MigrationId {
    pub(super) holder: NodeId,
    pub(super) requester: NodeId,
    /// The number of the requester's request.
    pub(super) number: u64,
}

/// A CONNECT that waits for peers to respond to its migration request.
#[derive(Debug)]
pub(super) struct PendingConnect {
    pub(super) receipt: Receipt,
    pub(super) claim: OwnerClaim,
    pub(super) attach: Box<AttachOp>,
    pub(super) waits_for: BTreeSet<NodeId>,
    pub(super) until: Instant,
    /// The peers that have not confirmed their routes for the migrated session. The next field is the
    /// deadline.
    pub(super) unconfirmed_peers: BTreeSet<NodeId>,
    pub(super) confirmation_deadline: Instant,
    pub(super) refused: Option<ReasonCode>,
}

/// An inbound migration: a session that a peer is sending to this node.
#[derive(Debug)]
pub(super) struct InboundMigration {
    pub(super) client_id: ByteString,
    pub(super) claim: OwnerClaim,
    pub(super) chunks: VecDeque<SessionChunk>,
    /// The WAL record that stores the first chunk in `chunks`, once it is proposed.
    pub(super) written: Option<Lsn>,
    /// Whether the session's queue and subscriptions are persisted here, so that CONNACK can be
    /// sent.
    pub(super) is_transferred: bool,
    /// Whether the peer has sent all chunks, including messages that reached it during the
    /// migration.
    pub(super) is_complete: bool,
}

/// An outbound migration: a session that a peer has requested.
#[derive(Debug)]
pub(super) struct OutboundMigration {
    pub(super) client_id: ByteString,
    /// The placeholder connection that holds the session during the migration.
    pub(super) conn: ConnId,
    pub(super) stage: OutboundStage,
    /// Whether the client's most recent connection was to this node, and its session was not
    /// already migrating elsewhere. Only then is this node's list of QoS 2 publishes awaiting
    /// PUBREL known to be up to date.
    pub(super) was_last: bool,
    /// The next chunk, until the deletion of its QoS 0 messages is durable here.
    pub(super) unsent: Option<SessionChunk>,
    /// The tail of the session's queue when the subscriptions were sent. Later messages may also reach the
    /// new node directly.
    pub(super) exclusive_end: QueuePos,
    /// The size at which a chunk is complete.
    pub(super) chunk_bytes: u64,
    /// The WAL record of the last migration step. The next step waits until it is applied.
    pub(super) written: Option<Lsn>,
    /// The nodes that now route the client's messages to its new node, each with the tail position
    /// of the session's queue when this node learned of the switch.
    pub(super) settled: BTreeMap<NodeId, QueuePos>,
    /// Nodes that have reported that they route the client's messages to its new node. Each is
    /// added to the `settled` map once the given WAL record is applied.
    pub(super) settling: Vec<(NodeId, Lsn)>,
    /// Nodes whose first `Settled` frame may have overtaken their messages, each with its internal
    /// connection and the time since which that connection has been open.
    pub(super) settled_early: BTreeMap<NodeId, (Option<ConnId>, Instant)>,
    /// Whether the requesting node has announced that the session has arrived.
    pub(super) has_arrived: bool,
    /// The queue position after the last message received from a node that held the session earlier. Such a
    /// message may predate a node's route switch, although it was queued here after that node's `Settled`.
    pub(super) adopted_end: QueuePos,
    /// Whether a [pause](super::migration_pause) was started for this migration.
    pub(super) has_paused: bool,
}

impl OutboundMigration {
    /// Whether the queue is split between the two nodes, or a chunk is not acknowledged yet.
    pub(super) fn is_sending(&self) -> bool {
        !matches!(self.stage, OutboundStage::Closing { .. } | OutboundStage::CatchingUp)
    }
}

/// An unsent `Settled` frame. It tells `holder`, the source node of a session migration, that this
/// node now routes the session's messages to `requester`.
#[derive(Debug)]
pub(super) struct PendingRouteNotice {
    pub(super) requester: NodeId,
    pub(super) holder: NodeId,
    pub(super) number: u64,
    /// The last WAL record that may add one of the session's messages to the queue for `holder`,
    /// the migration's source node.
    pub(super) written: Lsn,
    /// The tail position of this node's outgoing queue to `holder`. The frame is sent only after
    /// the messages before this position. `None` until the WAL record `written` is applied.
    pub(super) behind: Option<QueuePos>,
    /// Whether the `Settled` frame was sent once. It is sent again when the holder has acknowledged the
    /// messages that precede it.
    pub(super) is_sent: bool,
}

/// An unsent `Settled` frame that tells `requester` that this node routes a session's messages there.
#[derive(Debug)]
pub(super) struct RouteConfirmation {
    pub(super) requester: NodeId,
    pub(super) holder: NodeId,
    pub(super) number: u64,
    /// The WAL record with which the routes take effect.
    pub(super) written: Lsn,
}

/// The stage of an outbound migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutboundStage {
    /// The client's old connection is being closed. If `ends` is set, the session is discarded too.
    Closing { ends: bool },
    /// The next chunk of the session is ready to be sent to the requesting node.
    Sending,
    /// A chunk with the session's queue up to `upto` awaits the peer's acknowledgement.
    /// `is_transferred` marks the chunk that ends the queue and carries the subscriptions.
    AwaitingAck { upto: QueuePos, is_transferred: bool },
    /// The session's queue and subscriptions have been transferred. Messages that still reach this
    /// node for the session are sent on in further chunks.
    CatchingUp,
    /// A catch-up chunk with the queue up to `upto` awaits its acknowledgement.
    AwaitingCatchUpAck { upto: QueuePos },
}
