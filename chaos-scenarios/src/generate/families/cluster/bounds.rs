//! Workloads that exceed the broker's batch and buffer limits, so that work is split and must be reassembled.
//!
//! Small scenarios never reach these limits, however many seeds run. Configurable limits are set low here.
//! For fixed limits, a small input is made to cause a lot of work.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, RELIABLE, ScenarioBuilder};
use broker_core::TopicName;
use broker_core::ids::{NodeId, ShardId};
use broker_core::limits::GroupLimits;
use broker_core::membership::ShardMap;
use sim::history::{ClientIndex, QoS, Subscription};
use sim::scenario::{Action, FailoverPolicy, FaultKind, OpWeights, PublishSpec, RandomRange, Scenario};

pub(super) const SPAN: ScenarioFamily = ScenarioFamily::new(
    "push-window-overflow",
    "delivery stalls after one push window until the next publish, or reuses packet identifiers that are in flight",
    span,
);

pub(super) const BEHIND: ScenarioFamily = ScenarioFamily::new(
    "snapshot-catch-up",
    "a lagging replica installs a partial or mixed snapshot, and loses acknowledged data when it leads",
    behind,
);

pub(super) const LARGE: ScenarioFamily = ScenarioFamily::new(
    "large-messages",
    "a message larger than one frame, record or buffer is truncated or reordered",
    large,
);

pub(super) const FLOOD: ScenarioFamily = ScenarioFamily::new(
    "leaderless-flood",
    "publishes pile up without bound while a shard has no leader, or the gateway never resumes reading",
    flood,
);

pub(super) const MINUTE: ScenarioFamily = ScenarioFamily::new(
    "state-expiry",
    "state that a shard discards after a minute reappears, or was still needed",
    minute,
);

pub(super) const CROWD: ScenarioFamily = ScenarioFamily::new(
    "mass-reconnect",
    "when many clients leave a node at once, some are never disconnected or get messages out of order",
    crowd,
);

/// Each of these filters matches every retained message under `s/t/` once.
const FILTERS: [&str; 15] = [
    "#", "+/#", "s/#", "+/+/#", "+/t/#", "s/+/#", "s/t/#", "+/+/+", "+/+/+/#", "+/t/+", "+/t/+/#", "s/+/+",
    "s/+/+/#", "s/t/+", "s/t/+/#",
];

/// A gateway may send only a *span* of messages beyond a queue's committed progress: 1,024 for the queue of
/// its clean sessions, and at most 528 for a durable session. Each filter of a SUBSCRIBE receives all
/// retained messages, so a few filters and messages are enough to exceed a span.
fn span(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("push-window-overflow", seed);
    // With 64 shards each shard has so few packet identifiers that they wrap around.
    let shards = builder.draw_shards(&[1, 1, 1, 2, 64]);
    let count = builder.rng.between(80, 110);
    let (shard, topics) = of_one_shard(shards, usize::try_from(count).expect("a small number"));
    let writer = builder.durable("writer");
    for topic in &topics {
        let (at_ms, qos) = (builder.ms(50, 2_500), builder.reliable());
        builder.publish_spec(at_ms, writer, PublishSpec::new(topic, qos).retained());
    }
    let (home, at_ms) = (builder.any_node(), builder.ms(3_500, 4_500));
    for number in 0..builder.ms(1, 2) {
        let reader = match builder.rng.chance(1, 3) {
            true => builder.durable(&format!("reader{number}")),
            false => builder.clean(&format!("reader{number}")),
        };
        builder.prefer_node(reader, home);
        builder.spec(reader).receive_max = *builder.rng.pick(&[None, None, Some(20)]);
        let (filters, qos) = (builder.ms(11, 15), builder.reliable());
        let filters = FILTERS.iter().take(usize::try_from(filters).expect("a small number"));
        let filters = filters.map(|filter| Subscription::plain(*filter, qos)).collect();
        builder.at(at_ms, reader, Action::Subscribe { filters, subscription_id: None });
    }
    inject_fault(&mut builder, shard, home, at_ms);
    if builder.rng.chance(1, 2) {
        let later_ms = builder.ms(at_ms + 100, 7_000);
        builder.publish(later_ms, writer, &topics[0], QoS::AtLeastOnce);
    }
    // A later publish would advance a stalled queue of clean sessions by one send window (span), and so hide
    // the stall. These subscribers need several windows.
    for number in 0..*builder.rng.pick(&[0, 4, 4]) {
        let reader = builder.clean(&format!("more{number}"));
        builder.prefer_node(reader, home);
        let filters = FILTERS.iter().map(|filter| Subscription::plain(*filter, QoS::AtLeastOnce)).collect();
        builder.at(at_ms, reader, Action::Subscribe { filters, subscription_id: None });
    }
    builder.ends(7_500)
}

