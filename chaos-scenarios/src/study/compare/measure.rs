//! Measures one run of a setting, and combines the runs of several seeds.

use super::scenario::{self, BEGIN_MS, END_MS, FAULT_END_MS, FAULT_START_MS, PAUSE_MS, PublisherWorkload};
use super::{BASELINE, ComparisonCell};
use crate::study::experiment::{
    CpuCosts, Experiment, FaultClass, IndexedHistory, Metric, Percentiles, RunSample, RunTally, percent,
    round,
};
use broker_core::ids::NodeId;
use serde::{Deserialize, Serialize};
use sim::history::ClientIndex;

/// The counts of one run.
#[derive(Clone, Debug, Default)]
pub struct RunCounts {
    tally: RunTally,
    /// The publishes that would be acknowledged during the fault window without a fault, and those that were.
    /// Index 0 counts the clients of the faulty node, index 1 all others.
    expected: [u64; 2],
    served: [u64; 2],
    /// For each subscriber, the longest gap between deliveries, in milliseconds.
    silences: Vec<u64>,
    frames: u64,
    frame_bytes: u64,
    /// The packets between the busiest node and its clients, divided by those of an average node.
    imbalance: f64,
    /// See [`missed_ms`].
    missed_ms: Option<u64>,
}

/// The figures of a setting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CellMetrics {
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
    /// The time from production to arrival, in milliseconds.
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

impl RunCounts {
    /// Runs `setting` with `seed`.
    pub(super) fn run(setting: ComparisonCell, costs_us: CpuCosts, seed: u64) -> Result<Self, String> {
        let build = |work| scenario::build(setting, costs_us, seed, work);
        let (experiment, pairs) = build(PublisherWorkload::Steady);
        let observation = experiment.run()?;
        // The idle traffic between nodes is not a cost of publishing.
        let idle = match setting.fault {
            FaultClass::None => build(PublisherWorkload::None).0.run()?.stats,
            _ => observation.stats,
        };
        let mut measured = RunCounts {
            tally: RunTally::of(&experiment, &observation),
            frames: observation.stats.frames.saturating_sub(idle.frames),
            frame_bytes: observation.stats.frame_bytes.saturating_sub(idle.frame_bytes),
            imbalance: imbalance(&observation),
            ..RunCounts::default()
        };
        for [publisher, _] in &pairs {
            let messages = &observation.clients[publisher.index()].messages;
            let arrivals =
                messages.iter().filter_map(|message| Some(message.arrivals.first()?.at.as_millis()));
            let mut times: Vec<u64> = arrivals.filter(|at| *at < END_MS).chain([BEGIN_MS, END_MS]).collect();
            times.sort_unstable();
            measured.silences.extend(times.windows(2).map(|pair| pair[1] - pair[0]).max());
            let side = usize::from(!is_affected(setting.fault, &experiment, &observation, *publisher));
            let accepted = messages.iter().filter_map(|message| message.accepted);
            measured.expected[side] += (FAULT_END_MS - FAULT_START_MS) / PAUSE_MS;
            measured.served[side] +=
                accepted.filter(|at| (FAULT_START_MS..FAULT_END_MS).contains(&at.as_millis())).count() as u64;
        }
        if setting
            == (ComparisonCell { architecture: setting.architecture, delay_ms: setting.delay_ms, ..BASELINE })
        {
            measured.missed_ms = missed_ms(&build(PublisherWorkload::WhileSubscribing).0.run()?, &pairs);
        }
        Ok(measured)
    }

    pub(super) fn sample(&self) -> RunSample {
        let mut sample = self.tally.sample();
        sample.extend(CellMetrics::of(std::slice::from_ref(self)).pair_metrics());
        for (metric, expected) in
            [Metric::ServedPercent, Metric::OthersServedPercent].iter().zip(self.expected)
        {
            if expected == 0 {
                sample.remove(metric);
            }
        }
        sample
    }
}

