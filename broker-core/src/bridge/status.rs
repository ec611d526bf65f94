//! The state of a bridge as one node reports it.

use serde::{Deserialize, Serialize};

/// A bridge's state on one node. Its state in the cluster is the greatest variant that any member reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BridgeState {
    /// This node does not run the bridge.
    #[default]
    Standby,
    /// No node runs the bridge. Only the leader of the session's shard reports this.
    Stopped,
    /// This node runs the bridge, and has no connection to the remote broker.
    Connecting,
    /// The bridge is connected, but a broker refuses or ignores a subscription or a message.
    Degraded,
    /// The bridge forwards messages.
    Connected,
}

/// A node's counters for one bridge, since its process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeCounters {
    /// PUBLISH packets to the remote broker, including retransmissions.
    pub sent: u64,
    /// PUBLISH packets from the remote broker, including retransmissions.
    pub received: u64,
    /// Messages that could not be forwarded, including those that were dead-lettered.
    pub dropped: u64,
    /// Messages that were skipped because they had already visited their target.
    #[serde(default)]
    pub looped: u64,
    /// Established connections.
    pub connects: u64,
}

/// One node's view of a bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeStatus {
    /// The name of the bridge.
    pub name: String,
    /// The bridge's state on this node.
    pub state: BridgeState,
    /// The address of the current or next attempt. `None` if this node's configuration lacks the bridge.
    pub address: Option<String>,
    /// The cause of the current problem. It may quote the remote broker.
    pub error: Option<String>,
    /// This node's counters.
    pub counters: BridgeCounters,
    /// The outgoing messages that are queued in the shards that this node leads.
    pub queued_messages: u64,
    /// Their total size.
    pub queued_bytes: u64,
    /// The dead letters in the shards that this node leads.
    #[serde(default)]
    pub dead_letters: u64,
    /// Warnings about limitations of the remote broker that weaken delivery guarantees. They never contain
    /// text sent by the remote broker.
    #[serde(default)]
    pub warnings: Vec<String>,
}
