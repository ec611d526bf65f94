//! The admin API responses of a single node, before they are merged into cluster-wide responses.

use super::archive::CopyStatus;
use super::{VerbatimJson, none_if_invalid};
use broker_core::view::TracedPacket;
use broker_core::view::health::Health;
use broker_core::view::{self, ClientView, LATENCY_BOUNDS_US, ListPage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The response to `/node`. `S` is the type of each shard: a node serializes the core's
/// [`view::ShardView`], and the HTTP server deserializes only the fields of [`ShardReport`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus<S = ShardReport> {
    pub report: Option<VerbatimJson<NodeReport>>,
    pub shards: Vec<S>,
    /// The node's observation of cluster health.
    #[serde(deserialize_with = "none_if_invalid")]
    pub health: Option<Health>,
    pub alerts: Vec<VerbatimJson<Alert>>,
}

/// The statistics of a node. The counts of sessions and stored messages cover only the shards that
/// the node leads.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Report")]
pub struct NodeReport {
    pub time_ms: u64,
    pub version: String,
    /// The Git commit of the program. Absent for a build without Git.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    pub uptime_s: u64,
    pub connections: u64,
    pub connections_max: u64,
    pub shards_led: u64,
    pub sessions: u64,
    pub subscriptions: u64,
    pub retained: u64,
    pub messages_stored: u64,
    pub counters: Counters,
    pub latency: Latencies,
    pub memory_bytes: Option<u64>,
    pub cpu_ms: u64,
    pub disk_free_bytes: Option<u64>,
    pub disk_total_bytes: Option<u64>,
    pub disk_used_bytes: Option<u64>,
    /// Whether the node has yet to catch up with the leaders after its start. Absent if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_catching_up: bool,
    /// Whether the member has lost files of queued messages, and has yet to check or repair some. Absent if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_damaged_backlog: bool,
    /// Whether the node is checking its files of queued messages. Absent if false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_checking_backlog: bool,
    /// The URLs of the node's monitoring listeners. A host may be a wildcard address, such as `0.0.0.0`.
    pub dashboards: Vec<String>,
    /// The URLs of the node's client listeners. A host may be a wildcard address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listeners: Vec<String>,
    /// Why the node could not return after a restart, although it runs. Absent if it could.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_obstacle: Option<String>,
    /// The node's copy of the archive. Absent unless the node is a holder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<CopyStatus>,
}

/// A node's cumulative counters, such as the messages received and sent.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Counters {
    pub messages_received: u64,
    pub messages_sent: u64,
    pub messages_dropped: u64,
    /// The dropped messages by reason. Absent if there are none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub messages_dropped_by_reason: BTreeMap<String, u64>,
    pub bytes_received: u64,
    pub bytes_sent: u64,
    pub packets_received: u64,
    pub packets_sent: u64,
    pub connects: u64,
    pub refused: u64,
}

impl From<&view::NodeCounters> for Counters {
    fn from(counters: &view::NodeCounters) -> Self {
        Counters {
            messages_received: counters.messages_received,
            messages_sent: counters.messages_sent,
            messages_dropped: counters.messages_dropped.values().sum(),
            messages_dropped_by_reason: counters
                .messages_dropped
                .iter()
                .map(|(reason, count)| (reason.name().to_owned(), *count))
                .collect(),
            bytes_received: counters.bytes_received,
            bytes_sent: counters.bytes_sent,
            packets_received: counters.packets_received,
            packets_sent: counters.packets_sent,
            connects: counters.connects,
            refused: counters.refused.values().sum(),
        }
    }
}

/// A node's latency histograms.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Latencies {
    pub acknowledged: Histogram,
    pub delivered: Histogram,
    pub replicated: Histogram,
    pub synced: Histogram,
}

/// A latency histogram.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Histogram {
    /// The upper bound of each bucket.
    pub bounds_us: Vec<u64>,
    /// The count per bucket. The last entry counts the values above the highest bound.
    pub counts: Vec<u64>,
    pub sum_us: u64,
}

impl From<&view::LatencyHistogram> for Histogram {
    fn from(latency: &view::LatencyHistogram) -> Self {
        Histogram {
            bounds_us: LATENCY_BOUNDS_US.to_vec(),
            counts: latency.counts.to_vec(),
            sum_us: latency.sum_us,
        }
    }
}

/// A node's report on one shard: the fields of [`view::ShardView`] that the HTTP server reads.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardReport {
    /// The shard's statistics. Only its leader reports them.
    #[serde(rename = "held")]
    pub stats: Option<ShardStats>,
}

/// A shard's statistics: the fields of [`view::ShardStats`] that the HTTP server reads. A number
/// that the node did not report is `None`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardStats {
    /// Each replica's lag in entries, by node ID. `None` for a disconnected replica.
    pub behind: Option<BTreeMap<String, Option<u64>>>,
    pub sessions: Option<u64>,
    pub queued_messages: Option<u64>,
    pub queued_bytes: Option<u64>,
    pub retained: Option<u64>,
}

