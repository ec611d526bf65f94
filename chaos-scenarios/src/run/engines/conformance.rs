//! Checks that the engines agree. The faults of these scripts have fixed times, so every engine must produce
//! the same client-visible behaviour wherever the protocol specifies it.

use crate::generate::families::ScenarioFamily;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use sim::history::{ClientIndex, EventKind, History, MessageId, Packet, QoS, Subscription, Version};
use sim::scenario::{
    Action, ClientSpec, FailoverPolicy, FaultKind, PhaseDurations, PublishSpec, Scenario, StepId,
    StepProgress, Trigger, WillSpec,
};
use std::collections::{BTreeMap, BTreeSet};

/// When a cluster has surely elected its leaders, in milliseconds.
const READY_MS: u64 = 4_000;
/// The start and duration of faults, in milliseconds. The duration exceeds the peer link's idle timeout.
const FAULT_MS: (u64, u64) = (7_000, 5_000);

/// The conformance scripts. They are checked like any scenario family, but no campaign runs them.
pub const SCRIPTS: [ScenarioFamily; 4] = [
    ScenarioFamily::new(
        "script/node-dies",
        "a session does not survive the crash of its subscriber's node",
        node_dies,
    )
    .of_one_version(),
    ScenarioFamily::new(
        "script/leader-cut-off",
        "messages are lost or reordered while a shard leader is isolated",
        leader_cut_off,
    )
    .of_one_version(),
    ScenarioFamily::new(
        "script/wills-and-retained",
        "a late subscriber misses a retained message, or a will is not published",
        wills_and_retained,
    )
    .of_one_version(),
    ScenarioFamily::new(
        "script/session-moves",
        "messages are lost or reordered when a session is taken over across nodes",
        session_moves,
    )
    .of_one_version(),
];

/// The node of a subscriber dies while messages are published. The session continues on another
/// node.
fn node_dies(seed: u64) -> Scenario {
    let mut script = ConformanceScript::begin("script/node-dies", seed);
    let publisher = script.client("publisher", 2);
    let subscriber = script.client("subscriber", 1);
    script.subscribe(subscriber, "t/#");
    script.publish_each(publisher, 200, 60);
    script.fault(FaultKind::Kill { node: NodeId(1) });
    script.end()
}

/// The leader of a shard is cut off from the others for a while.
fn leader_cut_off(seed: u64) -> Scenario {
    let mut script = ConformanceScript::begin("script/leader-cut-off", seed);
    let publisher = script.client("publisher", 2);
    let subscriber = script.client("subscriber", 3);
    script.subscribe(subscriber, "t/#");
    script.publish_each(publisher, 200, 60);
    script.fault(FaultKind::IsolateLeader { shard: ShardId(0), otherwise: NodeId(1) });
    script.end()
}

/// A client is cut off, and its will is published. A client that subscribes later receives the
/// retained messages, but not the one that was cleared.
fn wills_and_retained(seed: u64) -> Scenario {
    let mut script = ConformanceScript::begin("script/wills-and-retained", seed);
    let publisher = script.client("publisher", 1);
    let witness = script.client("witness", 2);
    let late = script.client("late", 3);
    let will_owner = script.client("mortal", 3);
    script.scenario.clients[will_owner.index()].will = Some(WillSpec {
        topic: "t/will".to_owned(),
        qos: QoS::AtLeastOnce,
        retain: false,
        delay_s: 0,
        expiry_s: None,
    });
    script.subscribe(witness, "t/#");
    for (topic, payload_bytes) in
        [("t/kept", Some(0)), ("t/cleared", Some(0)), ("t/kept", Some(0)), ("t/cleared", None)]
    {
        let spec = PublishSpec { payload_bytes, ..PublishSpec::new(topic, QoS::AtLeastOnce).retained() };
        script.then(publisher, 50, Action::Publish(spec));
    }
    script.then(will_owner, 200, Action::Drop);
    script.then(late, 500, subscription("t/#"));
    script.end()
}

/// A session is taken over on another node, again and again, while messages are in flight.
fn session_moves(seed: u64) -> Scenario {
    let mut script = ConformanceScript::begin("script/session-moves", seed);
    let publisher = script.client("publisher", 2);
    let subscriber = script.client("subscriber", 1);
    script.subscribe(subscriber, "t/#");
    script.publish_each(publisher, 100, 60);
    for turn in 0..6 {
        let at = Instant::from_millis(READY_MS + 1_500 + u64::from(turn) * 700);
        let node = Some(NodeId(1 + (turn + 1) % 3));
        script.scenario.step(Trigger::At(at), subscriber, Action::Connect { clean_start: Some(false), node });
    }
    script.end()
}

/// A scenario that is being built.
struct ConformanceScript {
    scenario: Scenario,
    last: Option<StepId>,
}

impl ConformanceScript {
    fn begin(name: &str, seed: u64) -> Self {
        ConformanceScript { scenario: Scenario::cluster(name, seed, 3, 4, 3), last: None }
    }

