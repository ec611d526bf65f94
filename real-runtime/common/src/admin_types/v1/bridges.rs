//! The type of the route for bridges.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A bridge to another broker. Its counters are sums over the members, each since its own start.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Bridge {
    pub name: String,
    /// "connected"; "degraded" if a broker refuses a subscription or further messages; "connecting"; or
    /// "stopped" if no responding node runs the bridge.
    pub state: String,
    /// The node that runs the bridge.
    pub node: Option<u32>,
    /// The address of the current or next connection. Null if no node has the bridge in its configuration.
    pub address: Option<String>,
    /// The cause of the current problem.
    pub error: Option<String>,
    /// Outgoing messages that the remote broker has not acknowledged.
    pub queued_messages: u64,
    pub queued_bytes: u64,
    /// PUBLISH packets to the remote broker.
    pub sent: u64,
    /// PUBLISH packets from the remote broker.
    pub received: u64,
    /// Messages that could never be forwarded.
    pub dropped: u64,
}
