//! Watched values become bad and good again, while the holders of the archive fail at those moments. The runs last
//! for minutes, because the timeouts of the value rules are those of production.

use super::archived_readings::small_cluster;
use crate::generate::families::ScenarioFamily;
use crate::generate::families::builder::ScenarioBuilder;
use sim::scenario::{ArchiveCommand, FaultKind, PublishSpec, STATE_BYTES_MAX, Scenario, StoreFault};

pub(super) static FAMILY: ScenarioFamily = ScenarioFamily::new(
    "watched-values",
    "a value rule misses an excursion, or keeps reporting one, when the holders of the archive fail",
    make,
)
.of_one_version();

const FILTER: &str = "lab/#";
/// The archive records from this time on.
const START_MS: u64 = 3_000;

fn make(seed: u64) -> Scenario {
    let mut builder = if seed % 12 == 7 {
        ScenarioBuilder::new(FAMILY.name, seed)
    } else {
        small_cluster(FAMILY.name, seed)
    };
    let safety_ms = builder.ms(110_000, 150_000);
    command(&mut builder, 200, ArchiveCommand::AddFilter { filter: FILTER.to_owned(), keep_s: None });
    let (at_ms, for_s) = (*builder.rng.pick(&[500, 500, 500, 30_000]), *builder.rng.pick(&[0, 0, 10, 30]));
    command(&mut builder, at_ms, ArchiveCommand::Watch { filter: FILTER.to_owned(), for_s });
    let changes = ["lab/a", "lab/b"].map(|topic| add_sensor(&mut builder, topic, safety_ms)).concat();
    for _ in 0..builder.rng.between(0, 4) {
        let at_ms = *builder.rng.pick(&changes) + *builder.rng.pick(&[0, 1_500, 2_100, 6_000, 20_000]);
        add_outage(&mut builder, at_ms.saturating_sub(2_000).clamp(START_MS, safety_ms - 5_000));
    }
    builder.ends(safety_ms)
}

fn command(builder: &mut ScenarioBuilder, at_ms: u64, command: ArchiveCommand) {
    let node = builder.any_node();
    builder.fault(at_ms, at_ms, FaultKind::Archive { node, command });
}

/// Adds a sensor that publishes periodically or only its changes. Returns the times of those.
fn add_sensor(builder: &mut ScenarioBuilder, topic: &str, until_ms: u64) -> Vec<u64> {
    let (sensor, qos) = (builder.durable(&topic.replace('/', "-")), builder.reliable());
    let period_ms = *builder.rng.pick(&[4_000, 11_000, usize::MAX, usize::MAX]);
    let (mut from_ms, mut is_bad) = (builder.ms(START_MS, 15_000), builder.rng.chance(1, 2));
    let mut changes = Vec::new();
    while from_ms < until_ms {
        let next_ms = from_ms + *builder.rng.pick(&[500, 12_000, 35_000, 100_000]) + builder.ms(0, 3_000);
        // Without padding, the first sensor's second reading is the state that the rule watches.
        let is_padded = is_bad && (changes.len() != 1 || builder.rng.chance(1, 4));
        let payload_bytes = Some(if is_padded { STATE_BYTES_MAX as u32 + 1 } else { 0 });
        for at_ms in (from_ms..next_ms.min(until_ms)).step_by(period_ms) {
            builder.publish_spec(
                at_ms,
                sensor,
                PublishSpec { payload_bytes, ..PublishSpec::new(topic, qos) },
            );
        }
        changes.push(from_ms);
        (from_ms, is_bad) = (next_ms, !is_bad);
    }
    changes
}

fn add_outage(builder: &mut ScenarioBuilder, at_ms: u64) {
    let (node, length_ms) = (builder.any_node(), *builder.rng.pick(&[300, 4_000, 14_000, 45_000, 95_000]));
    let kind = match builder.rng.below(if builder.nodes.is_empty() { 7 } else { 11 }) {
        0 => FaultKind::Kill { node },
        1 => FaultKind::PowerLoss { node },
        2 => FaultKind::Stop { node },
        3 | 4 => FaultKind::Pause { node },
        5 => FaultKind::ArchiveStore { node, fault: StoreFault::Hang },
        6 => FaultKind::ArchiveStore { node, fault: StoreFault::Fail },
        7 => FaultKind::ArchiveStore { node, fault: StoreFault::Vanish },
        8 => FaultKind::Isolate { node },
        9 => builder.any_partition(),
        _ => return builder.blackout(at_ms),
    };
    builder.fault(at_ms, at_ms + length_ms, kind);
}
