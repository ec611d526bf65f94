//! Derives rates from the nodes' cumulative counters, over a sliding window of a few seconds.

use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::admin_types::cluster::{Clients, Cluster, WithNodeId};
use quorate_common::admin_types::node::{Client, Histogram, NodeReport};
use std::collections::{BTreeMap, VecDeque};

/// The length of the sliding window, in milliseconds.
const WINDOW_MS: u64 = 5_000;
/// The fewest messages from which an incomplete window estimates a client's rate.
const MESSAGES_MIN: f64 = 5.0;

/// The timestamped samples of the last few seconds, oldest first. The newest sample is always kept.
#[derive(Clone, Debug)]
pub(super) struct SampleHistory<T>(VecDeque<(u64, T)>);

/// The message counters of a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageCounters {
    received: u64,
    sent: u64,
}

/// Identifies a connection by node ID, client identifier and client address.
type ConnectionKey = (u32, String, String);

/// The 99th percentile of the acknowledgement latency, as a histogram bucket bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LatencyP99 {
    AtMostUs(u64),
    OverUs(u64),
}

impl<T> Default for SampleHistory<T> {
    fn default() -> Self {
        SampleHistory(VecDeque::new())
    }
}

impl<T> SampleHistory<T> {
    /// Adds a sample taken at `now_ms`, and drops samples that the window no longer needs.
    pub(super) fn add(&mut self, now_ms: u64, sample: T) {
        self.0.push_back((now_ms, sample));
        while self.0.get(1).is_some_and(|(at, _)| at + WINDOW_MS <= now_ms) {
            self.0.pop_front();
        }
    }

    pub(super) fn newest(&self) -> Option<&T> {
        self.0.back().map(|(_, sample)| sample)
    }
}

impl SampleHistory<Cluster> {
    /// The per-second rate of the counter `count` of `node`. `None` until there are two samples.
    pub(super) fn rate(&self, node: u32, count: impl Fn(&NodeReport) -> u64) -> Option<f64> {
        let (old, new) = self.span(node)?;
        let seconds = (new.time_ms - old.time_ms) as f64 / 1_000.0;
        Some(count(new).saturating_sub(count(old)) as f64 / seconds)
    }

    /// The cluster-wide p99 acknowledgement latency. `None` if the window has no acknowledgements.
    pub(super) fn ack_latency_p99(&self) -> Option<LatencyP99> {
        let mut bounds: &[u64] = &[];
        let mut counts = Vec::new();
        let nodes = self.newest()?.nodes.iter();
        for (old, new) in nodes.filter_map(|node| self.span(node.node)) {
            let (old, new) = (&old.latency.acknowledged, &new.latency.acknowledged);
            if counts.is_empty() {
                bounds = &new.bounds_us;
                counts = vec![0; new.counts.len()];
            }
            // A node of another version may use different histogram buckets.
            if new.bounds_us == bounds && old.bounds_us == bounds && new.counts.len() == counts.len() {
                let increase = new.counts.iter().zip(&old.counts).map(|(new, old)| new.saturating_sub(*old));
                counts.iter_mut().zip(increase).for_each(|(count, increase)| *count += increase);
            }
        }
        p99(&Histogram { bounds_us: bounds.to_vec(), counts, sum_us: 0 })
    }

    /// The oldest and the newest statistics sample of `node` in this history, ignoring samples from
    /// before the node's last restart.
    fn span(&self, node: u32) -> Option<(&NodeReport, &NodeReport)> {
        let new = report(self.newest()?, node)?;
        self.0
            .iter()
            .filter_map(|(_, cluster)| report(cluster, node))
            .find(|old| old.uptime_s <= new.uptime_s && old.time_ms < new.time_ms)
            .map(|old| (old, new))
    }
}

impl SampleHistory<BTreeMap<ConnectionKey, MessageCounters>> {
    /// Adds a sample of the message counters of `clients`.
    pub(super) fn add_clients(&mut self, now_ms: u64, clients: &Clients) {
        let counts = clients.clients.iter().map(|client| (connection(client), messages(client)));
        self.add(now_ms, counts.collect_btree());
    }

    /// Messages per second received from and sent to `client`. `None` until there are two samples.
    ///
    /// An incomplete window, such as the one second of `--once`, cannot resolve the rate of a slow client.
    /// Such a client gets the average of its connection.
    pub(super) fn rates(&self, client: &WithNodeId<Client>) -> Option<(f64, f64)> {
        let (now, _) = self.0.back()?;
        let connection = connection(client);
        let (then, old) = self.0.iter().find_map(|(at, counts)| Some((at, counts.get(&connection)?)))?;
        let (seconds, new) = ((now - then) as f64 / 1_000.0, messages(client));
        let connected_s = client.connected_s as f64;
        let is_window_short = now - then < WINDOW_MS && seconds < connected_s;
        let rate = |new: u64, old: u64| {
            let (recent, average) = (new.saturating_sub(old) as f64 / seconds, new as f64 / connected_s);
            if is_window_short && recent.max(average) * seconds < MESSAGES_MIN { average } else { recent }
        };
        (then < now).then(|| (rate(new.received, old.received), rate(new.sent, old.sent)))
    }
}

