//! Members never report that their Raft logs or cluster identities differ, unless a disk has lost data
//! (checker 49).

use super::{Checker, Verdict, Violation};
use crate::model::Model;
use broker_core::event::Event;
use sim::history::group_name;
use sim::scenario::FaultKind;

/// Exemptions:
/// - In runs that wipe or damage a disk, a member may fence itself, or report that a peer belongs to another
///   cluster.
pub(super) const NO_DIVERGENCE: Checker = Checker {
    number: 49,
    name: "NoDivergence",
    statement: "no replica diverges from its leader, no member fences itself, and no member takes another one for a foreign cluster",
    clause: "ours",
    check: |model| Verdict::first(first_report(model)),
};

fn first_report(model: &Model<'_>) -> Option<Violation> {
    let mut faults = model.scenario.faults.iter();
    let loses_data =
        faults.any(|fault| matches!(fault.kind, FaultKind::Wipe { .. } | FaultKind::BitRot { .. }));
    model.cases.count("runs of several nodes", None, model.faults.is_cluster().into());
    let has_rot = |node| {
        model
            .scenario
            .faults
            .iter()
            .filter(|fault| fault.kind.node() == Some(node))
            .any(|fault| matches!(fault.kind, FaultKind::BitRot { .. } | FaultKind::SegmentRot { .. }))
    };
    model.events().find_map(|(record_index, node, event)| {
        let what = match event {
            Event::ReplicaDiverged { shard, leader, index } => {
                format!(
                    "node {node} reports that it and node {leader} committed different entries up to \
                     {index} in {}",
                    group_name(*shard)
                )
            }
            Event::ForeignCluster { peer, .. } if !loses_data => {
                format!("node {node} reports that node {peer} has another cluster identity")
            }
            Event::EmptyMemberFenced { by } if !loses_data => {
                format!("node {node} fenced itself after a report of node {by}, but no fault destroyed data")
            }
            Event::SegmentDamaged { file, reason } if !has_rot(node) => {
                format!("node {node} cannot read {file}, although no fault damaged its disk: {reason}")
            }
            _ => return None,
        };
        Some(Violation::at(model, record_index, what))
    })
}
