//! The parts of the API responses that `quorate top` displays. A node of another version may omit
//! any field or add new ones.

use broker_core::view::health::{GroupState, Problem, Tolerance};
use serde::Deserialize;

/// The response of `/api/cluster`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Cluster {
    pub(super) time_ms: u64,
    /// The cluster name. `None` for a standalone node.
    pub(super) cluster: Option<String>,
    pub(super) nodes: Vec<Node>,
    pub(super) shards: Vec<Shard>,
    pub(super) alerts: Vec<Alert>,
    pub(super) architecture: Option<String>,
    pub(super) health: HealthSummary,
}

impl Cluster {
    /// Whether the architecture has quorums. For older versions this is derived from its name.
    pub(super) fn has_quorums(&self) -> bool {
        let by_name =
            || self.architecture.as_deref().is_none_or(|name| matches!(name, "ownership" | "single-log"));
        self.health.has_quorums.unwrap_or_else(by_name)
    }
}

/// The cluster-wide health summary.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct HealthSummary {
    pub(super) has_quorums: Option<bool>,
    pub(super) tolerated_failures: Option<Tolerance>,
    pub(super) problems: Vec<Problem>,
    pub(super) missing_links: Vec<(u32, u32)>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Node {
    pub(super) node: u32,
    /// `up` or `down`.
    pub(super) state: String,
    /// Whether the node has a problem that keeps it from serving.
    pub(super) is_broken: bool,
    /// `serves`, `drained` or `leaving`.
    pub(super) standing: String,
    /// Seconds since the node became unreachable, if known.
    pub(super) silent_s: Option<u64>,
    pub(super) report: Option<Report>,
}

impl Node {
    /// Whether the node is reachable and has no problem.
    pub(super) fn is_working(&self) -> bool {
        self.state == "up" && !self.is_broken
    }
}

/// The statistics that a node reports.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    pub(super) time_ms: u64,
    pub(super) uptime_s: u64,
    pub(super) connections: u64,
    pub(super) shards_led: u64,
    pub(super) counters: Counters,
    pub(super) latency: Latency,
    pub(super) memory_bytes: Option<u64>,
    pub(super) cpu_ms: u64,
    pub(super) disk_free_bytes: Option<u64>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Counters {
    pub(super) messages_received: u64,
    pub(super) messages_sent: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Latency {
    /// The time from the arrival of a message to its acknowledgement.
    pub(super) acknowledged: Histogram,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Histogram {
    pub(super) bounds_us: Vec<u64>,
    /// The count per bucket. The last entry counts the values above the highest bound.
    pub(super) counts: Vec<u64>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Shard {
    pub(super) has_quorum: bool,
    pub(super) state: GroupState,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Alert {
    /// The name of the alert.
    pub(super) alert: String,
    pub(super) text: String,
    pub(super) since_ms: u64,
}

/// The response of `/api/clients`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Clients {
    /// The number of clients that match the search, including those beyond the row limit.
    pub(super) total: u64,
    pub(super) clients: Vec<Client>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Client {
    pub(super) node: u32,
    pub(super) client: String,
    pub(super) user: Option<String>,
    pub(super) address: String,
    pub(super) connected_s: u64,
    pub(super) messages_received: u64,
    pub(super) messages_sent: u64,
    pub(super) bytes_waiting: u64,
}

/// The response of `/api/sessions`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Sessions {
    /// The number of sessions that match the search, including those beyond the row limit.
    pub(super) total: u64,
    pub(super) sessions: Vec<Session>,
    /// False if some shards did not respond. Totals and queue lengths are then lower bounds.
    pub(super) is_complete: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Session {
    /// The session's home shard. `None`, as is `subscriptions`, if that shard's leader did not
    /// respond.
    pub(super) shard: Option<u32>,
    pub(super) client: String,
    pub(super) user: Option<String>,
    /// The node that the client is connected to; `None` if the client is offline.
    pub(super) connected_to: Option<u32>,
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) subscriptions: Option<u64>,
    /// Seconds until the session expires. `None` if it never expires or its client is connected.
    pub(super) expires_in_s: Option<u64>,
}
