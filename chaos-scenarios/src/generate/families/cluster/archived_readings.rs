//! A few sensors publish to an archive, while its operator issues commands and its stores and nodes fail. A
//! quarter of the seeds have only one store fault.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NOTHING, ScenarioBuilder};
use crate::generate::generator::archive::{self, ArchiveIntensity, TOPICS};
use broker_core::ids::NodeId;
use sim::scenario::{NodeSpec, OpWeights, RandomRange, Scenario, Threshold};

/// The archive's workload draws its own upgrades, so the family adds none.
pub(super) static FAMILY: ScenarioFamily = ScenarioFamily::new(
    "archived-readings",
    "the archive loses, repeats or revives a reading, or hides a gap, when its copies fail",
    make,
)
.of_one_version();

/// The further time for the repair with the production interval, at which a scrub comes once a minute.
const SLOW_REPAIR_MS: u64 = 120_000;

fn make(seed: u64) -> Scenario {
    // The cluster campaign avoids the seeds that run a single node.
    let mut builder = if seed % 6 == 5 {
        ScenarioBuilder::new(FAMILY.name, seed)
    } else {
        small_cluster(FAMILY.name, seed)
    };
    let safety_ms = builder.ms(6_500, 8_500);
    builder.scenario.phases.safety_ms = safety_ms;
    add_sensors(&mut builder, safety_ms);
    let intensity = if builder.rng.chance(1, 4) { ArchiveIntensity::Mild } else { ArchiveIntensity::Harsh };
    let period = RandomRange { min: 0, max: safety_ms };
    archive::add(&mut builder.scenario, &builder.rng.fork("archive"), period, intensity);
    let mut scenario = builder.ends(safety_ms);
    if scenario.threshold(Threshold::ArchiveIntervalMs).is_none() {
        scenario.phases.liveness_ms += SLOW_REPAIR_MS;
    }
    scenario
}

/// A cluster of three to five nodes, whose clocks agree.
pub(super) fn small_cluster(name: &str, seed: u64) -> ScenarioBuilder {
    let mut builder = ScenarioBuilder::in_cluster(name, seed);
    let template =
        NodeSpec { wall_ms: NodeSpec::default().wall_ms, ..builder.scenario.topology.nodes[0].clone() };
    builder.nodes = (1..=*builder.rng.pick(&[3, 3, 3, 3, 3, 4, 4, 5])).map(NodeId).collect();
    builder.scenario.topology.nodes =
        builder.nodes.iter().map(|&node| NodeSpec { node, ..template.clone() }).collect();
    builder.draw_shards(&[1, 1, 2, 3]);
    builder
}

fn add_sensors(builder: &mut ScenarioBuilder, until_ms: u64) {
    let (sensors, readings) = (builder.rng.between(2, 3), builder.rng.between(60, 150));
    let mean_pause_ms = until_ms * sensors / readings;
    for number in 0..sensors {
        let name = format!("sensor{number}");
        let sensor = if builder.rng.chance(2, 3) { builder.durable(&name) } else { builder.clean(&name) };
        let publish_qos0 = *builder.rng.pick(&[0, 1, 3]);
        let weights = OpWeights { publish_qos0, publish_qos1: 2, publish_qos2: 1, ..NOTHING };
        builder.work(sensor, (100, until_ms), (1, 2 * mean_pause_ms), weights, &TOPICS);
        builder.workload(sensor).payload_bytes = RandomRange { min: 0, max: 40 };
    }
}
