//! Checks promotions of learners and each new version of the cluster metadata, and explains a replica's
//! wrong membership.
//!
//! The reference replica applies the meta group's log with the broker's own code, so it cannot find a wrong
//! transition. The rules here are independent of that code.

use super::CheckResult;
use super::group::{GroupHistory, describe};
use super::replica::{DivergenceContext, ReplicaTracker};
use crate::history::StateInvariant::MembershipAgrees;
use crate::history::{StateViolation, group_name};
use broker_core::ids::{LogIndex, NodeId, ShardId};
use broker_core::internal::replication::configuration::{ConfigChange, RaftConfig, RoleChange};
use broker_core::internal::replication::replica::{EntryKind, LogEntry};
use broker_core::membership::{ClusterMetadata, MemberState, ReplicaAssignment};
use std::collections::BTreeMap;

/// The number of entries by which a learner may trail the commit index when it is promoted.
pub(super) const CAUGHT_UP_ENTRIES: u64 = 64;

/// Checks that the `entries` that `node` appends as the current leader promote only caught-up learners.
pub(super) fn check_promotions(node: NodeId, entries: &[LogEntry], history: &GroupHistory) -> CheckResult {
    let changes = entries.iter().filter(|entry| {
        entry.kind == EntryKind::Members
            && history.leaders.last_key_value() == Some((&entry.term, &node))
            && history.commit.in_term == entry.term
    });
    for step in
        changes.filter_map(|entry| ConfigChange::decode(&entry.data).ok()).flat_map(|change| change.steps)
    {
        let RoleChange::Voter(promoted) = step else { continue };
        // The leader is a voter already. It names itself to commit a new epoch with the same members.
        if promoted == node {
            continue;
        }
        let (stored, commit) =
            (history.acknowledged.get(&promoted).copied().unwrap_or_default(), history.commit.index);
        if stored == LogIndex(0) || stored.0 + CAUGHT_UP_ENTRIES < commit.0 {
            let message = format!(
                "node {node} promotes a replica of {} that has not caught up; node {promoted} has acknowledged index \
                 {stored}, and the commit index is {commit}",
                history.reference.name
            );
            return Err(StateViolation::new(MembershipAgrees, message));
        }
    }
    Ok(())
}

/// Builds the violation for a replica whose Raft membership at `index` differs from the committed log.
/// `stored` is the membership that goes into snapshots, and `counted` the one that raft-rs uses for quorums.
pub(super) fn divergence(
    node: NodeId,
    index: LogIndex,
    [stored, counted]: [&RaftConfig; 2],
    tracker: &ReplicaTracker,
    history: &GroupHistory,
) -> StateViolation {
    let (name, expected) = (&history.reference.name, history.configuration_at(index));
    // Compares only the nodes, because the configuration in raft-rs has no epoch.
    let same_nodes = |a: &RaftConfig, b: &RaftConfig| RaftConfig { epoch: b.epoch, ..a.clone() } == *b;
    let (found, agreed, copies) = if stored == expected {
        (
            counted,
            tracker.state_agreed,
            "only the membership in raft-rs is wrong, not the one in the log storage",
        )
    } else if same_nodes(counted, expected) {
        (
            stored,
            tracker.members_agreed,
            "only the membership in the log storage is wrong, not the nodes in raft-rs",
        )
    } else {
        (stored, tracker.members_agreed, "both the log storage and raft-rs have a wrong membership")
    };
    let DivergenceContext { kind, installed, steps } = tracker.transition(agreed, index);
    let is_kept = match agreed {
        Some(agreed) => {
            let previous = history.configuration_at(agreed.index);
            if stored == expected { same_nodes(found, previous) } else { found == previous }
        }
        // A replica that joins a group has no members until its first snapshot.
        None => installed.is_some() && same_nodes(found, &RaftConfig::default()),
    };
    let summary = if is_kept {
        format!("node {node} keeps its previous Raft membership of {name} after {kind}")
    } else {
        format!("the Raft membership of {name} on node {node} differs from the committed log after {kind}")
    };
    // The snapshot's membership need not be read here: it was checked against the log before its
    // installation.
    let is_in_snapshot = installed.is_some_and(|base| history.configuration_at(base) == expected);
    let snapshot = if is_in_snapshot { "; the snapshot carries the expected membership" } else { "" };
    let (expected, found) = (describe(expected), describe(found));
    let message = format!(
        "{summary}; at index {index}, expected {expected}, found {found}; {steps}{snapshot}; {copies}"
    );
    StateViolation::new(MembershipAgrees, message)
}

