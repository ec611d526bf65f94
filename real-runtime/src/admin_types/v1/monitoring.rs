//! The types of the routes for log events, packet traces and the last hour's statistics.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects log events.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct EventsQuery {
    /// The last sequence number read from each node, as in `1:881,3:200`.
    pub(crate) after: Option<String>,
}

/// Selects the packets to trace. Give exactly one parameter.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TraceQuery {
    /// A client identifier.
    pub(crate) client: Option<String>,
    /// A topic filter.
    pub(crate) topic: Option<String>,
}

/// Selects samples.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct HistoryQuery {
    /// Returns only samples with a greater `time_ms`.
    pub(crate) after_ms: Option<u64>,
}

/// The statistics of the last hour. Each node keeps its own in memory, so a restart clears them.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct History {
    /// The time between two samples.
    pub(crate) interval_ms: u64,
    /// Oldest first.
    pub(crate) samples: Vec<Sample>,
    /// False if a node did not respond. The samples then lack its share.
    pub(crate) is_complete: bool,
}

/// The cluster's statistics for one interval.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Sample {
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub(crate) time_ms: u64,
    /// Messages received per second.
    pub(crate) received: f64,
    /// Messages sent per second.
    pub(crate) sent: f64,
    /// Messages dropped per second.
    pub(crate) dropped: f64,
    /// Publishes acknowledged per second.
    pub(crate) acknowledgements: f64,
    pub(crate) connections: u64,
    /// From a PUBLISH to its acknowledgement.
    pub(crate) acknowledged: Percentiles,
    /// From a PUBLISH to its delivery.
    pub(crate) delivered: Percentiles,
    /// From a proposal to its commit.
    pub(crate) replicated: Percentiles,
    /// The duration of an fsync.
    pub(crate) synced: Percentiles,
    pub(crate) nodes: Vec<NodeSample>,
}

/// Latencies in microseconds; null if nothing was measured in the interval.
#[derive(Debug, Default, PartialEq, Serialize, JsonSchema)]
pub(crate) struct Percentiles {
    pub(crate) p50: Option<u64>,
    pub(crate) p99: Option<u64>,
}

/// One node's load in an interval.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct NodeSample {
    pub(crate) node: u32,
    /// Messages received and sent per second.
    pub(crate) messages: f64,
    pub(crate) connections: u64,
    /// CPU usage in cores.
    pub(crate) cpu: f64,
    pub(crate) memory_bytes: Option<u64>,
}
