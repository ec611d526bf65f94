//! A node is unreachable for longer than its gateway lease. The shards drop the gateway without its
//! knowledge.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, RELIABLE, ScenarioBuilder};
use crate::generate::generator::cluster;
use broker_core::ids::NodeId;
use sim::history::{ClientIndex, QoS};
use sim::scenario::{FaultKind, OpWeights, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "lease-expiry",
    "a gateway keeps serving after its lease expired, its requests are applied twice, or its clients are never detached",
    outage,
);

pub(in crate::generate::families::cluster) const LONG_PAUSE: ScenarioFamily = ScenarioFamily::new(
    "long-pause",
    "a node resumes after a long pause with stale clients and stale leadership",
    sleep,
);

pub(in crate::generate::families::cluster) const WITHIN: ScenarioFamily = ScenarioFamily::new(
    "valid-lease-kept",
    "the shards drop a gateway whose lease is still valid, and the sessions of connected clients expire",
    within_the_lease,
)
.of_one_version();

const TOPICS: [&str; 3] = ["t/a", "t/b", "t/c"];

fn outage(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("lease-expiry", seed);
    let nodes = builder.nodes.clone();
    let order = builder.shuffled_nodes();
    let (from_ms, lasts_ms) = (builder.ms(800, 3_000), cluster::longer_than_a_lease_ms(&mut builder.rng));
    let end_ms = from_ms + lasts_ms + builder.ms(500, 6_000);
    let at_home = builder.rng.chance(2, 3);
    let affected = clients_of(&mut builder, order[0], end_ms);
    clients_of(&mut builder, order[1], end_ms);
    let kind = match at_home {
        // With these faults the clients stay until the node disconnects them.
        true => *builder.rng.pick(&[OutageCause::Isolated, OutageCause::Paused]),
        false => OutageCause::Any,
    };
    let kind = match kind {
        OutageCause::Isolated => FaultKind::Isolate { node: order[0] },
        OutageCause::Paused => FaultKind::Pause { node: order[0] },
        OutageCause::Any => cluster::outage(&mut builder.rng, &nodes),
    };
    builder.fault(from_ms, from_ms + lasts_ms, kind);
    leave_for_others(&mut builder, &affected, &order[1..], (from_ms, from_ms + lasts_ms));
    builder.maybe_slow_disk();
    builder.ends(end_ms)
}

/// Why the affected node is unreachable.
#[derive(Clone, Copy)]
enum OutageCause {
    Isolated,
    Paused,
    Any,
}

fn sleep(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("long-pause", seed);
    let (from_ms, lasts_ms) = (builder.ms(800, 3_000), cluster::longer_than_a_lease_ms(&mut builder.rng));
    let end_ms = from_ms + lasts_ms + builder.ms(500, 6_000);
    let order = builder.shuffled_nodes();
    let affected = clients_of(&mut builder, order[0], end_ms);
    // These clients have long timeouts, so they are still connected when the node resumes.
    for client in &affected {
        builder.spec(*client).conduct.patience_ms = 30_000;
        builder.spec(*client).keep_alive_s = 0;
    }
    clients_of(&mut builder, order[1], end_ms);
    builder.fault(from_ms, from_ms + lasts_ms, FaultKind::Pause { node: order[0] });
    leave_for_others(&mut builder, &affected, &order[1..], (from_ms, from_ms + lasts_ms));
    if builder.rng.chance(1, 3) {
        // A node that may have become a leader meanwhile crashes shortly before the paused node resumes.
        let at_ms = from_ms + lasts_ms - builder.ms(0, 1_500);
        builder.crash(order[1], at_ms);
    }
    builder.ends(end_ms)
}

/// Clients of every kind that connect to this node first: a publisher, one that publishes retained
/// messages, a durable subscriber and a clean one. Each may have a will.
fn clients_of(builder: &mut ScenarioBuilder, node: NodeId, end_ms: u64) -> Vec<ClientIndex> {
    let publisher =
        builder.durable_publisher(&format!("publisher{node}"), (200, end_ms), (20, 250), RELIABLE, &TOPICS);
    let retaining = builder.durable(&format!("retaining{node}"));
    let weights = OpWeights { retain: 3, clear: 1, publish_qos0: 1, ..NOTHING };
    builder.work(retaining, (200, end_ms), (50, 600), weights, &["r/a", "r/b"]);
    let durable = builder.durable(&format!("durable{node}"));
    let clean = builder.clean(&format!("clean{node}"));
    for (subscriber, filter) in [(durable, "t/#"), (clean, "#")] {
        builder.subscribe(50, subscriber, filter, QoS::ExactlyOnce);
    }
    let all = vec![publisher, retaining, durable, clean];
    for client in &all {
        builder.prefer_node(*client, node);
        builder.spec(*client).keep_alive_s = *builder.rng.pick(&[0, 0, 2, 10]);
        if builder.rng.chance(1, 3) {
            let delay_s = u32::try_from(builder.rng.below(4)).expect("below four");
            builder.will(*client, "t/will", QoS::AtLeastOnce, delay_s);
        }
    }
    all
}

/// Moves some of the clients to other nodes while their own node is unreachable.
fn leave_for_others(
    builder: &mut ScenarioBuilder,
    clients: &[ClientIndex],
    others: &[NodeId],
    (from_ms, until_ms): (u64, u64),
) {
    for client in clients {
        if builder.rng.chance(1, 3) {
            let (at_ms, node) = (builder.ms(from_ms, until_ms), *builder.rng.pick(others));
            builder.connect_to(at_ms, *client, node);
        }
    }
}

fn within_the_lease(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster(WITHIN.name, seed);
    let order = builder.shuffled_nodes();
    builder.fault(2_000, 12_000, FaultKind::Isolate { node: order[0] });
    // These clients only ping, and each PINGRESP proves that they are connected. They move to another node
    // one after the other.
    for number in 0..12 {
        let client = builder.durable_v5(&format!("sensor{number}"));
        builder.prefer_node(client, order[0]);
        builder.spec(client).session_expiry_s = 2;
        builder.spec(client).keep_alive_s = 1;
        let at_ms = 5_000 + number * 500 + builder.ms(0, 500);
        builder.connect_to(at_ms, client, order[1]);
    }
    builder.ends(13_000)
}
