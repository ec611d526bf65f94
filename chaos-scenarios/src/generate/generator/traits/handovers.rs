//! A trait that moves sessions and changes subscriptions while a few links are slow.
//!
//! A request involves up to four nodes: two gateways, the leader of the session's shard and the leader of
//! the topic's shard. A slow link between two of them reorders the steps of the request, provided that
//! the other paths are fast. The trait therefore slows only a few directed links at a time, and draws new
//! ones in each round. It runs after the other faults, when even QoS 0 must be delivered.

use super::builder::SwarmBuilder;
use crate::generate::generator::cluster;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS};
use sim::scenario::{
    Action, FailoverPolicy, FaultKind, OpWeights, PublishSpec, RandomRange, StepProgress, Trigger, WillSpec,
};

const ROUNDS: u64 = 5;
const ROUND_MS: u64 = 500;

/// The time in which the cluster recovers from the last fault, in milliseconds.
const RECOVERY_MS: u64 = 4_500;

/// The time in which the clients connect and subscribe before the first round, in milliseconds.
const SETUP_MS: u64 = 300;

/// Matches the topics that this module's publishers use. Other clients' wildcards do not match `$` topics,
/// which keeps the simulation cheap.
const FILTER: &str = "$handover/+";

/// The time for which publishers continue after the last round of slow links, in milliseconds.
const INTERRUPTION_MS: u64 = 200;

/// A topic, with the node that leads its shard in a new cluster.
#[derive(Clone)]
struct TopicWithLeader {
    name: String,
    shard: ShardId,
    leader: NodeId,
}

/// Appends rounds of session moves and subscription changes, if the cluster's links and disks are fast.
pub(super) fn handovers_over_slow_links(builder: &mut SwarmBuilder<'_>) {
    if !is_suitable(builder) {
        return;
    }
    let faults_end_ms = builder.scenario.faults.iter().map(|fault| fault.until.as_millis()).max();
    let recovered_ms = faults_end_ms.unwrap_or(0).max(builder.base.max) + RECOVERY_MS;
    let from_ms = recovered_ms.max(builder.end_ms() + SETUP_MS);
    let period = RandomRange { min: from_ms, max: from_ms + ROUNDS * ROUND_MS };
    builder.extend_to(period.max + INTERRUPTION_MS);
    let topics = topics_of_different_leaders(builder);
    for round_ms in rounds(period) {
        let leader = builder.pick(&topics).leader;
        slow_some_links(builder, round_ms, leader);
    }
    for topic in &topics {
        add_stream(builder, period, topic);
    }
    for _ in 0..3 {
        add_moving_subscriber(builder, period);
    }
    add_changing_subscribers(builder, period);
    if builder.rng.chance(1, 2) {
        add_returning_subscriber(builder, period);
    }
    if builder.rng.chance(3, 4) {
        let topic = builder.pick(&topics);
        interrupt(builder, period, &topic);
    }
}

/// Whether slow links can reorder requests: that needs several shards, and otherwise fast links and disks.
fn is_suitable(builder: &SwarmBuilder<'_>) -> bool {
    let topology = &builder.scenario.topology;
    builder.is_cluster()
        && builder.scenario.shards() > 1
        && topology.latency_us.max <= 1_000
        && topology.peers.latency_us.max <= 3_000
        && topology.nodes.iter().all(|node| node.sync_us.max <= 3_000)
}

/// The start of each round, in milliseconds.
fn rounds(period: RandomRange) -> impl Iterator<Item = u64> {
    (0..ROUNDS).map(move |round| period.min + round * ROUND_MS)
}

/// A time in the round at which a request crosses the slow links, and completes before the next round.
fn request_time(builder: &mut SwarmBuilder<'_>, round_ms: u64) -> u64 {
    round_ms + builder.rng.between(100, 250)
}

