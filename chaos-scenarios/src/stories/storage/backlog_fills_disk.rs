//! Messages for an absent subscriber fill disks of a fixed capacity. Then the subscriber returns. The
//! disks never grow, so the nodes must free the space themselves.

use crate::stories::Story;
use crate::stories::plot::{NODE, Plot, RELIABLE};
use broker_core::ids::NodeId;
use sim::history::Qos;
use sim::scenario::{Action, FaultKind, PublishSpec, Scenario, Span};

pub(in crate::stories) const STORY: Story = Story::new(
    "backlog-fills-disk",
    "a backlog fills the disk, and its subscriber cannot connect or its space never returns",
    "ours",
    on_one_node,
)
.of_one_version();

pub(in crate::stories) const IN_CLUSTER: Story = Story::new(
    "backlog-fills-members",
    "a backlog fills the disks of some or all members, and the cluster deadlocks or a member stays full",
    "ours",
    in_cluster,
)
.of_one_version();

const TOPICS: [&str; 4] = ["t/a", "t/b", "t/c", "t/d"];
const MESSAGE_BYTES: u32 = 4_000;
/// When the publishers stop. They have sent more than any of the disks can hold.
const FILLED_MS: u64 = 4_000;
/// When the subscriber returns.
const RETURN_MS: u64 = 7_000;
/// When the space must be back.
const RECOVERED_MS: u64 = 24_000;

fn on_one_node(seed: u64) -> Scenario {
    fill(Plot::new(STORY.name, seed), &[NODE])
}

fn in_cluster(seed: u64) -> Scenario {
    let mut plot = Plot::on_three_nodes(IN_CLUSTER.name, seed, &[1, 2, 4]);
    let count = *plot.rng.pick(&[1, 2, 3, 3]);
    let small = plot.nodes[..count].to_vec();
    fill(plot, &small)
}

fn fill(mut plot: Plot, small: &[NodeId]) -> Scenario {
    let snapshot_log_bytes = *plot.rng.pick(&[64 << 10, 256 << 20]);
    for node in &mut plot.scenario.topology.nodes {
        (node.segment_bytes, node.snapshot_log_bytes) = (32 << 10, snapshot_log_bytes);
    }
    for &node in small {
        let bytes = *plot.rng.pick(&[900 << 10, 900 << 10, 1_200 << 10]);
        plot.fault(0, 10, FaultKind::SmallDisk { node, bytes });
    }
    let subscriber = plot.durable("subscriber");
    let qos = plot.reliable();
    plot.subscribe(20, subscriber, "t/#", qos);
    plot.away(subscriber, 500, RETURN_MS);
    // Retained messages stay, so the last snapshot is not a small one.
    let keeper = plot.durable_v5("keeper");
    for number in 0..*plot.rng.pick(&[0, 30]) {
        let spec = PublishSpec::new(&format!("kept/{number}"), Qos::AtLeastOnce);
        let spec = PublishSpec { retain: true, payload_bytes: Some(MESSAGE_BYTES), ..spec };
        plot.at(100 + 10 * number, keeper, Action::Publish(spec));
    }
    for name in ["one", "two"] {
        let publisher = plot.durable(name);
        plot.work(publisher, (600, FILLED_MS), (10, 20), RELIABLE, &TOPICS);
        let workload = plot.spec(publisher).workload.as_mut().expect("set above");
        workload.payload_bytes = Span::exactly(MESSAGE_BYTES.into());
    }
    if plot.rng.chance(1, 3) {
        for &node in small {
            let at_ms = plot.ms(FILLED_MS, RETURN_MS);
            plot.crash_of(node, at_ms);
        }
    }
    // Another program takes the space that was left for the snapshot.
    if plot.rng.chance(1, 4) {
        for &node in small {
            plot.fault(FILLED_MS, RETURN_MS + 5_000, FaultKind::DiskFull { node });
        }
    }
    for topic in TOPICS {
        plot.publish(RECOVERED_MS, keeper, topic, Qos::AtLeastOnce);
    }
    plot.ends(RECOVERED_MS + 500)
}
