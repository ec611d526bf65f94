//! The workload that compares a cluster with a single node: hundreds of clients and small queues.
//!
//! The phases are a second apart, and no phase races a subscription or a limit. So the deliveries of a
//! correct broker do not depend on its latency.

use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS, Subscription, Version};
use sim::scenario::{Action, ClientSpec, PhaseDurations, PublishSpec, Scenario, Trigger, WillSpec};
use std::collections::BTreeMap;

/// The workload starts once leadership has settled, because a leader change may lose QoS 0 messages.
const START_MS: u64 = 15_000;
const PHASE_MS: u64 = 1_000;
/// The time in which steady publishing would fill an undrained queue: several round trips and commits.
const STREAM_FILL_MS: u64 = 80;
const PAYLOAD_BYTES: u32 = 100;
/// More than the size of any message.
const MESSAGE_BYTES: u64 = 128;
const RELIABLE: [QoS; 2] = [QoS::AtLeastOnce, QoS::ExactlyOnce];
const ANY_QOS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

/// A client, or all members of a shared subscription.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MessageReceiver(pub(super) String);

pub(super) struct DifferentialWorkload {
    pub(super) scenario: Scenario,
    pub(super) receivers: BTreeMap<ClientIndex, MessageReceiver>,
    /// The deployment, in one line.
    pub(super) summary: String,
    rng: Rng,
    /// The number of messages that surely fit a queue.
    limit: u64,
    /// The nodes that clients connect to.
    gateways: Vec<NodeId>,
    now_ms: u64,
}

impl DifferentialWorkload {
    /// `shards_max` limits the shards that the seed selects.
    pub(super) fn new(seed: u64, shards_max: u16, replicas: u8) -> Self {
        let mut rng = Rng::from_seed(seed).fork("differential");
        let (nodes, shards) = (*rng.pick(&[3, 3, 5]), shards_max.min(*rng.pick(&[1, 2, 4, 8])));
        let (limit, window) = (*rng.pick(&[8, 12, 16]), *rng.pick(&[8, 32, 256]));
        let (limits_bytes, devices) = (seed % 2 == 1, rng.between(150, 250));
        let mut scenario = Scenario::cluster("differential", seed, nodes, shards, replicas);
        for node in &mut scenario.topology.nodes {
            (node.limits.inflight_max, node.snapshot_log_bytes) = (window, 256 << 10);
            match limits_bytes {
                true => node.limits.queue_bytes_max = u64::from(limit) * MESSAGE_BYTES,
                false => node.limits.queue_messages_max = limit,
            }
        }
        let gateways: Vec<NodeId> = (1..=*rng.pick(&[1, nodes])).map(NodeId).collect();
        let summary = format!(
            "{nodes} nodes, {shards} shards, {devices} devices at {} nodes, a window of {window}, queues for \
             {limit} messages by {}",
            gateways.len(),
            if limits_bytes { "size" } else { "number" }
        );
        let (receivers, limit) = (BTreeMap::new(), u64::from(limit));
        let mut workload =
            DifferentialWorkload { scenario, receivers, summary, rng, limit, gateways, now_ms: START_MS };
        workload.command_crowd(devices);
        workload.subscribe_to_retained();
        workload.overflow_absent_sessions();
        workload.stream();
        workload.lose_connections();
        workload.scenario.phases = PhaseDurations { safety_ms: workload.now_ms, ..PhaseDurations::default() };
        workload
    }

    /// Every device gets a few commands at once.
    fn command_crowd(&mut self, devices: u64) {
        let topics: Vec<String> = (0..devices).map(|number| format!("commands/{number}")).collect();
        for (number, topic) in topics.iter().enumerate() {
            let is_durable = self.rng.chance(1, 3);
            self.subscriber(&format!("device{number}"), is_durable, topic, &ANY_QOS);
        }
        let operator = self.publisher("operator");
        self.next_phase();
        for topic in &topics {
            for _ in 0..self.rng.between(1, 2) {
                let retain = self.rng.chance(1, 2);
                self.publish(0, operator, topic, &ANY_QOS, retain);
            }
        }
        self.next_phase();
    }

    /// Many clients subscribe to as many retained messages as a queue holds, and a few to far more.
    fn subscribe_to_retained(&mut self) {
        let writer = self.publisher("writer");
        for number in 0..self.limit {
            self.publish(0, writer, &format!("state/{number}"), &RELIABLE, true);
        }
        for number in 0..self.rng.between(280, 320) {
            self.publish(0, writer, &format!("inventory/{number}"), &[QoS::AtLeastOnce], true);
        }
        self.next_phase();
        for number in 0..30 {
            self.subscriber(&format!("dashboard{number}"), number % 3 == 0, "state/#", &ANY_QOS);
        }
        for (number, is_durable) in [false, true].into_iter().enumerate() {
            self.subscriber(&format!("scanner{number}"), is_durable, "inventory/#", &[QoS::AtMostOnce]);
            self.subscriber(&format!("auditor{number}"), is_durable, "inventory/#", &RELIABLE);
        }
        self.next_phase();
    }