/// Slows links to `leader`, links from `leader`, or links between any nodes. Each link has its own delay.
fn slow_some_links(builder: &mut SwarmBuilder<'_>, round_ms: u64, leader: NodeId) {
    let nodes = builder.nodes.clone();
    let pairs = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
    let shape = builder.rng.below(4);
    for (from, to) in pairs.filter(|(from, to)| from != to) {
        let is_slow = match shape {
            0 => builder.rng.chance(1, nodes.len() as u64),
            1 => from == leader && builder.rng.chance(2, 3),
            _ => to == leader && builder.rng.chance(3, 4),
        };
        if is_slow {
            let extra_ms = builder.rng.between(30, 120);
            builder.fault(round_ms, ROUND_MS - 1, FaultKind::PeerLatency { from, to, extra_ms });
        }
    }
}

/// Up to three topics whose shards have different leaders.
fn topics_of_different_leaders(builder: &mut SwarmBuilder<'_>) -> Vec<TopicWithLeader> {
    let (leaders, first) = (builder.scenario.leaders(), builder.rng.below(100));
    let mut topics: Vec<TopicWithLeader> = Vec::new();
    for name in (first..first + 20).map(|number| format!("$handover/{number}")) {
        let shard = builder.shard_of(&name);
        let leader = leaders[&shard];
        if topics.len() < 3 && topics.iter().all(|other| other.leader != leader) {
            topics.push(TopicWithLeader { name, shard, leader });
        }
    }
    topics
}

/// Adds a client that connects shortly before the first round.
fn add_client(
    builder: &mut SwarmBuilder<'_>,
    period: RandomRange,
    role: &str,
    is_durable: bool,
) -> ClientIndex {
    let client = builder.add_client(role, is_durable);
    builder.spec(client).connect_at = Some(Instant::from_millis(period.min - SETUP_MS));
    client
}

/// Adds a publisher that retains a message on `topic`, and then sends mostly QoS 0. Some change nodes.
fn add_stream(builder: &mut SwarmBuilder<'_>, period: RandomRange, topic: &TopicWithLeader) {
    let is_durable = builder.rng.chance(1, 2);
    let publisher = add_client(builder, period, "stream", is_durable);
    if builder.rng.chance(2, 3) {
        // Messages published at the leader cross no slow link, so they overtake other nodes' requests.
        builder.pin(publisher, topic.leader);
    }
    let retained = PublishSpec::new(&topic.name, QoS::AtLeastOnce).retained();
    builder.publish(period.min - SETUP_MS, publisher, retained);
    let (publish_qos1, publish_qos2, retain) =
        builder.pick(&[(0, 0, 0), (8, 0, 0), (8, 0, 0), (0, 6, 0), (0, 0, 8)]);
    let weights = OpWeights {
        publish_qos0: 20,
        publish_qos1,
        publish_qos2,
        retain,
        takeover: builder.pick(&[0, 0, 0, 1]),
        ..OpWeights::default()
    };
    builder.spec(publisher).conduct.double_pubrel_percent = builder.pick(&[0, 50]);
    let period = RandomRange { min: period.min, max: period.max + INTERRUPTION_MS };
    builder.work(publisher, period, (5, 40), weights).topics = vec![topic.name.clone()];
}

/// Adds a durable subscriber that reconnects in each round, to the same node or to another one.
fn add_moving_subscriber(builder: &mut SwarmBuilder<'_>, period: RandomRange) {
    let client = add_client(builder, period, "moving", true);
    let qos = builder.pick(&[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::AtLeastOnce, QoS::ExactlyOnce]);
    builder.subscribe(period.min - SETUP_MS, client, FILTER, qos);
    builder.spec(client).failover =
        builder.pick(&[FailoverPolicy::Stay, FailoverPolicy::Next, FailoverPolicy::Random]);
    if builder.rng.chance(1, 3) {
        // With a will message, the CONNACK of the next connection waits for the shard of the will topic.
        let (topic, qos) = (format!("will/{}", builder.spec(client).client_id), builder.reliable_qos());
        builder.spec(client).will = Some(WillSpec { topic, qos, retain: false, delay_s: 0, expiry_s: None });
    }
    for round_ms in rounds(period) {
        let at_ms = request_time(builder, round_ms);
        if builder.rng.chance(1, 2) {
            let away_ms = builder.pick(&[1, 5, 20]);
            builder.leave(at_ms - away_ms, client);
        } else {
            // The PINGRESP proves that the broker has read the client's earlier acknowledgements.
            builder.at(at_ms - 5, client, Action::Ping);
        }
        builder.connect(at_ms, client);
        if builder.rng.chance(1, 4) {
            let again_ms = at_ms + builder.rng.between(1, 40);
            builder.connect(again_ms, client);
        }
    }
}

