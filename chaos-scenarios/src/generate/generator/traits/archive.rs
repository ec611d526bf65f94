//! The trait that archives readings while the other traits act.

use super::builder::SwarmBuilder;
use crate::generate::generator::archive::{self, ArchiveIntensity, TOPICS};
use sim::scenario::{ArchiveCommand, FaultKind, OpWeights};

/// Archives the topics of one more sensor, and some or all of the base topics.
pub(super) fn archive(builder: &mut SwarmBuilder<'_>) {
    let sensor = builder.add_any_client("sensor");
    let weights = OpWeights { publish_qos0: 1, publish_qos1: 2, publish_qos2: 1, ..OpWeights::default() };
    builder.work(sensor, builder.busy, (20, 200), weights).topics = TOPICS.map(str::to_owned).to_vec();
    archive::add(builder.scenario, &builder.rng, builder.base, ArchiveIntensity::Light);
    if !builder.is_clean_only {
        let (node, filter) = (builder.any_node(), builder.pick(&["a/#", "a/#", "+/+", "#"]).to_owned());
        let at_ms = builder.base.min + builder.rng.between(20, 2_000);
        let command = ArchiveCommand::AddFilter { filter, keep_s: None };
        builder.fault(at_ms, 0, FaultKind::Archive { node, command });
    }
}
