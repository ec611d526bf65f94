//! A member serves no client until it knows that its cluster has committed feature level 6.

use super::{Interval, NEVER};
use crate::model::Model;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::history::EventKind;

/// The intervals in which `node` waited for that level: from a start until the node reported the level. A
/// process that used a leader without such a report had the level on its disk.
pub(super) fn waits(model: &Model<'_>, node: NodeId) -> Vec<Interval> {
    let mut waits = Vec::new();
    let mut since = None;
    for record in &model.history.records {
        match &record.kind {
            EventKind::NodeUp { node: at } if *at == node => _ = since.get_or_insert(record.at),
            EventKind::Broker { node: at, event: Event::LevelRisen { .. } } if *at == node => {
                waits.extend(since.take().map(|since| (since, record.at)));
            }
            EventKind::Broker { node: at, event: Event::LeaderKnown { .. } } if *at == node => since = None,
            _ => {}
        }
    }
    let has_never_risen = waits.is_empty();
    waits.extend(since.filter(|_| has_never_risen).map(|since| (since, NEVER)));
    waits
}
