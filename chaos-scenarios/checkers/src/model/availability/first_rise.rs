//! A member serves no client until it knows that its cluster has committed feature level 6.

use super::Interval;
use crate::model::Model;
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use sim::history::EventKind;

/// The intervals in which `node` reported a lower level. A wait that lasts until the end of the run excuses
/// nothing, because the healed cluster must rise.
pub(super) fn waits(model: &Model<'_>, node: NodeId) -> Vec<Interval> {
    let mut waits = Vec::new();
    let mut since = None;
    for record in &model.history.records {
        let is_waiting = match &record.kind {
            EventKind::Cluster { node: at, level, .. } if *at == node => *level < FeatureLevel::OLDEST_SERVED,
            EventKind::NodeDown { node: at, .. } if *at == node => false,
            _ => continue,
        };
        if is_waiting {
            since.get_or_insert(record.at);
        } else {
            waits.extend(since.take().map(|since| (since, record.at)));
        }
    }
    waits
}
