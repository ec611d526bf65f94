//! The Prometheus metrics of this node.

use broker_core::event::DropReason;
use broker_core::internal::bridge::{BridgeState, BridgeStatus};
use broker_core::view::health::Health;
use broker_core::view::{LATENCY_BOUNDS_US, LatencyHistogram, ShardStats};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, MetricEncoder, NoLabelSet, prometheus_text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use quorate_common::output::dropped_lines;
use quorate_node::observability::node_metrics::NodeMetrics;
use std::collections::BTreeSet;
use std::fmt;

/// A label name and its value.
type MetricLabel = (&'static str, String);

/// Alert and certificate state to export as metrics.
#[derive(Debug, Default)]
pub(crate) struct AlertMetrics {
    /// The names of the alerts that are active at this node.
    pub(crate) alerts: BTreeSet<String>,
    /// The path of each server certificate and its expiry time, in seconds since the Unix epoch.
    pub(crate) certificates: Vec<(String, u64)>,
}

/// The state of the password cache.
#[derive(Debug)]
pub(crate) struct PasswordCacheMetrics {
    pub(crate) users: u64,
    pub(crate) misses: u64,
}

/// Renders the metrics in the Prometheus text format.
pub(crate) fn text(
    node: NodeMetrics,
    health: Health,
    bridges: Vec<BridgeStatus>,
    alert_metrics: AlertMetrics,
    password_cache: PasswordCacheMetrics,
) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(MetricsScrape {
        node,
        health,
        bridges,
        alert_metrics,
        password_cache,
    }));
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry).expect("writing to a String cannot fail");
    text
}

#[derive(Debug)]
struct MetricsScrape {
    node: NodeMetrics,
    health: Health,
    bridges: Vec<BridgeStatus>,
    alert_metrics: AlertMetrics,
    password_cache: PasswordCacheMetrics,
}

