//! The status reports that members send to their peers.

use crate::base::ids::{NodeId, ShardId};
use crate::replication::configuration::Configuration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A member's report to its peers, for health monitoring: its links and the groups that it leads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// The sender and its connected peers.
    pub(crate) linked: Vec<NodeId>,
    /// The Raft groups in which the sender is the leader and ready for requests, with their
    /// configurations.
    pub(crate) led: BTreeMap<ShardId, Configuration>,
}

/// The disk space status that a member reports to its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskStatus {
    /// Whether the member is too low on disk space to accept new messages.
    pub(crate) is_full: bool,
    /// The maximum bytes of unanswered publishes that a gateway may have in flight. This limit
    /// keeps a burst from exhausting the member's disk reserve before its next status arrives.
    pub(crate) credit_bytes: u64,
    /// The shards whose appends the member drops for lack of space, each with the size of its local
    /// state in bytes.
    pub(crate) stalled: BTreeMap<ShardId, u64>,
}

/// The latency of a member's WAL writes. The default stands for a fast disk, and is never sent first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskLatency {
    /// The latency in milliseconds, rounded up to a power of two. 0 if the disk is fast.
    pub(crate) millis: u32,
    /// Whether the member has given up leading because of its disk.
    pub(crate) is_stalled: bool,
}
