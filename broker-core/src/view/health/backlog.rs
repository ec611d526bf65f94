//! How much of a node's disk budget its queued messages use.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// The queued messages in all replicas of a node, as measured within the last few seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BacklogUsage {
    /// The disk space of the queued messages. A message that several sessions wait for counts once.
    pub bytes: u64,
    /// The size that they can reach before queues count as full, or the disk does.
    pub budget_bytes: u64,
    /// How near the largest queue is to its limit, from 0 to 100.
    pub percent: u8,
    /// The queue that meets its limit first. `None` while the backlog is small.
    pub largest_queue: Option<QueueSize>,
}

/// The queues of one session in all replicas of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct QueueSize {
    /// The client identifier of the session.
    pub client: ByteString,
    /// The number of queued messages.
    pub messages: u64,
    /// Their total size.
    pub bytes: u64,
}
