//! The summary lines that describe the whole cluster.

use super::history::LatencyP99;
use super::state::ScreenState;
use super::value::Value;
use broker_core::view::health::GroupState;
use quorate_common::admin_types::cluster::{Cluster, Node};
use quorate_common::admin_types::node::NodeReport;
use quorate_common::escape::plain;
use quorate_common::noun::{counted, plural};

/// The status line: how many nodes are up, and how many shards are unavailable.
pub(super) fn status(state: &ScreenState) -> Option<String> {
    let cluster = state.history.newest()?;
    let up = cluster.nodes.iter().filter(|node| node.is_healthy()).count();
    let name = cluster.cluster.as_deref().map_or_else(String::new, |name| format!("{}: ", plain(name)));
    let nodes = format!("{name}{up} of {} up", counted(cluster.nodes.len() as u64, "node"));
    let all = cluster.shards.len();
    let shards = plural(all as u64, "shard");
    Some(match unusable_shards(cluster) {
        None => nodes,
        Some((0, 0)) => format!("{nodes}, {all} {shards}, all with a quorum"),
        Some((0, electing)) => format!("{nodes}, {electing} of {all} {shards} WITHOUT LEADER"),
        Some((lost, 0)) => format!("{nodes}, {lost} of {all} {shards} WITHOUT QUORUM"),
        Some((lost, electing)) => {
            format!("{nodes}, {lost} of {all} {shards} WITHOUT QUORUM, {electing} more without leader")
        }
    })
}

/// The numbers of shards without a quorum, and with a quorum but without a leader. `None` if the
/// architecture has no quorums.
fn unusable_shards(cluster: &Cluster) -> Option<(usize, usize)> {
    let shards = || cluster.shards.iter();
    let electing = shards().filter(|shard| shard.state == GroupState::NoLeader).count();
    cluster.has_quorums().then(|| (shards().filter(|shard| !shard.has_quorum).count(), electing))
}

/// How many node failures the cluster tolerates.
pub(super) fn tolerance(state: &ScreenState) -> Option<String> {
    state.history.newest()?.health.tolerated_failures.as_ref().map(ToString::to_string)
}

/// Whether any node, link or shard is unavailable.
pub(super) fn is_degraded(state: &ScreenState) -> bool {
    state.history.newest().is_some_and(|cluster| {
        !cluster.nodes.iter().all(Node::is_healthy)
            || !cluster.health.missing_links.is_empty()
            || unusable_shards(cluster).is_some_and(|counts| counts != (0, 0))
    })
}

/// The load line: client count, message rates and p99 acknowledgement latency.
pub(super) fn load(state: &ScreenState) -> Option<String> {
    let nodes = &state.history.newest()?.nodes;
    let clients = nodes.iter().filter_map(|node| node.report.as_ref()).map(|report| report.connections).sum();
    let rate = |count: fn(&NodeReport) -> u64| {
        let rates: Vec<f64> = nodes.iter().filter_map(|node| state.history.rate(node.node, count)).collect();
        if rates.is_empty() { Value::Missing } else { Value::PerSecond(rates.iter().sum()) }
    };
    let latency = match state.history.ack_latency_p99() {
        None => "-".to_owned(),
        Some(LatencyP99::AtMostUs(bound)) => format!("<= {} ms", millis(bound)),
        Some(LatencyP99::OverUs(bound)) => format!("> {} ms", millis(bound)),
    };
    Some(format!(
        "{} {}, messages in {}/s out {}/s, p99 ack latency {latency}",
        Value::Count(clients),
        plural(clients, "client"),
        rate(|report| report.counters.messages_received),
        rate(|report| report.counters.messages_sent),
    ))
}

/// Problems of nodes, missing links, and the active alerts, newest first; one line each.
pub(super) fn alerts(state: &ScreenState) -> Vec<String> {
    let Some(cluster) = state.history.newest() else { return Vec::new() };
    let problems = cluster.health.problems.iter().map(|problem| format!("! {}", plain(&problem.to_string())));
    let links = cluster
        .health
        .missing_links
        .iter()
        .map(|(one, other)| format!("! nodes {one} and {other} have no link"));
    // Skip `node_problem` alerts, which duplicate the problems listed first.
    let mut alerts: Vec<_> = cluster.alerts.iter().filter(|alert| alert.alert != "node_problem").collect();
    alerts.sort_by_key(|alert| std::cmp::Reverse(alert.since_ms));
    let alerts = alerts.iter().map(|alert| {
        let for_s = cluster.time_ms.saturating_sub(alert.since_ms) / 1_000;
        format!("! for {}: {}", Value::Seconds(for_s), plain(&alert.text))
    });
    problems.chain(links).chain(alerts).collect()
}

/// The polling error and the age of the displayed data. `None` if the last poll succeeded.
pub(super) fn poll_error(state: &ScreenState) -> Option<String> {
    let error = state.poll_error.as_ref()?.to_string();
    let error = plain(&error);
    Some(match state.history.newest() {
        None => format!("{error}; retrying"),
        Some(_) => {
            let age = Value::Seconds(state.now_ms.saturating_sub(state.updated_ms) / 1_000);
            format!("data is {age} old: {error}; retrying")
        }
    })
}

fn millis(us: u64) -> f64 {
    us as f64 / 1_000.0
}