/// Topics under `s/t/` that all belong to one shard, and that shard.
pub(super) fn of_one_shard(shards: u16, count: usize) -> (ShardId, Vec<String>) {
    let placement = ShardMap::new(shards);
    let shard_of = |topic: &String| {
        placement.topic_shard(&TopicName::parse(topic.as_str().into()).expect("the topic has no wildcard"))
    };
    let mut topics = (0..).map(|number| format!("s/t/{number}"));
    let first = topics.next().expect("the iterator is infinite");
    let shard = shard_of(&first);
    let others = topics.filter(|topic| shard_of(topic) == shard);
    (shard, std::iter::once(first).chain(others).take(count).collect())
}

/// May inject a fault at about `at_ms`: on the shard's leader, the clients' node, or one of that node's
/// links.
pub(super) fn inject_fault(builder: &mut ScenarioBuilder, shard: ShardId, home: NodeId, at_ms: u64) {
    let from_ms = at_ms + builder.ms(0, 60);
    let until_ms = from_ms + builder.ms(50, 2_000);
    let other = builder.any_node();
    let kind = match builder.rng.below(5) {
        0 => FaultKind::CrashLeader { shard, otherwise: home, power: false },
        1 => FaultKind::Kill { node: home },
        2 if other != home => FaultKind::PeerReset { a: home, b: other },
        3 => FaultKind::Isolate { node: home },
        _ => return,
    };
    builder.fault(from_ms, until_ms, kind);
}

/// Takes each node down in turn, long enough to need a snapshot. The next outage then makes the quorum depend
/// on the node that has just caught up.
fn behind(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("snapshot-catch-up", seed);
    let append_bytes_max = *builder.rng.pick(&[0, 200, 1_000, 1 << 20]);
    let limits = GroupLimits {
        kept_entries_max: *builder.rng.pick(&[0, 1, 5, 30]),
        kept_bytes_max: *builder.rng.pick(&[1_000, 10_000, 1 << 20]),
        piece_bytes_max: *builder.rng.pick(&[100, 300, 1_000, 5_000]),
        append_bytes_max,
        uncommitted_bytes_max: append_bytes_max.max(*builder.rng.pick(&[2_000, 20_000, 64 << 20])),
    };
    for node in &mut builder.scenario.topology.nodes {
        node.groups = limits;
    }
    for name in ["one", "two"] {
        let weights = OpWeights { retain: 1, ..RELIABLE };
        builder.durable_publisher(name, (200, 11_000), (5, 80), weights, &["t/a", "t/b", "t/c", "t/d"]);
    }
    let (awake, sleeper) = (builder.durable("awake"), builder.durable("sleeper"));
    for subscriber in [awake, sleeper] {
        builder.subscribe(50, subscriber, "t/#", QoS::ExactlyOnce);
    }
    builder.away(sleeper, 700, 11_500);
    let mut at_ms = builder.ms(800, 1_500);
    for node in builder.shuffled_nodes().into_iter().cycle() {
        let until_ms = at_ms + builder.ms(300, 2_500);
        if until_ms > 11_000 {
            break;
        }
        let kind = match builder.rng.below(3) {
            0 => FaultKind::Kill { node },
            1 => FaultKind::PowerLoss { node },
            _ => FaultKind::Isolate { node },
        };
        builder.fault(at_ms, until_ms, kind);
        disturb_catch_up(&mut builder, node, until_ms);
        // Sometimes the next node goes down while this one is still catching up.
        at_ms = until_ms + builder.ms(20, 1_500);
    }
    builder.ends(12_000)
}

