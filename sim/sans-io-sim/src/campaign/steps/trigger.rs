//! Locates and describes the injection points at which faults were triggered.

use super::format::duration;
use crate::fault::{Fault, FaultPoint, PointKind, PointTrigger};
use crate::time::Instant;

/// The index of the injection point in `points` at which the fault's `trigger` fired.
pub(in crate::campaign) fn fired(trigger: &PointTrigger, points: &[(Instant, FaultPoint)]) -> Option<usize> {
    let mut matching = (0..points.len()).filter(|index| trigger.matches(points[*index].0, &points[*index].1));
    matching.nth(trigger.skip as usize)
}

/// Describes when a fault was triggered, as in `just before node 1 syncs 'log'`. The target nodes of `fault`
/// must already be resolved.
pub(super) fn describe(trigger: &PointTrigger, fault: &Fault, point: &FaultPoint) -> String {
    let interrupts = fault.effects().down.is_some() && fault.node() == Some(point.node);
    let precedes = match point.kind {
        PointKind::Receive | PointKind::Request => true,
        PointKind::DiskWrite | PointKind::DiskSync | PointKind::DiskRename => interrupts,
        _ => false,
    };
    match (trigger.delay.is_zero(), precedes) {
        (true, true) => interruption(point),
        (true, false) => format!("right after {}", event(point)),
        (false, _) => format!("{} after {}", duration(trigger.delay), event(point)),
    }
}

/// Describes the timing of a crash at the injection point `point`, as in `just before node 1 syncs 'log'`.
pub(super) fn interruption(point: &FaultPoint) -> String {
    match point.kind {
        PointKind::DiskWrite => format!("while {}, which can leave a partial write", event(point)),
        PointKind::Send | PointKind::Answer | PointKind::Marker => format!("right after {}", event(point)),
        _ => format!("just before {}", event(point)),
    }
}

fn event(point: &FaultPoint) -> String {
    let FaultPoint { kind, label, node, peer } = *point;
    let or = |default: &'static str| if label.as_str().is_empty() { default } else { label.as_str() };
    let peer = peer.map_or_else(|| "a peer".to_owned(), |peer| format!("node {peer}"));
    match kind {
        PointKind::Send => format!("node {node} sends {} to {peer}", or("a message")),
        PointKind::Receive => format!("node {node} handles {} from {peer}", or("a message")),
        PointKind::Request => format!("node {node} handles {} from a client", or("a request")),
        PointKind::Answer => format!("node {node} sends {} to a client", or("an answer")),
        PointKind::DiskWrite => format!("node {node} writes '{label}'"),
        PointKind::DiskSync if label.as_str() == "." => format!("node {node} syncs its directory"),
        PointKind::DiskSync => format!("node {node} syncs '{label}'"),
        PointKind::DiskRename => format!("node {node} renames or removes '{label}'"),
        PointKind::Start => format!("node {node} starts"),
        PointKind::Stop => format!("node {node} goes down"),
        PointKind::Role => format!("node {node} becomes {label}"),
        PointKind::Marker => format!("node {node} reaches \"{label}\""),
        PointKind::FaultStart => format!("the fault \"{label}\" starts at node {node}"),
        PointKind::FaultEnd => format!("the fault \"{label}\" ends at node {node}"),
    }
}