impl Collector for MetricsScrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = MetricWriter(&mut encoder);
        let NodeMetrics { view, fsync_latency, host, uptime_s } = &self.node;
        let counters = &view.counters;
        let led = || view.shards.iter().filter_map(|shard| Some((shard.shard, shard.held.as_ref()?)));
        let sum = |number: fn(&ShardStats) -> u64| led().map(|(_, stats)| number(stats)).sum::<u64>();

        out.info("quorate_build", "Quorate version", &[("version", env!("CARGO_PKG_VERSION").to_owned())])?;
        out.gauge("quorate_uptime_seconds", "Time since the node started", *uptime_s)?;
        out.gauge("quorate_connections", "Connected clients", view.connections)?;
        out.gauge("quorate_connections_max", "Maximum number of client connections", view.connections_max)?;
        out.gauge(
            "quorate_sessions",
            "Sessions in the shards that this node leads",
            sum(|stats| stats.sessions),
        )?;
        let subscriptions = view.clean_subscriptions + sum(|stats| stats.subscriptions);
        out.gauge(
            "quorate_subscriptions",
            "Subscriptions in shards that this node leads, plus those of local clean sessions",
            subscriptions,
        )?;
        out.gauge(
            "quorate_retained_messages",
            "Retained messages in shards that this node leads, excluding $SYS",
            sum(|stats| stats.retained),
        )?;
        out.gauge("quorate_stored_messages", "Queued and retained messages", sum(|stats| stats.messages))?;

        out.counter("quorate_messages_received", "PUBLISH packets from clients", counters.messages_received)?;
        out.counter("quorate_messages_sent", "PUBLISH packets to clients", counters.messages_sent)?;
        let dropped = DropReason::ALL.into_iter().map(|reason| {
            let count = counters.messages_dropped.get(&reason).copied().unwrap_or_default();
            ([("reason", reason.name().to_owned())], count)
        });
        out.counters("quorate_messages_dropped", "Messages dropped for a session, by reason", dropped)?;
        out.counter("quorate_bytes_received", "Bytes received from clients", counters.bytes_received)?;
        out.counter("quorate_bytes_sent", "Bytes sent to clients", counters.bytes_sent)?;
        out.counter("quorate_packets_received", "Packets from clients", counters.packets_received)?;
        out.counter("quorate_packets_sent", "Packets to clients", counters.packets_sent)?;
        out.counter("quorate_connects", "Accepted client connections", counters.connects)?;
        let refused =
            counters.refused.iter().map(|(code, count)| ([("code", format!("{code:#04x}"))], *count));
        out.counters("quorate_refused", "Refused client connections, by reason code", refused)?;
        let PasswordCacheMetrics { users, misses } = self.password_cache;
        out.gauge("quorate_password_cache_users", "Users whose password is cached", users)?;
        out.counter("quorate_password_cache_misses", "Logins queued for a slow password check", misses)?;
        out.counter(
            "quorate_log_lines_dropped",
            "Log lines dropped because of a slow reader",
            dropped_lines(),
        )?;

        let latency = &view.latency;
        out.histogram(
            "quorate_acknowledge_seconds",
            "Latency from a PUBLISH to its acknowledgement",
            &latency.acknowledged,
        )?;
        out.histogram(
            "quorate_deliver_seconds",
            "Latency from a PUBLISH to delivery on the same node, sampled",
            &latency.delivered,
        )?;
        out.histogram(
            "quorate_replicate_seconds",
            "Latency from proposal to commit, in shards that this node leads",
            &latency.replicated,
        )?;
        out.histogram("quorate_sync_seconds", "Duration of an fsync of the write-ahead log", fsync_latency)?;

        encode_health(&mut out, &self.health)?;
        encode_bridges(&mut out, &self.bridges)?;
        out.gauge("quorate_shards_led", "Shards that this node leads", led().count() as u64)?;
        let by_shard = |number: fn(&ShardStats) -> u64| {
            led().map(move |(shard, stats)| ([("shard", shard.0.to_string())], number(stats)))
        };
        out.gauges("quorate_shard_leader", "1 for each shard that this node leads", by_shard(|_| 1))?;
        out.gauges(
            "quorate_shard_queued_messages",
            "Queued messages per shard that this node leads",
            by_shard(|stats| stats.queued_messages),
        )?;
        out.gauges(
            "quorate_shard_queued_bytes",
            "Queued bytes per shard that this node leads",
            by_shard(|stats| stats.queued_bytes),
        )?;
        let lag = led().flat_map(|(shard, stats)| {
            stats.behind.iter().filter_map(move |(member, entries)| {
                Some(([("shard", shard.0.to_string()), ("member", member.to_string())], (*entries)?))
            })
        });
        out.gauges(
            "quorate_replication_lag_entries",
            "Replication lag of a connected replica, in log entries",
            lag,
        )?;

        let AlertMetrics { alerts, certificates } = &self.alert_metrics;
        let alerts = alerts.iter().map(|alert| ([("alert", alert.clone())], 1));
        out.gauges("quorate_alert_active", "1 for each alert that is active at this node", alerts)?;
        let expiry = certificates.iter().map(|(file, expiry)| ([("file", file.clone())], *expiry));
        out.gauges("quorate_certificate_expiry_seconds", "Certificate expiry time, in Unix time", expiry)?;

        let sizes = [
            ("quorate_disk_free_bytes", "Free space on the data disk", host.disk_free_bytes),
            ("quorate_disk_total_bytes", "Total size of the data disk", host.disk_total_bytes),
            ("quorate_data_bytes", "Size of the data directory", host.disk_used_bytes),
            ("process_resident_memory_bytes", "Resident memory", host.memory_bytes),
        ];
        for (name, help, bytes) in sizes {
            bytes.map_or(Ok(()), |bytes| out.gauge(name, help, bytes))?;
        }
        out.counter("process_cpu_seconds", "CPU time used", host.cpu_ms as f64 / 1_000.0)
    }
}

fn encode_bridges(out: &mut MetricWriter<'_, '_>, bridges: &[BridgeStatus]) -> fmt::Result {
    let each = |number: fn(&BridgeStatus) -> u64| {
        bridges.iter().map(move |bridge| ([("bridge", bridge.name.clone())], number(bridge)))
    };
    out.gauges(
        "quorate_bridge_connected",
        "1 if this node runs the bridge and forwards messages",
        each(|bridge| (bridge.state == BridgeState::Connected).into()),
    )?;
    out.gauges(
        "quorate_bridge_queued_messages",
        "Outgoing messages queued in the shards that this node leads",
        each(|bridge| bridge.queued_messages),
    )?;
    out.gauges(
        "quorate_bridge_queued_bytes",
        "Outgoing bytes queued in the shards that this node leads",
        each(|bridge| bridge.queued_bytes),
    )?;
    out.gauges(
        "quorate_bridge_dead_letters",
        "Dead letters in the shards that this node leads",
        each(|bridge| bridge.dead_letters),
    )?;
    out.counters(
        "quorate_bridge_messages_sent",
        "PUBLISH packets to the remote broker",
        each(|bridge| bridge.counters.sent),
    )?;
    out.counters(
        "quorate_bridge_messages_received",
        "PUBLISH packets from the remote broker",
        each(|bridge| bridge.counters.received),
    )?;
    out.counters(
        "quorate_bridge_messages_dropped",
        "Messages that the bridge could not forward, including those dead-lettered",
        each(|bridge| bridge.counters.dropped),
    )?;
    out.counters(
        "quorate_bridge_connects",
        "Established connections to the remote broker",
        each(|bridge| bridge.counters.connects),
    )
}