fn report(cluster: &Cluster, node: u32) -> Option<&NodeReport> {
    cluster.nodes.iter().find(|other| other.node == node)?.report.as_deref()
}

fn connection(client: &WithNodeId<Client>) -> ConnectionKey {
    (client.node, client.client.clone(), client.address.clone())
}

fn messages(client: &WithNodeId<Client>) -> MessageCounters {
    MessageCounters { received: client.messages_received, sent: client.messages_sent }
}

fn p99(histogram: &Histogram) -> Option<LatencyP99> {
    let total: u64 = histogram.counts.iter().sum();
    let mut remaining = (total > 0).then(|| total - total / 100)?;
    for (bound, count) in histogram.bounds_us.iter().zip(&histogram.counts) {
        if *count >= remaining {
            return Some(LatencyP99::AtMostUs(*bound));
        }
        remaining -= count;
    }
    histogram.bounds_us.last().copied().map(LatencyP99::OverUs)
}

#[cfg(test)]
mod tests {
    use super::{Client, Clients, Cluster, LatencyP99, SampleHistory, WithNodeId};

    fn cluster(uptime_s: u64, received: u64, counts: [u64; 3]) -> Cluster {
        let text = format!(
            r#"{{"nodes": [{{"node": 1, "report": {{"time_ms": {}, "uptime_s": {uptime_s},
            "counters": {{"messages_received": {received}}},
            "latency": {{"acknowledged": {{"bounds_us": [100, 500], "counts": {counts:?}}}}}}}}}]}}"#,
            uptime_s * 1_000
        );
        serde_json::from_str(&text).expect("a valid response")
    }

    #[test]
    fn rates_use_a_sliding_window_and_reset_on_node_restart() {
        let mut history = SampleHistory::default();
        let rate =
            |history: &SampleHistory<Cluster>| history.rate(1, |report| report.counters.messages_received);
        history.add(0, cluster(100, 1_000, [0; 3]));
        assert_eq!((rate(&history), history.ack_latency_p99()), (None, None));
        history.add(1_000, cluster(101, 1_100, [99, 1, 0]));
        assert_eq!(
            (rate(&history), history.ack_latency_p99()),
            (Some(100.0), Some(LatencyP99::AtMostUs(100)))
        );
        history.add(2_000, cluster(102, 1_400, [99, 1, 2]));
        assert_eq!((rate(&history), history.ack_latency_p99()), (Some(200.0), Some(LatencyP99::OverUs(500))));
        history.add(9_000, cluster(109, 1_400, [99, 1, 2]));
        assert_eq!(rate(&history), Some(0.0), "samples outside the window are ignored");
        history.add(10_000, cluster(1, 5, [0; 3]));
        assert_eq!(rate(&history), None, "the node has restarted");
        history.add(11_000, cluster(2, 15, [0; 3]));
        assert_eq!(rate(&history), Some(10.0));
    }

    #[test]
    fn short_window_gives_slow_clients_their_average_rate() {
        let rate = |window_ms, old, new| {
            let client = |messages_received| WithNodeId {
                item: Client { connected_s: 600, messages_received, ..Client::default() }.into(),
                node: 1,
            };
            let mut history = SampleHistory::default();
            history.add_clients(0, &Clients { total: 1, clients: vec![client(old)] });
            history.add_clients(window_ms, &Clients { total: 1, clients: vec![client(new)] });
            history.rates(&client(new)).expect("two samples").0
        };
        assert_eq!([rate(1_000, 119, 120), rate(1_000, 120, 120)], [0.2, 0.2]);
        assert_eq!(rate(1_000, 104, 120), 16.0, "a slow client has become fast");
        assert_eq!(rate(1_000, 6_000, 6_000), 0.0, "a fast client has stopped");
        assert_eq!(rate(5_000, 120, 120), 0.0, "the window is complete");
    }

    #[test]
    fn client_rates_reset_on_reconnect() {
        let client = |address: &str, messages_received| WithNodeId {
            item: Client { address: address.to_owned(), messages_received, ..Client::default() }.into(),
            node: 1,
        };
        let clients = |client: WithNodeId<Client>| Clients { total: 1, clients: vec![client] };
        let mut history = SampleHistory::default();
        history.add_clients(0, &clients(client("a:1", 10)));
        assert_eq!(history.rates(&client("a:1", 10)), None);
        history.add_clients(2_000, &clients(client("a:1", 30)));
        assert_eq!(history.rates(&client("a:1", 30)), Some((10.0, 0.0)));
        assert_eq!(history.rates(&client("a:2", 0)), None);
    }
}
