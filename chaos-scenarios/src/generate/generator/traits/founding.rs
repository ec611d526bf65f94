//! Faults during the founding of a cluster, which must commit its first feature level before it serves.

use super::builder::SwarmBuilder;
use super::faults;
use crate::generate::generator::cluster;
use broker_core::time::Instant;
use sim::scenario::{FaultKind, OpWeights, RandomRange};

/// The period in which an undisturbed cluster elects its first leaders and raises its feature level.
const FIRST_RISE_MS: RandomRange = RandomRange { min: 900, max: 2_400 };

/// Adds a fault before or during the first rise of the feature level, and a client that does not wait for it.
pub(super) fn disturbed_founding(builder: &mut SwarmBuilder<'_>) {
    if !builder.is_cluster() {
        return;
    }
    add_early_client(builder);
    let node = builder.any_node();
    match builder.rng.below(6) {
        0 if faults::may_lose_member(builder) => {
            faults::lose_member(builder, node, 0, FaultKind::PermanentFailure { node });
        }
        0 | 1 => {
            let late_ms = builder.rng.between(FIRST_RISE_MS.min, 6_000);
            builder.fault(0, late_ms, FaultKind::Kill { node });
        }
        2 | 3 => crash_during_rise(builder),
        _ => partition_during_rise(builder),
    }
}

fn add_early_client(builder: &mut SwarmBuilder<'_>) {
    let client = builder.add_any_client("early");
    builder.spec(client).connect_at = Some(Instant::ZERO);
    let weights = OpWeights { publish_qos0: 1, publish_qos1: 2, publish_qos2: 2, ..OpWeights::default() };
    builder.work(client, RandomRange { min: 0, max: cluster::START_MS }, (50, 300), weights);
}

/// Crashes some founders at one of their first disk operations, which store votes and the first entries.
fn crash_during_rise(builder: &mut SwarmBuilder<'_>) {
    let mut nodes = cluster::shuffled(&mut builder.rng, &builder.nodes);
    nodes.truncate(builder.pick(&[1, 2, 7]));
    for node in nodes {
        let (ops, power) = (builder.pick(&[2, 3, 4, 5, 6, 8, 10, 13, 16, 20]), builder.rng.chance(2, 3));
        let length_ms = FIRST_RISE_MS.max - FIRST_RISE_MS.min;
        builder.fault(FIRST_RISE_MS.min, length_ms, FaultKind::CrashAtDiskOp { node, ops, power });
    }
}

/// Splits the cluster while slow syncs prolong the rise, which otherwise takes only milliseconds.
fn partition_during_rise(builder: &mut SwarmBuilder<'_>) {
    for node in builder.nodes.clone() {
        builder.fault(0, FIRST_RISE_MS.max, FaultKind::SlowSync { node, extra_ms: 60 });
    }
    let kind = cluster::split(&mut builder.rng, &builder.nodes);
    let (from_ms, length_ms) = (builder.within(FIRST_RISE_MS), builder.pick(&[300, 1_500, 3_500]));
    builder.fault(from_ms, length_ms, kind);
}
