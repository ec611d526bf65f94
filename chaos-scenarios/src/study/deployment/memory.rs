//! Estimates the memory of a run before it starts.

use super::file::{ClientGroup, Deployment};
use crate::study::deployment::geography::{ClientOverrides, SitePlacement};
use broker_core::internal::topic::SubscriptionTrie;
use broker_core::{TopicFilter, TopicName};
use std::collections::BTreeMap;

/// Approximate upper bounds on the memory that each simulated object needs, in bytes.
const NODE_BYTES: f64 = 2e6;
const CLIENT_BYTES: f64 = 30e3;
const SUBSCRIPTION_BYTES: f64 = 1_500.0;
/// A packet stays in the history until the run ends.
const PACKET_BYTES: f64 = 500.0;
/// The assumed limit if the host reports none.
const DEFAULT_LIMIT_BYTES: u64 = 8 << 30;

/// Three quarters of the memory of the host or the cgroup, but at most half of the address space.
pub(crate) fn limit_bytes() -> f64 {
    #[cfg(not(madsim))]
    let bytes = quorate_node::node::memory_monitor::limit_bytes(0).unwrap_or(DEFAULT_LIMIT_BYTES);
    #[cfg(madsim)]
    let bytes = DEFAULT_LIMIT_BYTES;
    bytes as f64
}

/// The memory that one run needs.
///
/// # Errors
/// As soon as the estimate exceeds `limit`.
pub(crate) fn run_bytes(
    deployment: &Deployment,
    replicas: Option<u8>,
    arrangement: &SitePlacement,
    limit: f64,
) -> Result<f64, String> {
    let (nodes, seconds) = (
        arrangement.map.node_sites.len() as f64,
        deployment.seconds as f64 + arrangement.warm_up_ms as f64 / 1e3,
    );
    let groups = || deployment.clients.iter().zip(&arrangement.groups);
    let clients = || groups().flat_map(|(kind, clients)| clients.iter().map(move |client| (kind, client)));
    // How many nodes store each item, and how many brokers serve a shared subscription independently.
    let clusters = arrangement.map.cluster_count() as f64;
    let (replicas, brokers) =
        replicas.map_or((nodes, nodes), |it| (nodes.min(clusters * f64::from(it)), clusters));
    let mut total = nodes * NODE_BYTES;
    let mut add = |bytes: f64, cause: &str, remedy: &str| {
        total += bytes;
        if total <= limit {
            return Ok(());
        }
        Err(format!(
            "its {cause} would not fit in the {:.1} GB of memory that are available; {remedy}",
            limit / 1e9
        ))
    };
    for (kind, clients) in groups() {
        let (count, moves) = (kind.count as f64, clients.first().map_or(0, |client| client.moves.len()));
        let connections = 1.0 + (kind.connected.len() + 2 * moves) as f64 / 20.0;
        add(count * (CLIENT_BYTES * connections + 4.0 * kind.name.len() as f64), "clients", "lower count")?;
        let filters: f64 =
            kind.subscribe.iter().map(|filter| SUBSCRIPTION_BYTES + 4.0 * filter.len() as f64).sum();
        add(count * filters * replicas, "subscriptions", "lower count or nodes, or use fewer filters")?;
        let pings = if kind.keep_alive_s == 0 { 0.0 } else { count * seconds / f64::from(kind.keep_alive_s) };
        add(2.0 * pings * PACKET_BYTES, "pings", "lower duration or count, or raise keep_alive")?;
    }
    let receivers = receivers(clients(), brokers)?;
    for (kind, client) in clients() {
        let Some(template) = &kind.publish else { continue };
        let topic = TopicName::parse(client.topic(template).into())
            .map_err(|_| format!("'{template}' is not a valid topic"))?;
        let mut fan_out = 0.0;
        receivers.for_each_match(&topic, |_, count| fan_out += count);
        let content = f64::from(kind.bytes) + topic.as_str().len() as f64;
        let exchange = PACKET_BYTES * f64::from(1_u32 << kind.qos.min(2)) + content;
        let bytes = (1.0 + fan_out) * exchange + 2.0 * replicas * (content + 100.0);
        add(
            seconds / kind.every_s * bytes,
            "deliveries",
            "lower duration, count or payload, raise every, or narrow the filters",
        )?;
    }
    Ok(total)
}

/// The number of clients that receive a message through each filter.
fn receivers<'a>(
    clients: impl Iterator<Item = (&'a ClientGroup, &'a ClientOverrides)>,
    brokers: f64,
) -> Result<SubscriptionTrie<usize, f64>, String> {
    let mut subscribers: BTreeMap<String, f64> = BTreeMap::new();
    for (kind, client) in clients {
        for template in &kind.subscribe {
            *subscribers.entry(client.topic(template)).or_default() += 1.0;
        }
    }
    let mut receivers = SubscriptionTrie::new();
    for (index, (text, count)) in subscribers.into_iter().enumerate() {
        let filter = TopicFilter::parse(&text.as_str().into())
            .map_err(|_| format!("'{text}' is not a valid filter"))?;
        receivers.insert(&filter, index, if filter.share().is_some() { count.min(brokers) } else { count });
    }
    Ok(receivers)
}
