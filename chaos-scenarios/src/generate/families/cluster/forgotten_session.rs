//! The queue of an abandoned session outgrows the small disks of one member or of all, while another
//! subscriber keeps up with the same messages.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, RandomRange, Scenario};

pub(super) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "forgotten-session",
    "one queue fills the disks and stops all publishers, or one low disk makes the cluster drop messages",
    make,
)
.of_one_version();

const SEGMENT_BYTES: u64 = 32 << 10;
/// The default queue limit, scaled down like the WAL segments.
const QUEUE_BYTES_MAX: u64 = 16 * SEGMENT_BYTES;
const END_MS: u64 = 14_000;

fn make(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(FAMILY.name, seed, &[8]);
    for node in &mut builder.scenario.topology.nodes {
        (node.segment_bytes, node.snapshot_log_bytes) = (SEGMENT_BYTES, 2 * SEGMENT_BYTES);
        node.limits.queue_bytes_max = QUEUE_BYTES_MAX;
    }
    let small = if builder.rng.chance(1, 2) { vec![builder.any_node()] } else { builder.nodes.clone() };
    for node in small {
        builder.fault(0, 10, FaultKind::SmallDisk { node, bytes: 6 * QUEUE_BYTES_MAX });
    }
    let (forgotten, logger) = (builder.durable("forgotten"), builder.durable("logger"));
    builder.subscribe(20, forgotten, "#", QoS::AtLeastOnce);
    builder.away(forgotten, 500, END_MS);
    builder.subscribe(20, logger, "#", QoS::AtLeastOnce);
    let topics: Vec<String> = (0..32).map(|number| format!("room{number}/image")).collect();
    let camera = builder.durable_v5("camera");
    builder.work(
        camera,
        (1_000, END_MS),
        (10, 20),
        RELIABLE,
        &topics.iter().map(String::as_str).collect::<Vec<_>>(),
    );
    builder.workload(camera).payload_bytes = RandomRange::exactly(4_000);
    builder.ends(END_MS + 3_000)
}