/// May interrupt a node's snapshot transfer with a link reset or another crash.
fn disturb_catch_up(builder: &mut ScenarioBuilder, node: NodeId, back_ms: u64) {
    let (other, from_ms) = (builder.any_node(), back_ms + builder.ms(5, 400));
    match builder.rng.below(4) {
        0 if other != node => builder.fault(from_ms, from_ms + 1, FaultKind::PeerReset { a: node, b: other }),
        1 => builder.crash(node, from_ms),
        _ => {}
    }
}

/// Exceeds the size of a leader's push to a gateway: 256 KiB, unless a single message is larger.
fn large(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("large-messages", seed);
    builder.draw_shards(&[1, 2]);
    for number in 0..2 {
        let sleeper = match builder.rng.chance(1, 2) {
            true => builder.durable_v5(&format!("sleeper{number}")),
            false => builder.durable(&format!("sleeper{number}")),
        };
        let qos = builder.reliable();
        builder.subscribe(50, sleeper, "l/#", qos);
        let back_ms = builder.ms(3_500, 5_000);
        builder.away(sleeper, 500, back_ms);
    }
    let publisher = builder.durable("publisher");
    // The isolated node misses several Raft appends, which fill several WAL records when it catches up.
    let (missing, gone_ms) = (builder.any_node(), builder.ms(600, 2_000));
    let back_ms = gone_ms + builder.ms(500, 2_500);
    builder.fault(gone_ms, back_ms, FaultKind::Isolate { node: missing });
    for _ in 0..builder.ms(12, 25) {
        let (at_ms, qos) = (builder.ms(700, 5_000), builder.reliable());
        let bytes = match builder.rng.below(8) {
            0 | 1 => builder.rng.between(260_000, 600_000),
            2 | 3 => builder.rng.between(0, 5_000),
            _ => builder.rng.between(20_000, 70_000),
        };
        let topic = *builder.rng.pick(&["l/a", "l/b"]);
        let payload_bytes = Some(u32::try_from(bytes).expect("less than a megabyte"));
        let spec =
            PublishSpec { payload_bytes, retain: builder.rng.chance(1, 4), ..PublishSpec::new(topic, qos) };
        builder.publish_spec(at_ms, publisher, spec);
    }
    let late = builder.clean("late");
    builder.first_connect(4_500, late);
    builder.subscribe(4_500, late, "#", QoS::AtLeastOnce);
    let (home, at_ms) = (builder.any_node(), builder.ms(3_500, 5_000));
    inject_fault(&mut builder, ShardId(0), home, at_ms);
    builder.ends(6_500)
}

/// Exceeds the read-ahead limit: a node stops reading from a client when 4,096 of its packets wait for the
/// log. QoS 0 messages wait for the log too if they follow a retained publish.
fn flood(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("leaderless-flood", seed);
    let shards = builder.draw_shards(&[1, 2]);
    let (shard, topics) = of_one_shard(shards, 2);
    let subscriber = builder.durable("subscriber");
    let qos = builder.any_qos();
    builder.subscribe(50, subscriber, "s/#", qos);
    let publisher = builder.clean("publisher");
    builder.spec(publisher).keep_alive_s = *builder.rng.pick(&[0, 1]);
    let (home, from_ms) = (builder.any_node(), builder.ms(1_000, 2_000));
    builder.prefer_node(publisher, home);
    let until_ms = from_ms + builder.ms(600, 3_000);
    let kind = match builder.rng.chance(1, 2) {
        true => FaultKind::CrashLeader { shard, otherwise: home, power: false },
        false => FaultKind::IsolateLeader { shard, otherwise: home },
    };
    builder.fault(from_ms, until_ms, kind);
    let begins_ms = from_ms + builder.ms(5, 50);
    builder.publish_spec(begins_ms, publisher, PublishSpec::new(&topics[0], QoS::AtMostOnce).retained());
    let span = (begins_ms + 5, begins_ms + builder.ms(450, 700));
    let weights = OpWeights { publish_qos0: 1, ..NOTHING };
    builder.work(publisher, span, (0, 0), weights, &[&topics[0]]);
    for _ in 0..5 {
        let at_ms = builder.ms(span.1, 6_000);
        builder.publish(at_ms, publisher, &topics[1], QoS::AtLeastOnce);
    }
    builder.ends(6_500)
}

