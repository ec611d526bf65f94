//! Checks votes and elections, and the volatile Raft state of replicas.
//!
//! An unjustified vote or leader does harm only if a second fault follows, so both are checked immediately.

use super::CheckResult;
use super::group::{GroupHistory, describe};
use crate::history::StateInvariant::{ElectionSafety, MembershipAgrees, StateConsistent};
use crate::history::{StateViolation, group_name};
use broker_core::ids::{LogIndex, NodeId, Term};
use broker_core::internal::inspect::{ReplicaView, SenderStateClaim};

/// Records and checks the vote, vote request or acknowledgement in a Raft message from `node` to `peer`. The
/// synced log of `node` ends at `end`.
pub(super) fn on_claim(
    (node, peer): (NodeId, NodeId),
    term: Term,
    claim: SenderStateClaim,
    end: (Term, LogIndex),
    history: &mut GroupHistory,
) -> CheckResult {
    match claim {
        SenderStateClaim::Term => Ok(()),
        SenderStateClaim::Stored(index) => {
            let acknowledged = history.acknowledged.entry(node).or_default();
            *acknowledged = index.max(*acknowledged);
            Ok(())
        }
        SenderStateClaim::VoteRequest => {
            history.candidates.entry((term, node)).or_insert(end);
            history.on_vote(node, term, node)
        }
        SenderStateClaim::Vote => {
            history.on_vote(node, term, peer)?;
            check_vote((node, peer), term, end, history)
        }
    }
}

/// Checks that the voter has a log, and that the candidate's log is at least as up to date.
fn check_vote(
    (voter, candidate): (NodeId, NodeId),
    term: Term,
    end: (Term, LogIndex),
    history: &GroupHistory,
) -> CheckResult {
    let name = &history.reference.name;
    if end.1 == LogIndex(0) {
        let message = format!(
            "node {voter} votes in {name} with an empty replica; it votes for node {candidate} in term {term}"
        );
        return Err(StateViolation::new(ElectionSafety, message));
    }
    // A leader of this or a later term may have changed both logs while the messages waited for a sync.
    let is_decided = history.leaders.range(term..).next().is_some();
    match history.candidates.get(&(term, candidate)) {
        Some(theirs) if *theirs < end && !is_decided => {
            let message = format!(
                "node {voter} votes for a candidate with an outdated log in {name}; in term {term}, its log ends at \
                 index {} of term {}, and that of node {candidate} at index {} of term {}",
                end.1, end.0, theirs.1, theirs.0
            );
            Err(StateViolation::new(ElectionSafety, message))
        }
        _ => Ok(()),
    }
}

/// Checks that a new leader has the votes of a quorum in some configuration at or after its `applied` index.
pub(super) fn check_quorum_of_votes(
    node: NodeId,
    term: Term,
    applied: LogIndex,
    history: &GroupHistory,
) -> CheckResult {
    let has_voted = |voter: NodeId| voter == node || history.votes.get(&(term, voter)) == Some(&node);
    if history.configurations_from(applied).iter().any(|(_, members)| members.is_majority(has_voted)) {
        return Ok(());
    }
    let members = history.configuration_at(applied);
    let voters: Vec<u32> = members.voting().filter(|voter| has_voted(*voter)).map(|voter| voter.0).collect();
    let message = format!(
        "node {node} leads {} without the votes of a quorum; in term {term} it has the votes of the nodes {voters:?}, \
         and the group has {}",
        history.reference.name,
        describe(members)
    );
    Err(StateViolation::new(ElectionSafety, message))
}

/// Checks that a leader is a voter, and that the replica agrees with its Raft library.
pub(super) fn check_volatile_state(node: NodeId, replica: ReplicaView<'_>) -> CheckResult {
    let Some(raft) = replica.raft else { return Ok(()) };
    if let Some(term) = raft.leader_term().filter(|_| raft.members().voting().all(|voter| voter != node)) {
        let (name, members) = (group_name(replica.group), describe(raft.members()));
        let message =
            format!("node {node} leads {name} after its removal; in term {term}, the group has {members}");
        return Err(StateViolation::new(MembershipAgrees, message));
    }
    raft.check().map_err(|problem| {
        let message = format!("the Raft replica of {} on node {node} {problem}", group_name(replica.group));
        StateViolation::new(StateConsistent, message)
    })
}
