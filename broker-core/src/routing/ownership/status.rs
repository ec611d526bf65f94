//! The reports that members send about themselves.

use crate::base::ids::{NodeId, ShardId};
use crate::replication::configuration::Configuration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The facts about a member that its peers cannot observe.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Status {
    /// The sender, and the members to which it is linked.
    pub(super) linked: Vec<NodeId>,
    /// The groups that the sender leads and serves, with their configurations.
    pub(super) led: BTreeMap<ShardId, Configuration>,
}

/// The state of a member's disk, as other members see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DiskStatus {
    /// Whether the member wants no new messages.
    pub(super) is_full: bool,
    /// How many bytes of publishes a gateway may have in flight. A status takes time to arrive, and
    /// a burst must not exhaust the reserve meanwhile.
    pub(super) credit_bytes: u64,
    /// The shards whose entries the member drops, each with the size of its state there.
    pub(super) stalled: BTreeMap<ShardId, u64>,
}
