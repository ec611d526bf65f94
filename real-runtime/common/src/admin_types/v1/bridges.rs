//! The types of the routes for bridges.

use super::messages::MessageDetails;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A bridge to another broker. Its counters sum the members' counts since their last restarts.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Bridge {
    pub name: String,
    /// "connected"; "degraded" if a broker refuses or ignores a subscription or messages, or if there are
    /// `warnings`; "connecting"; or "stopped" if no responding node runs the bridge.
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
    /// Messages that could not be forwarded, including those that were dead-lettered.
    pub dropped: u64,
    /// Messages that were not forwarded because they had already passed through the target broker.
    #[serde(default)]
    pub looped: u64,
    /// The messages that are now dead-lettered.
    #[serde(default)]
    pub dead_letters: u64,
    /// The ways in which the remote broker weakens the bridge's delivery guarantees.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// An outgoing message that a bridge could not forward, or a message that was skipped in a session's queue.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetter {
    /// The time at which the message was dead-lettered, in microseconds since 1970.
    pub id: u64,
    pub reason: String,
    /// The message, with its local topic. The publisher is not kept.
    pub message: MessageDetails,
}

/// Selects a page of the dead letters of a bridge.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeadLetterQuery {
    pub bridge: String,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Selects one dead letter of a bridge, or all of them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeadLetterSelection {
    pub bridge: String,
    pub id: Option<u64>,
    /// Excludes messages with greater IDs, such as resent messages that are dead-lettered again meanwhile.
    pub id_max: Option<u64>,
}

/// The result of resending or discarding dead letters.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeadLettersRemoved {
    pub messages: u64,
    /// The number of selected messages that this request did not process. Repeat the request for them.
    pub remaining: u64,
}
