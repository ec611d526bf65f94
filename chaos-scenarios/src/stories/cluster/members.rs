//! The members of the cluster change under traffic.

use crate::generator::cluster::{self, members};
use crate::stories::Story;
use crate::stories::plot::{Plot, RELIABLE};
use broker_core::ids::NodeId;
use sim::history::Qos;
use sim::scenario::{Architecture, FaultKind, NodeSpec, Scenario};

pub(super) const JOIN: Story = Story::new(
    "node-joins",
    "a node that joins has its replicas before they have what was acknowledged, or takes them from under their clients",
    "ours",
    |seed| {
        make("node-joins", seed, |scenario, at_ms| {
            members::join(scenario, at_ms);
        })
    },
);

pub(super) const REPLACE: Story = Story::new(
    "lost-node-replaced",
    "a node is lost with its disk, and what it had is never on as many nodes as before, or on nobody's",
    "ours",
    |seed| {
        make("lost-node-replaced", seed, |scenario, at_ms| {
            let old = scenario.topology.nodes[seed as usize % scenario.topology.nodes.len()].node;
            members::replace(scenario, at_ms, old, true);
        })
    },
);

pub(super) const DRAIN: Story = Story::new(
    "node-drained",
    "a node that joins and is drained again leaves sessions behind that nobody finds",
    "vernemq#1744",
    |seed| {
        make("node-drained", seed, |scenario, at_ms| {
            let node = members::join(scenario, at_ms);
            scenario.fault(at_ms + 6_000, at_ms + 11_000, FaultKind::Drain { node });
        })
    },
);

pub(super) const ROTTEN: Story = Story::new(
    "rotten-disk-replaced",
    "a node goes on with a damaged disk, or takes from the others what they still have",
    "ours",
    |seed| {
        let (mut plot, at_ms) = served("rotten-disk-replaced", seed);
        let (node, bits) = (plot.any_node(), u32::try_from(plot.ms(1, 40)).expect("a small number"));
        plot.fault(at_ms, at_ms + 100, FaultKind::BitRot { node, bits });
        members::replace(&mut plot.scenario, at_ms + plot.rng.between(500, 3_000), node, true);
        plot.ends(END_MS + 1_000)
    },
);

pub(super) const WIPED: Story = Story::new(
    "wiped-disk-comes-back",
    "a node that has lost its disk comes back under its number, votes again where it has voted, and what it had acknowledged is forgotten",
    "ours",
    |seed| {
        let (mut plot, at_ms) = served("wiped-disk-comes-back", seed);
        let nodes = cluster::shuffled(&mut plot.rng, &plot.nodes.clone());
        let (knows, wiped, absent) = (nodes[0], nodes[1], nodes[2]);
        // While `absent` is cut off, `knows` and `wiped` store what is acknowledged. Then `wiped`
        // loses its disk, and `knows` is cut off.
        let back_ms = at_ms + plot.ms(500, 2_000);
        plot.fault(at_ms, back_ms, FaultKind::Isolate { node: absent });
        plot.fault(back_ms, back_ms + 50, FaultKind::Wipe { node: wiped });
        let replaced_ms = back_ms + plot.ms(3_000, 5_000);
        plot.fault(back_ms, replaced_ms, FaultKind::Isolate { node: knows });
        members::replace(&mut plot.scenario, replaced_ms, wiped, true);
        plot.ends(END_MS + 1_000)
    },
);

pub(super) const REPLICA_COUNT: Story = Story::new(
    "replica-count-changes",
    "a group loses acknowledged messages or its quorum while replicas are added or removed",
    "ours",
    |seed| {
        let (mut plot, at_ms) = served("replica-count-changes", seed);
        // The second change often comes before the first one is complete.
        for at_ms in [at_ms, at_ms + plot.ms(200, 6_000)] {
            let replicas = u8::try_from(plot.rng.between(1, plot.nodes.len() as u64)).expect("nodes are few");
            plot.fault(at_ms, at_ms, FaultKind::SetReplicas { replicas });
            let (node, after_ms) = (plot.any_node(), plot.ms(0, 3_000));
            plot.crash_of(node, at_ms + after_ms);
        }
        if plot.rng.chance(1, 2) {
            let (from_ms, lasts_ms) = (at_ms + plot.ms(0, 4_000), plot.ms(500, 4_000));
            let kind = cluster::split(&mut plot.rng, &plot.nodes.clone());
            plot.fault(from_ms, from_ms + lasts_ms, kind);
        }
        plot.ends(END_MS + 1_000)
    },
);

