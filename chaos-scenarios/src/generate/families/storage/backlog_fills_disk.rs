//! Messages for an absent subscriber fill disks of a fixed capacity. Then the subscriber returns. The
//! disks never grow, so the nodes must free the space themselves.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{NODE, RELIABLE, ScenarioBuilder};
use broker_core::ids::NodeId;
use sim::history::QoS;
use sim::scenario::{FaultKind, PublishSpec, RandomRange, Scenario};

pub(in crate::generate::families) const FAMILY: ScenarioFamily = ScenarioFamily::new(
    "backlog-fills-disk",
    "a backlog fills the disk, and its subscriber cannot connect or its space never returns",
    on_one_node,
)
.of_one_version();

pub(in crate::generate::families) const IN_CLUSTER: ScenarioFamily = ScenarioFamily::new(
    "backlog-fills-members",
    "a backlog fills the disks of some or all members, and the cluster deadlocks or a member stays full",
    in_cluster,
)
.of_one_version();

const TOPICS: [&str; 4] = ["t/a", "t/b", "t/c", "t/d"];
const MESSAGE_BYTES: u32 = 4_000;
/// When the publishers stop. They have sent more than any of the disks can hold.
const FILLED_MS: u64 = 4_000;
/// When the subscriber returns.
const RETURN_MS: u64 = 7_000;
/// The time by which the nodes must have freed their disk space.
const RECOVERED_MS: u64 = 24_000;

fn on_one_node(seed: u64) -> Scenario {
    fill(ScenarioBuilder::new(FAMILY.name, seed), &[NODE])
}

fn in_cluster(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes(IN_CLUSTER.name, seed, &[1, 2, 4]);
    let count = *builder.rng.pick(&[1, 2, 3, 3]);
    let small = builder.nodes[..count].to_vec();
    fill(builder, &small)
}

fn fill(mut builder: ScenarioBuilder, small: &[NodeId]) -> Scenario {
    let snapshot_log_bytes = *builder.rng.pick(&[64 << 10, 256 << 20]);
    for node in &mut builder.scenario.topology.nodes {
        (node.segment_bytes, node.snapshot_log_bytes) = (32 << 10, snapshot_log_bytes);
    }
    for &node in small {
        let bytes = *builder.rng.pick(&[900 << 10, 900 << 10, 1_200 << 10]);
        builder.fault(0, 10, FaultKind::SmallDisk { node, bytes });
    }
    let subscriber = builder.durable("subscriber");
    let qos = builder.reliable();
    builder.subscribe(20, subscriber, "t/#", qos);
    builder.away(subscriber, 500, RETURN_MS);
    // Retained messages remain after the backlog has drained, so that the last snapshot is large.
    let keeper = builder.durable_v5("keeper");
    for number in 0..*builder.rng.pick(&[0, 30]) {
        let spec = PublishSpec::new(&format!("kept/{number}"), QoS::AtLeastOnce);
        let spec = PublishSpec { retain: true, payload_bytes: Some(MESSAGE_BYTES), ..spec };
        builder.publish_spec(100 + 10 * number, keeper, spec);
    }
    for name in ["one", "two"] {
        let publisher = builder.durable_publisher(name, (600, FILLED_MS), (10, 20), RELIABLE, &TOPICS);
        let workload = builder.workload(publisher);
        workload.payload_bytes = RandomRange::exactly(MESSAGE_BYTES.into());
    }
    if builder.rng.chance(1, 3) {
        for &node in small {
            let at_ms = builder.ms(FILLED_MS, RETURN_MS);
            builder.crash(node, at_ms);
        }
    }
    // Another program takes the space that was left for the snapshot.
    if builder.rng.chance(1, 4) {
        for &node in small {
            builder.fault(FILLED_MS, RETURN_MS + 5_000, FaultKind::DiskFull { node });
        }
    }
    for topic in TOPICS {
        builder.publish(RECOVERED_MS, keeper, topic, QoS::AtLeastOnce);
    }
    builder.ends(RECOVERED_MS + 500)
}