/// Checks a new version of the cluster metadata against the Raft `groups`, and against an `earlier` version.
pub(super) fn check_metadata(
    earlier: Option<&ClusterMetadata>,
    metadata: &ClusterMetadata,
    groups: &BTreeMap<ShardId, GroupHistory>,
) -> CheckResult {
    let checked = metadata.assignments().iter().try_for_each(|(group, assignment)| {
        let before = earlier.and_then(|earlier| earlier.assignments().get(group));
        check_assignment(before, assignment, metadata, groups.get(group))
            .map_err(|problem| format!("has an assignment of {} that {problem}", group_name(*group)))
    });
    checked.and_then(|()| earlier.map_or(Ok(()), |earlier| check_members(earlier, metadata))).map_err(
        |problem| {
            let message = format!("the directory {problem}, at version {}", metadata.version());
            StateViolation::new(MembershipAgrees, message)
        },
    )
}

fn check_assignment(
    before: Option<&ReplicaAssignment>,
    assignment: &ReplicaAssignment,
    metadata: &ClusterMetadata,
    history: Option<&GroupHistory>,
) -> Result<(), String> {
    let ReplicaAssignment { replicas, epoch, settled } = assignment;
    if replicas.is_empty() || replicas.iter().any(|node| !metadata.members().contains_key(node)) {
        return Err(format!("is not a set of members; found {assignment:?}"));
    }
    if let Some(before) = before.filter(|before| *before != assignment) {
        let is_settling = *epoch == before.epoch && *replicas == before.replicas && *settled;
        if *epoch <= before.epoch && !is_settling {
            return Err(format!("changes without a new epoch; {before:?} became {assignment:?}"));
        }
    }
    let is_reached = |members: &RaftConfig| members.epoch == *epoch && members.is_exactly(replicas);
    match history.filter(|_| *settled) {
        Some(history) if !history.configurations_from(LogIndex(0)).iter().any(|(_, one)| is_reached(one)) => {
            let members = describe(history.configuration());
            Err(format!(
                "is settled before the group has reached it; found {assignment:?}, and the group has {members}"
            ))
        }
        _ => Ok(()),
    }
}

fn check_members(earlier: &ClusterMetadata, metadata: &ClusterMetadata) -> Result<(), String> {
    if metadata.level() < earlier.level() {
        return Err(format!("lowers the feature level; {} became {}", earlier.level(), metadata.level()));
    }
    for (node, before) in earlier.members() {
        match metadata.members().get(node) {
            None if !metadata.is_former(*node) => {
                return Err(format!("forgets a member; node {node} is neither a member nor a former member"));
            }
            Some(now) if before.standing == MemberState::Leaving && now.standing != MemberState::Leaving => {
                return Err(format!("keeps a leaving member; node {node} is {:?} again", now.standing));
            }
            _ => {}
        }
    }
    if let Some(node) = metadata.members().keys().find(|node| earlier.is_former(**node)) {
        return Err(format!("reuses the ID of a former member; node {node} is a member again"));
    }
    // A new cluster may have fewer members than replicas.
    let shortage = |metadata: &ClusterMetadata| {
        let serving = metadata.members().values().filter(|member| member.standing == MemberState::Serving);
        usize::from(metadata.shape().1).saturating_sub(serving.count())
    };
    if shortage(metadata) > shortage(earlier) {
        let (missing, replicas) = (shortage(metadata), metadata.shape().1);
        return Err(format!("has too few serving members; {replicas} replicas need {missing} more"));
    }
    Ok(())
}
