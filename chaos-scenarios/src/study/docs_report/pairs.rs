//! Simulates the workloads that `bench --calibrate` runs on real nodes: pairs of a publisher and a
//! subscriber, with QoS 1, on nodes under CPU quotas.

use crate::study::experiment::{
    ComparedArchitecture, CpuCosts, Experiment, Metric, Percentiles, READY_MS, RunSample, percent,
};
use broker_core::time::{Duration, Instant};
use sans_io_sim::Rng;
use serde::{Deserialize, Serialize};
use sim::history::{QoS, Version};
use sim::measure::{CpuModel, PerCpuOperation};
use sim::scenario::{Action, ClientSpec, PhaseDurations, PublishSpec};

/// Publishers start, the measurement starts, and the measurement ends.
const BEGIN_MS: u64 = READY_MS + 500;
const FROM_MS: u64 = BEGIN_MS + 500;
const END_MS: u64 = FROM_MS + 1_500;
const PAYLOAD_BYTES: u32 = 64;

/// The output of `bench --calibrate`.
#[derive(Deserialize)]
pub(super) struct CalibrationResults {
    pub(super) host: HostLatencies,
    /// The CPU time of TLS and of logins in each round.
    pub(super) security: Vec<serde_json::Value>,
    pub(super) cases: Vec<CalibrationCase>,
}

#[derive(Deserialize)]
pub(super) struct HostLatencies {
    /// The quartiles of the duration of a sync.
    sync_us: [u64; 2],
    /// The median one-way latency of the loopback interface.
    network_us: u64,
    /// The CPU quota of a node, and its period.
    quota_us: [u64; 2],
}

/// A workload, and its results in each round.
#[derive(Deserialize)]
pub(super) struct CalibrationCase {
    #[serde(flatten)]
    pub(super) pairs: PubSubPairWorkload,
    pub(super) is_validation: bool,
    pub(super) per_second: Vec<f64>,
    /// The CPU usage of all nodes together.
    pub(super) cpu_percent: Vec<f64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct PubSubPairWorkload {
    pub(super) architecture: String,
    pub(super) nodes: u32,
    pub(super) pairs_per_node: u32,
    pub(super) is_durable: bool,
    pub(super) speed: PublishPacing,
    #[serde(skip)]
    pub(super) skew: LoadSkew,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PublishPacing {
    /// Closed loop: each pair has this many undelivered messages.
    Window(u16),
    /// Open loop: this many evenly spaced messages a second. A publisher has one in flight at a time.
    Rate(u32),
}

/// An imbalance of the load.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum LoadSkew {
    #[default]
    Even,
    /// All clients connect to the first node.
    OneNode,
    /// All topics have the same shard key.
    HotKey,
}

impl HostLatencies {
    /// The CPU costs together with this host's disk and loopback network.
    pub(super) fn costs(&self, cpu_us: PerCpuOperation) -> CpuCosts {
        CpuCosts { cpu_us, sync_us: Some(self.sync_us), network_us: Some(self.network_us) }
    }
}

impl CalibrationResults {
    pub(super) fn validated(self) -> Result<Self, String> {
        let is_valid = |case: &CalibrationCase| {
            case.pairs.nodes > 0
                && case.pairs.pairs_per_node > 0
                && !case.per_second.is_empty()
                && case.per_second.len() == case.cpu_percent.len()
                && case.per_second.iter().chain(&case.cpu_percent).all(|value| *value > 0.0)
        };
        let calibrated = self.cases.iter().filter(|case| !case.is_validation).count();
        let is_complete = (PerCpuOperation::KINDS..self.cases.len()).contains(&calibrated)
            && self.cases.iter().all(is_valid)
            && self.host.sync_us.is_sorted()
            && !self.host.quota_us.contains(&0);
        is_complete
            .then_some(self)
            .ok_or_else(|| "the measurements of `bench --calibrate` are incomplete".to_owned())
    }
}

impl PubSubPairWorkload {
    /// Returns the rates and the latency, and the operations of all nodes per delivery.
    pub(super) fn simulate(
        &self,
        host: &HostLatencies,
        costs_us: PerCpuOperation,
        seed: u64,
    ) -> Result<(RunSample, PerCpuOperation), String> {
        let observation = self.build(host, costs_us, seed)?.run()?;
        let window = Instant::from_millis(FROM_MS)..Instant::from_millis(END_MS);
        let (mut offered, mut latencies_us) = (0, Vec::new());
        for message in observation.clients.iter().flat_map(|client| &client.messages) {
            let Some(produced) = message.produced else { continue };
            offered += usize::from(window.contains(&produced));
            let arrival = message.arrivals.first().filter(|arrival| window.contains(&arrival.at));
            latencies_us
                .extend(arrival.map(|arrival| arrival.at.saturating_since(produced).as_micros() as u64));
        }
        let delivered = latencies_us.len();
        let per_second = |count: usize| count as f64 * 1_000.0 / (END_MS - FROM_MS) as f64;
        let mut sample = RunSample::from([
            (Metric::OfferedPerS, per_second(offered)),
            (Metric::DeliveredPerS, per_second(delivered)),
        ]);
        if delivered > 0 {
            let latency = Percentiles::of(latencies_us.into_iter(), 1_000.0);
            sample.extend([(Metric::P50Ms, latency.p50), (Metric::P99Ms, latency.p99)]);
        }
        let busiest_us = observation.operations.iter().map(|node| node.cost_us(costs_us)).fold(0.0, f64::max);
        let total =
            observation.operations.into_iter().fold(PerCpuOperation::default(), |sum, node| sum + node);
        let share = percent(busiest_us as u64, total.cost_us(costs_us) as u64);
        sample.extend(Metric::BusiestSharePercent.with(share));
        Ok((
            sample,
            PerCpuOperation::from_array(total.to_array().map(|count| count / delivered.max(1) as f64)),
        ))
    }

