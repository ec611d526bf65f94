//! Coverage points in which nodes run different versions.

use crate::model::{Model, RecordIndex};
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::history::EventKind;
use std::collections::{BTreeMap, BTreeSet};

/// Whether `node` ran an older version at the record `index`. `None` if the node had not started yet.
pub(super) fn is_old(model: &Model<'_>, node: NodeId, index: RecordIndex) -> Option<bool> {
    let up = model.faults.ups.iter().rfind(|(up, which)| *which == node && *up <= index);
    up.map(|(up, _)| model.faults.starts_older(node, model.at(*up)))
}

/// Nodes on which the current version recovered sessions or messages of an older version.
pub(super) fn handed_on(model: &Model<'_>) -> usize {
    let mut old: BTreeSet<NodeId> = BTreeSet::new();
    let mut count = 0;
    for (index, node, event) in model.events() {
        let Event::Recovered { sessions, messages, .. } = event else {
            continue;
        };
        match is_old(model, node, index) {
            Some(true) => drop(old.insert(node)),
            _ => count += usize::from(old.remove(&node) && sessions + messages > 0),
        }
    }
    count
}

/// How often a founding member started while another one ran a different version.
pub(super) fn mixed(model: &Model<'_>) -> usize {
    let joins =
        |node: NodeId| model.scenario.topology.nodes.iter().any(|spec| spec.node == node && spec.joins);
    let mut up: BTreeMap<NodeId, bool> = BTreeMap::new();
    let mut count = 0;
    for record in &model.history.records {
        match &record.kind {
            EventKind::NodeUp { node } if !joins(*node) => {
                let is_old = model.faults.starts_older(*node, record.at);
                count += usize::from(up.values().any(|other| *other != is_old));
                up.insert(*node, is_old);
            }
            EventKind::NodeDown { node, .. } => drop(up.remove(node)),
            _ => {}
        }
    }
    count
}

/// How often a leader sent a shard snapshot to a member that ran a different version.
pub(super) fn states_sent(model: &Model<'_>) -> usize {
    let between_versions = model.events().filter(|(index, node, event)| match event {
        Event::StateTaken { from, .. } => is_old(model, *node, *index) != is_old(model, *from, *index),
        _ => false,
    });
    between_versions.count()
}

/// The number of faults that partitioned two members at the moment at which the cluster's feature level rose.
pub(super) fn rises_in_parts(model: &Model<'_>) -> usize {
    let Some((begin, _)) = rise(model) else { return 0 };
    let at = model.at(begin);
    let members: Vec<NodeId> = model.scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    let cuts = model.faults.windows.iter().filter(|window| {
        let pairs = members.iter().flat_map(|from| members.iter().map(move |to| (*from, *to)));
        let mut pairs = pairs.filter(|(from, to)| from != to);
        window.from <= at && at < window.until && pairs.any(|(from, to)| window.kind.cuts(from, to))
    });
    cuts.count()
}

/// The number of nodes that went down after the first member began to use the newest feature level, and
/// before the last one did.
pub(super) fn downs_while_rising(model: &Model<'_>) -> usize {
    let Some((begin, end)) = rise(model) else { return 0 };
    model.faults.downs.iter().filter(|down| (begin..end).contains(&down.index)).count()
}

/// The records at which the first member, and the last member, began to use the newest feature level.
fn rise(model: &Model<'_>) -> Option<(RecordIndex, RecordIndex)> {
    let mut begun: BTreeMap<NodeId, RecordIndex> = BTreeMap::new();
    for (index, record) in model.history.records.iter().enumerate() {
        if let EventKind::Cluster { node, level: FeatureLevel::NEWEST, .. } = &record.kind {
            begun.entry(*node).or_insert(index);
        }
    }
    Some((*begun.values().min()?, *begun.values().max()?))
}
