//! The history of one Raft group over all nodes: its leaders, votes, entries and configurations.

use super::CheckResult;
use super::reference::{GroupStateMachine, ReferenceReplay};
use crate::history::StateInvariant::{ElectionSafety, LogMatching, MembershipAgrees};
use crate::history::{StateViolation, group_name};
use broker_core::ids::{LogIndex, NodeId, ShardId, Term};
use broker_core::internal::inspect::RaftView;
use broker_core::internal::replication::configuration::{ConfigChange, RaftConfig, RoleChange};
use broker_core::internal::replication::replica::{EntryKind, LogEntry, SnapshotMeta};
use std::collections::BTreeMap;

/// The highest commit index that any replica has reached.
#[derive(Clone, Copy, Debug)]
pub(super) struct HighestCommit {
    pub(super) index: LogIndex,
    /// The term of the entry at `index`.
    pub(super) term: Term,
    /// The term in which the entry was committed.
    pub(super) in_term: Term,
}

#[derive(Debug)]
pub(super) struct GroupHistory {
    /// The entries that any replica has applied.
    pub(super) reference: ReferenceReplay,
    pub(super) commit: HighestCommit,
    /// The term of each applied index, from index 1 on.
    terms: Vec<Term>,
    /// Each configuration, with the index from which it is in force.
    configurations: Vec<(LogIndex, RaftConfig)>,
    /// All entries that were ever durable, each with the first node that stored it.
    entries: BTreeMap<(LogIndex, Term), (NodeId, LogEntry)>,
    pub(super) leaders: BTreeMap<Term, NodeId>,
    /// The candidate that each node voted for in each term.
    pub(super) votes: BTreeMap<(Term, NodeId), NodeId>,
    /// The end of each candidate's log when it first requested votes in a term.
    pub(super) candidates: BTreeMap<(Term, NodeId), (Term, LogIndex)>,
    /// The highest index that each node has acknowledged to any leader.
    pub(super) acknowledged: BTreeMap<NodeId, LogIndex>,
}

impl GroupHistory {
    /// Begins the history of a Raft group from its bootstrap snapshot `base`, which is at index 1.
    pub(super) fn new(group: ShardId, base: &SnapshotMeta, state: GroupStateMachine) -> Self {
        GroupHistory {
            reference: ReferenceReplay::new(group_name(group), base.index, state),
            commit: HighestCommit { index: base.index, term: base.term, in_term: base.term },
            terms: vec![base.term],
            configurations: vec![(base.index, base.members.clone())],
            entries: BTreeMap::new(),
            leaders: BTreeMap::new(),
            votes: BTreeMap::new(),
            candidates: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
        }
    }

