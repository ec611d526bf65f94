//! Merges the observations of several nodes into the health of the cluster.

use super::{GroupHealth, GroupState, Health, Problem};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;

impl Health {
    /// Merges the health reports of all nodes that responded into the health of the cluster. The
    /// result keeps the first report's `node`, `closed`, `queue_drops` and `backlog`, and its lists
    /// of members and groups.
    ///
    /// A member is reachable if another member has a link to it, even if it did not respond itself.
    /// Nodes with a problem may have a wrong view of the cluster, so only their problems are used.
    pub fn merge(observations: &[Health]) -> Health {
        let mut merged = observations.first().cloned().unwrap_or_default();
        merged.problems = problems(observations);
        merged.full_disks =
            observations.iter().flat_map(|one| one.full_disks.iter().copied()).collect_btree();
        let mut trusted: Vec<&Health> =
            observations.iter().filter(|one| !merged.is_broken(one.node)).collect();
        if trusted.is_empty() {
            trusted = observations.iter().collect();
        }
        let is_reachable = |member: &NodeId| {
            let mut others = trusted.iter().filter(|other| other.node != *member).peekable();
            others.peek().is_none() || others.any(|other| other.reachable.contains(member))
        };
        merged.reachable = merged.members.iter().copied().filter(is_reachable).collect_btree();
        let is_healthy = |node: &NodeId| merged.reachable.contains(node) && !merged.is_broken(*node);
        let missing = trusted.iter().filter(|one| is_healthy(&one.node)).flat_map(|one| {
            one.unreachable().filter(is_healthy).map(|peer| (one.node.min(peer), one.node.max(peer)))
        });
        merged.missing_links = missing.collect_btree();
        for group in &mut merged.groups {
            if let Some(best) = most_reliable(group, &trusted) {
                group.clone_from(best);
            }
        }
        merged
    }
}

/// Deduplicates problems by node and kind, preferring the affected node's own report.
fn problems(observations: &[Health]) -> Vec<Problem> {
    let mut all: Vec<(&Problem, bool)> = observations
        .iter()
        .flat_map(|one| one.problems.iter().map(|problem| (problem, problem.node != one.node)))
        .collect();
    all.sort_by_key(|&(problem, is_indirect)| (problem.node, &problem.kind, is_indirect));
    all.dedup_by_key(|&mut (problem, _)| (problem.node, &problem.kind));
    all.into_iter().map(|(problem, _)| problem.clone()).collect()
}

/// The most reliable of the nodes' health reports on a Raft group: the report of the group's latest
/// leader, or else the report of the voter that reaches the most other voters.
fn most_reliable<'h>(group: &GroupHealth, observations: &[&'h Health]) -> Option<&'h GroupHealth> {
    let seen: Vec<(NodeId, &GroupHealth)> = observations
        .iter()
        .filter_map(|one| Some((one.node, one.groups.iter().find(|other| other.group == group.group)?)))
        .collect();
    let is_denied = |leader: NodeId| {
        seen.iter().any(|(node, own)| {
            *node == leader && own.state != GroupState::Unknown && own.leader != Some(leader)
        })
    };
    let credible = seen.iter().filter(|(_, seen)| !seen.leader.is_some_and(is_denied));
    let best = credible.max_by_key(|(node, seen)| {
        let led = seen.leader.map(|leader| (seen.term, leader == *node));
        (led, seen.voters.contains(node), seen.reachable_spare(), seen.state != GroupState::Unknown)
    });
    best.map(|(_, seen)| *seen)
}
