//! Explains a violation from the WAL records of a member. Runs only after a check has failed.
//!
//! An entry that is missing from a disk was never written, is not synced yet, or was written under a wrong
//! index, so that a replay of the WAL does not give the log that Raft appended.

#[cfg(test)]
mod tests;

use super::image::ReplayedNode;
use broker_core::ids::{LogIndex, ShardId, Term};
use broker_core::internal::inspect::MemberRecord;

/// The number of consecutive records whose indexes an explanation lists.
const LISTED_RECORDS_MAX: usize = 6;

/// A view of one member's WAL records for one Raft group.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupRecords<'a> {
    pub(super) group: ShardId,
    /// All records of the member, from LSN 1 on.
    pub(super) records: &'a [MemberRecord],
    /// The number of synced records.
    pub(super) synced: usize,
}

impl GroupRecords<'_> {
    /// Says why the synced log lacks the entry at `index`. `term` is the entry's term, if it is known.
    pub(super) fn explain_absence(self, index: LogIndex, term: Option<Term>) -> String {
        let holds = |record: &MemberRecord| match record {
            MemberRecord::Update { group, first, entries, .. } if *group == self.group => (first.0..)
                .zip(entries)
                .any(|(at, entry)| at == index.0 && term.is_none_or(|term| term == entry.term)),
            MemberRecord::Base { group, base, .. } => *group == self.group && base.index == index,
            _ => false,
        };
        let synced = self.synced;
        match self.records.iter().rposition(holds).map(|position| position + 1) {
            None => "no WAL record holds the entry".to_owned(),
            Some(lsn) if lsn > synced => {
                format!("the entry is in WAL record {lsn}, but the WAL is synced only up to record {synced}")
            }
            Some(lsn) => format!("the entry was synced in WAL record {lsn}, but a later record discards it"),
        }
    }

    /// Describes the first WAL record since the group's last snapshot that stores its entries under a wrong
    /// index. `term_at` gives the terms of a Raft log of the group that ends at `last`.
    pub(super) fn find_wrong_index(
        self,
        last: LogIndex,
        term_at: impl Fn(LogIndex) -> Option<Term>,
    ) -> Option<String> {
        let (mut image, mut found) = (ReplayedNode::default(), None);
        for (lsn, record) in (1..).zip(self.records) {
            match record {
                MemberRecord::Base { group, .. } | MemberRecord::Removed { group }
                    if *group == self.group =>
                {
                    found = None;
                }
                MemberRecord::Update { group, hard, first, entries } if *group == self.group => {
                    if let (None, Some(log), Some(entry)) =
                        (&found, image.replicas.get(group), entries.first())
                    {
                        // An entry may be rewritten with the same term only if the replica's term has
                        // changed: between two records, one leader can replace the entry and another restore
                        // it.
                        let is_rewrite = log.term_at(*first) == Some(entry.term)
                            && hard.is_none_or(|hard| hard.term == log.term);
                        let proof = if is_rewrite {
                            Some("that log already had an entry of that term there".to_owned())
                        } else {
                            first_index_of_later_term(*first, entry.term, last, &term_at).map(|begin| {
                                format!("in the Raft log, the entries of that term begin at index {begin}")
                            })
                        };
                        found = proof.map(|proof| {
                            let status = if lsn <= self.synced { "synced" } else { "not synced yet" };
                            format!(
                                "record {lsn}, which is {status}, puts an entry of term {} at index {first} of a log \
                                 that ended at {}, but {proof}{}",
                                entry.term,
                                log.last(),
                                self.describe_batch(lsn)
                            )
                        });
                    }
                }
                _ => continue,
            }
            if image.apply(record).is_err() {
                // The replay ends at this invalid record, which the check of synced records reports.
                break;
            }
        }
        found
    }

    /// Lists the entry indexes in this Raft group's run of consecutive WAL records that ends with record
    /// `lsn`. Empty if the run has only one record.
    fn describe_batch(self, lsn: usize) -> String {
        let earlier = self.records.iter().take(lsn).rev().take(LISTED_RECORDS_MAX);
        let mut ranges: Vec<String> = earlier
            .map_while(|record| match record {
                MemberRecord::Update { group, first, entries, .. } if *group == self.group => {
                    let count = entries.len().checked_sub(1)? as u64;
                    Some(format!("{first}..={}", first.0.saturating_add(count)))
                }
                _ => None,
            })
            .collect();
        if ranges.len() < 2 {
            return String::new();
        }
        ranges.reverse();
        let (from, ranges) = (lsn + 1 - ranges.len(), ranges.join(", "));
        format!("; the consecutive records {from} to {lsn} number their entries {ranges}")
    }
}

/// The index at which the entries of `term` begin in a log, if that is after `index`. By log matching, no
/// replica then has an entry of `term` at `index`.
fn first_index_of_later_term(
    index: LogIndex,
    term: Term,
    last: LogIndex,
    term_at: impl Fn(LogIndex) -> Option<Term>,
) -> Option<LogIndex> {
    term_at(index).filter(|found| *found < term)?;
    (index.0..=last.0).map(LogIndex).find(|later| term_at(*later) == Some(term))
}
