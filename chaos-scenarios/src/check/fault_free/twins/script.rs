//! A random script without races, whose outcome does not depend on a correct broker's latency.
//!
//! ```text
//! | rounds | pause: timers fire, and a variation may inject faults | rounds | pause | ...
//! 0        2 s                                                     10 s
//! ```
//!
//! - Clients act in separate *rooms* of topics. In each round, only one client of a room acts.
//! - Every expiry interval and will delay is an odd multiple of half a period, so it ends within a pause.
//! - No queue reaches its limit.

use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Instant;
use sim::history::{ClientIndex, Disconnect, QoS, Subscription, Version};
use sim::scenario::{Action, CleanStart, ClientSpec, PublishSpec, Scenario, Trigger, WillSpec};
use std::collections::BTreeSet;

/// The time until the first leaders are elected and balanced.
const START_MS: u64 = 5_000;
const PERIOD_MS: u64 = 10_000;
const PERIODS: u64 = 3;
const ROUND_MS: u64 = 200;
/// The time between a CONNECT and the next packet in its room.
pub(super) const AFTER_CONNECT_MS: u64 = ROUND_MS / 2;
const ROUNDS: u64 = 10;
const ROOMS: usize = 5;
const ROOM_CLIENTS: usize = 3;
const TOPICS: [&str; 4] = ["a", "b", "a/x", "a/y/z"];
const FILTERS: [&str; 7] = ["#", "#", "a", "+", "a/#", "+/x", "will/+"];
/// The intervals that end within the first, second and third pause, in seconds.
const INTERVALS_S: [u32; 3] = [5, 15, 25];
const RELIABLE: [QoS; 2] = [QoS::AtLeastOnce, QoS::ExactlyOnce];
const ANY_QOS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
/// The reason code Disconnect with Will Message.
const WITH_WILL: u8 = 0x04;
/// The start of the identifiers of a shared subscription's members.
pub(super) const MEMBER_PREFIX: &str = "member";

/// The time between the rounds of two periods.
#[derive(Clone, Copy, Debug)]
pub(super) struct PauseBetweenRounds {
    /// By this time, the last round is complete and synced.
    pub(super) from_ms: u64,
    pub(super) until_ms: u64,
    /// Whether all clients are offline.
    pub(super) is_idle: bool,
}

impl PauseBetweenRounds {
    /// The start of a random round before this pause.
    pub(super) fn round_ms(self, rng: &mut Rng) -> u64 {
        self.until_ms - PERIOD_MS + rng.below(ROUNDS) * ROUND_MS
    }
}

pub(super) struct Script {
    pub(super) scenario: Scenario,
    pub(super) pauses: Vec<PauseBetweenRounds>,
    /// The only node without clients.
    pub(super) spare: NodeId,
    rng: Rng,
    online: BTreeSet<ClientIndex>,
    now_ms: u64,
}

/// Clients that share no topic with other clients.
struct IsolatedClients {
    prefix: String,
    clients: Vec<ClientIndex>,
}

