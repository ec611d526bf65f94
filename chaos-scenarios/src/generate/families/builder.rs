//! The builder for the scenarios of named families: a scenario under construction and its random stream.

use super::former_names;
use crate::generate::generator::{LIVENESS_MS, cluster};
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::base::rng::Rng;
use broker_core::time::Instant;
use sim::history::{ClientIndex, Disconnect, QoS, Subscription, Version};
use sim::scenario::{
    AccessList, AccessRule, Action, Architecture, ClientSpec, FailoverPolicy, Fault, FaultKind, OpWeights,
    PhaseDurations, PublishSpec, RandomRange, Scenario, StepId, Threshold, Trigger, WillSpec, Workload,
};

/// The only node of a single-node scenario.
pub(super) const NODE: NodeId = NodeId(1);

/// By this time the cluster has formed, and each shard has its preferred leader.
pub(super) const SETTLED_MS: u64 = 15_000;

/// A scenario under construction.
pub(super) struct ScenarioBuilder {
    pub(super) scenario: Scenario,
    pub(super) rng: Rng,
    /// The nodes of the cluster. Empty in a single-node scenario.
    pub(super) nodes: Vec<NodeId>,
}

impl ScenarioBuilder {
    /// An empty single-node scenario. `name` gives each family its own random stream.
    pub(super) fn new(name: &str, seed: u64) -> Self {
        let mut rng = Rng::from_seed(seed).fork(former_names::random_stream(name));
        let mut scenario = Scenario::single_node(name, seed);
        // The files are small, so that runs often fill a file or take a snapshot.
        scenario.topology.nodes[0].segment_bytes = *rng.pick(&[4 << 10, 8 << 10, 32 << 10]);
        scenario.topology.nodes[0].snapshot_log_bytes = *rng.pick(&[2 << 10, 8 << 10, 32 << 10]);
        ScenarioBuilder { scenario, rng, nodes: Vec::new() }
    }

    /// Like `new`, for a cluster. The workload starts once the cluster has formed. Clients know all nodes and
    /// connect to any of them.
    pub(super) fn in_cluster(name: &str, seed: u64) -> Self {
        let mut builder = ScenarioBuilder::new(name, seed);
        cluster::found(&mut builder.scenario, &mut builder.rng);
        builder.nodes = builder.scenario.topology.nodes.iter().map(|node| node.node).collect();
        builder
    }

    /// Like `in_cluster`, on three nodes, so that each has a replica of every shard. The shard count is drawn
    /// from the given values.
    pub(super) fn on_three_nodes(name: &str, seed: u64, shards: &[u16]) -> Self {
        let mut builder = ScenarioBuilder::in_cluster(name, seed);
        builder.nodes.truncate(3);
        builder.scenario.topology.nodes.truncate(3);
        builder.draw_shards(shards);
        builder
    }

    /// Gives the cluster one of these shard counts, with three replicas each. Returns the count.
    pub(super) fn draw_shards(&mut self, counts: &[u16]) -> u16 {
        let shards = *self.rng.pick(counts);
        self.scenario.architecture = Architecture::Ownership { shards, replicas: 3 };
        shards
    }

    /// A random node.
    pub(super) fn any_node(&mut self) -> NodeId {
        if self.nodes.is_empty() { NODE } else { *self.rng.pick(&self.nodes) }
    }

    /// The nodes of the cluster in random order.
    pub(super) fn shuffled_nodes(&mut self) -> Vec<NodeId> {
        cluster::shuffled(&mut self.rng, &self.nodes)
    }

    /// One of the first eight shards. If the cluster lacks it, a fault of its leader hits the fallback node.
    pub(super) fn any_shard(&mut self) -> ShardId {
        ShardId(u16::try_from(self.rng.below(8)).expect("few shards"))
    }

    /// A random partition of the cluster.
    pub(super) fn any_partition(&mut self) -> FaultKind {
        cluster::split(&mut self.rng, &self.nodes)
    }

    /// Lets a client connect to `node` first. The client moves on to another node only when `node`
    /// refuses it.
    pub(super) fn prefer_node(&mut self, client: ClientIndex, node: NodeId) {
        let spec = self.spec(client);
        let index = spec.nodes.iter().position(|known| *known == node);
        spec.nodes.rotate_left(index.expect("the client knows all nodes"));
        spec.failover = FailoverPolicy::Stay;
    }

    fn client(&mut self, mut spec: ClientSpec) -> ClientIndex {
        if !self.nodes.is_empty() {
            cluster::settle(&mut spec, &self.nodes, &mut self.rng);
        }
        self.scenario.client(spec)
    }

    /// A random time in this range, in milliseconds.
    pub(super) fn ms(&mut self, low: u64, high: u64) -> u64 {
        self.rng.between(low, high)
    }

    /// A random protocol version.
    pub(super) fn version(&mut self) -> Version {
        if self.rng.chance(1, 3) { Version::V311 } else { Version::V5 }
    }

    /// QoS 1 or 2.
    pub(super) fn reliable(&mut self) -> QoS {
        if self.rng.chance(1, 2) { QoS::AtLeastOnce } else { QoS::ExactlyOnce }
    }

