//! Faults after which a cluster must recover without an operator. The engine `process` runs these
//! scenarios more often than the others.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

pub(crate) static ALL: [ScenarioFamily; 2] = [PACKET_LOSS, RESTARTS_IN_A_ROW];

const PACKET_LOSS: ScenarioFamily = ScenarioFamily::new(
    "packet-loss",
    "packet loss interrupts peer handshakes, and the links never recover",
    packet_loss,
);

const RESTARTS_IN_A_ROW: ScenarioFamily = ScenarioFamily::new(
    "restarts-in-a-row",
    "members restart in quick succession, and a link or a shard stays down afterwards",
    restarts_in_a_row,
);

fn packet_loss(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("packet-loss", seed);
    let nodes = builder.nodes.clone();
    let mut at_ms = 500;
    for _ in 0..2 {
        // Take the node's links down first, so that their handshakes run under the loss.
        let node = builder.any_node();
        let (kind, down_ms) = match builder.rng.chance(1, 2) {
            true => (FaultKind::Isolate { node }, 3_500),
            false => (FaultKind::Kill { node }, 500),
        };
        builder.fault(at_ms, at_ms + down_ms, kind);
        at_ms += down_ms;
        let (percent, lasts_ms) = (*builder.rng.pick(&[10, 25, 40, 40, 60]), builder.ms(3_000, 7_000));
        for &peer in nodes.iter().filter(|peer| **peer != node) {
            for (from, to) in [(node, peer), (peer, node)] {
                builder.fault(at_ms, at_ms + lasts_ms, FaultKind::PacketLoss { from, to, percent });
            }
        }
        at_ms += lasts_ms;
    }
    with_traffic(builder, at_ms + 1_000)
}

fn restarts_in_a_row(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("restarts-in-a-row", seed);
    let mut at_ms = 500;
    for _ in 0..builder.ms(10, 20) {
        let (node, down_ms) = (builder.any_node(), builder.ms(10, 500));
        let kind = if builder.rng.chance(2, 3) { FaultKind::Kill { node } } else { FaultKind::Stop { node } };
        builder.fault(at_ms, at_ms + down_ms, kind);
        // Depending on the pause, the next restart interrupts peer handshakes, elections or normal service.
        let pause_ms = *builder.rng.pick(&[50, 300, 1_500]);
        at_ms += down_ms + builder.ms(10, pause_ms);
    }
    with_traffic(builder, at_ms + 1_000)
}

/// Adds publishers and subscribers that work until `end_ms`, and finishes the scenario.
fn with_traffic(mut builder: ScenarioBuilder, end_ms: u64) -> Scenario {
    for name in ["one", "two"] {
        builder.durable_publisher(name, (200, end_ms), (30, 150), RELIABLE, &["t/a", "t/b", "t/c", "t/d"]);
    }
    for name in ["three", "four"] {
        builder.durable_subscriber(name, 50, "t/#", QoS::ExactlyOnce);
    }
    builder.ends(end_ms)
}
