//! Restores each snapshot when it is written, and compares the result with the state that it claims to
//! hold.

use super::CheckResult;
use super::difference::FirstDifference;
use super::group::{GroupHistory, describe};
use super::image::ReplayedNode;
use super::reference::{GroupStateMachine, ReferenceReplay, StatePosition};
use crate::history::{StateInvariant, StateViolation, group_name};
use broker_core::ids::{LogIndex, ShardId};
use broker_core::internal::inspect::MemberSnapshot;
use broker_core::internal::replication::replica::{PersistentReplica, SnapshotMeta};
use broker_core::membership::ShardMap;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The checks of one snapshot.
pub(super) struct SnapshotCheck {
    /// The snapshot's name in error messages, such as "the snapshot that node 1 writes".
    pub(super) subject: String,
    pub(super) placement: ShardMap,
}

impl SnapshotCheck {
    /// Checks that `chunks` restore to the state of `group` at `index`.
    pub(super) fn state(
        &self,
        group: ShardId,
        index: LogIndex,
        chunks: &[Bytes],
        reference: &mut ReferenceReplay,
    ) -> CheckResult {
        if index > reference.last() {
            let (name, last) = (&reference.name, reference.last());
            let restored = GroupStateMachine::restore(group, self.placement, chunks).ok();
            if let Some(StatePosition::At(actual)) =
                restored.and_then(|state| reference.locate(state.view(), index))
            {
                return Err(self.wrong_index(name, index, actual));
            }
            return Err(self.violation(format!(
                "covers unapplied entries of {name}; it is at index {index}, the log at {last}"
            )));
        }
        // An inconsistent state cannot be restored exactly, and is the more specific finding.
        reference.state_at(index)?;
        let restored = GroupStateMachine::restore(group, self.placement, chunks).map_err(|error| {
            self.violation(format!("cannot be restored for {}; at index {index}: {error}", reference.name))
        })?;
        let Some(FirstDifference { field, values }) = reference.compare(index, restored.view())? else {
            return Ok(());
        };
        let name = &reference.name;
        let note = match reference.locate(restored.view(), index) {
            Some(StatePosition::At(actual)) => return Err(self.wrong_index(name, index, actual)),
            Some(StatePosition::Initial) => "; it restores the initial state",
            None => "",
        };
        Err(self.violation(format!("does not restore `{field}` of {name}; at index {index}, {values}{note}")))
    }

    /// Builds the violation for a snapshot that is labelled with index `claimed` but holds the state at
    /// `actual`.
    fn wrong_index(&self, name: &str, claimed: LogIndex, actual: LogIndex) -> StateViolation {
        self.violation(format!(
            "does not hold the state of {name} at its index; it claims index {claimed}, but every field \
             equals the state at index {actual}"
        ))
    }

    /// Checks the state, the term and the membership of a Raft snapshot.
    pub(super) fn raft(
        &self,
        group: ShardId,
        base: &SnapshotMeta,
        chunks: &[Bytes],
        history: &mut GroupHistory,
    ) -> CheckResult {
        self.state(group, base.index, chunks, &mut history.reference)?;
        let (name, index) = (&history.reference.name, base.index);
        if let Some(term) = history.term_at(index).filter(|term| *term != base.term) {
            return Err(self.violation(format!(
                "has the wrong term for {name}; at index {index}, expected {term}, found {}",
                base.term
            )));
        }
        if *history.configuration_at(index) != base.members {
            let (expected, found) = (describe(history.configuration_at(index)), describe(&base.members));
            return Err(self.violation(format!(
                "has the wrong Raft membership for {name}; at index {index}, expected {expected}, found {found}"
            )));
        }
        Ok(())
    }

    /// Checks that a member's snapshot holds all of `image`, the state described by the WAL records that it
    /// replaces.
    pub(super) fn member(
        &self,
        snapshot: &MemberSnapshot,
        image: &ReplayedNode,
        groups: &mut BTreeMap<ShardId, GroupHistory>,
    ) -> CheckResult {
        if snapshot.own_state != image.own_state {
            let FirstDifference { field, values } =
                FirstDifference::between("node", &image.own_state, &snapshot.own_state);
            return Err(self.violation(format!("does not restore `{field}`; {values}")));
        }
        for (group, expected) in &image.replicas {
            let violation = |problem: &str| self.violation(format!("for {} {problem}", group_name(*group)));
            let replica = snapshot.replicas.get(group);
            if replica.is_some() != expected.exists {
                return Err(violation(if expected.exists {
                    "omits the replica"
                } else {
                    "has a removed replica"
                }));
            }
            let hard = replica.map(|replica| &replica.hard).or(snapshot.removed_replicas.get(group));
            let hard = hard.copied().unwrap_or_default();
            expected.check_successor(hard.term, hard.vote).map_err(|problem| violation(&problem))?;
            let Some(replica @ PersistentReplica { base, state, entries, .. }) = replica else { continue };
            let entry_at =
                |index: LogIndex| entries.get(usize::try_from(index.0.checked_sub(base.index.0 + 1)?).ok()?);
            let term_at = |index| entry_at(index).map(|entry| entry.term);
            expected.check_same_log(replica.last(), term_at).map_err(|problem| violation(&problem))?;
            let Some(history) = groups.get_mut(group).filter(|_| base.index > LogIndex(0)) else { continue };
            if hard.commit > history.commit.index {
                let (found, commit) = (hard.commit, history.commit.index);
                return Err(violation(&format!(
                    "marks uncommitted entries as committed; expected at most {commit}, found {found}"
                )));
            }
            for (index, entry) in (base.index.0 + 1..).zip(entries) {
                if history.entry(LogIndex(index), entry.term).is_some_and(|known| known != entry) {
                    return Err(violation(&format!("changes the Raft entry at index {index}")));
                }
            }
            self.raft(*group, base, state, history)?;
        }
        Ok(())
    }

    #[expect(clippy::needless_pass_by_value, reason = "every caller formats the problem")]
    pub(super) fn violation(&self, problem: String) -> StateViolation {
        StateViolation::new(StateInvariant::SnapshotRestores, format!("{} {problem}", self.subject))
    }
}