    /// A random QoS.
    pub(super) fn any_qos(&mut self) -> QoS {
        *self.rng.pick(&[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce])
    }

    /// Adds a client with a persistent session.
    pub(super) fn durable(&mut self, client_id: &str) -> ClientIndex {
        let version = self.version();
        self.client(ClientSpec::durable(client_id, version))
    }

    /// Adds an MQTT 5 client with a persistent session.
    pub(super) fn durable_v5(&mut self, client_id: &str) -> ClientIndex {
        self.client(ClientSpec::durable(client_id, Version::V5))
    }

    /// Adds a client whose session ends with its connection.
    pub(super) fn clean(&mut self, client_id: &str) -> ClientIndex {
        let version = self.version();
        self.client(ClientSpec::clean(client_id, version))
    }

    /// Adds a client with a persistent session that subscribes to `filter` at `at_ms`.
    pub(super) fn durable_subscriber(
        &mut self,
        name: &str,
        at_ms: u64,
        filter: &str,
        qos: QoS,
    ) -> ClientIndex {
        let client = self.durable(name);
        self.subscribe(at_ms, client, filter, qos);
        client
    }

    /// Adds a client with a persistent session and a random workload, as in [`ScenarioBuilder::work`].
    pub(super) fn durable_publisher(
        &mut self,
        name: &str,
        span: (u64, u64),
        pause_ms: (u64, u64),
        weights: OpWeights,
        topics: &[&str],
    ) -> ClientIndex {
        let client = self.durable(name);
        self.work(client, span, pause_ms, weights, topics);
        client
    }

    /// Mutable access to a client's specification.
    pub(super) fn spec(&mut self, client: ClientIndex) -> &mut ClientSpec {
        &mut self.scenario.clients[client.index()]
    }

    /// Mutable access to a client's random workload.
    pub(super) fn workload(&mut self, client: ClientIndex) -> &mut Workload {
        self.spec(client).workload.as_mut().expect("the client has a workload")
    }

    /// Delays a client's first connection until `at_ms`.
    pub(super) fn first_connect(&mut self, at_ms: u64, client: ClientIndex) {
        self.spec(client).connect_at = Some(Instant::from_millis(at_ms));
    }

    /// Gives a client this will message.
    pub(super) fn will(&mut self, client: ClientIndex, topic: &str, qos: QoS, delay_s: u32) {
        self.spec(client).will =
            Some(WillSpec { topic: topic.to_owned(), qos, retain: false, delay_s, expiry_s: None });
    }

    pub(super) fn at(&mut self, at_ms: u64, client: ClientIndex, action: Action) -> StepId {
        self.scenario.step(Trigger::At(Instant::from_millis(at_ms)), client, action)
    }

    pub(super) fn subscribe(&mut self, at_ms: u64, client: ClientIndex, filter: &str, qos: QoS) -> StepId {
        self.at(at_ms, client, subscribe_to(filter, qos))
    }

    pub(super) fn unsubscribe(&mut self, at_ms: u64, client: ClientIndex, filter: &str) {
        self.at(at_ms, client, Action::Unsubscribe { filters: vec![filter.to_owned()] });
    }

    pub(super) fn publish(&mut self, at_ms: u64, client: ClientIndex, topic: &str, qos: QoS) -> StepId {
        self.publish_spec(at_ms, client, PublishSpec::new(topic, qos))
    }

    pub(super) fn publish_spec(&mut self, at_ms: u64, client: ClientIndex, spec: PublishSpec) -> StepId {
        self.at(at_ms, client, Action::Publish(spec))
    }

    pub(super) fn connect(&mut self, at_ms: u64, client: ClientIndex) -> StepId {
        self.at(at_ms, client, Action::Connect { clean_start: None, node: None })
    }

    /// Lets a client connect to this node.
    pub(super) fn connect_to(&mut self, at_ms: u64, client: ClientIndex, node: NodeId) -> StepId {
        self.at(at_ms, client, Action::Connect { clean_start: None, node: Some(node) })
    }

    /// Disconnects a client, with or without a DISCONNECT packet.
    pub(super) fn leave(&mut self, at_ms: u64, client: ClientIndex) -> StepId {
        let action =
            if self.rng.chance(1, 2) { Action::Drop } else { Action::Disconnect(Disconnect::default()) };
        self.at(at_ms, client, action)
    }

    /// Takes a client offline from `from_ms` to `until_ms`.
    pub(super) fn away(&mut self, client: ClientIndex, from_ms: u64, until_ms: u64) {
        self.leave(from_ms, client);
        self.connect(until_ms, client);
    }

    /// Makes the elapsed shard time observable. Each topic retains an expiring message, and new subscribers
    /// see its remaining interval. They connect 250 ms apart, because the interval has a resolution of 1 s.
    pub(super) fn read_shard_time(&mut self, topics: &[&str], from_ms: u64, until_ms: u64) {
        let writer = self.durable_v5("time-writer");
        for topic in topics {
            let spec = PublishSpec::new(topic, QoS::AtLeastOnce);
            self.publish_spec(from_ms, writer, PublishSpec { retain: true, expiry_s: Some(600), ..spec });
        }
        for number in 0..4 {
            let reader = self.durable_v5(&format!("time-reader{number}"));
            self.spec(reader).connect_at = None;
            let at_ms = until_ms + number * 250;
            self.connect(at_ms, reader);
            for topic in topics {
                self.subscribe(at_ms + 10, reader, topic, QoS::AtLeastOnce);
            }
        }
    }

