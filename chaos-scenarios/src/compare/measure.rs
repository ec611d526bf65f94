//! Counts the results of one run, and combines those of many.

use super::scenario::{BEGIN_MS, END_MS, FAULT_END_MS, FAULT_START_MS, PAIRS, PAUSE_MS, subscriber, topic};
use crate::model::{Copy, Model};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use serde::{Deserialize, Serialize};
use sim::history::{Packet, Qos, Tag, What};
use sim::scenario::Scenario;
use sim::{Outcome, Stats};
use std::collections::{BTreeMap, BTreeSet};

/// What was counted in one run.
#[derive(Clone, Debug, Default)]
pub struct Measured {
    published: u64,
    lost: u64,
    doubled: u64,
    late: u64,
    /// The publishes that would be acknowledged during the fault window without a fault, and those that were.
    /// Index 0 counts the clients of the faulty node, index 1 all others.
    expected: [u64; 2],
    served: [u64; 2],
    /// The time from sending to arrival of each message, in microseconds.
    latencies: Vec<u64>,
    /// For each subscriber, the longest gap between deliveries, in milliseconds.
    silences: Vec<u64>,
    frames: u64,
    frame_bytes: u64,
    /// The packets between the busiest node and its clients, divided by those of an average node.
    imbalance: f64,
    /// See [`missed_ms`].
    pub(super) missed_ms: Option<u64>,
}

/// The figures of a setting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// The number of runs.
    pub seeds: u64,
    /// Messages that were acknowledged. With QoS 0, messages that were sent.
    pub published: u64,
    /// Messages that never reached their subscriber.
    pub lost: u64,
    /// Duplicate deliveries.
    pub doubled: u64,
    /// Messages that arrived after a later message of the same publisher.
    pub late: u64,
    /// Publishes acknowledged during the fault, in percent of the fault-free rate. The first figure is for
    /// the clients of the faulty node, the second for all others.
    pub served_percent: [f64; 2],
    /// The time from sending to arrival, in milliseconds.
    pub latency_ms: Percentiles,
    /// Each subscriber's longest gap between deliveries, in milliseconds. Its publisher sends five messages a
    /// second.
    pub silence_ms: Percentiles,
    /// Peer frames per message, without idle traffic. 0 if a fault was injected.
    pub frames_each: f64,
    /// The bytes of these frames for each message.
    pub bytes_each: f64,
    /// The client packets of the busiest node, divided by those of an average node. 1 is an even
    /// load.
    pub imbalance: f64,
    /// The longest time between SUBACK and a message that was published later and never came, in
    /// milliseconds, if it was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_ms: Option<f64>,
}

/// Percentiles of a set of measurements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Percentiles {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
}

/// Counts what clients saw. `idle` holds the figures of the same run without any publishes.
pub(super) fn measure(scenario: &Scenario, outcome: &Outcome, idle: Stats) -> Measured {
    let model = Model::new(scenario, &outcome.history);
    let mut measured = Measured {
        frames: outcome.stats.frames.saturating_sub(idle.frames),
        frame_bytes: outcome.stats.frame_bytes.saturating_sub(idle.frame_bytes),
        imbalance: imbalance(scenario, &model),
        ..Measured::default()
    };
    let nodes = u32::try_from(scenario.topology.nodes.len()).expect("few nodes");
    let went_down = outcome.history.records.iter().find_map(|record| match record.what {
        What::NodeDown { node, .. } => Some(node),
        _ => None,
    });
    // Partitions and slow links always affect the first node.
    let faulty_node = went_down.unwrap_or(NodeId(1));
    let trouble = Instant::from_millis(FAULT_START_MS)..Instant::from_millis(FAULT_END_MS);
    for pair in 0..PAIRS {
        let mut arrivals: BTreeMap<Tag, Vec<Instant>> = BTreeMap::new();
        let mut delivery_times = vec![Instant::from_millis(BEGIN_MS)];
        let mut newest = None;
        let own = |delivery: &&crate::model::Delivery<'_>| delivery.client.0 == subscriber(pair);
        let mut deliveries: Vec<_> = model.deliveries.iter().flatten().filter(own).collect();
        deliveries.sort_by_key(|delivery| delivery.place);
        for delivery in deliveries.into_iter().filter(|one| !matches!(one.copy, Copy::Resend { .. })) {
            let (Some(tag), at) = (delivery.tag, model.at(delivery.place)) else { continue };
            let copies = arrivals.entry(tag).or_default();
            measured.late += u64::from(copies.is_empty() && newest > Some(tag));
            copies.push(at);
            newest = newest.max(Some(tag));
            delivery_times.push(at);
        }
        delivery_times.retain(|at| *at <= Instant::from_millis(END_MS));
        delivery_times.push(Instant::from_millis(END_MS));
        let gaps =
            delivery_times.windows(2).map(|pair| pair[1].saturating_since(pair[0]).as_nanos() / 1_000_000);
        measured.silences.push(gaps.max().map_or(0, |longest| longest as u64));
        let topic = topic(scenario.seed, pair);
        let counts = |message: &&crate::model::Published<'_>| {
            let is_accepted = message.acknowledged.is_some() || message.qos == Qos::AtMostOnce;
            message.topic.as_str() == topic && is_accepted
        };
        let is_elsewhere = usize::from(NodeId(pair % nodes + 1) != faulty_node);
        let own = model.published.values().filter(|message| message.topic.as_str() == topic);
        let acknowledged = own.filter_map(|message| message.acknowledged).map(|index| model.at(index));
        measured.expected[is_elsewhere] += (FAULT_END_MS - FAULT_START_MS) / PAUSE_MS;
        measured.served[is_elsewhere] += acknowledged.filter(|at| trouble.contains(at)).count() as u64;
        for message in model.published.values().filter(counts) {
            measured.published += 1;
            match arrivals.get(&message.tag) {
                None => measured.lost += 1,
                Some(copies) => {
                    measured.doubled += copies.len() as u64 - 1;
                    let sent = model.at(message.first().place);
                    let took = copies[0].saturating_since(sent);
                    measured.latencies.push(took.as_nanos() as u64 / 1_000);
                }
            }
        }
    }
    measured
}

