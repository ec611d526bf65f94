//! What a node answers: the parts that are shown. A node of another version may leave out any
//! field, or add some.

use broker_core::view::health::{GroupState, Problem, Tolerance};
use serde::Deserialize;

/// `/api/cluster`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Cluster {
    pub(super) time_ms: u64,
    /// `None` for a node that stands alone.
    pub(super) cluster: Option<String>,
    pub(super) nodes: Vec<Node>,
    pub(super) shards: Vec<Shard>,
    pub(super) alerts: Vec<Alert>,
    pub(super) architecture: Option<String>,
    pub(super) health: HealthSummary,
}

impl Cluster {
    /// Whether the architecture has quorums. Older versions only name the architecture.
    pub(super) fn has_quorums(&self) -> bool {
        let by_name =
            || self.architecture.as_deref().is_none_or(|name| matches!(name, "ownership" | "single-log"));
        self.health.has_quorums.unwrap_or_else(by_name)
    }
}

/// The judgements of the health model that concern the whole cluster.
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
    /// Whether it has a problem that keeps it from serving.
    pub(super) is_broken: bool,
    /// `serves`, `drained` or `leaving`.
    pub(super) standing: String,
    /// How long it has been away, if anybody knows.
    pub(super) silent_s: Option<u64>,
    pub(super) report: Option<Report>,
}

impl Node {
    /// Whether it is reachable and has no problem.
    pub(super) fn is_working(&self) -> bool {
        self.state == "up" && !self.is_broken
    }
}

/// What a node counts.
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
    /// From the arrival of a message until its acknowledgement.
    pub(super) acknowledged: Histogram,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Histogram {
    pub(super) bounds_us: Vec<u64>,
    /// One more than there are bounds: the last one counts what took longer.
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
    /// Its name.
    pub(super) alert: String,
    pub(super) text: String,
    pub(super) since_ms: u64,
}

/// `/api/clients`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Clients {
    /// How many match the search, also those that are not listed.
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

/// `/api/sessions`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Sessions {
    /// How many match the search, also those that are not listed.
    pub(super) total: u64,
    pub(super) sessions: Vec<Session>,
    /// False if some shards did not answer, so that totals and queues are lower bounds.
    pub(super) is_complete: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Session {
    /// `None`, like the subscriptions, if the leader of its shard does not answer.
    pub(super) shard: Option<u32>,
    pub(super) client: String,
    pub(super) user: Option<String>,
    /// The node that the client is connected to; `None` if it is away.
    pub(super) connected_to: Option<u32>,
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) subscriptions: Option<u64>,
    /// How long the session outlasts its connection; `None` is for ever.
    pub(super) expires_in_s: Option<u64>,
}
