//! The cluster-wide responses of the routes below `/api`.

use super::VerbatimJson;
use super::node::{Alert, Client, HomeSessionDetails, LogEvent, NodeReport, RetainedMessage, Subscription};
use broker_core::view::health::{FailureTolerance, GroupState, HealthProblem};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Deref;

/// An object from one node's response, with that node's ID as the additional field `node`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(bound(serialize = "", deserialize = "T: DeserializeOwned + Default"))]
#[schemars(rename = "Node{T}", bound = "T: JsonSchema")]
pub struct WithNodeId<T> {
    #[serde(flatten)]
    pub item: VerbatimJson<T>,
    #[serde(default)]
    pub node: u32,
}

impl<T> Deref for WithNodeId<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.item
    }
}

/// The response of `/api/cluster`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Cluster {
    /// The node that served the request.
    #[serde(rename = "asked")]
    pub served_by: u32,
    pub time_ms: u64,
    /// The cluster name. `None` for a standalone node.
    pub cluster: Option<String>,
    pub architecture: Option<String>,
    pub nodes: Vec<Node>,
    pub shards: Vec<Shard>,
    pub health: HealthSummary,
    pub alerts: Vec<WithNodeId<Alert>>,
}

impl Cluster {
    /// Whether the architecture has quorums.
    pub fn has_quorums(&self) -> bool {
        self.health.has_quorums.unwrap_or(true)
    }
}

/// The cluster-wide health summary.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HealthSummary {
    pub has_quorums: Option<bool>,
    /// The number of node failures that leave every quorum intact: with all voters healthy (`configured`),
    /// and in addition to the current failures (`now`).
    #[schemars(with = "Option<BTreeMap<String, u64>>")]
    pub tolerated_failures: Option<FailureTolerance>,
    /// The state of the Raft group for cluster metadata: `led`, `no_leader`, `no_quorum` or `unknown`.
    #[schemars(with = "Option<String>")]
    pub meta_group: Option<GroupState>,
    /// The nodes that cannot serve, as objects with `node`, `kind` and `text`.
    #[schemars(with = "Vec<BTreeMap<String, serde_json::Value>>")]
    pub problems: Vec<HealthProblem>,
    pub missing_links: Vec<(u32, u32)>,
    /// The nodes whose disks are full.
    pub full_disks: Vec<u32>,
    /// Whether enough nodes responded to cover all sessions and messages of the cluster.
    pub is_complete: bool,
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Node {
    pub node: u32,
    pub address: String,
    /// `up` or `down`.
    pub state: String,
    /// Whether the node has a problem that keeps it from serving.
    pub is_broken: bool,
    /// The member's lifecycle state: `serves` (in normal operation), `drained` or `leaving`.
    #[serde(rename = "standing")]
    pub member_state: String,
    pub weight: u8,
    /// The failure domain.
    pub domain: String,
    /// Seconds since the node became unreachable, if known.
    #[serde(rename = "silent_s")]
    pub down_s: Option<u64>,
    /// The node's own statistics. `None` if the node did not respond.
    pub report: Option<VerbatimJson<NodeReport>>,
}

impl Node {
    /// Whether the node is reachable and has no problem.
    pub fn is_healthy(&self) -> bool {
        self.state == "up" && !self.is_broken
    }
}

/// A shard. Its statistics are `None` if its leader did not respond.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Shard {
    pub shard: u32,
    /// `led`, `no_leader`, `no_quorum` or `unknown`.
    #[schemars(with = "String")]
    pub state: GroupState,
    pub leader: Option<u32>,
    pub term: u64,
    pub has_quorum: bool,
    pub replicas: Vec<Replica>,
    pub sessions: Option<u64>,
    /// The number of queued messages.
    pub messages: Option<u64>,
    /// The total size of the queued messages.
    pub bytes: Option<u64>,
    pub retained: Option<u64>,
}

/// A replica of a shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Replica {
    pub node: u32,
    /// The lag behind the leader, in entries. `None` if unknown.
    pub behind: Option<u64>,
}

/// The response of `/api/clients`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Clients {
    /// The number of clients that match the search, including those beyond the row limit.
    pub total: u64,
    pub clients: Vec<WithNodeId<Client>>,
}

/// The response of `/api/sessions`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sessions {
    /// The number of sessions that match the search, including those beyond the row limit.
    pub total: u64,
    pub sessions: Vec<Session>,
    /// False if some shards did not respond. Totals and queue lengths are then lower bounds.
    pub is_complete: Option<bool>,
}

/// A session, with its queues summed over all shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Session {
    pub client: String,
    pub messages: u64,
    pub bytes: u64,
    /// The session's details from its home shard, the shard that stores the session itself. All
    /// fields are `None` if the leader of that shard did not respond.
    #[serde(flatten)]
    pub home: HomeSessionDetails,
}

/// The response of `/api/topics`.
#[derive(Debug, Serialize)]
pub struct Topics {
    pub retained_total: u64,
    pub retained: Vec<VerbatimJson<RetainedMessage>>,
    pub subscriptions_total: u64,
    pub subscriptions: Vec<Subscription>,
    /// False if some shards did not respond. The totals are then lower bounds.
    pub is_complete: bool,
}

/// The response of `/api/events`.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct Events {
    pub events: Vec<WithNodeId<LogEvent>>,
    /// The sequence number of each node's newest log line.
    pub last: BTreeMap<u32, Option<u64>>,
}

/// A line of the response of `/api/trace`.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum TraceLine {
    /// A traced MQTT packet, as JSON relayed from the node that recorded it.
    Packet(WithNodeId<()>),
    /// The node dropped `left_out` packets from its trace buffer.
    Dropped { node: u32, left_out: u64 },
    /// The trace has failed. This is the last line.
    Error { error: String },
}
