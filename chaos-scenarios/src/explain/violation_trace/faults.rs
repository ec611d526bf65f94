//! Finds the crashes, link failures and faults that coincide with a lost frame or write.

use super::step::DisplaySeconds;
use crate::explain::labels::label;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::time::Instant;
use chaos_checkers::model::Model;
use sim::history::{EventKind, Record};
use std::collections::BTreeSet;

/// The first history record, at or after the time `from`, whose event satisfies `is_wanted`.
pub(super) fn next<'a>(
    model: &Model<'a>,
    from: Instant,
    is_wanted: impl Fn(&EventKind) -> bool,
) -> Option<&'a Record> {
    let records = &model.history.records;
    records[records.partition_point(|record| record.at < from)..]
        .iter()
        .find(|record| is_wanted(&record.kind))
}

/// The history record of the next stop or crash of `node`, at or after the time `at`.
pub(super) fn next_stop<'a>(model: &Model<'a>, node: NodeId, at: Instant) -> Option<&'a Record> {
    // Include a stop exactly at `at`: if the node acted and stopped at the same instant, it stopped last.
    next(model, at, |kind| matches!(kind, EventKind::NodeDown { node: other, .. } if *other == node))
}

/// The history record of the stop that keeps `node` down at the time `at`. `None` if the node is running, or
/// starts or stops exactly at `at`.
pub(super) fn stop_before<'a>(model: &Model<'a>, node: NodeId, at: Instant) -> Option<&'a Record> {
    let records = &model.history.records;
    let mut earlier = records[..records.partition_point(|record| record.at <= at)].iter().rev();
    let last = earlier.find(|record| match record.kind {
        EventKind::NodeDown { node: other, .. } | EventKind::NodeUp { node: other } => other == node,
        _ => false,
    });
    last.filter(|record| record.at < at && matches!(record.kind, EventKind::NodeDown { .. }))
}

/// Describes the history event `record`, and lists the faults on `nodes` or their links that were active
/// between that event and the time `other`. For example "node 1 loses power at 1.410 s (active meanwhile:
/// fault f1, power loss, from 1.410 s)".
pub(super) fn describe(model: &Model<'_>, record: &Record, other: Instant, nodes: &[NodeId]) -> String {
    let (from, until) = (record.at.min(other), record.at.max(other));
    let faults = model.scenario.faults.iter().filter_map(|fault| {
        let is_start =
            |kind: &EventKind| matches!(kind, EventKind::FaultStarted { fault: id } if *id == fault.id);
        let is_end =
            |kind: &EventKind| matches!(kind, EventKind::FaultEnded { fault: id } if *id == fault.id);
        let start = next(model, Instant::ZERO, is_start).filter(|start| start.at <= until)?;
        let is_concerned = match fault.kind.node() {
            Some(node) => nodes.contains(&node),
            None if fault.kind.is_between_nodes() => nodes.len() > 1,
            // This fault picks its node at run time. Assume it caused the event if both have the same time.
            None => fault.kind.client().is_none() && start.at == record.at,
        };
        let is_active = next(model, start.at, is_end).is_none_or(|end| end.at >= from);
        (is_concerned && is_active).then_some((start.at, fault.id, label(fault.kind.name())))
    });
    let faults = faults.collect_btree::<BTreeSet<_>>().into_iter();
    let faults: Vec<_> =
        faults.map(|(at, id, name)| format!("fault {id}, {name}, from {}", DisplaySeconds(at))).collect();
    let faults =
        if faults.is_empty() { String::new() } else { format!(" (active meanwhile: {})", faults.join("; ")) };
    format!("{} at {}{faults}", record.kind, DisplaySeconds(record.at))
}
