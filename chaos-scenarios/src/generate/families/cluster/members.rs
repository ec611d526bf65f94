//! Membership changes under traffic.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use crate::generate::generator::cluster::members;
use broker_core::ids::NodeId;
use sim::history::QoS;
use sim::scenario::{Architecture, FaultKind, NodeSpec, Scenario};

pub(super) const JOIN: ScenarioFamily = ScenarioFamily::new(
    "node-joins",
    "a joining node's replicas take over before they have the acknowledged data, or their move disrupts clients",
    |seed| {
        make("node-joins", seed, |scenario, at_ms| {
            members::join(scenario, at_ms);
        })
    },
);

pub(super) const REPLACE: ScenarioFamily = ScenarioFamily::new(
    "lost-node-replaced",
    "the data of a permanently failed node is lost, or its replica count is never restored",
    |seed| {
        make("lost-node-replaced", seed, |scenario, at_ms| {
            let old = scenario.topology.nodes[seed as usize % scenario.topology.nodes.len()].node;
            members::replace(scenario, at_ms, old, true);
        })
    },
);

pub(super) const DRAIN: ScenarioFamily =
    ScenarioFamily::new("node-drained", "draining a node leaves sessions unreachable", |seed| {
        make("node-drained", seed, |scenario, at_ms| {
            let node = members::join(scenario, at_ms);
            scenario.fault(at_ms + 6_000, at_ms + 11_000, FaultKind::Drain { node });
        })
    })
    .reported_in("vernemq#1744");

pub(super) const CORRUPTED: ScenarioFamily = ScenarioFamily::new(
    "corrupt-disk-replaced",
    "a node keeps running on a corrupted disk, or makes the others lose data",
    |seed| {
        let (mut builder, at_ms) = served("corrupt-disk-replaced", seed);
        let (node, bits) = (builder.any_node(), u32::try_from(builder.ms(1, 40)).expect("a small number"));
        builder.fault(at_ms, at_ms + 100, FaultKind::BitRot { node, bits });
        members::replace(&mut builder.scenario, at_ms + builder.rng.between(500, 3_000), node, true);
        builder.ends(END_MS + 1_000)
    },
);

pub(super) const WIPED: ScenarioFamily = ScenarioFamily::new(
    "wiped-node-rejoins",
    "a wiped node rejoins under its old ID, votes twice in a term, and loses acknowledged data",
    |seed| {
        let (mut builder, at_ms) = served("wiped-node-rejoins", seed);
        let nodes = builder.shuffled_nodes();
        let (up_to_date, wiped, absent) = (nodes[0], nodes[1], nodes[2]);
        // While `absent` is cut off, `up_to_date` and `wiped` store what is acknowledged. Then `wiped`
        // loses its disk, and `up_to_date` is cut off.
        let back_ms = at_ms + builder.ms(500, 2_000);
        builder.fault(at_ms, back_ms, FaultKind::Isolate { node: absent });
        builder.fault(back_ms, back_ms + 50, FaultKind::Wipe { node: wiped });
        let replaced_ms = back_ms + builder.ms(3_000, 5_000);
        builder.fault(back_ms, replaced_ms, FaultKind::Isolate { node: up_to_date });
        members::replace(&mut builder.scenario, replaced_ms, wiped, true);
        builder.ends(END_MS + 1_000)
    },
);

pub(super) const REPLICA_COUNT: ScenarioFamily = ScenarioFamily::new(
    "replica-count-changes",
    "a group loses acknowledged messages or its quorum while replicas are added or removed",
    |seed| {
        let (mut builder, at_ms) = served("replica-count-changes", seed);
        // The second change often comes before the first one is complete.
        for at_ms in [at_ms, at_ms + builder.ms(200, 6_000)] {
            let replicas =
                u8::try_from(builder.rng.between(1, builder.nodes.len() as u64)).expect("nodes are few");
            builder.fault(at_ms, at_ms, FaultKind::SetReplicas { replicas });
            let (node, after_ms) = (builder.any_node(), builder.ms(0, 3_000));
            builder.crash(node, at_ms + after_ms);
        }
        if builder.rng.chance(1, 2) {
            let (from_ms, lasts_ms) = (at_ms + builder.ms(0, 4_000), builder.ms(500, 4_000));
            let kind = builder.any_partition();
            builder.fault(from_ms, from_ms + lasts_ms, kind);
        }
        builder.ends(END_MS + 1_000)
    },
);

