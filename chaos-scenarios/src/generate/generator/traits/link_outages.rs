//! A trait that cuts a gateway off from one shard leader, while all nodes and all other links stay up.
//!
//! A crash or an election makes the nodes rebuild their soft state, and an isolated gateway closes all its
//! clients. Both hide a faulty repair. After the outage of a single link, the leader keeps its term and the
//! gateway keeps the clients that do not depend on that leader. The trait runs after the other faults, so
//! that none of them repairs the damage.

use super::builder::SwarmBuilder;
use crate::generate::generator::cluster;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS, Subscription, Version};
use sim::scenario::{
    Action, FaultKind, OpWeights, PublishSpec, RandomRange, StepProgress, Trigger, WillSpec,
};

/// Ranges of outage durations that a gateway's lease survives, in milliseconds. They are split at the
/// timeouts for a confirmation (0.5 s), a takeover (1 s), a retransmission (2 s) and a silent link (3 s).
const SHORT_MS: [(u64, u64); 5] = [(10, 500), (500, 1_000), (1_000, 2_000), (2_000, 3_000), (3_000, 6_000)];

/// Outages in which the lease may end: at the gateway (8 s after its last renewal), and at the shard (10 s).
const LONG_MS: [(u64, u64); 3] = [(6_000, 8_000), (8_000, 10_000), (10_000, 14_000)];

/// The time in which the cluster recovers from a fault, in milliseconds.
const RECOVERY_MS: u64 = 4_000;

/// The time in which the clients connect and subscribe before an outage, in milliseconds.
const SETUP_MS: u64 = 800;

/// The approximate number of messages that the steady publisher sends in each outage.
const STEADY_MESSAGES: u64 = 10;

/// The outage of one link, with the nodes and topics that its clients use.
struct LinkOutage {
    /// The period in milliseconds.
    period: RandomRange,
    gateway: NodeId,
    /// The nodes that stay connected to both ends of the link.
    others: Vec<NodeId>,
    /// The first level of `topics`. The wildcards of other clients do not match it.
    prefix: String,
    /// The clients' topics. The first topic's shard has its preferred leader at the far end of the link.
    topics: Vec<String>,
}

/// Appends a short and a long outage, in any order. Each has its own link, topics and clients.
pub(super) fn single_link_outages(builder: &mut SwarmBuilder<'_>) {
    // The heartbeats of a larger cluster make the outages expensive to simulate.
    if !(3..=5).contains(&builder.nodes.len()) || builder.scenario.shards() > 8 {
        return;
    }
    let mut lengths = [builder.pick(&SHORT_MS), builder.pick(&LONG_MS)];
    if builder.rng.chance(1, 2) {
        lengths.reverse();
    }
    for (min_ms, max_ms) in lengths {
        let length_ms = builder.rng.between(min_ms, max_ms);
        let outage = cut_link(builder, length_ms);
        add_steady_publisher(builder, &outage);
        for _ in 0..3 {
            add_moving_client(builder, &outage);
        }
        for _ in 0..4 {
            add_subscriber(builder, &outage);
        }
        add_moving_publisher(builder, &outage);
        add_late_subscriber(builder, &outage);
    }
}

/// Cuts one or both directions of a link. A reset at the start tells both ends at once, and a reset at the
/// end discards the frames that they have sent meanwhile. Without a reset, these frames may arrive late.
fn cut_link(builder: &mut SwarmBuilder<'_>, length_ms: u64) -> LinkOutage {
    let faults_end_ms = builder.scenario.faults.iter().map(|fault| fault.until.as_millis()).max();
    let recovered_ms = faults_end_ms.unwrap_or(0).max(builder.base.max) + RECOVERY_MS;
    let from_ms = recovered_ms.max(builder.end_ms()) + SETUP_MS;
    let period = RandomRange { min: from_ms, max: from_ms + length_ms };
    let prefix = format!("$link{}", builder.scenario.clients.len());
    // The names have a random order, so that the first topic may have any position in a sorted set.
    let name = |position: u64| format!("{prefix}/{}", 10 * builder.rng.below(100) + position);
    let topics: Vec<String> = (0..4).map(name).collect();
    let leader = builder.scenario.leaders()[&builder.shard_of(&topics[0])];
    let mut others = cluster::shuffled(&mut builder.rng, &builder.nodes);
    others.retain(|node| *node != leader);
    let gateway = others.remove(0);
    let both = [(gateway, leader), (leader, gateway)];
    for &(from, to) in builder.pick(&[&both[..], &both[..], &both[..1], &both[1..]]) {
        builder.fault(from_ms, length_ms, FaultKind::PeerBlock { from, to });
    }
    if let Some(at_ms) = builder.pick(&[None, Some(period.min + 1), Some(period.max - 1)]) {
        builder.fault(at_ms, 0, FaultKind::PeerReset { a: gateway, b: leader });
    }
    builder.extend_to(period.max + RECOVERY_MS + SETUP_MS);
    LinkOutage { period, gateway, others, prefix, topics }
}

/// A random time for a client's request: just before the link fails, during the outage, or just after it.
fn request_time(builder: &mut SwarmBuilder<'_>, outage: &LinkOutage) -> u64 {
    match builder.rng.below(6) {
        0 => outage.period.min - builder.rng.below(5),
        1 => outage.period.max + builder.rng.below(300),
        _ => builder.within(outage.period),
    }
}

