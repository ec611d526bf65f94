//! The frames that [multiplex a link](super::link).

use crate::base::ids::ShardId;
use crate::membership::{META, ShardMap};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The content of `Frame::Link`. The variant order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum LinkFrame {
    /// The next part of an encoded frame.
    Chunk { lane: LinkLane, is_last: bool, bytes: Bytes },
    /// Asks for an `Ack` with this offset of the sender's window.
    AckRequest(u64),
    /// All frames before the `AckRequest` with this offset have arrived.
    Ack(u64),
    /// The sender leads a group whose entries queue only for the receiver.
    Lagging,
    /// Whether the sender has given up leading because of its links.
    Slow(bool),
}

/// An ordered stream within a link. The variant order is part of the wire format.
///
/// The protocol relies on no order between lanes, because their frames can take different links: two shards
/// may have different leaders, and a gateway need not be on the node of the leader or of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum LinkLane {
    /// The appends and snapshots of a Raft group.
    Log(ShardId),
    /// The requests of gateways and other shards.
    ToLeader(ShardId),
    /// Answers and pushes. For the meta group, also the metadata.
    FromLeader(ShardId),
    /// Message segments, the chunks of a backup, and the archive's calls.
    Files,
}

impl LinkLane {
    pub(crate) fn is_valid(self, placement: ShardMap) -> bool {
        match self {
            LinkLane::Log(group) | LinkLane::ToLeader(group) | LinkLane::FromLeader(group) => {
                group.0 < placement.shards() || group == META
            }
            LinkLane::Files => true,
        }
    }
}
