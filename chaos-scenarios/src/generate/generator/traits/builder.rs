//! The scenario under construction, with the helpers that traits share.

use crate::generate::generator::cluster;
use broker_core::TopicName;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::base::rng::Rng;
use broker_core::limits::Limits;
use broker_core::membership::ShardMap;
use broker_core::time::Instant;
use sim::history::{ClientIndex, Disconnect, QoS, Subscription, Version};
use sim::scenario::{
    Action, ClientSpec, FailoverPolicy, FaultKind, OpWeights, PublishSpec, RandomRange, Scenario,
    StepProgress, Trigger, Workload,
};

/// Filters that match some of the swarm's topics.
const FILTERS: [&str; 7] = ["#", "#", "a/#", "a/b", "a/+", "+/+", "+/c"];

/// The rate of a workload without pauses, which a simulated client runs with one operation every 100 µs.
const OPERATIONS_PER_MS_MAX: u64 = 10;

/// The factor by which the dense swarm lengthens the pauses of the traits' workloads.
const DENSE_SLOWDOWN: u64 = 3;

pub(super) struct SwarmBuilder<'a> {
    pub(super) scenario: &'a mut Scenario,
    /// The random stream of the swarm trait (an optional scenario ingredient) that is being applied.
    pub(super) rng: Rng,
    /// The founding members.
    pub(super) nodes: Vec<NodeId>,
    /// The topics of the base workloads.
    pub(super) topics: Vec<String>,
    /// The period of the base workloads and faults, in milliseconds.
    pub(super) base: RandomRange,
    /// The period of the traffic that traits add, in milliseconds.
    pub(super) busy: RandomRange,
    /// The number of clients in the base scenario.
    pub(super) base_clients: usize,
    /// Whether no durable session may subscribe to `topics`, so that publishes bypass the log.
    pub(super) is_clean_only: bool,
    /// Whether many traits share the run, so that each must add little traffic.
    pub(super) is_dense: bool,
    /// The period of the steady message stream, once `stream` has added its publishers.
    stream: Option<RandomRange>,
    /// An upper bound on the deliveries that traits have added for one subscriber.
    pub(super) added_messages: u64,
}

impl<'a> SwarmBuilder<'a> {
    pub(super) fn new(scenario: &'a mut Scenario, start_ms: u64, rng: Rng) -> Self {
        let founders = scenario.topology.nodes.iter().filter(|spec| !spec.joins);
        let workload = scenario.clients.iter().find_map(|client| client.workload.as_ref());
        let base = RandomRange { min: start_ms, max: scenario.phases.safety_ms };
        SwarmBuilder {
            rng,
            nodes: founders.map(|spec| spec.node).collect(),
            topics: workload.expect("each base client has a workload").topics.clone(),
            base,
            busy: RandomRange { min: base.min + 500, max: base.max - 500 },
            base_clients: scenario.clients.len(),
            is_clean_only: false,
            is_dense: false,
            stream: None,
            added_messages: 0,
            scenario,
        }
    }

    /// Gives the clients time to receive the added messages after all faults have ended.
    pub(super) fn finish(self) {
        let latency_us = self.scenario.topology.latency_us;
        self.scenario.phases.liveness_ms +=
            crate::generate::generator::drain_ms(self.added_messages, latency_us);
    }

    /// The expected number of operations of all workloads.
    pub(super) fn base_operations(&self) -> u64 {
        let workloads = self.scenario.clients.iter().filter_map(|client| client.workload.as_ref());
        let count = |workload: &Workload| {
            let length_ms = workload.until.as_millis() - workload.from.as_millis();
            match workload.pause_ms.min + workload.pause_ms.max {
                0 => length_ms * OPERATIONS_PER_MS_MAX,
                twice_mean_ms => 2 * length_ms / twice_mean_ms,
            }
        };
        workloads.map(count).sum()
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.nodes.len() > 1
    }

    /// The current end of the phase with workloads and faults (the safety phase), in milliseconds.
    pub(super) fn end_ms(&self) -> u64 {
        self.scenario.phases.safety_ms
    }