/// The longest time between the SUBACK of a subscriber and a message that was published later and
/// never came to it.
pub(super) fn missed_ms(scenario: &Scenario, outcome: &Outcome) -> Option<u64> {
    let model = Model::new(scenario, &outcome.history);
    let arrived: BTreeSet<Tag> =
        model.deliveries.iter().flatten().filter_map(|delivery| delivery.tag).collect();
    let missed = (0..PAIRS).filter_map(|pair| {
        let since = outcome.history.records.iter().find_map(|record| match &record.what {
            What::Received { client, packet: Packet::SubAck(_), .. } if client.0 == subscriber(pair) => {
                Some(record.at)
            }
            _ => None,
        })?;
        let topic = topic(scenario.seed, pair);
        let own = model.published.values().filter(|message| message.topic.as_str() == topic);
        let lost = own.filter(|message| !arrived.contains(&message.tag));
        let last = lost.map(|message| model.at(message.first().place)).max();
        Some(last.map_or(0, |last| last.saturating_since(since).as_nanos() as u64 / 1_000_000))
    });
    missed.max()
}

fn imbalance(scenario: &Scenario, model: &Model<'_>) -> f64 {
    let mut packets: BTreeMap<NodeId, u64> =
        scenario.topology.nodes.iter().map(|node| (node.node, 0)).collect();
    for record in &model.history.records {
        if let What::Sent { conn, .. } | What::Received { conn, .. } = &record.what
            && let Some(count) = model.conns.get(conn).and_then(|conn| packets.get_mut(&conn.node))
        {
            *count += 1;
        }
    }
    let (sum, most) = (packets.values().sum::<u64>(), packets.values().max().copied().unwrap_or(0));
    if sum == 0 { 1.0 } else { most as f64 * packets.len() as f64 / sum as f64 }
}

impl Figures {
    /// Combines several runs.
    pub(super) fn of(runs: &[Measured]) -> Self {
        let seeds = runs.len() as u64;
        let sum = |of: fn(&Measured) -> u64| runs.iter().map(of).sum::<u64>();
        let published = sum(|run| run.published);
        let each = |total: u64| round(total as f64 / published.max(1) as f64);
        let imbalance = runs.iter().map(|run| run.imbalance).sum::<f64>() / seeds.max(1) as f64;
        Figures {
            seeds,
            published,
            lost: sum(|run| run.lost),
            doubled: sum(|run| run.doubled),
            late: sum(|run| run.late),
            served_percent: [0, 1].map(|side| {
                let of =
                    |counts: fn(&Measured) -> [u64; 2]| runs.iter().map(|run| counts(run)[side]).sum::<u64>();
                round(of(|run| run.served) as f64 * 100.0 / of(|run| run.expected).max(1) as f64).min(100.0)
            }),
            latency_ms: Percentiles::of(runs.iter().flat_map(|run| run.latencies.iter().copied()), 1_000.0),
            silence_ms: Percentiles::of(runs.iter().flat_map(|run| run.silences.iter().copied()), 1.0),
            frames_each: each(sum(|run| run.frames)),
            bytes_each: each(sum(|run| run.frame_bytes)),
            imbalance: round(imbalance),
            missed_ms: runs.iter().filter_map(|run| run.missed_ms).max().map(|missed| missed as f64),
        }
    }
}

impl Percentiles {
    /// The percentiles of `all`, each divided by `unit`.
    pub(crate) fn of(all: impl Iterator<Item = u64>, unit: f64) -> Self {
        let mut all: Vec<u64> = all.collect();
        all.sort_unstable();
        let at = |per_mille: usize| {
            let rank = (all.len() * per_mille).div_ceil(1_000);
            rank.checked_sub(1).map_or(0.0, |index| round(all[index] as f64 / unit))
        };
        Percentiles { p50: at(500), p99: at(990), p999: at(999) }
    }
}

/// Rounds to two decimal places.
pub(crate) fn round(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::Percentiles;

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let all = Percentiles::of(1..=1_000, 10.0);
        assert_eq!((all.p50, all.p99, all.p999), (50.0, 99.0, 99.9));
        assert_eq!(Percentiles::of(std::iter::empty(), 1.0), Percentiles::default());
    }
}