    /// The term of the applied entry at `index`.
    pub(super) fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.terms.get(usize::try_from(index.0.checked_sub(1)?).ok()?).copied()
    }

    /// The entry with this index and term, if it was ever durable on any node.
    pub(super) fn entry(&self, index: LogIndex, term: Term) -> Option<&LogEntry> {
        self.entries.get(&(index, term)).map(|(_, entry)| entry)
    }

    /// The configuration in force at `index`, and all later ones.
    pub(super) fn configurations_from(&self, index: LogIndex) -> &[(LogIndex, RaftConfig)] {
        let current = self.configurations.partition_point(|(from, _)| *from <= index).saturating_sub(1);
        &self.configurations[current..]
    }

    pub(super) fn configuration_at(&self, index: LogIndex) -> &RaftConfig {
        &self.configurations_from(index)[0].1
    }

    /// The configuration after the last applied entry.
    pub(super) fn configuration(&self) -> &RaftConfig {
        self.configuration_at(self.reference.last())
    }

    pub(super) fn on_leader(&mut self, node: NodeId, term: Term, raft: RaftView<'_>) -> CheckResult {
        let name = &self.reference.name;
        let first = *self.leaders.entry(term).or_insert(node);
        if first != node {
            let message = format!("{name} has two leaders in term {term}: node {first} and node {node}");
            return Err(StateViolation::new(ElectionSafety, message));
        }
        let HighestCommit { index, term: entry_term, in_term } = self.commit;
        let lacks_entry = raft.last() < index || raft.term_at(index).is_some_and(|found| found != entry_term);
        if term > in_term && lacks_entry {
            let message = format!(
                "node {node} leads {name} in term {term} without entry {index}, which was committed in term {in_term}"
            );
            return Err(StateViolation::new(ElectionSafety, message));
        }
        Ok(())
    }

    pub(super) fn on_vote(&mut self, voter: NodeId, term: Term, candidate: NodeId) -> CheckResult {
        let first = *self.votes.entry((term, voter)).or_insert(candidate);
        if first != candidate {
            let name = &self.reference.name;
            let message = format!(
                "node {voter} voted twice in term {term} of {name}: for node {first} and node {candidate}"
            );
            return Err(StateViolation::new(ElectionSafety, message));
        }
        Ok(())
    }

    /// Notes that `entry` is durable on `node`.
    pub(super) fn on_stored(&mut self, node: NodeId, index: LogIndex, entry: &LogEntry) -> CheckResult {
        let (other, known) = self.entries.entry((index, entry.term)).or_insert_with(|| (node, entry.clone()));
        if known != entry {
            let (name, term) = (&self.reference.name, entry.term);
            let message = format!(
                "node {other} and node {node} stored different entries at index {index} and term {term} of {name}"
            );
            return Err(StateViolation::new(LogMatching, message));
        }
        Ok(())
    }

    /// Notes that `node` has applied a durable entry. All earlier entries must be applied somewhere.
    pub(super) fn on_applied(&mut self, node: NodeId, index: LogIndex, term: Term) -> CheckResult {
        let name = &self.reference.name;
        match self.term_at(index) {
            Some(committed) if committed == term => return Ok(()),
            Some(committed) => {
                let message = format!(
                    "a committed entry of {name} has changed; node {node} applied an entry of term {term} at index \
                     {index}, where an entry of term {committed} was applied before"
                );
                return Err(StateViolation::new(LogMatching, message));
            }
            None if index != self.reference.last().next() => {
                let last = self.reference.last();
                let message = format!(
                    "node {node} applied entry {index} of {name}, but no replica has applied beyond {last}"
                );
                return Err(StateViolation::new(LogMatching, message));
            }
            None => {}
        }
        let LogEntry { kind, data, .. } = self.entry(index, term).expect("the entry is durable").clone();
        if kind == EntryKind::Members {
            let change = ConfigChange::decode(&data).map_err(|error| {
                let message =
                    format!("the configuration change at index {index} of {name} is unreadable; {error}");
                StateViolation::new(MembershipAgrees, message)
            })?;
            let next = reconfigured(self.configuration(), &change);
            self.configurations.extend(next.map(|next| (index, next)));
        }
        self.terms.push(term);
        self.reference.push((kind == EntryKind::State && !data.is_empty()).then_some(data));
        Ok(())
    }
}

/// The configuration after `change`, or `None` if Raft ignores the change. A change has one step or
/// passes through joint consensus, so the quorums of successive configurations overlap.
pub(super) fn reconfigured(current: &RaftConfig, change: &ConfigChange) -> Option<RaftConfig> {
    if current.is_joint() != change.steps.is_empty() {
        return None;
    }
    let outgoing = if change.steps.len() > 1 { current.voters.clone() } else { Vec::new() };
    let mut next = RaftConfig { outgoing, epoch: current.epoch.max(change.epoch), ..current.clone() };
    for step in &change.steps {
        let (RoleChange::Learner(node) | RoleChange::Voter(node) | RoleChange::Remove(node)) = *step;
        next.voters.retain(|voter| *voter != node);
        next.learners.retain(|learner| *learner != node);
        match step {
            RoleChange::Learner(_) => next.learners.push(node),
            RoleChange::Voter(_) => next.voters.push(node),
            RoleChange::Remove(_) => {}
        }
    }
    next.voters.sort_unstable();
    next.learners.sort_unstable();
    (!next.voters.is_empty()).then_some(next)
}

/// Whether the text `message` mentions the Raft group `group` by name.
pub(super) fn names_group(message: &str, group: ShardId) -> bool {
    message
        .split(&group_name(group))
        .skip(1)
        .any(|rest| !rest.starts_with(|next: char| next.is_ascii_digit()))
}

/// Describes a configuration on one line.
pub(super) fn describe(configuration: &RaftConfig) -> String {
    let RaftConfig { voters, outgoing, learners, epoch } = configuration;
    let [voters, outgoing, learners] =
        [voters, outgoing, learners].map(|nodes| nodes.iter().map(|node| node.0).collect::<Vec<u32>>());
    format!("voters {voters:?}, outgoing voters {outgoing:?} and learners {learners:?} in epoch {epoch}")
}