/// Adds a client that connects to `node` shortly before the outage.
fn add_client(builder: &mut SwarmBuilder<'_>, outage: &LinkOutage, role: &str, node: NodeId) -> ClientIndex {
    let is_durable = builder.rng.chance(1, 3);
    let client = builder.add_client(role, is_durable);
    builder.pin(client, node);
    builder.spec(client).connect_at = Some(Instant::from_millis(outage.period.min - SETUP_MS));
    client
}

/// Adds a publisher that the outage does not affect. After the recovery, it publishes on each topic.
fn add_steady_publisher(builder: &mut SwarmBuilder<'_>, outage: &LinkOutage) {
    let node = builder.pick(&outage.others);
    let client = add_client(builder, outage, "steady", node);
    let period = RandomRange { min: outage.period.min - 100, max: outage.period.max + 500 };
    let pause_ms = (1, 2 * (period.max - period.min) / STEADY_MESSAGES);
    let weights =
        OpWeights { publish_qos0: 1, publish_qos1: 2, publish_qos2: 1, retain: 1, ..OpWeights::default() };
    builder.work(client, period, pause_ms, weights).topics.clone_from(&outage.topics);
    for topic in &outage.topics {
        let qos = builder.reliable_qos();
        builder.publish(outage.period.max + RECOVERY_MS, client, PublishSpec::new(topic, qos));
    }
}

/// Adds a subscriber at the gateway whose filters belong to different shards. One filter may be shared, and
/// one may be added or removed during the outage.
fn add_subscriber(builder: &mut SwarmBuilder<'_>, outage: &LinkOutage) {
    let client = add_client(builder, outage, "resident", outage.gateway);
    let mut filters = outage.topics.clone();
    let first = builder.rng.below(filters.len() as u64);
    filters.rotate_left(usize::try_from(first).expect("an index fits in usize"));
    let spare = filters.pop().expect("an outage has topics");
    if builder.rng.chance(1, 4) {
        filters[1] = format!("$share/residents/{}", filters[1]);
        // Messages from the queues of different shards compete for a small window.
        let spec = builder.spec(client);
        (spec.version, spec.receive_max) = (Version::V5, Some(1));
        spec.conduct.ack_ms = RandomRange { min: 0, max: 100 };
    }
    let qos = builder.pick(&[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::AtLeastOnce, QoS::ExactlyOnce]);
    let subscriptions = filters.iter().map(|filter| Subscription::plain(filter.as_str(), qos)).collect();
    let subscribe = Action::Subscribe { filters: subscriptions, subscription_id: None };
    builder.at(outage.period.min - SETUP_MS, client, subscribe);
    let at_ms = request_time(builder, outage);
    match builder.rng.below(6) {
        0 => builder.subscribe(at_ms, client, &spare, qos),
        1 => {
            let filter = builder.pick(&filters);
            builder.at(at_ms, client, Action::Unsubscribe { filters: vec![filter] });
        }
        _ => {}
    }
}

/// Adds a client that takes its session over from the gateway or to it, or that leaves the gateway. The old
/// connection is silent, so only the broker can notice that it must end.
fn add_moving_client(builder: &mut SwarmBuilder<'_>, outage: &LinkOutage) {
    let (gateway, other) = (outage.gateway, builder.pick(&outage.others));
    let away = (gateway, Some(other));
    let (from, to) = builder.pick(&[away, away, away, (other, Some(gateway)), (gateway, None)]);
    let client = add_client(builder, outage, "migrant", from);
    if builder.rng.chance(1, 3) {
        let (topic, qos) = (builder.pick(&outage.topics), builder.any_qos());
        builder.subscribe(outage.period.min - SETUP_MS, client, &topic, qos);
    }
    if builder.rng.chance(1, 3) {
        let (topic, qos) = (format!("will/{}", builder.spec(client).client_id), builder.reliable_qos());
        builder.spec(client).will = Some(WillSpec { topic, qos, retain: false, delay_s: 0, expiry_s: None });
    }
    let at_ms = request_time(builder, outage);
    match to {
        Some(_) => builder.at(at_ms, client, Action::Connect { clean_start: None, node: to }),
        None => builder.leave(at_ms, client),
    }
}

/// Adds a publisher that sends a message to the cut-off gateway, and then publishes again at another node.
fn add_moving_publisher(builder: &mut SwarmBuilder<'_>, outage: &LinkOutage) {
    let client = add_client(builder, outage, "sender", outage.gateway);
    let mut spec = PublishSpec::new(&outage.topics[0], builder.any_qos());
    spec.retain = builder.rng.chance(1, 2);
    let at_ms = request_time(builder, outage);
    builder.publish(outage.period.min - SETUP_MS / 2, client, spec.clone());
    builder.publish(at_ms, client, spec.clone());
    let connect = Action::Connect { clean_start: None, node: Some(builder.pick(&outage.others)) };
    let moved_at = Instant::from_millis(at_ms + builder.pick(&[1, 20, 300]));
    let step = builder.scenario.step(Trigger::At(moved_at), client, connect);
    let when = Trigger::After { step, milestone: StepProgress::Done, delay_ms: 0 };
    builder.scenario.step(when, client, Action::Publish(spec));
}

/// Adds a client that connects to the gateway after the outage, and reads the retained messages.
fn add_late_subscriber(builder: &mut SwarmBuilder<'_>, outage: &LinkOutage) {
    let client = add_client(builder, outage, "latecomer", outage.gateway);
    let at_ms = outage.period.max + builder.pick(&[0, 500, RECOVERY_MS - SETUP_MS]);
    builder.spec(client).connect_at = Some(Instant::from_millis(at_ms));
    let qos = builder.reliable_qos();
    builder.subscribe(at_ms, client, &format!("{}/+", outage.prefix), qos);
}