pub(super) const TWO_OF_FIVE: ScenarioFamily = ScenarioFamily::new(
    "two-of-five-fail",
    "a five-node cluster stops serving when two nodes fail permanently or are then removed",
    |seed| {
        let mut builder = ScenarioBuilder::in_cluster("two-of-five-fail", seed);
        let template = builder.scenario.topology.nodes[0].clone();
        builder.nodes = (1..=5).map(NodeId).collect();
        builder.scenario.topology.nodes =
            builder.nodes.iter().map(|&node| NodeSpec { node, ..template.clone() }).collect();
        builder.scenario.architecture = Architecture::Ownership { shards: 2, replicas: 3 };
        add_clients(&mut builder);
        members::roam(&mut builder.scenario);
        builder.fault(500, 500, FaultKind::SetReplicas { replicas: 5 });
        // By then both shards and the meta group have grown from three replicas to five.
        let failed_ms = builder.ms(8_000, 9_000);
        let failed = builder.shuffled_nodes()[..2].to_vec();
        for &node in &failed {
            let at_ms = failed_ms + builder.ms(0, 500);
            builder.fault(at_ms, at_ms, FaultKind::PermanentFailure { node });
        }
        if builder.rng.chance(1, 2) {
            let lowered_ms = failed_ms + builder.ms(1_000, 3_000);
            builder.fault(lowered_ms, lowered_ms, FaultKind::SetReplicas { replicas: 3 });
            for node in failed {
                builder.fault(END_MS, END_MS, FaultKind::Leave { node });
            }
        }
        builder.ends(END_MS + 1_000)
    },
)
.of_one_version();

pub(super) const SETTINGS: ScenarioFamily = ScenarioFamily::new(
    "settings-change",
    "a member that was down, cut off or new misses a change of the settings, or applies it over a gap",
    |seed| {
        let mut builder = ScenarioBuilder::in_cluster("settings-change", seed);
        let client = builder.durable_subscriber("one", 50, "t/#", QoS::AtLeastOnce);
        builder.work(client, (200, END_MS), (200, 600), RELIABLE, &["t/a", "t/b"]);
        for _ in 0..builder.rng.between(10, 25) {
            let (node, at_ms, count) =
                (builder.any_node(), builder.ms(1_000, END_MS), *builder.rng.pick(&[1, 2, 7]));
            // A large settings change is not broadcast with the cluster directory, so members must fetch it.
            let (count, bytes) = if builder.rng.chance(1, 6) { (1, 9_000) } else { (count, 20) };
            builder.fault(at_ms, at_ms, FaultKind::ChangeSettings { node, count, bytes });
        }
        for _ in 0..builder.rng.between(1, 4) {
            let (node, from_ms, lasts_ms) =
                (builder.any_node(), builder.ms(2_000, 10_000), builder.ms(500, 4_000));
            let kind = match builder.rng.below(4) {
                0 => FaultKind::Kill { node },
                1 => FaultKind::PowerLoss { node },
                2 => FaultKind::Isolate { node },
                _ => builder.any_partition(),
            };
            builder.fault(from_ms, from_ms + lasts_ms, kind);
        }
        if builder.rng.chance(2, 3) {
            let at_ms = builder.ms(2_000, 8_000);
            members::join(&mut builder.scenario, at_ms);
        }
        builder.ends(END_MS + 1_000)
    },
);

/// When the clients stop working.
const END_MS: u64 = 14_000;

fn make(name: &str, seed: u64, change: impl FnOnce(&mut Scenario, u64)) -> Scenario {
    let (mut builder, at_ms) = served(name, seed);
    change(&mut builder.scenario, at_ms);
    // In every other run a node dies while replicas move.
    if seed.is_multiple_of(2) {
        let from_ms = at_ms + builder.ms(100, 3_000);
        let node = builder.any_node();
        let down_ms = builder.ms(200, 4_000);
        let power = builder.rng.chance(1, 2);
        let kind = if power { FaultKind::PowerLoss { node } } else { FaultKind::Kill { node } };
        builder.fault(from_ms, from_ms + down_ms, kind);
    }
    builder.ends(END_MS + 1_000)
}

/// A scenario with a workload, and the time at which the membership changes.
fn served(name: &str, seed: u64) -> (ScenarioBuilder, u64) {
    let mut builder = ScenarioBuilder::in_cluster(name, seed);
    let at_ms = builder.ms(1_000, 2_500);
    add_clients(&mut builder);
    (builder, at_ms)
}

/// Adds clients that publish and subscribe until [`END_MS`].
fn add_clients(builder: &mut ScenarioBuilder) {
    for name in ["one", "two", "three"] {
        builder.durable_publisher(name, (200, END_MS), (20, 150), RELIABLE, &["t/a", "t/b", "t/c", "t/d"]);
    }
    for name in ["four", "five"] {
        let subscriber = builder.durable_subscriber(name, 50, "t/#", QoS::ExactlyOnce);
        builder.will(subscriber, "t/will", QoS::AtLeastOnce, 0);
    }
    let passing = builder.clean("passing");
    builder.subscribe(50, passing, "t/#", QoS::AtLeastOnce);
}
