//! The nodes' wall clocks have different errors. They are corrected one after the other, and then all nodes
//! lose power.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::ScenarioBuilder;
use crate::generate::generator::cluster;
use sim::history::Qos;
use sim::scenario::{FaultKind, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "clocks-apart",
    "after a power loss the new leader uses its own wrong wall clock, and everything expires early",
    "ours",
    make,
);

const MONTH_MS: u64 = 30 * 86_400_000;

/// The session expiry interval and the will delay. Neither may elapse during the run.
const LASTS_S: u32 = 90;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("clocks-apart", seed);
    for index in 0..builder.nodes.len() {
        let months = builder.rng.below(3);
        builder.scenario.topology.nodes[index].wall_ms -= months * MONTH_MS;
        if months > 0 && builder.rng.chance(3, 4) {
            let (node, at_ms) = (builder.nodes[index], builder.ms(500, 4_000));
            let by_ms = i64::try_from(months * MONTH_MS).expect("two months at most");
            builder.fault(at_ms, at_ms, FaultKind::WallJump { node, by_ms });
        }
    }
    for name in ["one", "two", "three", "four"] {
        let client = builder.durable_v5(name);
        builder.spec(client).session_expiry_s = LASTS_S;
        builder.subscribe(50, client, "will/+", Qos::AtLeastOnce);
        let qos = builder.reliable();
        builder.will(client, &format!("will/{name}"), qos, LASTS_S);
        if builder.rng.chance(1, 2) {
            let (gone_ms, back_ms) = (builder.ms(500, 9_500), builder.ms(16_000, 18_000));
            builder.away(client, gone_ms, back_ms);
        }
    }
    let nodes = builder.nodes.clone();
    for (from_ms, until_ms, kind) in cluster::blackout(&mut builder.rng, &nodes, 10_500) {
        builder.fault(from_ms, until_ms, kind);
    }
    builder.ends(20_000)
}
