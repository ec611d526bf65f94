//! The admin API responses of a single node, before they are merged into cluster-wide responses.

use super::{Verbatim, none_if_invalid};
use broker_core::view::health::Health;
use broker_core::view::{self, ClientView, LATENCY_BOUNDS_US, ListPage, TracedPacket};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The response to `/node`. `S` is the type of each shard: a node serializes the core's
/// [`view::ShardView`], and the HTTP server deserializes only the fields of [`ShardReport`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeStatus<S = ShardReport> {
    pub(crate) report: Option<Verbatim<Report>>,
    pub(crate) shards: Vec<S>,
    /// The node's observation of cluster health. Older versions report none.
    #[serde(deserialize_with = "none_if_invalid")]
    pub(crate) health: Option<Health>,
    pub(crate) alerts: Vec<Verbatim<Alert>>,
}

/// The statistics of a node. The counts of sessions and stored messages cover only the shards that
/// the node leads.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) time_ms: u64,
    pub(crate) version: String,
    pub(crate) uptime_s: u64,
    pub(crate) connections: u64,
    pub(crate) connections_max: u64,
    pub(crate) shards_led: u64,
    pub(crate) sessions: u64,
    pub(crate) subscriptions: u64,
    pub(crate) retained: u64,
    pub(crate) messages_stored: u64,
    pub(crate) counters: Counters,
    pub(crate) latency: Latencies,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) cpu_ms: u64,
    pub(crate) disk_free_bytes: Option<u64>,
    pub(crate) disk_total_bytes: Option<u64>,
    pub(crate) disk_used_bytes: Option<u64>,
}

/// A node's cumulative counters, such as the messages received and sent.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Counters {
    pub(crate) messages_received: u64,
    pub(crate) messages_sent: u64,
    pub(crate) messages_dropped: u64,
    pub(crate) bytes_received: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) packets_received: u64,
    pub(crate) packets_sent: u64,
    pub(crate) connects: u64,
    pub(crate) refused: u64,
}

impl From<&view::Counters> for Counters {
    fn from(counters: &view::Counters) -> Self {
        Counters {
            messages_received: counters.messages_received,
            messages_sent: counters.messages_sent,
            messages_dropped: counters.messages_dropped.values().sum(),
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
pub(crate) struct Latencies {
    pub(crate) acknowledged: Histogram,
    pub(crate) delivered: Histogram,
    pub(crate) replicated: Histogram,
    pub(crate) synced: Histogram,
}

/// A latency histogram.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Histogram {
    /// The upper bound of each bucket.
    pub(crate) bounds_us: Vec<u64>,
    /// The count per bucket. The last entry counts the values above the highest bound.
    pub(crate) counts: Vec<u64>,
    pub(crate) sum_us: u64,
}

impl From<&view::Latency> for Histogram {
    fn from(latency: &view::Latency) -> Self {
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
pub(crate) struct ShardReport {
    /// The shard's statistics. Only its leader reports them.
    #[serde(rename = "held")]
    pub(crate) stats: Option<ShardStats>,
}

/// A shard's statistics: the fields of [`view::ShardStats`] that the HTTP server reads. A number
/// that the node did not report is `None`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ShardStats {
    /// Each replica's lag in entries, by node ID. `None` for a disconnected replica.
    pub(crate) behind: Option<BTreeMap<String, Option<u64>>>,
    pub(crate) sessions: Option<u64>,
    pub(crate) queued_messages: Option<u64>,
    pub(crate) queued_bytes: Option<u64>,
    pub(crate) retained: Option<u64>,
}

/// An alert. It is also the payload on `$SYS/alerts/NAME`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Alert {
    /// The name of the alert.
    pub(crate) alert: String,
    /// The affected node, or empty if the alert concerns the whole cluster.
    pub(crate) about: String,
    pub(crate) state: AlertState,
    /// The problem and its remedy.
    pub(crate) text: String,
    /// When the condition was first seen, in milliseconds since the Unix epoch.
    pub(crate) since_ms: u64,
}

/// Whether an alert is firing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum AlertState {
    #[serde(rename = "over")]
    Resolved,
    #[default]
    #[serde(rename = "active", other)]
    Active,
}

/// The first rows of a list. The response to `/clients` and `/sessions`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Page<T> {
    /// The number of matching rows, including those beyond the row limit.
    pub(crate) total: u64,
    #[serde(rename = "first")]
    pub(crate) rows: Vec<T>,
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
pub(crate) struct Client {
    pub(crate) client: String,
    pub(crate) user: Option<String>,
    pub(crate) address: String,
    pub(crate) protocol: String,
    pub(crate) connected_s: u64,
    pub(crate) clean: bool,
    pub(crate) subscriptions: u64,
    pub(crate) messages_received: u64,
    pub(crate) messages_sent: u64,
    pub(crate) bytes_received: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_waiting: u64,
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
pub(crate) struct SessionPart {
    pub(crate) client: String,
    /// The session's details from its home shard, the shard that stores the session itself. `None`
    /// if another node leads that shard.
    pub(crate) home: Option<SessionHome>,
    /// The number of queued messages.
    pub(crate) messages: u64,
    /// The total size of the queued messages.
    pub(crate) bytes: u64,
}

/// The details of a session that are kept in its home shard, the shard that stores the session
/// itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SessionHome {
    pub(crate) shard: Option<u16>,
    pub(crate) user: Option<String>,
    /// The node that the client is connected to; `None` if the client is offline.
    pub(crate) connected_to: Option<u32>,
    pub(crate) subscriptions: Option<u64>,
    /// Seconds until the session expires. `None` if it never expires or its client is connected.
    pub(crate) expires_in_s: Option<u64>,
}

/// The response to `/topics`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Topics {
    pub(crate) retained: Page<Verbatim<RetainedMessage>>,
    pub(crate) subscriptions: Page<Subscription>,
}

/// A retained message. [`view::RetainedView`] describes the fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RetainedMessage {
    pub(crate) topic: String,
    pub(crate) bytes: u64,
    pub(crate) text: Option<String>,
    pub(crate) publisher: String,
}

/// A topic filter and its subscriber count.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Subscription {
    pub(crate) filter: String,
    pub(crate) subscribers: u64,
}

impl From<view::TopicsView> for Topics {
    fn from(topics: view::TopicsView) -> Self {
        let retained = topics.retained.map(|message| {
            Verbatim::from(RetainedMessage {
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
pub(crate) struct Events {
    pub(crate) events: Vec<Verbatim<LogEvent>>,
    /// The sequence number of the node's newest log line.
    pub(crate) last: Option<u64>,
}

/// A log line.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct LogEvent {
    pub(crate) seq: u64,
    pub(crate) time_ms: u64,
    pub(crate) level: String,
    /// The event name.
    pub(crate) event: String,
    pub(crate) text: String,
}

/// The response to `/trace`. `P` is the type of each packet: a node serializes [`TimedPacket`], and
/// the HTTP server relays the JSON without parsing its fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TracePage<P> {
    /// The sequence number of the newest packet.
    pub(crate) last: Option<u64>,
    /// The number of packets that were dropped since the previous read.
    #[serde(rename = "left_out")]
    pub(crate) dropped: u64,
    pub(crate) packets: Vec<P>,
}

/// A traced packet and the time at which the node recorded it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TimedPacket {
    #[serde(flatten)]
    pub(crate) packet: TracedPacket,
    pub(crate) time_ms: u64,
}
