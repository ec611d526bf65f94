//! The cluster-wide responses of the routes below `/api`.

use super::Verbatim;
use super::node::{Alert, Client, LogEvent, Report, RetainedMessage, SessionHome, Subscription};
use broker_core::view::health::{GroupState, Problem, Tolerance};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Deref;

/// An object from one node's response, with that node's ID as the additional field `node`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(bound(serialize = "", deserialize = "T: DeserializeOwned + Default"))]
#[schemars(rename = "Node{T}", bound = "T: JsonSchema")]
pub(crate) struct FromNode<T> {
    #[serde(flatten)]
    pub(crate) item: Verbatim<T>,
    #[serde(default)]
    pub(crate) node: u32,
}

impl<T> Deref for FromNode<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.item
    }
}

/// The response of `/api/cluster`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Cluster {
    /// The node that served the request.
    #[serde(rename = "asked")]
    pub(crate) served_by: u32,
    pub(crate) time_ms: u64,
    /// The cluster name. `None` for a standalone node.
    pub(crate) cluster: Option<String>,
    pub(crate) architecture: Option<String>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) shards: Vec<Shard>,
    pub(crate) health: HealthSummary,
    pub(crate) alerts: Vec<FromNode<Alert>>,
}

impl Cluster {
    /// Whether the architecture has quorums. For older versions this is derived from its name.
    pub(crate) fn has_quorums(&self) -> bool {
        let by_name =
            || self.architecture.as_deref().is_none_or(|name| matches!(name, "ownership" | "single-log"));
        self.health.has_quorums.unwrap_or_else(by_name)
    }
}

/// The cluster-wide health summary.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct HealthSummary {
    pub(crate) has_quorums: Option<bool>,
    /// The node failures that leave every quorum intact: as `configured`, and `now`.
    #[schemars(with = "Option<BTreeMap<String, u64>>")]
    pub(crate) tolerated_failures: Option<Tolerance>,
    /// `led`, `no_leader`, `no_quorum` or `unknown`.
    #[schemars(with = "Option<String>")]
    pub(crate) meta_group: Option<GroupState>,
    /// The nodes that cannot serve, as objects with `node`, `kind` and `text`.
    #[schemars(with = "Vec<BTreeMap<String, serde_json::Value>>")]
    pub(crate) problems: Vec<Problem>,
    pub(crate) missing_links: Vec<(u32, u32)>,
    /// Whether enough nodes responded to cover all sessions and messages of the cluster.
    pub(crate) is_complete: bool,
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Node {
    pub(crate) node: u32,
    pub(crate) address: String,
    /// `up` or `down`.
    pub(crate) state: String,
    /// Whether the node has a problem that keeps it from serving.
    pub(crate) is_broken: bool,
    /// The member's lifecycle state: `serves` (in normal operation), `drained` or `leaving`.
    #[serde(rename = "standing")]
    pub(crate) member_state: String,
    pub(crate) weight: u8,
    /// The failure domain.
    pub(crate) domain: String,
    /// Seconds since the node became unreachable, if known.
    #[serde(rename = "silent_s")]
    pub(crate) down_s: Option<u64>,
    /// The node's own statistics. `None` if the node did not respond.
    pub(crate) report: Option<Verbatim<Report>>,
}

impl Node {
    /// Whether the node is reachable and has no problem.
    pub(crate) fn is_healthy(&self) -> bool {
        self.state == "up" && !self.is_broken
    }
}

/// A shard. Its statistics are `None` if its leader did not respond.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Shard {
    pub(crate) shard: u32,
    /// `led`, `no_leader`, `no_quorum` or `unknown`.
    #[schemars(with = "String")]
    pub(crate) state: GroupState,
    pub(crate) leader: Option<u32>,
    pub(crate) term: u64,
    pub(crate) has_quorum: bool,
    pub(crate) replicas: Vec<Replica>,
    pub(crate) sessions: Option<u64>,
    /// The number of queued messages.
    pub(crate) messages: Option<u64>,
    /// The total size of the queued messages.
    pub(crate) bytes: Option<u64>,
    pub(crate) retained: Option<u64>,
}

/// A replica of a shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Replica {
    pub(crate) node: u32,
    /// The lag behind the leader, in entries. `None` if unknown.
    pub(crate) behind: Option<u64>,
}

/// The response of `/api/clients`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Clients {
    /// The number of clients that match the search, including those beyond the row limit.
    pub(crate) total: u64,
    pub(crate) clients: Vec<FromNode<Client>>,
}

/// The response of `/api/sessions`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sessions {
    /// The number of sessions that match the search, including those beyond the row limit.
    pub(crate) total: u64,
    pub(crate) sessions: Vec<Session>,
    /// False if some shards did not respond. Totals and queue lengths are then lower bounds.
    pub(crate) is_complete: Option<bool>,
}

/// A session, with its queues summed over all shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Session {
    pub(crate) client: String,
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// The session's details from its home shard, the shard that stores the session itself. All
    /// fields are `None` if the leader of that shard did not respond.
    #[serde(flatten)]
    pub(crate) home: SessionHome,
}

/// The response of `/api/topics`.
#[derive(Debug, Serialize)]
pub(crate) struct Topics {
    pub(crate) retained_total: u64,
    pub(crate) retained: Vec<Verbatim<RetainedMessage>>,
    pub(crate) subscriptions_total: u64,
    pub(crate) subscriptions: Vec<Subscription>,
    /// False if some shards did not respond. The totals are then lower bounds.
    pub(crate) is_complete: bool,
}

/// The response of `/api/events`.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Events {
    pub(crate) events: Vec<FromNode<LogEvent>>,
    /// The sequence number of each node's newest log line.
    pub(crate) last: BTreeMap<u32, Option<u64>>,
}

/// A line of the response of `/api/trace`.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum TraceLine {
    /// A traced MQTT packet, as JSON relayed from the node that recorded it.
    Packet(FromNode<()>),
    /// The node dropped `left_out` packets from its trace buffer.
    Dropped { node: u32, left_out: u64 },
    /// The trace has failed. This is the last line.
    Error { error: String },
}