    fn build(
        &self,
        host: &HostLatencies,
        costs_us: PerCpuOperation,
        seed: u64,
    ) -> Result<Experiment, String> {
        let at = Instant::from_millis;
        let variant = ComparedArchitecture::named(&self.architecture)?;
        let mut experiment = Experiment::local(variant, self.nodes, host.costs(costs_us), seed, END_MS);
        let quota = Some(host.quota_us.map(Duration::from_micros).into());
        experiment.environment.cpu =
            Some(CpuModel { costs_us, quota, charged_from: at(BEGIN_MS), counted: at(FROM_MS)..at(END_MS) });
        experiment.scenario.phases = PhaseDurations { safety_ms: END_MS, liveness_ms: 0, until_led: false };
        let (count, mut rng) = (self.nodes * self.pairs_per_node, Rng::from_seed(seed));
        let name = rng.next_u64();
        for pair in 0..count {
            let mut client = |role: &str, site: u32, is_durable: bool| {
                let site = if self.skew == LoadSkew::OneNode { 0 } else { site % self.nodes };
                let spec = if is_durable { ClientSpec::durable } else { ClientSpec::clean };
                let mut spec = spec(&format!("{name:x}{role}{pair}"), Version::V311);
                (spec.nodes, spec.connect_at) = (experiment.assign_nodes(site), Some(at(READY_MS)));
                spec.conduct.inflight_max =
                    if let PublishPacing::Rate(_) = self.speed { 1 } else { u16::MAX };
                experiment.client(site, spec)
            };
            // As in the load generator, all combinations of two nodes occur equally often.
            let (publisher, subscriber) =
                (client("p", pair, false), client("s", pair + pair / self.nodes + 1, self.is_durable));
            let topic = match self.skew {
                LoadSkew::HotKey => format!("bench/{name:x}/{pair}"),
                LoadSkew::Even | LoadSkew::OneNode => format!("bench/{pair}/{name:x}"),
            };
            let publish = PublishSpec {
                payload_bytes: Some(PAYLOAD_BYTES),
                ..PublishSpec::new(&topic, QoS::AtLeastOnce)
            };
            experiment.subscribe(at(READY_MS), subscriber, topic, QoS::AtLeastOnce);
            let offsets_ns: Vec<u64> = match self.speed {
                PublishPacing::Window(window) => {
                    experiment.environment.closed_loop.insert(subscriber, (publisher, publish.clone()));
                    vec![0; window.into()]
                }
                PublishPacing::Rate(rate) => {
                    let messages = (u64::from(pair)..u64::from(rate) * (END_MS - BEGIN_MS) / 1_000)
                        .step_by(count as usize);
                    messages.map(|message| message * 1_000_000_000 / u64::from(rate)).collect()
                }
            };
            for offset in offsets_ns {
                experiment.step(
                    at(BEGIN_MS) + Duration::from_nanos(offset),
                    publisher,
                    Action::Publish(publish.clone()),
                );
            }
        }
        Ok(experiment)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        HostLatencies, LoadSkew, Metric, PerCpuOperation, PubSubPairWorkload, PublishPacing, RunSample,
    };

    const HOST: HostLatencies =
        HostLatencies { sync_us: [200, 400], network_us: 30, quota_us: [2_000, 20_000] };

    /// Only packets cost time. A QoS 1 message takes four, so the quota allows 500 messages a second.
    fn one_node(speed: PublishPacing) -> RunSample {
        let pairs = PubSubPairWorkload {
            architecture: "centralized".to_owned(),
            nodes: 1,
            pairs_per_node: 20,
            is_durable: true,
            speed,
            skew: LoadSkew::Even,
        };
        pairs
            .simulate(&HOST, PerCpuOperation { packets: 50.0, ..PerCpuOperation::default() }, 0)
            .expect("the run ends")
            .0
    }

    #[test]
    fn capacity_is_the_quota_divided_by_the_cost_of_a_message() {
        let sample = one_node(PublishPacing::Window(1));
        assert!((485.0..515.0).contains(&sample[&Metric::DeliveredPerS]), "{sample:?}");
    }

    #[test]
    fn queues_count_for_durable_sessions_and_forwards_for_federated_nodes() {
        let counts = |architecture: &str, is_durable| {
            let (architecture, speed) = (architecture.to_owned(), PublishPacing::Rate(12));
            let pairs = PubSubPairWorkload {
                architecture,
                nodes: 3,
                pairs_per_node: 4,
                is_durable,
                speed,
                skew: LoadSkew::Even,
            };
            let (_, counts) = pairs.simulate(&HOST, PerCpuOperation::default(), 0).expect("the run ends");
            [counts.queues, counts.forwards].map(f64::round)
        };
        assert_eq!(counts("ownership", false), [0.0, 0.0]);
        assert_eq!(counts("ownership", true), [3.0, 0.0]);
        // A PUBLISH and a PUBACK for each other node, at both ends.
        assert_eq!(counts("flooding", false)[1], 8.0);
    }

    #[test]
    fn latency_grows_beyond_capacity() {
        let (light, overloaded) = (one_node(PublishPacing::Rate(200)), one_node(PublishPacing::Rate(1_000)));
        assert_eq!(light[&Metric::DeliveredPerS], 200.0);
        assert!(
            light[&Metric::P99Ms] < 2.0 && overloaded[&Metric::P50Ms] > 500.0,
            "{light:?} {overloaded:?}"
        );
    }
}