pub(super) const TWO_OF_FIVE: Story = Story::new(
    "two-of-five-fail",
    "five nodes stop serving when two fail for good, or when the operator then removes those two",
    "ours",
    |seed| {
        let mut plot = Plot::in_cluster("two-of-five-fail", seed);
        let like = plot.scenario.topology.nodes[0].clone();
        plot.nodes = (1..=5).map(NodeId).collect();
        plot.scenario.topology.nodes =
            plot.nodes.iter().map(|&node| NodeSpec { node, ..like.clone() }).collect();
        plot.scenario.architecture = Architecture::Ownership { shards: 2, replicas: 3 };
        add_clients(&mut plot);
        members::roam(&mut plot.scenario);
        plot.fault(500, 500, FaultKind::SetReplicas { replicas: 5 });
        // Six replicas are in place by then.
        let failed_ms = plot.ms(8_000, 9_000);
        let failed = cluster::shuffled(&mut plot.rng, &plot.nodes.clone())[..2].to_vec();
        for &node in &failed {
            let at_ms = failed_ms + plot.ms(0, 500);
            plot.fault(at_ms, at_ms, FaultKind::PermanentFailure { node });
        }
        if plot.rng.chance(1, 2) {
            let lowered_ms = failed_ms + plot.ms(1_000, 3_000);
            plot.fault(lowered_ms, lowered_ms, FaultKind::SetReplicas { replicas: 3 });
            for node in failed {
                plot.fault(END_MS, END_MS, FaultKind::Leave { node });
            }
        }
        plot.ends(END_MS + 1_000)
    },
)
.of_one_version();

/// When the clients stop working.
const END_MS: u64 = 14_000;

fn make(name: &str, seed: u64, change: impl FnOnce(&mut Scenario, u64)) -> Scenario {
    let (mut plot, at_ms) = served(name, seed);
    change(&mut plot.scenario, at_ms);
    // In every other run a node dies while replicas move.
    if seed.is_multiple_of(2) {
        let from_ms = at_ms + plot.ms(100, 3_000);
        let node = plot.any_node();
        let down_ms = plot.ms(200, 4_000);
        let power = plot.rng.chance(1, 2);
        let kind = if power { FaultKind::PowerLoss { node } } else { FaultKind::Kill { node } };
        plot.fault(from_ms, from_ms + down_ms, kind);
    }
    plot.ends(END_MS + 1_000)
}

/// A scenario with clients at work, and the time at which its members are to change.
fn served(name: &str, seed: u64) -> (Plot, u64) {
    let mut plot = Plot::in_cluster(name, seed);
    let at_ms = plot.ms(1_000, 2_500);
    add_clients(&mut plot);
    (plot, at_ms)
}

/// Adds clients that publish and subscribe until [`END_MS`].
fn add_clients(plot: &mut Plot) {
    for name in ["one", "two", "three"] {
        let publisher = plot.durable(name);
        plot.work(publisher, (200, END_MS), (20, 150), RELIABLE, &["t/a", "t/b", "t/c", "t/d"]);
    }
    for name in ["four", "five"] {
        let subscriber = plot.durable(name);
        plot.subscribe(50, subscriber, "t/#", Qos::ExactlyOnce);
        plot.will(subscriber, "t/will", Qos::AtLeastOnce, 0);
    }
    let passing = plot.clean("passing");
    plot.subscribe(50, passing, "t/#", Qos::AtLeastOnce);
}
