//! Sessions are taken over between nodes while messages are in flight in both directions.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, SETTLED_MS, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{CleanStart, FailoverPolicy, FaultKind, OpWeights, RandomRange, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "takeover-between-nodes",
    "during a takeover a session has two owners or none, and in-flight messages are lost or duplicated",
    make,
)
.reported_in("rmqtt PR#477, vernemq#1744, emqx#18565");

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("takeover-between-nodes", seed);
    let publishing = OpWeights { publish_qos1: 20, publish_qos2: 20, takeover: 1, drop: 1, ..NOTHING };
    let publisher =
        builder.durable_publisher("publisher", (200, 6_000), (5, 50), publishing, &["t/a", "t/b", "t/c"]);
    builder.spec(publisher).failover = FailoverPolicy::Next;
    let subscriber = builder.durable_subscriber("subscriber", 20, "t/#", QoS::ExactlyOnce);
    builder.spec(subscriber).conduct.ack_ms.max = builder.ms(0, 100);
    builder.spec(subscriber).failover = FailoverPolicy::Next;
    builder.work(subscriber, (300, 6_000), (100, 900), OpWeights { takeover: 1, ..NOTHING }, &[]);
    if builder.rng.chance(1, 2) {
        // A second client with the same client identifier.
        let other = builder.durable("subscriber");
        builder.scenario.clients[other.index()].version =
            builder.scenario.clients[subscriber.index()].version;
        builder.spec(other).connect_at = None;
        for _ in 0..3 {
            let (first, second) = (builder.ms(400, 5_500), builder.ms(400, 5_500));
            let (here, there) = (builder.any_node(), builder.any_node());
            builder.connect_to(first, other, here);
            builder.connect_to(second, subscriber, there);
        }
    }
    let (from, to) = (builder.any_node(), builder.any_node());
    if builder.rng.chance(1, 2) && from != to {
        let extra_ms = builder.ms(10, 400);
        builder.fault(300, 5_000, FaultKind::PeerLatency { from, to, extra_ms });
    }
    if builder.rng.chance(1, 3) {
        let at_ms = builder.ms(500, 5_000);
        builder.crash(from, at_ms);
    }
    builder.ends(7_000)
}

pub(in crate::generate::families::cluster) const IN_A_ROW: ScenarioFamily = ScenarioFamily::new(
    "takeovers-in-a-row",
    "a delayed answer attaches a session to a stale connection, or the session expires while its client is connecting",
    in_a_row,
);

/// When the first burst of takeovers begins. By then every client is connected.
const BEGIN_MS: u64 = 2_000;
/// The time between two bursts.
const BURST_INTERVAL_MS: u64 = 2_500;
const BURSTS: u64 = 4;

fn in_a_row(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("takeovers-in-a-row", seed);
    builder.scenario.topology.peers.latency_us =
        RandomRange { min: 50, max: builder.rng.between(300, 8_000) };
    builder.durable_subscriber("listener", 20, "will/#", QoS::ExactlyOnce);
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let client = builder.durable_v5(name);
        builder.spec(client).session_expiry_s = *builder.rng.pick(&[1, 2, 3_600]);
        if builder.rng.chance(3, 4) {
            let (qos, delay_s) = (builder.reliable(), *builder.rng.pick(&[0, 0, 0, 1]));
            builder.will(client, &format!("will/{name}"), qos, delay_s);
        }
        for row in 0..BURSTS {
            let mut at_ms = BEGIN_MS + row * BURST_INTERVAL_MS + builder.ms(0, 400);
            let mut last = None;
            for _ in 0..builder.ms(1, 4) {
                let node = builder.any_node();
                builder.connect_to(at_ms, client, node);
                last = Some((node, at_ms));
                at_ms += *builder.rng.pick(&[1, 5, 20, 100]) * builder.ms(1, 3);
            }
            // Isolates the node of the last CONNECT, while the client may still wait there for its CONNACK.
            if let Some((node, at_ms)) = last.filter(|_| builder.rng.chance(1, 4)) {
                let (from_ms, lasts_ms) = (at_ms + builder.ms(2, 40), builder.ms(1_000, 2_300));
                builder.fault(from_ms, from_ms + lasts_ms, FaultKind::Isolate { node });
            }
        }
    }
    // Some links are slow and others are not. So an answer may arrive after the answer to a later
    // request.
    for _ in 0..builder.ms(1, 3) {
        let (from, to) = (builder.any_node(), builder.any_node());
        let extra_ms = *builder.rng.pick(&[20, 100, 400]) * builder.ms(1, 2);
        if from != to {
            builder.fault(
                BEGIN_MS,
                BEGIN_MS + BURSTS * BURST_INTERVAL_MS,
                FaultKind::PeerLatency { from, to, extra_ms },
            );
        }
    }
    builder.ends(BEGIN_MS + BURSTS * BURST_INTERVAL_MS + 2_000)
}

pub(in crate::generate::families::cluster) const BEHIND_A_WILL: ScenarioFamily = ScenarioFamily::new(
    "takeover-behind-a-will",
    "a CONNECT that waits for a will is overtaken by a later CONNECT, and both connections stay open",
    behind_a_will,
)
.of_one_version();

fn behind_a_will(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(BEHIND_A_WILL.name, seed, &[4, 8]);
    let order = builder.shuffled_nodes();
    let (slow, here, there) = (order[0], order[1], order[2]);
    for to in [here, there] {
        let extra_ms = builder.ms(200, 500);
        builder.fault(SETTLED_MS, SETTLED_MS + 3_000, FaultKind::PeerLatency { from: slow, to, extra_ms });
    }
    builder.durable_subscriber("listener", 20, "will/#", QoS::ExactlyOnce);
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let client = builder.durable_v5(name);
        builder.prefer_node(client, here);
        // A clean start ends the session, which makes its delayed will message due at once.
        builder.spec(client).clean_start = CleanStart::Always;
        builder.spec(client).keep_alive_s = 0;
        let qos = builder.reliable();
        builder.will(client, &format!("will/{name}"), qos, 5);
        // A simulated client ignores its connection once another client has sent a later CONNECT with its
        // identifier. So the rival sends first, and a slow link lets its CONNECT arrive second.
        let rival = builder.durable_v5(name);
        builder.spec(rival).connect_at = None;
        let (at_ms, extra_ms) = (SETTLED_MS + builder.ms(1_000, 1_500), builder.ms(20, 200));
        builder.fault(SETTLED_MS, SETTLED_MS + 3_000, FaultKind::Latency { client: rival, extra_ms });
        builder.connect_to(at_ms, rival, here);
        builder.connect_to(at_ms + 1, client, there);
        // The client leaves its former connection open, for the broker to close.
        builder.connect_to(SETTLED_MS + 4_000, client, here);
    }
    builder.ends(SETTLED_MS + 5_000)
}
