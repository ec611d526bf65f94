//! Queues that are long enough to be sealed into message segments.

use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::{RELIABLE, ScenarioBuilder};
use sim::history::QoS;
use sim::scenario::{FaultKind, Scenario};

const NAME: &str = "long-backlog";
const FINDS: &str =
    "a message segment is lost by a crash, a full disk, its compaction or a snapshot transfer";

pub(in crate::generate::families) const FAMILY: ScenarioFamily =
    ScenarioFamily::new(NAME, FINDS, |seed| with_backlog(ScenarioBuilder::new(NAME, seed)));

pub(in crate::generate::families) const LAGGING: ScenarioFamily = ScenarioFamily::new(
    "backlog-of-lagging-replica",
    "a replica leads without the segments of a snapshot that it has installed",
    lagging,
);

/// One member is down while the backlog grows. Then the others fail in turn, so that this member is likely to
/// lead and to deliver the backlog.
fn lagging(seed: u64) -> Scenario {
    let mut builder = ScenarioBuilder::on_three_nodes("backlog-of-lagging-replica", seed, &[1, 2, 4]);
    for node in &mut builder.scenario.topology.nodes {
        node.groups.kept_entries_max = 8;
    }
    let (late, back_ms) = (builder.any_node(), builder.ms(2_500, 4_500));
    builder.fault(600, back_ms, FaultKind::PowerLoss { node: late });
    let mut at_ms = back_ms;
    for node in builder.nodes.clone().into_iter().filter(|node| *node != late) {
        at_ms += builder.ms(300, 2_000);
        builder.crash(node, at_ms);
    }
    with_backlog(builder)
}

fn with_backlog(mut builder: ScenarioBuilder) -> Scenario {
    let sensor = builder.durable("sensor");
    builder.work(sensor, (300, 4_000), (5, 25), RELIABLE, &["lab/1/heat", "lab/1/light", "lab/2/heat"]);
    builder.durable_publisher("alarm", (300, 4_000), (100, 300), RELIABLE, &["lab/1/door/open"]);
    let viewer = builder.clean("viewer");
    builder.subscribe(50, viewer, "lab/2/+", QoS::AtLeastOnce);
    // The few messages for "guard" stay queued after "logger" has drained, which leaves sparse segments.
    for (name, filter, back) in
        [("logger", "lab/#", (3_000, 6_000)), ("guard", "lab/1/door/#", (8_000, 11_000))]
    {
        let (subscriber, qos, back_ms) =
            (builder.durable(name), builder.reliable(), builder.ms(back.0, back.1));
        builder.subscribe(50, subscriber, filter, qos);
        builder.away(subscriber, 500, back_ms);
    }
    for _ in 0..builder.ms(0, 3) {
        let (node, at_ms) = (builder.any_node(), builder.ms(1_000, 9_000));
        if builder.rng.chance(1, 3) {
            builder.fault(at_ms, at_ms + 1_500, FaultKind::DiskFull { node });
        } else {
            builder.crash(node, at_ms);
        }
    }
    builder.ends(11_500)
}