/// Writes the metrics that describe the cluster's health.
fn encode_health(out: &mut MetricWriter<'_, '_>, health: &Health) -> fmt::Result {
    out.gauge("quorate_ready", "1 if this node can serve clients", health.why_unready().is_none().into())?;
    let members = [("up", health.reachable.len()), ("down", health.unreachable().count())];
    let members = members.map(|(state, count)| ([("state", state.to_owned())], count as u64));
    out.gauges("quorate_members", "Cluster members by state, as seen by this node", members)?;
    out.gauge(
        "quorate_shards_without_leader",
        "Shards without a leader that this node can reach",
        health.shards_without_leader() as u64,
    )?;
    let problems = health
        .problems
        .iter()
        .map(|problem| ([("member", problem.node.to_string()), ("kind", problem.kind.clone())], 1));
    out.gauges("quorate_node_problem", "1 for each problem that keeps a member from serving", problems)?;
    if let Some(usage) = &health.backlog {
        out.gauge("quorate_backlog_bytes", "Disk space of the queued messages on this node", usage.bytes)?;
        out.gauge(
            "quorate_backlog_budget_bytes",
            "Disk budget for the queued messages on this node",
            usage.budget_bytes,
        )?;
        out.gauge(
            "quorate_backlog_memory_bytes",
            "Memory of the queues' indexes on this node",
            usage.memory_bytes,
        )?;
        out.gauge(
            "quorate_backlog_memory_budget_bytes",
            "Memory budget for the queues' indexes on this node",
            usage.memory_budget_bytes,
        )?;
        let largest = usage.largest_queue.as_ref().map_or(0, |queue| queue.bytes);
        out.gauge(
            "quorate_largest_queue_bytes",
            "Largest queue on this node, or 0 if the backlog is small",
            largest,
        )?;
    }
    let Some(tolerance) = health.tolerance() else { return Ok(()) };
    out.gauge(
        "quorate_shards_without_quorum",
        "Shards with too few reachable voters to elect a leader",
        health.shards_without_quorum() as u64,
    )?;
    out.gauge(
        "quorate_tolerated_failures_configured",
        "Node failures that every Raft group tolerates when all members are up",
        tolerance.configured as u64,
    )?;
    out.gauge(
        "quorate_tolerated_failures",
        "Additional node failures that every Raft group currently tolerates",
        tolerance.now as u64,
    )
}

/// A wrapper around the encoder with one method per metric type.
struct MetricWriter<'a, 'e>(&'a mut DescriptorEncoder<'e>);

impl MetricWriter<'_, '_> {
    fn begin<'s>(
        &'s mut self,
        name: &'s str,
        help: &str,
        kind: MetricType,
    ) -> Result<MetricEncoder<'s>, fmt::Error> {
        self.0.encode_descriptor(name, help, None, kind)
    }

    fn info(&mut self, name: &str, help: &str, labels: &[MetricLabel]) -> fmt::Result {
        self.begin(name, help, MetricType::Info)?.encode_info(&labels)
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.begin(name, help, MetricType::Gauge)?.encode_gauge(&value)
    }

    fn gauges<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = ([MetricLabel; N], u64)>,
    ) -> fmt::Result {
        let mut metric = self.begin(name, help, MetricType::Gauge)?;
        values.into_iter().try_for_each(|(labels, value)| metric.encode_family(&labels)?.encode_gauge(&value))
    }

    fn counter(&mut self, name: &str, help: &str, value: impl EncodeCounterValue + Copy) -> fmt::Result {
        self.begin(name, help, MetricType::Counter)?.encode_counter::<NoLabelSet, _, u64>(&value, None)
    }

    fn counters<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = ([MetricLabel; N], u64)>,
    ) -> fmt::Result {
        let mut metric = self.begin(name, help, MetricType::Counter)?;
        values.into_iter().try_for_each(|(labels, value)| {
            metric.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&value, None)
        })
    }

    fn histogram(&mut self, name: &str, help: &str, latency: &LatencyHistogram) -> fmt::Result {
        let bounds = LATENCY_BOUNDS_US.iter().map(|us| *us as f64 / 1e6).chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip(latency.counts).collect();
        let (sum, count) = (latency.sum_us as f64 / 1e6, latency.counts.iter().sum());
        self.begin(name, help, MetricType::Histogram)?
            .encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }
}
