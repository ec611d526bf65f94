//! The status reports that members send to their peers.

use crate::base::ids::{NodeId, ShardId};
use crate::replication::configuration::Configuration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The facts about a member that its peers cannot observe.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::architecture::ownership) struct Status {
    /// The sender and its connected peers.
    pub(in crate::architecture::ownership) linked: Vec<NodeId>,
    /// The groups that the sender leads and serves, with their configurations.
    pub(in crate::architecture::ownership) led: BTreeMap<ShardId, Configuration>,
}

/// The disk space status that a member reports to its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::architecture::ownership) struct DiskStatus {
    /// Whether the member is too low on disk space to accept new messages.
    pub(in crate::architecture::ownership) is_full: bool,
    /// How many bytes of publishes a gateway may have in flight. A status takes time to arrive, and
    /// a burst must not exhaust the reserve meanwhile.
    pub(in crate::architecture::ownership) credit_bytes: u64,
    /// The shards whose appends the member drops for lack of space, each with the size of its local
    /// state in bytes.
    pub(in crate::architecture::ownership) stalled: BTreeMap<ShardId, u64>,
}