impl Script {
    /// `shards_max` limits the shards that the seed selects.
    pub(super) fn new(seed: u64, shards_max: u16, replicas: u8) -> Self {
        let mut rng = Rng::from_seed(seed).fork("twins");
        let (nodes, shards) = (*rng.pick(&[3, 3, 4]), shards_max.min(*rng.pick(&[1, 2, 3])));
        let mut scenario = Scenario::cluster("twins", seed, nodes, shards, replicas);
        let window = *rng.pick(&[8, 32, 256]);
        for node in &mut scenario.topology.nodes {
            (node.limits.inflight_max, node.limits.subscriptions_max) = (window, 3);
        }
        crate::generate::generator::use_production_timers(&mut scenario);
        let spare = NodeId(rng.between(1, nodes.into()) as u32);
        let mut script =
            Script { scenario, pauses: Vec::new(), spare, rng, online: BTreeSet::new(), now_ms: START_MS };
        let rooms: Vec<IsolatedClients> = (0..ROOMS).map(|number| script.add_room(number)).collect();
        let mut backlog = script.add_backlog();
        for period in 0..PERIODS {
            let start_ms = START_MS + period * PERIOD_MS;
            script.now_ms = start_ms;
            script.use_backlog(&mut backlog);
            for round in 0..ROUNDS {
                script.now_ms = start_ms + round * ROUND_MS;
                rooms.iter().for_each(|room| script.play_round(room, round));
            }
            script.now_ms = start_ms + ROUNDS * ROUND_MS;
            script.pause(start_ms + PERIOD_MS);
        }
        script.now_ms = START_MS + PERIODS * PERIOD_MS;
        script.read_retained_messages();
        // At the heal, every client with a session resumes it.
        script.scenario.phases.safety_ms = script.now_ms + 2 * ROUND_MS;
        script
    }

    /// The clients and their steps, a line each.
    pub(super) fn describe(&self) -> Vec<String> {
        let clients = self.scenario.clients.iter().enumerate().map(|(number, spec)| {
            let will = spec.will.as_ref().map(|will| format!(", {will:?}")).unwrap_or_default();
            let (id, version, expiry_s) = (&spec.client_id, spec.version, spec.session_expiry_s);
            format!("c{number} is '{id}': {version:?}, session expiry {expiry_s} s{will}")
        });
        let mut steps: Vec<_> = self.scenario.steps.iter().collect();
        steps.sort_by_key(|step| step_time(step.when));
        let steps = steps.into_iter().map(|step| {
            format!("{:>7} ms  {} {}", step_time(step.when).as_millis(), step.client, step.action)
        });
        clients.chain(steps).collect()
    }

    /// The start of the latest round at or before `at`.
    pub(super) fn round_before(&self, at: Instant) -> Instant {
        let elapsed_ms = at.as_millis().saturating_sub(START_MS);
        let round = (elapsed_ms % PERIOD_MS / ROUND_MS).min(ROUNDS);
        Instant::from_millis(START_MS + elapsed_ms / PERIOD_MS * PERIOD_MS + round * ROUND_MS).min(at)
    }

    fn add_room(&mut self, number: usize) -> IsolatedClients {
        let prefix = format!("room{number}/");
        let clients = (0..ROOM_CLIENTS).map(|index| {
            let version = *self.rng.pick(&[Version::V311, Version::V5, Version::V5]);
            let name = format!("room{number}-{index}");
            let mut spec = match self.rng.chance(2, 3) {
                true => ClientSpec::durable(&name, version),
                false => ClientSpec::clean(&name, version),
            };
            if spec.keeps_session() && self.rng.chance(1, 2) {
                spec.session_expiry_s = *self.rng.pick(&INTERVALS_S);
            }
            spec.receive_max = self.rng.chance(1, 4).then_some(1);
            (spec.topic_alias_max, spec.uses_aliases) = (*self.rng.pick(&[0, 2]), self.rng.chance(1, 3));
            spec.will = self.rng.chance(2, 3).then(|| self.will(format!("{prefix}will/{index}")));
            self.add_client(spec)
        });
        IsolatedClients { clients: clients.collect(), prefix }
    }

    fn will(&mut self, topic: String) -> WillSpec {
        let delay_s = if self.rng.chance(1, 2) { *self.rng.pick(&INTERVALS_S[..2]) } else { 0 };
        // The expiry of a delayed will would end during a round.
        let expiry_s = self.expiry_s().filter(|_| delay_s == 0);
        WillSpec { topic, qos: *self.rng.pick(&RELIABLE), retain: self.rng.chance(1, 2), delay_s, expiry_s }
    }

    fn expiry_s(&mut self) -> Option<u32> {
        self.rng.chance(1, 3).then(|| *self.rng.pick(&INTERVALS_S))
    }

