//! The state of a bridge as one node reports it.

use serde::{Deserialize, Serialize};

/// A node's part in a bridge. The cluster's state is the greatest that any member reports.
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
    /// This node's part.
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
    /// The ways in which the remote broker weakens the guarantees. They quote none of its text.
    #[serde(default)]
    pub warnings: Vec<String>,
}