/// Whether the fault affects the site or the first node of `client`.
fn is_affected(
    fault: FaultClass,
    experiment: &Experiment,
    observation: &IndexedHistory,
    client: ClientIndex,
) -> bool {
    let (wan, node) = (&experiment.environment.wan, experiment.scenario.clients[client.index()].nodes[0]);
    match observation.stops.first() {
        _ if fault == FaultClass::SiteCut => wan.client_sites[client.index()] == wan.uplinks.len(),
        Some((first, _)) => observation.stops.contains(&(*first, node)),
        None => node == NodeId(1),
    }
}

/// The longest time between the SUBACK of a subscriber and a later message that never reached it.
fn missed_ms(observation: &IndexedHistory, pairs: &[[ClientIndex; 2]]) -> Option<u64> {
    let missed = pairs.iter().filter_map(|[publisher, subscriber]| {
        let subscribed = observation.clients[subscriber.index()].subscribed?;
        let lost = observation.clients[publisher.index()]
            .messages
            .iter()
            .filter(|message| message.arrivals.is_empty());
        let last = lost.filter_map(|message| message.accepted).max();
        Some(last.map_or(0, |last| last.saturating_since(subscribed).as_millis() as u64))
    });
    missed.max()
}

fn imbalance(observation: &IndexedHistory) -> f64 {
    let mut packets = vec![0; observation.operations.len()];
    for ((node, _), count) in &observation.packets {
        packets[node.0 as usize - 1] += count;
    }
    let (sum, max) = (packets.iter().sum::<u64>(), packets.iter().max().copied().unwrap_or(0));
    if sum == 0 { 1.0 } else { max as f64 * packets.len() as f64 / sum as f64 }
}

impl CellMetrics {
    /// Combines several runs.
    pub(super) fn of(runs: &[RunCounts]) -> Self {
        let seeds = runs.len() as u64;
        let sum = |of: fn(&RunCounts) -> u64| runs.iter().map(of).sum::<u64>();
        let published = sum(|run| run.tally.accepted);
        let each = |total: u64| round(total as f64 / published.max(1) as f64);
        let imbalance = runs.iter().map(|run| run.imbalance).sum::<f64>() / seeds.max(1) as f64;
        CellMetrics {
            seeds,
            published,
            lost: sum(|run| run.tally.lost()),
            doubled: sum(|run| run.tally.duplicated),
            late: sum(|run| run.tally.reordered),
            served_percent: [0, 1].map(|side| {
                let of = |counts: fn(&RunCounts) -> [u64; 2]| {
                    runs.iter().map(|run| counts(run)[side]).sum::<u64>()
                };
                round(of(|run| run.served) as f64 * 100.0 / of(|run| run.expected).max(1) as f64).min(100.0)
            }),
            latency_ms: Percentiles::of(
                runs.iter().flat_map(|run| run.tally.latencies_us.iter().copied()),
                1_000.0,
            ),
            silence_ms: Percentiles::of(runs.iter().flat_map(|run| run.silences.iter().copied()), 1.0),
            frames_each: each(sum(|run| run.frames)),
            bytes_each: each(sum(|run| run.frame_bytes)),
            imbalance: round(imbalance),
            missed_ms: runs.iter().filter_map(|run| run.missed_ms).max().map(|missed| missed as f64),
        }
    }

    /// The metrics that can be derived from these totals, for result rows that have no per-seed estimates.
    pub(super) fn sample(&self) -> RunSample {
        let share = |count| percent(count, self.published.max(1)).map(round);
        let values = [
            Metric::LostPercent.with(share(self.lost)),
            Metric::DuplicatedOrReorderedPercent.with(share(self.doubled + self.late)),
            Metric::P50Ms.with(self.latency_ms.p50),
        ];
        values.into_iter().flatten().chain(self.pair_metrics()).collect()
    }

    fn pair_metrics(&self) -> RunSample {
        let values = [
            Metric::ServedPercent.with(self.served_percent[0]),
            Metric::OthersServedPercent.with(self.served_percent[1]),
            Metric::SilenceMs.with(self.silence_ms.p99),
            Metric::FramesPerMessage.with(self.frames_each),
            Metric::Imbalance.with(self.imbalance),
            Metric::MissedMs.with(self.missed_ms),
        ];
        values.into_iter().flatten().collect()
    }
}