    fn add_client(&mut self, mut spec: ClientSpec) -> ClientIndex {
        (spec.nodes, spec.connect_at) = (vec![self.gateway()], None);
        spec.conduct.resubscribes = false;
        self.scenario.client(spec)
    }

    fn gateway(&mut self) -> NodeId {
        let nodes = self.scenario.topology.nodes.iter().map(|spec| spec.node);
        *self.rng.pick(&nodes.filter(|node| *node != self.spare).collect::<Vec<_>>())
    }

    /// Lets one client of `room` act. The first rounds mostly connect and subscribe.
    fn play_round(&mut self, room: &IsolatedClients, round: u64) {
        let is_opening = round < ROOM_CLIENTS as u64;
        let client = if is_opening { room.clients[round as usize] } else { *self.rng.pick(&room.clients) };
        if !self.online.contains(&client) {
            self.connect(client);
            if self.rng.chance(2, 3) {
                self.now_ms += AFTER_CONNECT_MS;
                self.subscribe(room, client);
                self.now_ms -= AFTER_CONNECT_MS;
            }
            return;
        }
        match self.rng.below(12) {
            0 => self.subscribe(room, client),
            1 => {
                let filters = vec![room.prefix.clone() + *self.rng.pick(&FILTERS)];
                self.step(client, Action::Unsubscribe { filters });
            }
            2 => self.connect(client),
            3 | 4 => self.leave(client, Action::Drop),
            5 => {
                let is_v5 = self.scenario.clients[client.index()].version == Version::V5;
                let reason = if is_v5 && self.rng.chance(1, 2) { WITH_WILL } else { 0 };
                self.leave(client, Action::Disconnect(Disconnect { reason, session_expiry_s: None }));
            }
            _ => self.publish(room, client),
        }
    }

    /// Connects `client` to any gateway. A client that is online takes over its own session.
    fn connect(&mut self, client: ClientIndex) {
        let spec = &self.scenario.clients[client.index()];
        let may_start_clean = spec.version == Version::V5 && spec.clean_start == CleanStart::Never;
        let is_worker = !spec.client_id.starts_with("room");
        let clean_start = (may_start_clean && !is_worker && self.rng.chance(1, 8)).then_some(true);
        let node = Some(self.gateway());
        self.step(client, Action::Connect { clean_start, node });
        self.online.insert(client);
    }

    fn leave(&mut self, client: ClientIndex, action: Action) {
        self.step(client, action);
        self.online.remove(&client);
    }

    fn subscribe(&mut self, room: &IsolatedClients, client: ClientIndex) {
        let subscription = Subscription {
            no_local: self.rng.chance(1, 5),
            retain_as_published: self.rng.chance(1, 4),
            retain_handling: *self.rng.pick(&[0, 0, 0, 1, 2]),
            ..Subscription::plain(room.prefix.clone() + *self.rng.pick(&FILTERS), *self.rng.pick(&ANY_QOS))
        };
        let subscription_id = self.rng.chance(1, 3).then(|| self.rng.between(1, 9) as u32);
        self.step(client, Action::Subscribe { filters: vec![subscription], subscription_id });
    }

    /// Publishes to some topics of `room`. The messages of one topic have one QoS, so their order is defined.
    fn publish(&mut self, room: &IsolatedClients, client: ClientIndex) {
        for topic in TOPICS {
            let qos = *self.rng.pick(&ANY_QOS);
            for _ in 0..self.rng.below(3) {
                let retain = self.rng.chance(1, 3);
                let spec = PublishSpec {
                    retain,
                    payload_bytes: (!retain || self.rng.chance(5, 6))
                        .then_some(*self.rng.pick(&[0, 40, 300])),
                    expiry_s: self.expiry_s(),
                    ..PublishSpec::new(&format!("{}{topic}", room.prefix), qos)
                };
                self.step(client, Action::Publish(spec));
            }
        }
    }