/// Adds subscribers at different nodes, mostly with clean sessions, that subscribe and unsubscribe in turn.
fn add_changing_subscribers(builder: &mut SwarmBuilder<'_>, period: RandomRange) {
    for node in cluster::shuffled(&mut builder.rng, &builder.nodes).into_iter().take(3) {
        let is_durable = builder.rng.chance(1, 5);
        let client = add_client(builder, period, "changing", is_durable);
        builder.pin(client, node);
        let mut is_subscribed = false;
        for round_ms in rounds(period) {
            let (at_ms, qos) = (request_time(builder, round_ms), builder.any_qos());
            if is_subscribed {
                builder.at(at_ms, client, Action::Unsubscribe { filters: vec![FILTER.to_owned()] });
                is_subscribed = false;
            } else if builder.rng.chance(2, 3) {
                builder.subscribe(at_ms, client, FILTER, qos);
                is_subscribed = true;
            }
        }
    }
}

/// Adds a durable subscriber that misses more QoS 0 messages than a leader buffers, and then returns.
fn add_returning_subscriber(builder: &mut SwarmBuilder<'_>, period: RandomRange) {
    let client = add_client(builder, period, "returning", true);
    let publisher = add_client(builder, period, "burst", false);
    let topic = format!("$missed/{}", builder.rng.below(100));
    builder.subscribe(period.min - SETUP_MS, client, &topic, QoS::AtMostOnce);
    builder.leave(period.min, client);
    let round_ms = period.min + ROUND_MS * builder.rng.between(1, ROUNDS - 2);
    let publish = Action::Publish(PublishSpec::new(&topic, QoS::AtMostOnce));
    for _ in 0..270 {
        builder.at(round_ms - 100, publisher, publish.clone());
    }
    let at = Trigger::At(Instant::from_millis(request_time(builder, round_ms)));
    let step = builder.scenario.step(at, client, Action::Connect { clean_start: None, node: None });
    for delay_ms in [0, 250] {
        let when = Trigger::After { step, milestone: StepProgress::Done, delay_ms };
        builder.scenario.step(when, publisher, publish.clone());
    }
}

/// After the last round, cuts a gateway off from the leader of `topic`, or crashes that leader. Clients of the
/// gateway subscribe meanwhile, while messages for an earlier subscriber are queued.
fn interrupt(builder: &mut SwarmBuilder<'_>, period: RandomRange, topic: &TopicWithLeader) {
    let others: Vec<NodeId> = builder.nodes.iter().copied().filter(|node| *node != topic.leader).collect();
    let gateway = builder.pick(&others);
    let length_ms = 2 * INTERRUPTION_MS;
    let kind = match builder.rng.below(3) {
        0 => FaultKind::CrashLeader { shard: topic.shard, otherwise: topic.leader, power: false },
        _ => FaultKind::Flap { a: gateway, b: topic.leader, period_ms: length_ms },
    };
    builder.fault(period.max, length_ms, kind);
    let during = RandomRange { min: period.max, max: period.max + INTERRUPTION_MS };
    for at_ms in [period.max - ROUND_MS, builder.within(during), builder.within(during)] {
        let (client, qos) = (add_client(builder, period, "late", false), builder.any_qos());
        builder.pin(client, gateway);
        builder.subscribe(at_ms, client, FILTER, qos);
    }
}
