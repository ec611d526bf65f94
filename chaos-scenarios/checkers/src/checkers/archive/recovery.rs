//! Checks that the archive is whole again at the end of a run.

use super::clocks::WallClocks;
use super::conditions::{LOST_LOG, fewest_replicas, final_exports, founders, is_damaged, may_lose_log};
use crate::checkers::Violation;
use crate::model::{Model, RecordIndex};
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::history::EventKind;
use sim::scenario::FaultKind;

/// The number of copies in a cluster with enough members.
const COPIES: usize = 3;

/// The reason for which the archive need not be whole at the end of the run.
pub(super) fn unrecoverable(model: &Model<'_>) -> Option<&'static str> {
    let (level, mut lost) = last_view(model);
    lost.retain(|it| is_lost(model, *it));
    let is_holder =
        |node: &NodeId| model.archive.policies.last().is_some_and(|it| it.1.holders.contains(&node.0));
    let is_disk_full = model.faults.windows.iter().any(|it| matches!(it.kind, FaultKind::SmallDisk { .. }))
        && model.history.events().any(|(.., event)| *event == Event::DiskFull);
    let is_refused = model.history.records.iter().any(|it| matches!(it.kind, EventKind::NodeRefused { .. }));
    let reasons = [
        (may_lose_log(model), LOST_LOG),
        (is_refused, "a node refuses to start"),
        (is_disk_full, "a small disk has filled up"),
        (level < FeatureLevel::NEWEST, "versions are mixed"),
        (
            lost.iter().any(is_holder) || 2 * lost.len() >= fewest_replicas(model),
            "a holder or a quorum is lost, but still a member",
        ),
    ];
    reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
}

pub(super) fn first_violation(model: &Model<'_>) -> Option<Violation> {
    let (faults, log) = (&model.faults, &model.archive);
    let (healed, end) = faults.healed.zip(faults.end)?;
    let &(changed, policy) = log.policies.last()?;
    if !model.cases.count_one("archives", unrecoverable(model)) {
        return None;
    }
    let (_, mut running) = last_view(model);
    running.retain(|it| !is_lost(model, *it));
    let holders = Vec::from_iter(policy.holders.iter().copied().map(NodeId));
    if holders.len() != running.len().min(COPIES) || !holders.iter().all(|it| running.contains(it)) {
        let running = Vec::from_iter(running.iter().map(|it| it.0));
        let what = format!(
            "at the end, the archive has the holders {:?} among the members {running:?}",
            policy.holders
        );
        return Some(Violation::at(model, end, what).after([changed]));
    }
    let (clocks, keep_s) = (WallClocks::new(model), policy.filters.iter().filter_map(|it| it.keep_s).min());
    let cutoff_ms = keep_s.map_or(i64::MIN, |keep_s| policy.retention_ms - i64::from(keep_s) * 1_000);
    if let Some(node) = running.iter().find(|node| clocks.last_ms(model, **node) < cutoff_ms) {
        let what = format!("at the end, the readings that arrive at node {node} expire at once");
        return Some(Violation::at(model, end, what).after([changed]));
    }
    let incomplete = holders.iter().find_map(|node| incomplete_copy(model, *node, end));
    incomplete.or_else(|| {
        let exports = final_exports(model);
        let node = *running.iter().find(|node| exports.iter().all(|it| it.command.node != **node))?;
        let last = log.commands.iter().rfind(|it| it.node == node && it.submitted > healed);
        let why = last.map_or_else(
            || "none was submitted".to_owned(),
            |command| match command.answer {
                Some((_, Err(error))) => format!("{command} failed: {error}"),
                Some(_) => format!("the output of {command} is partial"),
                None => format!("{command} was not answered"),
            },
        );
        let what = format!("no export succeeded at node {node} after the faults had ended; {why}");
        Some(Violation::at(model, end, what).after(last.map(|it| it.submitted)))
    })
}

fn incomplete_copy(model: &Model<'_>, node: NodeId, end: RecordIndex) -> Option<Violation> {
    let last = model.archive.statuses.iter().rfind(|it| it.1 == node);
    let problem = match last.and_then(|it| it.2) {
        Some(status) => status.problem.as_deref()?,
        None => "the node reports no copy",
    };
    let what = format!("at the end, the archive's copy at node {node} is not complete: {problem}");
    Some(Violation::at(model, end, what).after(last.map(|it| it.0)))
}

/// The feature level and the members of the first site, as a running member has last reported them.
fn last_view(model: &Model<'_>) -> (FeatureLevel, Vec<NodeId>) {
    let view = model.history.records.iter().rev().find_map(|record| match &record.kind {
        EventKind::Cluster { node, level, members }
            if model.scenario.site_of(*node) == 0 && members.contains(node) && !is_lost(model, *node) =>
        {
            Some((*level, members.clone()))
        }
        _ => None,
    });
    view.unwrap_or_else(|| (FeatureLevel::NEWEST, founders(model)))
}

/// Whether `node` is gone, down at the end, or fenced for its damaged data directory.
fn is_lost(model: &Model<'_>, node: NodeId) -> bool {
    let faults = &model.faults;
    let down = faults.downs.iter().rfind(|it| it.node == node).map(|it| it.index);
    let up = faults.ups.iter().rfind(|it| it.1 == node).map(|it| it.0);
    faults.is_gone_for_good(node) || down > up || is_damaged(model, node)
}