    /// Ends the rounds of a period. Before every other pause, on average, all clients disconnect.
    fn pause(&mut self, until_ms: u64) {
        let is_idle = self.rng.chance(1, 2);
        if is_idle {
            for client in self.online.clone() {
                self.leave(client, Action::Disconnect(Disconnect::default()));
            }
        }
        self.pauses.push(PauseBetweenRounds { from_ms: self.now_ms + 1_000, until_ms, is_idle });
    }

    fn read_retained_messages(&mut self) {
        let reader = self.add_client(ClientSpec::clean("reader", Version::V5));
        self.connect(reader);
        let filters = vec![Subscription::plain("#", QoS::AtLeastOnce)];
        self.step(reader, Action::Subscribe { filters, subscription_id: None });
    }

    fn step(&mut self, client: ClientIndex, action: Action) {
        self.scenario.step(Trigger::At(Instant::from_millis(self.now_ms)), client, action);
    }
}

/// A producer, and the consumers whose queues it fills while they are offline.
struct BacklogWorkload {
    producer: ClientIndex,
    /// Each consumer with the filter that it has yet to subscribe to.
    consumers: Vec<(ClientIndex, Option<Subscription>)>,
}

impl Script {
    fn add_backlog(&mut self) -> BacklogWorkload {
        let qos = *self.rng.pick(&RELIABLE);
        let consumers = [
            ("archive".to_owned(), Subscription::plain("bulk/#", qos)),
            ("sampler".to_owned(), Subscription::plain("bulk/0/t", QoS::AtLeastOnce)),
            (format!("{MEMBER_PREFIX}0"), Subscription::plain("$share/all/bulk/#", QoS::AtLeastOnce)),
            (format!("{MEMBER_PREFIX}1"), Subscription::plain("$share/all/bulk/#", QoS::AtLeastOnce)),
        ];
        // Any member can get a message, so all of them must see the same properties.
        let version = *self.rng.pick(&[Version::V311, Version::V5]);
        let consumers = consumers.map(|(name, subscription)| {
            (self.add_client(ClientSpec::durable(&name, version)), Some(subscription))
        });
        let producer = self.add_client(ClientSpec::durable("producer", Version::V5));
        BacklogWorkload { producer, consumers: consumers.to_vec() }
    }

    /// Consumers drain their queues during the first second of a period, and leave. Then the producer queues
    /// enough messages to fill several segments.
    fn use_backlog(&mut self, backlog: &mut BacklogWorkload) {
        let start_ms = self.now_ms;
        for (consumer, subscription) in &mut backlog.consumers {
            if subscription.is_none() && self.rng.chance(1, 3) {
                continue;
            }
            self.now_ms = start_ms;
            self.connect(*consumer);
            if let Some(subscription) = subscription.take() {
                self.step(
                    *consumer,
                    Action::Subscribe { filters: vec![subscription], subscription_id: None },
                );
            }
            self.now_ms = start_ms + 6 * ROUND_MS;
            self.leave(*consumer, Action::Disconnect(Disconnect::default()));
        }
        self.now_ms = start_ms + 7 * ROUND_MS;
        if !self.online.contains(&backlog.producer) {
            self.connect(backlog.producer);
        }
        let (qos, payload_bytes) = (*self.rng.pick(&RELIABLE), Some(*self.rng.pick(&[0, 100, 400])));
        for _ in 0..self.rng.between(10, 70) {
            let topic = format!("bulk/{}/t", self.rng.below(3));
            let spec =
                PublishSpec { payload_bytes, expiry_s: self.expiry_s(), ..PublishSpec::new(&topic, qos) };
            self.step(backlog.producer, Action::Publish(spec));
        }
    }
}

fn step_time(when: Trigger) -> Instant {
    match when {
        Trigger::At(at) => at,
        Trigger::After { .. } | Trigger::Received { .. } => unreachable!("the script has only timed steps"),
    }
}