/// An alert. It is also the payload on `$SYS/alerts/NAME`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Alert {
    /// The name of the alert.
    pub alert: String,
    /// The affected node, client or topic, or empty if the alert concerns the whole cluster.
    pub about: String,
    pub state: AlertState,
    /// The problem and its remedy.
    pub text: String,
    /// When the condition was first seen, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// Increases each time that this alert fires for this subject. A resolution has the number that it ends.
    pub occurrence: u64,
    /// The address of a page that shows the cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
}

impl Alert {
    /// Whether both have the same name and subject, and so describe one condition.
    pub fn is_same(&self, other: &Alert) -> bool {
        (&self.alert, &self.about) == (&other.alert, &other.about)
    }
}

/// Whether an alert is firing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AlertState {
    #[serde(rename = "over")]
    Resolved,
    #[default]
    #[serde(rename = "active", other)]
    Active,
}

/// The first rows of a list. The response to `/clients` and `/sessions`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Page<T> {
    /// The number of matching rows, including those beyond the row limit.
    pub total: u64,
    #[serde(rename = "first")]
    pub rows: Vec<T>,
}

impl<T> From<ListPage<T>> for Page<T> {
    fn from(page: ListPage<T>) -> Self {
        Page { total: page.total, rows: page.first }
    }
}

/// A connected client. Counters are from the broker's point of view. In a list, `subscriptions`
/// counts only those of a clean session. `bytes_waiting` is the size of the send buffer.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Client {
    pub client: String,
    pub user: Option<String>,
    pub address: String,
    pub protocol: String,
    pub connected_s: u64,
    pub clean: bool,
    pub subscriptions: u64,
    pub messages_received: u64,
    pub messages_sent: u64,
    pub bytes_received: u64,
    pub bytes_sent: u64,
    pub bytes_waiting: u64,
}

impl From<ClientView> for Client {
    fn from(view: ClientView) -> Self {
        Client {
            client: view.client.to_string(),
            user: view.user.map(|user| user.to_string()),
            address: view.address,
            protocol: view.protocol.to_owned(),
            connected_s: view.connected_s,
            clean: view.clean,
            subscriptions: view.subscriptions,
            messages_received: view.messages_received,
            messages_sent: view.messages_sent,
            bytes_received: view.bytes_received,
            bytes_sent: view.bytes_sent,
            bytes_waiting: view.bytes_waiting,
        }
    }
}

/// One node's share of a session, whose queues may be spread over several shards. It covers only
/// the shards that this node leads.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSessionReport {
    pub client: String,
    /// The session's details from its home shard, the shard that stores the session itself. `None`
    /// if another node leads that shard.
    pub home: Option<HomeSessionDetails>,
    /// The number of queued messages.
    pub messages: u64,
    /// The total size of the queued messages.
    pub bytes: u64,
}

/// The details of a session that are kept in its home shard, the shard that stores the session
/// itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HomeSessionDetails {
    pub shard: Option<u16>,
    pub user: Option<String>,
    /// The node that the client is connected to; `None` if the client is offline.
    pub connected_to: Option<u32>,
    pub subscriptions: Option<u64>,
    /// Seconds until the session expires. `None` if it never expires or its client is connected.
    pub expires_in_s: Option<u64>,
}

/// The response to `/topics`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Topics {
    pub retained: Page<VerbatimJson<RetainedMessage>>,
    pub subscriptions: Page<Subscription>,
}

/// A retained message. [`view::RetainedView`] describes the fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RetainedMessage {
    pub topic: String,
    pub bytes: u64,
    pub text: Option<String>,
    pub publisher: String,
}

/// A topic filter and its subscriber count.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Subscription {
    pub filter: String,
    pub subscribers: u64,
}

impl From<view::TopicsView> for Topics {
    fn from(topics: view::TopicsView) -> Self {
        let retained = topics.retained.map(|message| {
            VerbatimJson::from(RetainedMessage {
                topic: message.topic.to_string(),
                bytes: message.bytes,
                text: message.text,
                publisher: message.publisher.to_string(),
            })
        });
        let subscriptions = topics
            .subscriptions
            .map(|row| Subscription { filter: row.filter.to_string(), subscribers: row.subscribers });
        Topics { retained: retained.into(), subscriptions: subscriptions.into() }
    }
}

/// The response to `/events`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Events {
    pub events: Vec<VerbatimJson<LogEvent>>,
    /// The sequence number of the node's newest log line.
    pub last: Option<u64>,
}

/// A log line.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogEvent {
    pub seq: u64,
    pub time_ms: u64,
    pub level: String,
    /// The event name.
    pub event: String,
    pub text: String,
}

/// The response to `/trace`. `P` is the type of each packet: a node serializes [`TimedPacket`], and
/// the HTTP server relays the JSON without parsing its fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TracePage<P> {
    /// The sequence number of the newest packet.
    pub last: Option<u64>,
    /// The number of packets that were dropped since the previous read.
    #[serde(rename = "left_out")]
    pub dropped: u64,
    pub packets: Vec<P>,
}

/// A traced packet and the time at which the node recorded it.
#[derive(Clone, Debug, Serialize)]
pub struct TimedPacket {
    #[serde(flatten)]
    pub packet: TracedPacket,
    pub time_ms: u64,
}
