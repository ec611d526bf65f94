//! Finds the crashes, link failures and faults that coincide with a lost frame or write.

use super::step::Time;
use crate::explain::labels::label;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use chaos_checkers::model::Model;
use sim::history::{Record, What};
use std::collections::BTreeSet;

/// The first record from the time `from` on that `is_wanted`.
pub(super) fn next<'a>(
    model: &Model<'a>,
    from: Instant,
    is_wanted: impl Fn(&What) -> bool,
) -> Option<&'a Record> {
    let records = &model.history.records;
    records[records.partition_point(|record| record.at < from)..]
        .iter()
        .find(|record| is_wanted(&record.what))
}

/// The history record of the next stop or crash of `node`, at or after the time `at`.
pub(super) fn next_stop<'a>(model: &Model<'a>, node: NodeId, at: Instant) -> Option<&'a Record> {
    // Include a stop exactly at `at`: a process that acts at that time must have stopped afterwards.
    next(model, at, |what| matches!(what, What::NodeDown { node: other, .. } if *other == node))
}

/// The record of the stop of `node`, if the node is down just before the time `at` and does not start then.
pub(super) fn stop_before<'a>(model: &Model<'a>, node: NodeId, at: Instant) -> Option<&'a Record> {
    let records = &model.history.records;
    let mut earlier = records[..records.partition_point(|record| record.at <= at)].iter().rev();
    let last = earlier.find(|record| match record.what {
        What::NodeDown { node: other, .. } | What::NodeUp { node: other } => other == node,
        _ => false,
    });
    last.filter(|record| record.at < at && matches!(record.what, What::NodeDown { .. }))
}

/// Describes `record` with the faults active between it and the time `other`, on `nodes` or their links. For
/// example "node 1 loses power at 1.410 s (fault f1, power loss, from 1.410 s)".
pub(super) fn describe(model: &Model<'_>, record: &Record, other: Instant, nodes: &[NodeId]) -> String {
    let (from, until) = (record.at.min(other), record.at.max(other));
    let faults = model.scenario.faults.iter().filter_map(|fault| {
        let is_start = |what: &What| matches!(what, What::FaultStarted { fault: id } if *id == fault.id);
        let is_end = |what: &What| matches!(what, What::FaultEnded { fault: id } if *id == fault.id);
        let start = next(model, Instant::ZERO, is_start).filter(|start| start.at <= until)?;
        let is_concerned = match fault.kind.node() {
            Some(node) => nodes.contains(&node),
            None if fault.kind.is_between_nodes() => nodes.len() > 1,
            // A fault without a fixed node picks one when it begins, so match it by its start time.
            None => fault.kind.client().is_none() && start.at == record.at,
        };
        let is_active = next(model, start.at, is_end).is_none_or(|end| end.at >= from);
        (is_concerned && is_active).then_some((start.at, fault.id, label(fault.kind.name())))
    });
    let faults = faults.collect::<BTreeSet<_>>().into_iter();
    let faults: Vec<_> =
        faults.map(|(at, id, name)| format!("fault {id}, {name}, from {}", Time(at))).collect();
    let faults = if faults.is_empty() { String::new() } else { format!(" ({})", faults.join("; ")) };
    format!("{} at {}{faults}", record.what, Time(record.at))
}
