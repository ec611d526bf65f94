//! Types that prevent acknowledging a packet before its effect is committed.
//!
//! The gateway creates a [`Receipt`] for each packet that needs a response, and passes it to the
//! architecture with the intent. Sending the response requires a [`CommitProof`] token, which only
//! the `replication` module can create.

use crate::base::ids::{ConnId, PacketId, QueuePos, ShardId};
use crate::base::time::Instant;

/// A response that the broker owes to a client, to be sent once the request's effect is committed.
/// Sending consumes the receipt, so the response is sent at most once.
#[derive(Debug)]
#[must_use = "dropping a receipt means that the client never gets its response"]
pub struct Receipt {
    conn: ConnId,
    kind: ResponseKind,
    /// When the request arrived, if its response latency is measured.
    since: Option<Instant>,
}

/// The kind of response that is pending.
#[derive(Debug, PartialEq, Eq)]
pub enum ResponseKind {
    /// CONNACK.
    ConnAck,
    /// PUBACK.
    PubAck(PacketId),
    /// PUBREC.
    PubRec(PacketId),
    /// PUBCOMP.
    PubComp(PacketId),
    /// SUBACK.
    SubAck(PacketId),
    /// UNSUBACK.
    UnsubAck(PacketId),
    /// PUBREL for the message at this position of a shard's queue.
    PubRel(ShardId, QueuePos),
    /// No packet is sent: delivery from this shard's queue resumes. It was paused until the removal
    /// of messages that could not be sent to this client was committed.
    Next(ShardId),
    /// Closing the connection after DISCONNECT.
    Close,
    /// No packet is sent: delivery from this shard's queue resumes. Delivery may run only a limited
    /// number of queue positions ahead of the progress that the shard has committed.
    Span(ShardId),
}

impl Receipt {
    /// Creates a receipt for a response on `conn`.
    pub(crate) fn new(conn: ConnId, kind: ResponseKind) -> Self {
        Receipt { conn, kind, since: None }
    }

    /// Creates a receipt for a response on `conn`, whose latency is measured from `now`.
    pub(crate) fn asked_at(conn: ConnId, kind: ResponseKind, now: Instant) -> Self {
        Receipt { conn, kind, since: Some(now) }
    }

    /// When the request arrived, if its response latency is measured.
    pub(crate) fn since(&self) -> Option<Instant> {
        self.since
    }

    /// The connection on which to respond.
    pub(crate) fn conn(&self) -> ConnId {
        self.conn
    }

    /// The packet identifier of the PUBLISH to acknowledge, if the response is a PUBACK or PUBREC.
    pub(crate) fn publish_id(&self) -> Option<PacketId> {
        match self.kind {
            ResponseKind::PubAck(id) | ResponseKind::PubRec(id) => Some(id),
            _ => None,
        }
    }

    /// Whether the response is a PUBREC.
    pub(crate) fn is_pubrec(&self) -> bool {
        matches!(self.kind, ResponseKind::PubRec(_))
    }

    /// Consumes the receipt and returns the response to send. `_proof` shows that the effect of the
    /// client's request is committed.
    pub(crate) fn spend(self, _proof: CommitProof) -> ResponseKind {
        self.kind
    }
}

/// Proof that an entry and all earlier entries are committed.
#[derive(Debug)]
pub struct CommitProof(pub(super) ());

impl CommitProof {
    /// A second proof of the same entry, if that entry answers several requests.
    #[expect(clippy::unused_self, reason = "the caller must hold a proof")]
    pub(crate) fn duplicate(&self) -> Self {
        CommitProof(())
    }
}