    /// Makes the phase with workloads and faults last at least until `end_ms`.
    pub(super) fn extend_to(&mut self, end_ms: u64) {
        self.scenario.phases.safety_ms = self.end_ms().max(end_ms);
    }

    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        self.rng.pick(items).clone()
    }

    pub(super) fn within(&mut self, span: RandomRange) -> u64 {
        self.rng.between(span.min, span.max)
    }

    pub(super) fn any_node(&mut self) -> NodeId {
        *self.rng.pick(&self.nodes)
    }

    pub(super) fn any_shard(&mut self) -> ShardId {
        ShardId(u16::try_from(self.rng.below(self.scenario.shards() as u64)).expect("shards are few"))
    }

    /// The shard of `topic`, if the whole topic is the shard key.
    pub(super) fn shard_of(&self, topic: &str) -> ShardId {
        let shards = u16::try_from(self.scenario.shards()).expect("shards are few");
        ShardMap::new(shards).topic_shard(&TopicName::parse(topic.into()).expect("a topic has no wildcard"))
    }

    pub(super) fn any_topic(&mut self) -> String {
        self.rng.pick(&self.topics).clone()
    }

    pub(super) fn any_filter(&mut self) -> &'static str {
        self.pick(&FILTERS)
    }

    pub(super) fn any_qos(&mut self) -> QoS {
        self.pick(&[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce])
    }

    /// QoS 1 or 2.
    pub(super) fn reliable_qos(&mut self) -> QoS {
        self.pick(&[QoS::AtLeastOnce, QoS::ExactlyOnce])
    }

    pub(super) fn any_base_client(&mut self) -> ClientIndex {
        ClientIndex(u32::try_from(self.rng.below(self.base_clients as u64)).expect("clients are few"))
    }

    pub(super) fn has_fault(&self, is_wanted: impl Fn(&FaultKind) -> bool) -> bool {
        self.scenario.faults.iter().any(|fault| is_wanted(&fault.kind))
    }

    /// Whether some node starts with an older version.
    pub(super) fn has_upgrade(&self) -> bool {
        self.has_fault(|kind| kind.upgrades_from().is_some())
    }

    pub(super) fn has_small_disks(&self) -> bool {
        self.has_fault(|kind| matches!(kind, FaultKind::SmallDisk { .. }))
    }

    /// Whether some client publishes payloads of kilobytes.
    pub(super) fn has_large_payloads(&self) -> bool {
        let mut workloads = self.scenario.clients.iter().filter_map(|client| client.workload.as_ref());
        let is_large =
            |action: &Action| matches!(action, Action::Publish(spec) if spec.payload_bytes > Some(1_000));
        workloads.any(|workload| workload.payload_bytes.max > 1_000)
            || self.scenario.steps.iter().any(|step| is_large(&step.action))
    }

    /// Adds a client that connects when the base workloads begin. Its identifier is `role` and its number.
    pub(super) fn add_client(&mut self, role: &str, is_durable: bool) -> ClientIndex {
        let version = self.pick(&[Version::V5, Version::V5, Version::V311]);
        let client_id = format!("{role}{}", self.scenario.clients.len());
        let mut spec = match is_durable {
            true => ClientSpec::durable(&client_id, version),
            false => ClientSpec::clean(&client_id, version),
        };
        spec.connect_at = Some(Instant::from_millis(self.base.min));
        spec.nodes.clone_from(&self.nodes);
        if self.is_cluster() {
            cluster::settle(&mut spec, &self.nodes, &mut self.rng);
            let joiners = self.scenario.topology.nodes.iter().filter(|node| node.joins);
            spec.nodes.extend(joiners.map(|node| node.node));
        }
        self.scenario.client(spec)
    }

    /// Adds a client with a durable or a clean session.
    pub(super) fn add_any_client(&mut self, role: &str) -> ClientIndex {
        let is_durable = self.rng.chance(1, 2) && !self.is_clean_only;
        self.add_client(role, is_durable)
    }

    /// Like [`SwarmBuilder::add_client`], for a client that needs MQTT 5.0.
    pub(super) fn add_v5_client(&mut self, role: &str, is_durable: bool) -> ClientIndex {
        let client = self.add_client(role, is_durable);
        self.spec(client).version = Version::V5;
        client
    }

    /// Changes the limits of all nodes.
    pub(super) fn set_limits(&mut self, change: impl Fn(&mut Limits)) {
        self.scenario.topology.nodes.iter_mut().for_each(|node| change(&mut node.limits));
    }

    pub(super) fn spec(&mut self, client: ClientIndex) -> &mut ClientSpec {
        &mut self.scenario.clients[client.index()]
    }

    /// Makes a client stay at `node` unless that node rejects it.
    pub(super) fn pin(&mut self, client: ClientIndex, node: NodeId) {
        let spec = self.spec(client);
        let index = spec.nodes.iter().position(|known| *known == node);
        spec.nodes.rotate_left(index.expect("an added client knows all nodes"));
        spec.failover = FailoverPolicy::Stay;
    }

    pub(super) fn at(&mut self, at_ms: u64, client: ClientIndex, action: Action) {
        self.scenario.step(Trigger::At(Instant::from_millis(at_ms)), client, action);
    }

    pub(super) fn connect(&mut self, at_ms: u64, client: ClientIndex) {
        self.at(at_ms, client, Action::Connect { clean_start: None, node: None });
    }

    /// Closes the client's connection, with or without DISCONNECT.
    pub(super) fn leave(&mut self, at_ms: u64, client: ClientIndex) {
        let action = self.pick(&[Action::Drop, Action::Disconnect(Disconnect::default())]);
        self.at(at_ms, client, action);
    }

    pub(super) fn subscribe(&mut self, at_ms: u64, client: ClientIndex, filter: &str, qos: QoS) {
        let filters = vec![Subscription::plain(filter, qos)];
        self.at(at_ms, client, Action::Subscribe { filters, subscription_id: None });
    }

    pub(super) fn publish(&mut self, at_ms: u64, client: ClientIndex, spec: PublishSpec) {
        self.added_messages += 1;
        self.at(at_ms, client, Action::Publish(spec));
    }

    /// Runs a request, and lets `publisher` send two messages on each of two topics: one as soon as the
    /// request is acknowledged, and a later one that shows whether the first is missing.
    pub(super) fn publish_after(
        &mut self,
        at_ms: u64,
        client: ClientIndex,
        request: Action,
        publisher: ClientIndex,
    ) {
        let step = self.scenario.step(Trigger::At(Instant::from_millis(at_ms)), client, request);
        let qos = self.pick(&[QoS::AtMostOnce, QoS::AtMostOnce, QoS::AtLeastOnce]);
        for topic in [self.topics[0].clone(), self.any_topic()] {
            for delay_ms in [0, 250] {
                let when = Trigger::After { step, milestone: StepProgress::Done, delay_ms };
                self.scenario.step(when, publisher, Action::Publish(PublishSpec::new(&topic, qos)));
                self.added_messages += 1;
            }
        }
    }

    /// Gives a client random operations during `period`, on the base topics.
    pub(super) fn work(
        &mut self,
        client: ClientIndex,
        period: RandomRange,
        pause_ms: (u64, u64),
        weights: OpWeights,
    ) -> &mut Workload {
        let slowdown = if self.is_dense { DENSE_SLOWDOWN } else { 1 };
        let pause_ms = RandomRange { min: pause_ms.0 * slowdown, max: pause_ms.1 * slowdown };
        self.added_messages += 2 * (period.max - period.min) / (pause_ms.min + pause_ms.max).max(1);
        let workload = Workload {
            from: Instant::from_millis(period.min),
            until: Instant::from_millis(period.max),
            pause_ms,
            weights,
            topics: self.topics.clone(),
            payload_bytes: RandomRange { min: 0, max: 40 },
            ..Workload::default()
        };
        self.spec(client).workload.insert(workload)
    }

    /// Returns a period in which publishers send a dense stream of messages, so that even a short race window
    /// contains a message. The first call adds the publishers.
    pub(super) fn stream(&mut self) -> RandomRange {
        if let Some(period) = self.stream {
            return period;
        }
        let length_ms = 3_000.min(self.busy.max - self.busy.min);
        let from_ms = self.rng.between(self.busy.min, self.busy.max - length_ms);
        let period = RandomRange { min: from_ms, max: from_ms + length_ms };
        let (qos0, reliable) = self.pick(&[(20, 0), (20, 1), (10, 5), (0, 10)]);
        let retain = self.pick(&[0, 0, 1, 6]);
        let weights = OpWeights {
            publish_qos0: qos0,
            publish_qos1: reliable,
            publish_qos2: reliable,
            retain,
            ..OpWeights::default()
        };
        // QoS 0 needs no log entry, so it is cheaper to simulate.
        let pause_ms = if reliable > 1 { (2, 50) } else { (1, 20) };
        for _ in 0..self.rng.between(1, 2) {
            let publisher = self.add_any_client("stream");
            self.work(publisher, period, pause_ms, weights);
        }
        *self.stream.insert(period)
    }

    /// Draws a fault that takes `node` down.
    pub(super) fn crash_of(&mut self, node: NodeId) -> FaultKind {
        self.pick(&[FaultKind::Kill { node }, FaultKind::PowerLoss { node }, FaultKind::Stop { node }])
    }

    /// Adds a fault, and makes the safety phase last until its end.
    pub(super) fn fault(&mut self, from_ms: u64, length_ms: u64, kind: FaultKind) {
        self.scenario.fault(from_ms, from_ms + length_ms, kind);
        self.extend_to(from_ms + length_ms);
    }
}
