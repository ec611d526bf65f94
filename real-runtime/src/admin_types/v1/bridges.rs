//! The type of the route for bridges.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A bridge to another broker. Its counters are sums over the members, each since its own start.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Bridge {
    pub(crate) name: String,
    /// "connected"; "degraded" if a broker refuses a subscription or further messages; "connecting"; or
    /// "stopped" if no responding node runs the bridge.
    pub(crate) state: String,
    /// The node that runs the bridge.
    pub(crate) node: Option<u32>,
    /// The address of the current or next connection. Null if no node has the bridge in its configuration.
    pub(crate) address: Option<String>,
    /// The cause of the current problem.
    pub(crate) error: Option<String>,
    /// Outgoing messages that the remote broker has not acknowledged.
    pub(crate) queued_messages: u64,
    pub(crate) queued_bytes: u64,
    /// PUBLISH packets to the remote broker.
    pub(crate) sent: u64,
    /// PUBLISH packets from the remote broker.
    pub(crate) received: u64,
    /// Messages that could never be forwarded.
    pub(crate) dropped: u64,
}
