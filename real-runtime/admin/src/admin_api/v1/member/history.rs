//! Records a member's statistics for the last hour, and merges those of all members.
//!
//! Members sample at the same multiples of [`INTERVAL_MS`] on their wall clocks, so their samples
//! can be added up without interpolation.

use broker_core::ids::NodeId;
use broker_core::view::{LATENCY_BOUNDS_US, LatencyHistogram};
use quorate_common::admin_types::v1::monitoring::{NodeSample, Percentiles, Sample};
use quorate_node::node::member_calls::MemberCall;
use quorate_node::observability::node_metrics::NodeMetrics;
use quorate_node::production::ProductionNode;
use quorate_node::util::clock;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

/// The time between two samples.
pub(in crate::admin_api::v1) const INTERVAL_MS: u64 = 5_000;
/// The time for which samples are kept.
const RETENTION_MS: u64 = 3_600_000;

/// The counts of the non-empty latency buckets, by upper bound in microseconds. The last bucket
/// has the bound `u64::MAX`.
type LatencyBuckets = Vec<(u64, u64)>;

/// One member's statistics for one sampling interval.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::admin_api::v1) struct IntervalStats {
    time_ms: u64,
    /// The actual length of the sampling interval. It exceeds [`INTERVAL_MS`] if the process was suspended.
    elapsed_ms: u64,
    received: u64,
    sent: u64,
    dropped: u64,
    dropped_by_reason: Vec<(String, u64)>,
    connections: u64,
    cpu_ms: u64,
    memory_bytes: Option<u64>,
    /// The latency histograms of acknowledgement, delivery, replication and fsync, in this order.
    latencies: [LatencyBuckets; 4],
}

/// Asks a member for its statistics of the sampling intervals that end after `after_ms`.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api::v1) struct ReadHistory {
    pub(in crate::admin_api::v1) after_ms: u64,
}

impl MemberCall for ReadHistory {
    const NAME: &'static str = "history.read";
    type Response = Vec<IntervalStats>;
}

/// Registers [`ReadHistory`], and spawns the task that samples `node`.
pub(super) fn start(node: &ProductionNode) {
    let intervals: Rc<RefCell<VecDeque<IntervalStats>>> = Rc::default();
    let recorded = intervals.clone();
    node.borrow().member_calls().register(async move |ReadHistory { after_ms }| {
        Ok(recorded.borrow().iter().filter(|interval| interval.time_ms > after_ms).cloned().collect())
    });
    let mut before = (Instant::now(), node.borrow().traffic_metrics());
    let node = Rc::downgrade(node);
    spawn_local(async move {
        loop {
            // Skip the next sampling time if it is very close, so no interval is too short for a rate.
            let now_ms = clock::wall().as_millis();
            let end_ms = (now_ms + INTERVAL_MS / 5).next_multiple_of(INTERVAL_MS);
            sleep(Duration::from_millis(end_ms - now_ms)).await;
            let Some(node) = node.upgrade() else { return };
            let after = (Instant::now(), node.borrow().traffic_metrics());
            let elapsed_ms = u64::try_from((after.0 - before.0).as_millis()).unwrap_or(u64::MAX);
            let time_ms = (clock::wall().as_millis() + INTERVAL_MS / 5) / INTERVAL_MS * INTERVAL_MS;
            push(
                &mut intervals.borrow_mut(),
                IntervalStats { time_ms, elapsed_ms, ..difference(&before.1, &after.1) },
            );
            before = after;
        }
    });
}

/// Appends the statistics of one sampling interval. Drops the stored intervals that have expired or are not
/// older than the new one, so that the history stays bounded even if the wall clock is set back.
fn push(intervals: &mut VecDeque<IntervalStats>, new: IntervalStats) {
    intervals.retain(|old| old.time_ms < new.time_ms && new.time_ms - old.time_ms < RETENTION_MS);
    intervals.push_back(new);
}

fn difference(before: &NodeMetrics, after: &NodeMetrics) -> IntervalStats {
    let growth = |read: fn(&NodeMetrics) -> u64| read(after).saturating_sub(read(before));
    let buckets = |read: fn(&NodeMetrics) -> &LatencyHistogram| {
        let counts = read(after).counts.into_iter().zip(read(before).counts);
        let bounds = LATENCY_BOUNDS_US.into_iter().chain([u64::MAX]);
        bounds.zip(counts.map(|(new, old)| new.saturating_sub(old))).filter(|(_, count)| *count > 0).collect()
    };
    let drops = after.view.counters.messages_dropped.iter().filter_map(|(reason, count)| {
        let earlier = before.view.counters.messages_dropped.get(reason).unwrap_or(&0);
        (count > earlier).then(|| (reason.name().to_owned(), count - earlier))
    });
    IntervalStats {
        received: growth(|metrics| metrics.view.counters.messages_received),
        sent: growth(|metrics| metrics.view.counters.messages_sent),
        dropped: growth(|metrics| metrics.view.counters.messages_dropped.values().sum()),
        dropped_by_reason: drops.collect(),
        connections: after.view.connections,
        cpu_ms: growth(|metrics| metrics.host.cpu_ms),
        memory_bytes: after.host.memory_bytes,
        latencies: [
            buckets(|metrics| &metrics.view.latency.acknowledged),
            buckets(|metrics| &metrics.view.latency.delivered),
            buckets(|metrics| &metrics.view.latency.replicated),
            buckets(|metrics| &metrics.fsync_latency),
        ],
        ..IntervalStats::default()
    }
}

