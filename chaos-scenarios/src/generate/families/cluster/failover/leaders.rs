//! The leader of a shard dies or is cut off, with entries that it could not commit.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use sim::history::{ClientIndex, QoS};
use sim::scenario::{FaultKind, OpWeights, Scenario};

pub(in crate::generate::families::cluster) const UNCOMMITTED: ScenarioFamily = ScenarioFamily::new(
    "leader-dies",
    "a dead leader's uncommitted entries are acknowledged, or its committed entries are lost",
    uncommitted,
);

pub(in crate::generate::families::cluster) const ISOLATED: ScenarioFamily =
    ScenarioFamily::new("owner-partitioned", "an isolated shard leader keeps acting as the leader", isolated)
        .reported_in("emqx PR#17424, emqx PR#17382, emqx PR#17269");

pub(in crate::generate::families::cluster) const KILLED: ScenarioFamily = ScenarioFamily::new(
    "leader-killed",
    "failover after a leader's crash takes longer than an election",
    killed,
);

/// Clients on every node, with traffic through all shards that a scenario may have.
fn traffic(builder: &mut ScenarioBuilder) -> Vec<ClientIndex> {
    let topics = ["t/a", "t/b", "t/c", "t/d", "t/e"];
    let weights = OpWeights { publish_qos1: 10, publish_qos2: 10, retain: 1, ..NOTHING };
    let mut clients = Vec::new();
    for node in builder.nodes.clone() {
        let publisher = builder.durable(&format!("publisher{node}"));
        builder.prefer_node(publisher, node);
        builder.work(publisher, (200, 8_000), (10, 100), weights, &topics);
        let subscriber = builder.durable(&format!("subscriber{node}"));
        builder.prefer_node(subscriber, node);
        builder.subscribe(50, subscriber, "t/#", QoS::ExactlyOnce);
        clients.extend([publisher, subscriber]);
    }
    clients
}

fn killed(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("leader-killed", seed);
    traffic(&mut builder);
    let shard = builder.any_shard();
    let (otherwise, power) = (builder.any_node(), builder.rng.chance(1, 2));
    let at_ms = builder.ms(2_000, 5_000);
    builder.fault(at_ms, at_ms + 5_000, FaultKind::CrashLeader { shard, otherwise, power });
    builder.ends(12_000)
}

fn uncommitted(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("leader-dies", seed);
    traffic(&mut builder);
    for _ in 0..builder.ms(1, 3) {
        let shard = builder.any_shard();
        let otherwise = builder.any_node();
        let (at_ms, alone_ms) = (builder.ms(1_000, 6_500), builder.ms(0, 300));
        // While the leader's frames are blocked, its proposals stay uncommitted.
        let isolated = FaultKind::IsolateLeader { shard, otherwise };
        builder.fault(at_ms, at_ms + alone_ms + 20, isolated);
        let back_ms = at_ms + alone_ms + builder.ms(50, 3_000);
        let power = builder.rng.chance(1, 2);
        builder.fault(at_ms + alone_ms, back_ms, FaultKind::CrashLeader { shard, otherwise, power });
    }
    builder.maybe_slow_disk();
    builder.ends(9_000)
}

fn isolated(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("owner-partitioned", seed);
    let clients = traffic(&mut builder);
    for _ in 0..builder.ms(1, 3) {
        let shard = builder.any_shard();
        let otherwise = builder.any_node();
        let at_ms = builder.ms(800, 5_000);
        let until_ms = at_ms + builder.ms(300, 6_000);
        builder.fault(at_ms, until_ms, FaultKind::IsolateLeader { shard, otherwise });
    }
    // Some clients give up on a node that does not answer, and continue elsewhere while it is cut
    // off.
    for client in clients {
        if builder.rng.chance(1, 3) {
            let (gone, node) = (builder.ms(1_500, 6_000), builder.any_node());
            builder.connect_to(gone, client, node);
        }
    }
    builder.ends(9_000)
}
