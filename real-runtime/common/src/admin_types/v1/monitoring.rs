//! The types of the routes for log events, past alerts, packet traces and the last hour's statistics.

use crate::admin_types::node::Alert;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Selects log events.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EventsQuery {
    /// The last sequence number read from each node, as in `1:881,3:200`.
    pub after: Option<String>,
}

/// A notification in the alert history: an alert has fired, has become worse, or is resolved.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertRecord {
    /// The node that has reported the change.
    pub node: u32,
    /// Numbers the records of that node, in order.
    pub sequence: u64,
    /// The time on that node's clock, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    #[serde(flatten)]
    pub alert: Alert,
}

/// Selects the packets to trace. Give exactly one parameter.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TraceQuery {
    /// A client identifier.
    pub client: Option<String>,
    /// A topic filter.
    pub topic: Option<String>,
}

/// Selects samples.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    /// Returns only samples with a greater `time_ms`.
    pub after_ms: Option<u64>,
}

/// The statistics of the last hour. Each node keeps its own in memory, so a restart clears them.
#[derive(Debug, Serialize, JsonSchema)]
pub struct History {
    /// The time between two samples.
    pub interval_ms: u64,
    /// Oldest first.
    pub samples: Vec<Sample>,
    /// False if a node did not respond. The samples then lack that node's statistics.
    pub is_complete: bool,
}

/// The cluster's statistics for one interval.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct Sample {
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Messages received per second.
    pub received: f64,
    /// Messages sent per second.
    pub sent: f64,
    /// Messages dropped per second.
    pub dropped: f64,
    /// The same by reason, such as `queue_full`, or `not_authorized` for denied publishes.
    pub dropped_by_reason: BTreeMap<String, f64>,
    /// Publishes acknowledged per second.
    pub acknowledgements: f64,
    pub connections: u64,
    /// The latency from a PUBLISH to its acknowledgement.
    pub acknowledged: Percentiles,
    /// The latency from a PUBLISH to its delivery.
    pub delivered: Percentiles,
    /// The latency from a Raft proposal to its commit.
    pub replicated: Percentiles,
    /// The duration of an fsync.
    pub synced: Percentiles,
    pub nodes: Vec<NodeSample>,
}

/// Latencies in microseconds; null if nothing was measured in the interval.
#[derive(Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct Percentiles {
    pub p50: Option<u64>,
    pub p99: Option<u64>,
}

/// One node's load in an interval.
#[derive(Debug, Serialize, JsonSchema)]
pub struct NodeSample {
    pub node: u32,
    /// Messages received and sent per second.
    pub messages: f64,
    pub connections: u64,
    /// CPU usage in cores.
    pub cpu: f64,
    pub memory_bytes: Option<u64>,
}
