//! Request identifiers: the sender of a request, its connection and its sequence number.

use crate::base::ids::{NodeId, SessionEpoch, SessionId, ShardId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies a gateway, the part of a node that serves clients. A node gets a higher ID when it
/// restarts or loses its lease at a shard, so that the shard can fence requests with the old ID.
///
/// The default value is the only gateway of a standalone node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GatewayId {
    /// The node.
    pub node: NodeId,
    /// The boot epoch, which increases with every process start.
    pub boot_epoch: u64,
    /// A counter that the gateway increments whenever it must assume that the shard has discarded
    /// its state, for example after its lease expired.
    pub generation: u32,
}

impl GatewayId {
    /// Whether `self` equals `other`, or is an ID that the same node used earlier, before a restart
    /// or lost lease.
    pub(super) fn is_covered_by(self, other: GatewayId) -> bool {
        self.node == other.node && self <= other
    }
}

impl fmt::Display for GatewayId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.node, self.boot_epoch, self.generation)
    }
}

/// The ID of an unlogged publish, which a shard's leader delivers without a log entry. If the
/// publish is later retried through the log, gateways use this ID to deduplicate it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UnloggedPublishId {
    /// The publisher's gateway.
    pub gateway: GatewayId,
    /// The sequence number among the gateway's unlogged publishes to this shard.
    pub number: u64,
}

/// The sender of a stream of sequenced requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RequestSender {
    /// A gateway.
    Gateway(GatewayId),
    /// Another shard, acting for its sessions.
    Shard(ShardId),
}

impl RequestSender {
    /// The gateway's ID, if the producer is a gateway.
    pub fn gateway(self) -> Option<GatewayId> {
        match self {
            RequestSender::Gateway(gateway) => Some(gateway),
            RequestSender::Shard(_) => None,
        }
    }
}

impl fmt::Display for RequestSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequestSender::Gateway(gateway) => write!(f, "gateway {gateway}"),
            RequestSender::Shard(shard) => write!(f, "shard {shard}"),
        }
    }
}

/// The position of a request in its producer's stream, used for ordering and deduplication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceStamp {
    /// The sender.
    pub producer: RequestSender,
    /// The sequence number, starting at 1 and without gaps.
    pub sequence: u64,
    /// The sender has received the responses to all its requests with a lower sequence number, so
    /// the shard can evict those responses from its cache.
    pub answered: u64,
}

/// Identifies one connection to a session, and acts as a fencing token: requests with a lower epoch
/// than the session's are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FencingToken {
    /// The unique ID of the session.
    pub session_id: SessionId,
    /// The connection's epoch, which increases each time a client connects to the session.
    pub epoch: SessionEpoch,
}
