//! The state of session migrations. The protocol is described in [`migration`](super::migration).

use crate::base::ids::{ConnId, Lsn, NodeId, Position};
use crate::base::time::{Instant, WallTime};
use crate::codec::ReasonCode;
use crate::replication::Receipt;
use crate::shard::{Attach, Claim, MigrationChunk};
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A request for the session of a client that has connected to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MigrationRequest {
    /// The request number. It increases within one boot epoch of the requesting node.
    pub(super) number: u64,
    pub(super) client_id: ByteString,
    /// The user that the client has connected as.
    pub(super) claim: Claim,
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
}

/// One chunk of a migrating session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SessionChunk {
    /// The session expiry interval in seconds.
    pub(super) expiry_s: u32,
    /// The sender's shard time, to which the expiry times in the chunk refer.
    pub(super) at: WallTime,
    pub(super) moved: MigrationChunk,
    /// Whether this chunk completes the initial transfer, so that the client can be accepted.
    pub(super) is_transferred: bool,
}

/// A client whose session may still be on another node.
#[derive(Clone, Debug)]
pub(super) struct RemoteSession {
    /// The user that the client has connected as on this node.
    pub(super) claim: Claim,
    pub(super) clean: bool,
    /// The number of the outstanding request, or `None` if it must be repeated when the link is
    /// back.
    pub(super) asked: Option<u64>,
}

/// The state of all session migrations on this node.
#[derive(Debug, Default)]
pub(super) struct Migrations {
    /// The number of the last request sent.
    pub(super) last: u64,
    /// CONNECTs that wait for responses from peers, by request number.
    pub(super) pending_connects: BTreeMap<u64, PendingConnect>,
    pub(super) remote_sessions: BTreeMap<(NodeId, ByteString), RemoteSession>,
    /// Inbound migrations, by source node and request number.
    pub(super) inbound: BTreeMap<(NodeId, u64), InboundMigration>,
    /// Outbound migrations, by requesting node and request number.
    pub(super) outbound: BTreeMap<(NodeId, u64), OutboundMigration>,
    /// Clients whose sessions have migrated away. Ending the local copy emits no event.
    pub(super) migrated_away: BTreeSet<ByteString>,
    /// Completed initial transfers to announce with `Settled` in this event-loop turn.
    pub(super) settled: Vec<(NodeId, u64)>,
    /// Requests from peers that are deferred, for example because the session is still migrating
    /// here.
    pub(super) deferred_requests: Vec<(NodeId, MigrationRequest)>,
    /// `Settled` notices that wait until earlier messages for their recipient are sent.
    pub(super) notices: Vec<Notice>,
}

/// A CONNECT that waits for peers to respond to its migration request.
#[derive(Debug)]
pub(super) struct PendingConnect {
    pub(super) receipt: Receipt,
    pub(super) claim: Claim,
    pub(super) attach: Box<Attach>,
    pub(super) waits_for: BTreeSet<NodeId>,
    pub(super) until: Instant,
    pub(super) refused: Option<ReasonCode>,
}

/// An inbound migration: a session that a peer is sending to this node.
#[derive(Debug)]
pub(super) struct InboundMigration {
    pub(super) client_id: ByteString,
    pub(super) claim: Claim,
    pub(super) chunks: VecDeque<SessionChunk>,
    /// The WAL record that stores the first chunk in `chunks`, once it is proposed.
    pub(super) written: Option<Lsn>,
    /// Whether the initial transfer is persisted, so that the client can be accepted.
    pub(super) is_transferred: bool,
    /// Whether the peer has sent all chunks, including catch-up messages.
    pub(super) is_complete: bool,
}

/// An outbound migration: a session that a peer has requested.
#[derive(Debug)]
pub(super) struct OutboundMigration {
    pub(super) client_id: ByteString,
    /// The placeholder connection that holds the session during the migration.
    pub(super) conn: ConnId,
    pub(super) stage: OutboundStage,
    /// Whether the client was last connected here, and its session was not already migrating to
    /// another node. Only then are its unreleased QoS 2 packet identifiers known to be current.
    pub(super) was_last: bool,
    /// The WAL record of the last migration step. The next step waits until it is applied.
    pub(super) written: Option<Lsn>,
    /// The nodes that now route the client's messages to its new node, each with the queue's tail
    /// position at that moment.
    pub(super) settled: BTreeMap<NodeId, Position>,
    /// Nodes that move to `settled` once the given WAL record is applied.
    pub(super) settling: Vec<(NodeId, Lsn)>,
}

impl OutboundMigration {
    /// Whether a chunk of this client's session has been sent and is not acknowledged yet.
    pub(super) fn has_unacked_chunk(&self, client_id: &ByteString) -> bool {
        self.client_id == *client_id
            && matches!(
                self.stage,
                OutboundStage::AwaitingAck { .. } | OutboundStage::AwaitingCatchUpAck { .. }
            )
    }
}

/// A pending `Settled` frame, which informs a session's old holder that this node routes to the new
/// node.
#[derive(Debug)]
pub(super) struct Notice {
    pub(super) requester: NodeId,
    pub(super) holder: NodeId,
    pub(super) number: u64,
    /// The last WAL record that may queue one of the session's messages for `holder`.
    pub(super) written: Lsn,
    /// The notice waits until this node's queue for `holder` has been sent up to this position.
    /// `None` until `written` is applied.
    pub(super) behind: Option<Position>,
}

/// The stage of an outbound migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutboundStage {
    /// The client's old connection is being closed. If `ends` is set, the session is discarded too.
    Closing { ends: bool },
    /// The next chunk of the initial transfer is to be sent.
    Sending,
    /// A chunk with the queue up to `upto` awaits its acknowledgement. If `is_transferred` is set,
    /// it completes the initial transfer.
    AwaitingAck { upto: Position, is_transferred: bool },
    /// The initial transfer is complete; messages that still arrive here are forwarded in catch-up
    /// chunks.
    CatchingUp,
    /// A catch-up chunk with the queue up to `upto` awaits its acknowledgement.
    AwaitingCatchUpAck { upto: Position },
}
