//! Messages that only the clients of one node hear: that node answers their publishers for the leader.

use crate::generator::cluster;
use crate::stories::Story;
use crate::stories::plot::{Plot, RELIABLE};
use broker_core::ids::{NodeId, ShardId};
use sim::scenario::{Architecture, FaultKind, Scenario};

pub(in crate::stories::cluster) const STORY: Story = Story::new(
    "answered-by-the-hearer",
    "the node that hears a message answers its publisher for a leader that has been replaced, without those who have subscribed since",
    "ours",
    make,
);

const TOPICS: [&str; 3] = ["h/a", "h/b", "h/c"];

fn make(seed: u64) -> Scenario {
    let mut plot = Plot::in_cluster("answered-by-the-hearer", seed);
    let shards = *plot.rng.pick(&[1, 2, 4]);
    plot.scenario.architecture = Architecture::Ownership { shards, replicas: 3 };
    let ear = plot.any_node();
    for number in 0..plot.ms(1, 3) {
        let subscriber = plot.clean(&format!("subscriber{number}"));
        plot.at_home(subscriber, ear);
        let (filter, qos) = (*plot.rng.pick(&["h/+", "h/#", "h/a"]), plot.reliable());
        plot.subscribe(50, subscriber, filter, qos);
    }
    for node in plot.nodes.clone() {
        let name = format!("publisher{node}");
        let publisher = if plot.rng.chance(1, 2) { plot.clean(&name) } else { plot.durable(&name) };
        plot.at_home(publisher, node);
        plot.work(publisher, (200, 8_000), (2, 60), RELIABLE, &TOPICS);
    }
    for number in 0..plot.ms(1, 3) {
        let (shard, otherwise, other) = (ShardId(0), plot.any_node(), plot.any_node());
        let at_ms = plot.ms(1_000, 6_000);
        let until_ms = at_ms + *plot.rng.pick(&[50, 300, 1_500, 4_000]);
        let kind = match plot.rng.below(6) {
            0 => FaultKind::IsolateLeader { shard, otherwise },
            1 => FaultKind::CrashLeader { shard, otherwise, power: plot.rng.chance(1, 2) },
            2 => FaultKind::Pause { node: ear },
            3 if other != ear => FaultKind::PeerReset { a: ear, b: other },
            _ => cluster::split(&mut plot.rng, &plot.nodes),
        };
        plot.fault(at_ms, until_ms, kind);
        // Somebody who subscribes at the next leader is owed what the former one still takes.
        let late = plot.clean(&format!("late{number}"));
        plot.at_home(late, other);
        let (subscribes_ms, qos) = (at_ms + plot.ms(50, 3_000), plot.reliable());
        let filter = *plot.rng.pick(&TOPICS);
        plot.subscribe(subscribes_ms, late, filter, qos);
    }
    if plot.rng.chance(1, 2) {
        replace_the_leader(&mut plot, ear);
    }
    plot.ends(9_000)
}

/// Perhaps a leader stands still until it has a successor, which the publishers of one node hear nothing of.
/// What they have sent to the former leader is still there when that goes on.
fn replace_the_leader(plot: &mut Plot, ear: NodeId) {
    let (leader, home) = (plot.any_node(), plot.any_node());
    let at_ms = plot.ms(1_000, 5_000);
    let lasts_ms = plot.ms(1_000, 2_900);
    plot.fault(at_ms, at_ms + lasts_ms, FaultKind::Pause { node: leader });
    for from in plot.nodes.clone().into_iter().filter(|from| ![ear, leader, home].contains(from)) {
        plot.fault(at_ms, at_ms + lasts_ms + 500, FaultKind::PeerBlock { from, to: home });
    }
}
