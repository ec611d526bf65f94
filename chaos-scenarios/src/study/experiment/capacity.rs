//! Measures the capacity of an experiment's cluster with a closed-loop load. Each node gets a tenth of a core,
//! so that one host can saturate several real nodes.

use super::layout::{Experiment, READY_MS};
use super::observation::IndexedHistory;
use broker_core::extension::RoutingOptions;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sans_io_sim::Rng;
use sim::history::{QoS, Version};
use sim::measure::MeasurementEnvironment;
use sim::scenario::{Action, ClientSpec, FaultKind, PhaseDurations, PublishSpec};

/// The CPU time of a node, and its period.
const QUOTA: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(20));
/// Each pair of a publisher and a durable subscriber has one QoS 1 message under way.
const PAIRS_PER_NODE: usize = 100;
const PAYLOAD_BYTES: u32 = 64;
/// Publishers start, the measurement starts, and the measurement ends.
const BEGIN_MS: u64 = READY_MS + 2_000;
const FROM_MS: u64 = BEGIN_MS + 1_000;
const END_MS: u64 = FROM_MS + 3_000;

impl Experiment {
    /// Sets the share of the saturating pairs that are at one node. With `None`, all pairs of nodes are as likely.
    pub(crate) fn with_locality(mut self, percent: Option<f64>) -> Self {
        self.locality_percent = percent;
        self
    }

    /// The same nodes at one site, without faults, and with the saturating load in place of the clients.
    pub(crate) fn saturated(mut self) -> Result<Self, String> {
        let (at, scenario) = (Instant::from_millis, &mut self.scenario);
        if scenario.bridge_count() > 0 {
            return Err("--capacity measures one cluster; use `ownership` in place of `bridged`".to_owned());
        }
        scenario.clients.clear();
        scenario.steps.clear();
        scenario.acl.clear();
        scenario.faults.retain(|fault| matches!(fault.kind, FaultKind::Configure { .. }));
        scenario.phases = PhaseDurations { safety_ms: END_MS, liveness_ms: 0, until_led: false };
        scenario.topology.nodes.retain(|spec| !spec.joins);
        // A closed loop over a distance would measure the round trip.
        for latency_us in [&mut scenario.topology.latency_us, &mut scenario.topology.peers.latency_us] {
            let distance_us = latency_us.min / 1_000 * 1_000;
            latency_us.min -= distance_us;
            latency_us.max = (latency_us.max - distance_us).min(1_000);
        }
        let serving = if scenario.nodes_have_links() { usize::MAX } else { 1 };
        let nodes: Vec<NodeId> = scenario.topology.nodes.iter().take(serving).map(|spec| spec.node).collect();
        let mut cpu = self.environment.cpu.take().expect("an experiment has a CPU model");
        (cpu.quota, cpu.charged_from, cpu.counted) = (Some(QUOTA), at(BEGIN_MS), at(FROM_MS)..at(END_MS));
        let mut routing = RoutingOptions::default();
        self.environment
            .routing
            .parameters()
            .iter()
            .for_each(|(name, value)| routing.set_parameter(name, *value));
        self.environment =
            MeasurementEnvironment { cpu: Some(cpu), routing, ..MeasurementEnvironment::default() };
        (self.start_ms, self.end_ms) = (READY_MS, END_MS);
        let salt = Rng::from_seed(self.scenario.seed).next_u64();
        for pair in 0..nodes.len() * PAIRS_PER_NODE {
            self.add_pair(&nodes, pair, &format!("{salt:x}x{pair}"));
        }
        Ok(self)
    }

    fn add_pair(&mut self, nodes: &[NodeId], pair: usize, name: &str) {
        let (ready, topic) = (Instant::from_millis(READY_MS), format!("capacity/{name}"));
        let (round, others) = (pair / nodes.len(), (nodes.len() - 1).max(1));
        // The distance from the publisher's node to the subscriber's. Each occurs equally often.
        let distance = match self.locality_percent {
            Some(percent) if (round as f64 + 0.5) * 100.0 < percent * PAIRS_PER_NODE as f64 => 0,
            Some(_) => 1 + round % others,
            None => round,
        };
        let mut add = |spec: ClientSpec, index: usize| {
            self.client(
                0,
                ClientSpec { nodes: vec![nodes[index % nodes.len()]], connect_at: Some(ready), ..spec },
            )
        };
        let publisher = add(ClientSpec::clean(&format!("p{name}"), Version::V311), pair);
        let subscriber = add(ClientSpec::durable(&format!("s{name}"), Version::V311), pair + distance);
        let publish =
            PublishSpec { payload_bytes: Some(PAYLOAD_BYTES), ..PublishSpec::new(&topic, QoS::AtLeastOnce) };
        self.subscribe(ready, subscriber, topic, QoS::AtLeastOnce);
        self.step(Instant::from_millis(BEGIN_MS), publisher, Action::Publish(publish.clone()));
        self.environment.closed_loop.insert(subscriber, (publisher, publish));
    }
}

impl IndexedHistory {
    /// The deliveries a second of an experiment that [`Experiment::saturated`] returned.
    pub(crate) fn capacity_per_s(&self) -> Result<f64, String> {
        // A pair whose first message precedes its subscription stays idle.
        let subscribed = self.clients.iter().filter_map(|client| client.subscribed);
        let is_late = subscribed.filter(|at| at.as_millis() < BEGIN_MS).count() * 2 < self.clients.len();
        if is_late && self.clients.iter().any(|client| client.messages.len() == 1) {
            return Err("a part of the load for --capacity never started; is the host busy?".to_owned());
        }
        let arrivals =
            self.clients.iter().flat_map(|client| &client.messages).filter_map(|it| it.arrivals.first());
        let count = arrivals.filter(|it| (FROM_MS..END_MS).contains(&it.at.as_millis())).count();
        Ok(count as f64 * 1_000.0 / (END_MS - FROM_MS) as f64)
    }
}

#[cfg(test)]
mod tests {
    use crate::study::experiment::{ComparedArchitecture, Experiment, FaultClass, FaultTarget, READY_MS};
    use sim::measure::PerCpuOperation;

    /// Only packets cost time. A QoS 1 message takes four, so the quota allows 1,000 messages a second.
    #[test]
    fn capacity_ignores_distances_and_faults() {
        let costs = PerCpuOperation { packets: 25.0, ..PerCpuOperation::default() }.into();
        let mut experiment = Experiment::local(ComparedArchitecture(0), 3, costs, 0, READY_MS + 9_000);
        experiment.environment.wan.links.entry((0, 1)).or_default().delay = super::Duration::from_millis(500);
        let target = FaultTarget { nodes: experiment.map.nodes().collect(), site: 0 };
        experiment.inject(FaultClass::NodeLost, &target, READY_MS, READY_MS + 9_000);
        let capacity = experiment.saturated().unwrap().run().unwrap().capacity_per_s().unwrap();
        assert!((950.0..1_050.0).contains(&capacity), "{capacity}");
    }
}
