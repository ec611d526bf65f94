//! The nodes' wall clocks have different errors. Then all nodes lose power, and some may boot with another
//! error.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::ScenarioBuilder;
use crate::generate::generator::cluster;
use sim::history::QoS;
use sim::scenario::{FaultKind, PublishSpec, Scenario};

pub(in crate::generate::families::cluster) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "clock-skew-failover",
    "after a power loss the new leader uses its own wrong wall clock, and everything expires early",
    make,
);

const MONTH_MS: u64 = 30 * 86_400_000;

/// The session expiry interval and the will delay. Neither may elapse during the run.
const LASTS_S: u32 = 90;

/// The clock faults around the power cut.
#[derive(Clone, Copy, PartialEq)]
enum ClockFaults {
    /// The clocks are corrected one after the other before the cut.
    CorrectedBefore,
    /// One node boots with a wrong clock, which may be corrected later.
    OneWrongAtBoot,
    /// All clocks are stepped forward after the cut, as if they had stood still during it.
    CorrectedAfter,
    /// The same, but the power fails a second time before the step.
    CorrectedAfterSecondCut,
}

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::in_cluster("clock-skew-failover", seed);
    let clocks = *builder.rng.pick(&[
        ClockFaults::CorrectedBefore,
        ClockFaults::CorrectedBefore,
        ClockFaults::OneWrongAtBoot,
        ClockFaults::OneWrongAtBoot,
        ClockFaults::CorrectedAfter,
        ClockFaults::CorrectedAfterSecondCut,
    ]);
    for index in 0..builder.nodes.len() {
        let months = builder.rng.below(3);
        builder.scenario.topology.nodes[index].wall_ms -= months * MONTH_MS;
        if clocks == ClockFaults::CorrectedBefore && months > 0 && builder.rng.chance(3, 4) {
            let (node, at_ms) = (builder.nodes[index], builder.ms(500, 4_000));
            let by_ms = i64::try_from(months * MONTH_MS).expect("two months at most");
            builder.fault(at_ms, at_ms, FaultKind::WallJump { node, by_ms });
        }
    }
    for name in ["one", "two", "three", "four"] {
        let client = builder.durable_v5(name);
        builder.spec(client).session_expiry_s = LASTS_S;
        builder.subscribe(50, client, "will/+", QoS::AtLeastOnce);
        let qos = builder.reliable();
        builder.will(client, &format!("will/{name}"), qos, LASTS_S);
        if builder.rng.chance(1, 2) {
            let (gone_ms, back_ms) = (builder.ms(500, 9_500), builder.ms(16_000, 18_000));
            builder.away(client, gone_ms, back_ms);
        }
    }
    let control = builder.durable_v5("control");
    for (at_ms, topic) in [(9_800, "will/before"), (15_000, "will/after")] {
        let spec =
            PublishSpec { expiry_s: Some(LASTS_S), ..PublishSpec::new(topic, QoS::AtLeastOnce).retained() };
        builder.publish_spec(at_ms, control, spec);
    }
    let late = builder.durable_v5("late");
    builder.subscribe(19_000, late, "will/+", QoS::AtLeastOnce);
    let (nodes, wrong) = (builder.nodes.clone(), builder.any_node());
    for (from_ms, until_ms, kind) in cluster::blackout(&mut builder.rng, &nodes, 10_500) {
        let node = kind.node().expect("a power loss has a node");
        builder.fault(from_ms, until_ms + 2, kind);
        let corrected_ms = builder.ms(14_000, 17_000);
        if clocks == ClockFaults::OneWrongAtBoot && node == wrong {
            let by_ms = *builder.rng.pick(&[2, 2, 24 * 365, -2]) * 3_600_000;
            builder.fault(from_ms + 1, from_ms + 1, FaultKind::WallJump { node, by_ms });
            if builder.rng.chance(1, 3) {
                builder.fault(corrected_ms, corrected_ms, FaultKind::WallJump { node, by_ms: -by_ms });
            }
        } else if clocks == ClockFaults::CorrectedAfter {
            builder.fault(corrected_ms, corrected_ms, FaultKind::WallJump { node, by_ms: 8 * 3_600_000 });
        }
    }
    if clocks != ClockFaults::CorrectedAfterSecondCut {
        return builder.ends(20_000);
    }
    for (from_ms, until_ms, kind) in cluster::blackout(&mut builder.rng, &nodes, 20_000) {
        let node = kind.node().expect("a power loss has a node");
        builder.fault(from_ms, until_ms + 2, kind);
        let corrected_ms = builder.ms(24_000, 26_000);
        builder.fault(corrected_ms, corrected_ms, FaultKind::WallJump { node, by_ms: 8 * 3_600_000 });
    }
    let last = builder.durable_v5("last");
    builder.subscribe(28_000, last, "will/+", QoS::AtLeastOnce);
    builder.ends(29_000)
}