    /// Replaces the access rules at `from_ms`. An action that no rule matches is allowed.
    pub(super) fn access_list(&mut self, from_ms: u64, rules: Vec<AccessRule>) {
        self.scenario.acl.push(AccessList { from: Instant::from_millis(from_ms), rules, otherwise: true });
    }

    pub(super) fn fault(&mut self, from_ms: u64, until_ms: u64, kind: FaultKind) {
        self.scenario.fault(from_ms, until_ms, kind);
    }

    /// Lowers a threshold of the broker for the whole run.
    pub(super) fn lower(&mut self, threshold: Threshold, value: u32) {
        self.fault(0, 0, FaultKind::LowThreshold { threshold, value });
    }

    /// Cuts the power of all nodes at about `at_ms`.
    pub(super) fn blackout(&mut self, at_ms: u64) {
        for (from_ms, until_ms, kind) in cluster::blackout(&mut self.rng, &self.nodes, at_ms) {
            self.fault(from_ms, until_ms, kind);
        }
    }

    /// Crashes a random node at a random time in this range.
    pub(super) fn crash_between(&mut self, from_ms: u64, until_ms: u64) {
        let (node, at_ms) = (self.any_node(), self.ms(from_ms, until_ms));
        self.crash(node, at_ms);
    }

    /// Crashes `node` at about `at_ms`. Its process is killed or its power fails, either at that
    /// moment or in the middle of a disk call.
    pub(super) fn crash(&mut self, node: NodeId, at_ms: u64) {
        let until_ms = at_ms + self.ms(20, 800);
        let ops = u32::try_from(self.ms(1, 12)).expect("a small number");
        let kind = match self.rng.below(4) {
            0 => FaultKind::Kill { node },
            1 => FaultKind::PowerLoss { node },
            2 => FaultKind::CrashAtDiskOp { node, ops, power: true },
            _ => FaultKind::CrashAtDiskOp { node, ops, power: false },
        };
        self.fault(at_ms, until_ms, kind);
    }

    /// Makes syncs slow in half of the seeds, so that more happens between a write and the end of
    /// its sync.
    pub(super) fn maybe_slow_disk(&mut self) {
        if self.rng.chance(1, 2) {
            for node in &mut self.scenario.topology.nodes {
                node.sync_us = RandomRange { min: 5_000, max: 60_000 };
            }
        }
    }

    /// Gives a client a random workload during `span`. Its operations are drawn by `weights`, and it
    /// publishes to `topics`.
    pub(super) fn work(
        &mut self,
        client: ClientIndex,
        span: (u64, u64),
        pause_ms: (u64, u64),
        weights: OpWeights,
        topics: &[&str],
    ) {
        let workload = Workload {
            from: Instant::from_millis(span.0),
            until: Instant::from_millis(span.1),
            pause_ms: RandomRange { min: pause_ms.0, max: pause_ms.1 },
            weights,
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
            payload_bytes: RandomRange { min: 0, max: 200 },
            ..Workload::default()
        };
        self.spec(client).workload = Some(workload);
    }

    /// The finished scenario. `safety_ms` is the length of the phase with workloads and faults.
    pub(super) fn ends(mut self, safety_ms: u64) -> Scenario {
        self.scenario.phases = PhaseDurations { safety_ms, liveness_ms: LIVENESS_MS, ..self.scenario.phases };
        let heal_at = self.scenario.phases.heal_at();
        for Fault { until, .. } in &mut self.scenario.faults {
            *until = (*until).min(heal_at);
        }
        if !self.nodes.is_empty() {
            cluster::shift(&mut self.scenario);
        }
        self.scenario
    }
}

/// SUBSCRIBE to one filter.
pub(super) fn subscribe_to(filter: &str, qos: QoS) -> Action {
    Action::Subscribe { filters: vec![Subscription::plain(filter, qos)], subscription_id: None }
}

/// Publishes of QoS 1 and 2, in equal parts.
pub(super) const RELIABLE: OpWeights = OpWeights { publish_qos1: 1, publish_qos2: 1, ..NOTHING };

/// Publishes of QoS 2.
pub(super) const EXACTLY_ONCE: OpWeights = OpWeights { publish_qos2: 1, ..NOTHING };

/// Operation weights that are all zero.
pub(super) const NOTHING: OpWeights = OpWeights {
    publish_qos0: 0,
    publish_qos1: 0,
    publish_qos2: 0,
    retain: 0,
    clear: 0,
    subscribe: 0,
    unsubscribe: 0,
    disconnect: 0,
    disconnect_with_will: 0,
    drop: 0,
    takeover: 0,
    forget: 0,
    ping: 0,
    violation: 0,
};
