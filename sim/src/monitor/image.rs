//! The state that a prefix of a member's WAL describes. It is computed independently of the broker's
//! recovery, and is never compacted.

use broker_core::ids::{LogIndex, NodeId, ShardId, Term};
use broker_core::internal::inspect::{MemberMetadata, MemberRecord, RaftView};
use std::collections::BTreeMap;

/// The state that results from replaying the first `records` WAL records of a member.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplayedNode {
    pub(super) records: usize,
    pub(super) own_state: MemberMetadata,
    pub(super) replicas: BTreeMap<ShardId, ReplayedReplica>,
}

/// The Raft state of one replica.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplayedReplica {
    pub(super) term: Term,
    pub(super) vote: Option<NodeId>,
    /// False once the replica is removed. Its term and vote remain.
    pub(super) exists: bool,
    /// The last index of the log at its removal. An acknowledgement may still wait in a link's queue then.
    pub(super) removed_at: LogIndex,
    /// The index of the snapshot with which the log begins.
    pub(super) base: LogIndex,
    base_term: Term,
    /// The term of each entry after `base`.
    terms: Vec<Term>,
}

impl ReplayedNode {
    /// Applies the next record. The error describes a record that cannot follow the earlier ones.
    pub(super) fn apply(&mut self, record: &MemberRecord) -> Result<(), String> {
        self.records += 1;
        match record {
            MemberRecord::Metadata(change) => self.own_state.apply(change),
            MemberRecord::Piece { .. } => {}
            MemberRecord::Base { group, base, .. } => {
                let replica = self.replicas.entry(*group).or_default();
                (replica.exists, replica.base, replica.base_term) = (true, base.index, base.term);
                replica.terms.clear();
                if base.term > replica.term {
                    (replica.term, replica.vote) = (base.term, None);
                }
            }
            MemberRecord::Removed { group } => {
                let replica = self.replicas.entry(*group).or_default();
                replica.removed_at = replica.last();
                (replica.exists, replica.base, replica.base_term) = (false, LogIndex(0), Term(0));
                replica.terms.clear();
            }
            MemberRecord::Update { group, hard, first, entries } => {
                let replica = self.replicas.entry(*group).or_default();
                if let Some(hard) = hard {
                    replica.check_successor(hard.term, hard.vote)?;
                    (replica.term, replica.vote) = (hard.term, hard.vote);
                }
                if !entries.is_empty() {
                    let kept = replica.offset(*first).filter(|kept| *kept <= replica.terms.len());
                    let (base, last) = (replica.base, replica.last());
                    replica.terms.truncate(kept.ok_or_else(|| {
                        format!("does not continue the log; entry {first} cannot follow the range {base} to {last}")
                    })?);
                    replica.terms.extend(entries.iter().map(|entry| entry.term));
                }
            }
        }
        Ok(())
    }
}

impl ReplayedReplica {
    pub(super) fn last(&self) -> LogIndex {
        LogIndex(self.base.0 + self.terms.len() as u64)
    }

    /// The term and the index of the last entry. The more up-to-date of two logs has the greater pair.
    pub(super) fn end(&self) -> (Term, LogIndex) {
        (self.terms.last().copied().unwrap_or(self.base_term), self.last())
    }

    /// The term of the entry at `index`, if it is in the log.
    pub(super) fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.terms.get(self.offset(index)?).copied()
    }

    /// Whether the replica has this entry, or a snapshot that covers its index.
    pub(super) fn holds(&self, index: LogIndex, term: Term) -> bool {
        index <= self.base || self.term_at(index) == Some(term)
    }

    /// Checks that `term` and `vote` equal the term and vote in the WAL, or supersede them.
    pub(super) fn check_successor(&self, term: Term, vote: Option<NodeId>) -> Result<(), String> {
        if term > self.term || (term == self.term && (self.vote.is_none() || vote == self.vote)) {
            return Ok(());
        }
        let [expected, found] =
            [(self.term, self.vote), (term, vote)].map(|(term, vote)| describe_vote(term, vote));
        Err(format!("forgets a term or a vote; expected {expected}, found {found}"))
    }

    /// Checks that a replica that has just started has the term, vote and log that its WAL records describe.
    pub(super) fn check_recovered(&self, raft: RaftView<'_>) -> Result<(), String> {
        let (term, vote) = raft.term_and_vote();
        self.check_successor(term, vote)?;
        if self.exists { self.check_same_log(raft.last(), |index| raft.term_at(index)) } else { Ok(()) }
    }

    /// Checks that a Raft log which ends at `last` equals the log that the WAL records describe. `term_at`
    /// may return `None` for compacted entries.
    pub(super) fn check_same_log(
        &self,
        last: LogIndex,
        term_at: impl Fn(LogIndex) -> Option<Term>,
    ) -> Result<(), String> {
        if last != self.last() {
            return Err(format!(
                "has a Raft log of the wrong length; expected last index {}, found {last}",
                self.last()
            ));
        }
        for (index, expected) in (self.base.0 + 1..).zip(&self.terms) {
            if let Some(found) = term_at(LogIndex(index)).filter(|found| found != expected) {
                return Err(format!(
                    "has a wrong Raft entry; expected term {expected} at index {index}, found {found}"
                ));
            }
        }
        Ok(())
    }

    fn offset(&self, index: LogIndex) -> Option<usize> {
        usize::try_from(index.0.checked_sub(self.base.0 + 1)?).ok()
    }
}

pub(super) fn describe_vote(term: Term, vote: Option<NodeId>) -> String {
    match vote {
        Some(node) => format!("term {term} with a vote for node {node}"),
        None => format!("term {term} without a vote"),
    }
}