/// Sums the members' statistics for each sampling interval that ends at or before `until_ms`.
pub(in crate::admin_api::v1) fn merge(
    members: impl IntoIterator<Item = (NodeId, Vec<IntervalStats>)>,
    until_ms: u64,
) -> Vec<Sample> {
    let mut by_time: BTreeMap<u64, Vec<(NodeId, IntervalStats)>> = BTreeMap::new();
    for (node, intervals) in members {
        for interval in intervals.into_iter().filter(|interval| interval.time_ms <= until_ms) {
            by_time.entry(interval.time_ms).or_default().push((node, interval));
        }
    }
    by_time.into_iter().map(|(time_ms, intervals)| sample(time_ms, &intervals)).collect()
}

fn sample(time_ms: u64, intervals: &[(NodeId, IntervalStats)]) -> Sample {
    let rate = |count: u64, interval: &IntervalStats| count as f64 * 1e3 / interval.elapsed_ms.max(1) as f64;
    let rounded = |number: f64| (number * 1e3).round() / 1e3;
    let all = || intervals.iter().map(|(_, interval)| interval);
    let total = |count: fn(&IntervalStats) -> u64| rounded(all().map(|one| rate(count(one), one)).sum());
    let [acknowledged, delivered, replicated, synced] = std::array::from_fn(|kind| {
        let mut buckets: BTreeMap<u64, u64> = BTreeMap::new();
        for (bound, count) in all().flat_map(|interval| &interval.latencies[kind]) {
            *buckets.entry(*bound).or_default() += count;
        }
        Percentiles { p50: quantile(&buckets, 0.5), p99: quantile(&buckets, 0.99) }
    });
    let nodes = intervals.iter().map(|(node, interval)| NodeSample {
        node: node.0,
        messages: rounded(rate(interval.received + interval.sent, interval)),
        connections: interval.connections,
        cpu: rounded(rate(interval.cpu_ms, interval) / 1e3),
        memory_bytes: interval.memory_bytes,
    });
    let mut dropped_by_reason = BTreeMap::new();
    for interval in all() {
        for (reason, count) in &interval.dropped_by_reason {
            let sum = dropped_by_reason.entry(reason.clone()).or_insert(0.0);
            *sum = rounded(*sum + rate(*count, interval));
        }
    }
    Sample {
        time_ms,
        received: total(|interval| interval.received),
        sent: total(|interval| interval.sent),
        dropped: total(|interval| interval.dropped),
        dropped_by_reason,
        acknowledgements: total(|interval| interval.latencies[0].iter().map(|(_, count)| count).sum()),
        connections: all().map(|interval| interval.connections).sum(),
        acknowledged,
        delivered,
        replicated,
        synced,
        nodes: nodes.collect(),
    }
}

/// A quantile in microseconds, interpolated linearly within its bucket.
fn quantile(buckets: &BTreeMap<u64, u64>, fraction: f64) -> Option<u64> {
    let mut rank = buckets.values().sum::<u64>() as f64 * fraction;
    for (&upper, &count) in buckets {
        if rank <= count as f64 {
            let lower = LATENCY_BOUNDS_US.into_iter().rfind(|bound| *bound < upper).unwrap_or(0);
            let width = if upper == u64::MAX { 0 } else { upper - lower };
            return Some(lower + (width as f64 * rank / count as f64).round() as u64);
        }
        rank -= count as f64;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{INTERVAL_MS, IntervalStats, NodeId, Percentiles, VecDeque, merge, push};

    #[test]
    fn one_hour_is_kept_even_if_the_clock_is_set_back() {
        let at = |step| IntervalStats { time_ms: step * INTERVAL_MS, ..IntervalStats::default() };
        let mut intervals = VecDeque::new();
        (1..=1_000).for_each(|step| push(&mut intervals, at(step)));
        assert_eq!((intervals.len(), intervals[0].time_ms), (720, 281 * INTERVAL_MS));
        push(&mut intervals, at(300));
        assert_eq!(intervals.len(), 20);
    }

    #[test]
    fn rates_and_histograms_of_members_are_added() {
        let interval = |time_ms, elapsed_ms, bucket| IntervalStats {
            time_ms,
            elapsed_ms,
            received: 100,
            dropped_by_reason: vec![("queue_full".to_owned(), 10)],
            cpu_ms: 500,
            latencies: [vec![bucket], vec![], vec![(u64::MAX, 1)], vec![]],
            ..IntervalStats::default()
        };
        let first = vec![interval(5_000, 5_000, (100, 50)), interval(10_000, 5_000, (100, 1))];
        let second = vec![interval(5_000, 2_000, (1_000, 50))];
        let samples = merge([(NodeId(1), first), (NodeId(2), second)], 9_999);
        let [sample] = &samples[..] else { panic!("{samples:?}") };
        assert_eq!((sample.received, sample.acknowledgements, sample.nodes[1].cpu), (70.0, 35.0, 0.25));
        assert_eq!(sample.dropped_by_reason, [("queue_full".to_owned(), 7.0)].into());
        assert_eq!(sample.acknowledged, Percentiles { p50: Some(100), p99: Some(990) });
        assert_eq!((sample.delivered.p50, sample.replicated.p99), (None, Some(10_000_000)));
    }
}