/// Runs for over a minute, after which a shard forgets its publishers and the ended sessions of other shards.
fn minute(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("state-expiry", seed);
    let topics = ["t/a", "t/b", "t/c", "t/d"];
    let again_ms = 62_000 + builder.ms(0, 6_000);
    for name in ["one", "two", "three"] {
        let client = builder.durable_v5(name);
        builder.spec(client).session_expiry_s = *builder.rng.pick(&[2, 30, 3_600]);
        builder.spec(client).failover = *builder.rng.pick(&[FailoverPolicy::Stay, FailoverPolicy::Next]);
        for topic in topics {
            let (at_ms, qos) = (builder.ms(300, 3_000), builder.any_qos());
            builder.publish(at_ms, client, topic, qos);
        }
        builder.subscribe(50, client, "t/#", QoS::ExactlyOnce);
        if builder.rng.chance(2, 3) {
            let gone_ms = builder.ms(1_000, 3_500);
            let back_ms = *builder.rng.pick(&[gone_ms + 500, again_ms - 1_000, again_ms + 500]);
            builder.away(client, gone_ms, back_ms);
        }
        let weights = OpWeights { publish_qos0: 1, retain: 1, takeover: 1, drop: 1, ..RELIABLE };
        builder.work(client, (again_ms, again_ms + 4_000), (10, 200), weights, &topics);
    }
    let shard = builder.any_shard();
    for (low, high) in [(500, 3_500), (again_ms - 1_000, again_ms + 3_000)] {
        let (otherwise, at_ms) = (builder.any_node(), builder.ms(low, high));
        let until_ms = at_ms + builder.ms(50, 3_000);
        if builder.rng.chance(1, 2) {
            builder.fault(at_ms, until_ms, FaultKind::CrashLeader { shard, otherwise, power: true });
        }
    }
    builder.ends(again_ms + 5_000)
}

/// Exceeds three limits: a node disconnects 64 clients per tick, and a shard buffers 256 QoS 0 messages for a
/// session that is being attached, and 16,384 for all such sessions together.
fn crowd(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("mass-reconnect", seed);
    builder.draw_shards(&[1, 2]);
    let home = builder.any_node();
    let crowd: Vec<ClientIndex> =
        (0..builder.ms(66, 80)).map(|number| builder.durable(&format!("c{number}"))).collect();
    let moves_ms = builder.ms(3_000, 3_300);
    let most_are_away = builder.rng.chance(1, 2);
    for client in crowd {
        builder.prefer_node(client, home);
        builder.spec(client).failover = FailoverPolicy::Next;
        builder.subscribe(50, client, "q/#", QoS::AtMostOnce);
        if most_are_away && builder.rng.chance(7, 8) {
            // These clients stay offline for longer than their messages are buffered.
            let back_ms = moves_ms + builder.ms(2_000, 3_000);
            builder.away(client, moves_ms - 100, back_ms);
        }
    }
    let publisher = builder.clean("publisher");
    builder.work(
        publisher,
        (moves_ms, moves_ms + 500),
        (1, 1),
        OpWeights { publish_qos0: 1, ..NOTHING },
        &["q/a"],
    );
    builder.fault(moves_ms, 7_000, FaultKind::Drain { node: home });
    builder.scenario.topology.latency_us = RandomRange { min: 100, max: 300 };
    builder.ends(7_500)
}
