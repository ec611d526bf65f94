//! The conditions of a run that limit the archive's guarantees.

use crate::model::Model;
use crate::model::archive::{FinishedExport, ReadingKey};
use broker_core::ids::NodeId;
use sim::history::RowChange;
use sim::scenario::{Architecture, FaultKind};

pub(super) const LOST_LOG: &str = "acknowledged log data may be lost";

/// The initial members of the first site, which has the archive.
pub(super) fn founders(model: &Model<'_>) -> Vec<NodeId> {
    let nodes = model.scenario.topology.nodes.iter().filter(|spec| !spec.joins).map(|spec| spec.node);
    nodes.filter(|node| model.scenario.site_of(*node) == 0).collect()
}

/// The lowest number of replicas that a shard has had.
pub(super) fn fewest_replicas(model: &Model<'_>) -> usize {
    let Architecture::Ownership { replicas, .. } = model.scenario.architecture else { return 1 };
    let changes = model.faults.windows.iter().filter_map(|window| match *window.kind {
        FaultKind::SetReplicas { replicas } => Some(replicas),
        _ => None,
    });
    usize::from(changes.fold(replicas, u8::min)).min(founders(model).len())
}

/// Whether the data directory of `node` was wiped, rolled back or corrupted.
pub(super) fn is_damaged(model: &Model<'_>, node: NodeId) -> bool {
    model.faults.windows.iter().any(|window| match *window.kind {
        FaultKind::Wipe { node: it }
        | FaultKind::RestoreCopy { node: it }
        | FaultKind::BitRot { node: it, .. } => it == node,
        // Another replica repairs a segment.
        FaultKind::SegmentRot { node: it, .. } => it == node && fewest_replicas(model) == 1,
        _ => false,
    })
}

/// Whether the log may have lost acknowledged readings or changes of the policy.
pub(super) fn may_lose_log(model: &Model<'_>) -> bool {
    let nodes = model.scenario.topology.nodes.iter().filter(|spec| model.scenario.site_of(spec.node) == 0);
    let damaged = nodes.filter(|spec| is_damaged(model, spec.node)).count();
    model.faults.forgetful().is_some() || 2 * damaged >= fewest_replicas(model)
}

/// Whether a fault hid the reading, at some time during `export`, in a copy that has answered.
pub(super) fn is_hidden<'a>(model: &Model<'a>, key: ReadingKey<'a>, export: FinishedExport<'_, '_>) -> bool {
    let (changes, sources) =
        (model.archive.rows.get(&key).map_or(&[][..], Vec::as_slice), &export.output.sources);
    changes.iter().any(|&(hidden, node, change)| {
        let until_export = hidden + 1..export.command.submitted;
        change == RowChange::Hidden
            && hidden < export.answered
            && (sources.is_empty() || sources.contains(&node))
            && !changes.iter().any(|&(index, whose, later)| {
                whose == node && later == RowChange::Lost && until_export.contains(&index)
            })
    })
}

/// The successful exports that began after the heal.
pub(super) fn final_exports<'m, 'a>(model: &'m Model<'a>) -> Vec<FinishedExport<'m, 'a>> {
    let mut exports = model.archive.exports();
    exports.retain(|it| {
        !it.is_backup
            && !it.output.is_partial
            && model.faults.healed.is_some_and(|at| at < it.command.submitted)
    });
    exports
}