    fn client(&mut self, name: &str, node: u32) -> ClientIndex {
        let others = (1..=3).filter(|other| *other != node);
        self.scenario.client(ClientSpec {
            nodes: std::iter::once(node).chain(others).map(NodeId).collect(),
            failover: FailoverPolicy::Stay,
            connect_at: Some(Instant::from_millis(READY_MS)),
            ..ClientSpec::durable(name, Version::V5)
        })
    }

    /// Adds a step that begins `delay_ms` after the previous step was answered.
    fn then(&mut self, client: ClientIndex, delay_ms: u64, action: Action) {
        let when = match self.last {
            None => Trigger::At(Instant::from_millis(READY_MS + 500)),
            Some(step) => Trigger::After { step, milestone: StepProgress::Done, delay_ms },
        };
        self.last = Some(self.scenario.step(when, client, action));
    }

    fn subscribe(&mut self, client: ClientIndex, filter: &str) {
        self.then(client, 0, subscription(filter));
    }

    /// Publishes `count` messages to two topics, with QoS 1 and 2 in turn. Sends one every
    /// `every_ms`, even if the previous one is not yet acknowledged.
    fn publish_each(&mut self, client: ClientIndex, every_ms: u64, count: u64) {
        for number in 0..count {
            let at = Instant::from_millis(READY_MS + 1_000 + number * every_ms);
            let qos = if number.is_multiple_of(2) { QoS::AtLeastOnce } else { QoS::ExactlyOnce };
            let topic = if number % 4 < 2 { "t/a" } else { "t/b" };
            self.scenario.step(Trigger::At(at), client, Action::Publish(PublishSpec::new(topic, qos)));
        }
    }

    fn fault(&mut self, kind: FaultKind) {
        let (from_ms, lasts_ms) = FAULT_MS;
        self.scenario.fault(from_ms, from_ms + lasts_ms, kind);
    }

    fn end(mut self) -> Scenario {
        self.scenario.phases =
            PhaseDurations { safety_ms: 17_000, liveness_ms: 30_000, ..self.scenario.phases };
        self.scenario
    }
}

fn subscription(filter: &str) -> Action {
    let filters = vec![Subscription::plain(filter, QoS::ExactlyOnce)];
    Action::Subscribe { filters, subscription_id: None }
}

/// The engine-independent, client-visible behaviour of a run, one fact a line: the result of each request,
/// the order in which each client received each publisher's messages, whether sessions were resumed, and
/// whether peer links went down during a fault. Retransmissions, times and packet identifiers are omitted,
/// because they differ between engines.
pub fn promised(history: &History) -> Vec<String> {
    let mut received: BTreeMap<(ClientIndex, String, QoS, bool), Vec<MessageId>> = BTreeMap::new();
    let mut known: BTreeSet<(ClientIndex, MessageId)> = BTreeSet::new();
    let mut sessions: BTreeMap<ClientIndex, bool> = BTreeMap::new();
    let mut answered: BTreeMap<(ClientIndex, MessageId), u8> = BTreeMap::new();
    let mut granted = Vec::new();
    let mut open: BTreeMap<(ClientIndex, u16), MessageId> = BTreeMap::new();
    let (mut active, mut peer_link_lost) = (0, false);
    for record in &history.records {
        match &record.kind {
            EventKind::Sent { client, packet: Packet::Publish(publish), .. } => {
                if let Some(tag) = publish.tag() {
                    open.insert((*client, publish.id), tag);
                }
            }
            EventKind::Received { client, packet, .. } => match packet {
                Packet::ConnAck(answer) if answer.reason == 0 => {
                    sessions.insert(*client, answer.session_present);
                }
                Packet::SubAck(answer) => granted.push(format!("{client} was granted {:?}", answer.reasons)),
                Packet::PubAck(ack) | Packet::PubComp(ack) => {
                    if let Some(tag) = open.remove(&(*client, ack.id)) {
                        answered.insert((*client, tag), ack.reason);
                    }
                }
                Packet::Publish(publish) => {
                    if let Some(tag) = publish.tag().filter(|tag| known.insert((*client, *tag))) {
                        let key = (*client, publish.topic.to_string(), publish.qos, publish.retain);
                        received.entry(key).or_default().push(tag);
                    }
                }
                _ => {}
            },
            EventKind::FaultStarted { .. } => active += 1,
            EventKind::FaultEnded { .. } => active -= 1,
            EventKind::PeerDown { .. } => peer_link_lost |= active > 0,
            _ => {}
        }
    }
    let mut lines = granted;
    lines.push(format!("a peer link went down during a fault: {peer_link_lost}"));
    lines.extend(
        answered.iter().map(|((client, tag), reason)| format!("{client} published {tag}: {reason:#04x}")),
    );
    lines.extend(received.iter().map(|((client, topic, qos, retain), tags)| {
        let tags: Vec<String> = tags.iter().map(MessageId::to_string).collect();
        format!("{client} received on {topic}, {qos:?}, retained {retain}: {}", tags.join(" "))
    }));
    lines.extend(sessions.iter().map(|(client, present)| format!("{client} resumed a session: {present}")));
    lines
}