    /// Sends offline sessions twice as many messages as their queues hold.
    fn overflow_absent_sessions(&mut self) {
        let sleepers: Vec<ClientIndex> = (0..10)
            .map(|number| self.subscriber(&format!("sleeper{number}"), true, "firmware", &RELIABLE))
            .collect();
        let updater = self.publisher("updater");
        sleepers.iter().for_each(|sleeper| self.step(PHASE_MS / 2, *sleeper, Action::Drop));
        self.next_phase();
        (0..2 * self.limit).for_each(|_| self.publish(0, updater, "firmware", &[QoS::AtLeastOnce], false));
        let connect = Action::Connect { clean_start: None, node: None };
        sleepers.iter().for_each(|sleeper| self.step(PHASE_MS / 2, *sleeper, connect.clone()));
        self.next_phase();
    }

    /// Subscribers that acknowledge at once get a steady stream of several times their queue limit.
    fn stream(&mut self) {
        for number in 0..4 {
            self.subscriber(&format!("logger{number}"), number % 2 == 0, "readings", &RELIABLE);
        }
        for number in 0..2 {
            let filter = "$share/workers/readings";
            let worker = self.subscriber(&format!("worker{number}"), true, filter, &[QoS::AtLeastOnce]);
            self.receivers.insert(worker, MessageReceiver("workers".to_owned()));
        }
        let sensor = self.publisher("sensor");
        self.next_phase();
        for number in 0..6 * self.limit {
            self.publish(
                number * STREAM_FILL_MS / self.limit,
                sensor,
                "readings",
                &[QoS::AtLeastOnce],
                false,
            );
        }
        self.next_phase();
    }

    /// Drops many connections at once, so that each of three subscribers gets a full queue of will messages.
    fn lose_connections(&mut self) {
        for room in 0..3 {
            self.subscriber(&format!("watcher{room}"), room == 0, &format!("offline/{room}/+"), &RELIABLE);
            for number in 0..self.limit {
                let (client, qos) =
                    (self.publisher(&format!("probe{room}-{number}")), *self.rng.pick(&RELIABLE));
                let topic = format!("offline/{room}/{number}");
                self.scenario.clients[client.index()].will =
                    Some(WillSpec { topic, qos, retain: false, delay_s: 0, expiry_s: None });
                self.step(PHASE_MS / 2, client, Action::Drop);
            }
        }
        self.next_phase();
    }

    fn next_phase(&mut self) {
        self.now_ms += PHASE_MS;
    }

    /// Adds a client that connects at the start of the phase.
    fn client(&mut self, name: &str, is_durable: bool) -> ClientIndex {
        let version = *self.rng.pick(&[Version::V311, Version::V5]);
        let mut spec =
            if is_durable { ClientSpec::durable(name, version) } else { ClientSpec::clean(name, version) };
        spec.nodes = vec![*self.rng.pick(&self.gateways)];
        spec.connect_at = Some(Instant::from_millis(self.now_ms));
        spec.conduct.inflight_max = 256;
        self.scenario.client(spec)
    }

    fn publisher(&mut self, name: &str) -> ClientIndex {
        let is_durable = self.rng.chance(1, 2);
        self.client(name, is_durable)
    }

    fn subscriber(&mut self, name: &str, is_durable: bool, filter: &str, qos: &[QoS]) -> ClientIndex {
        let client = self.client(name, is_durable);
        let filters = vec![Subscription::plain(filter, *self.rng.pick(qos))];
        self.step(0, client, Action::Subscribe { filters, subscription_id: None });
        self.receivers.insert(client, MessageReceiver(name.to_owned()));
        client
    }

    fn publish(&mut self, delay_ms: u64, client: ClientIndex, topic: &str, qos: &[QoS], retain: bool) {
        let spec = PublishSpec::new(topic, *self.rng.pick(qos));
        let spec = PublishSpec { retain, payload_bytes: Some(PAYLOAD_BYTES), ..spec };
        self.step(delay_ms, client, Action::Publish(spec));
    }

    fn step(&mut self, delay_ms: u64, client: ClientIndex, action: Action) {
        self.scenario.step(Trigger::At(Instant::from_millis(self.now_ms + delay_ms)), client, action);
    }
}
