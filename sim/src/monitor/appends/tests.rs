//! Feeds the analysis of WAL records with correct and faulty appends.

use super::GroupRecords;
use broker_core::ids::{LogIndex, NodeId, ShardId, Term};
use broker_core::internal::inspect::MemberRecord;
use broker_core::internal::replication::replica::{EntryKind, HardState, LogEntry, SnapshotMeta};
use bytes::Bytes;

const GROUP: ShardId = ShardId(0);

/// The record that starts the log at index 1 and term 1.
fn base() -> MemberRecord {
    MemberRecord::Base { group: GROUP, base: SnapshotMeta::of_new_group(&[NodeId(1)]), pieces: 0 }
}

fn update(new_term: Option<u64>, first: u64, terms: &[u64]) -> MemberRecord {
    let entry = |term: &u64| LogEntry { term: Term(*term), kind: EntryKind::State, data: Bytes::new() };
    MemberRecord::Update {
        group: GROUP,
        hard: new_term.map(|term| HardState { term: Term(term), ..HardState::default() }),
        first: LogIndex(first),
        entries: terms.iter().map(entry).collect(),
    }
}

/// Looks for a wrong entry index in the synced WAL `records`, given a Raft log with `terms` from index 1 on.
fn wrong_index(records: &[MemberRecord], terms: &[u64]) -> Option<String> {
    let term_at =
        |index: LogIndex| (1..).zip(terms).find(|(at, _)| *at == index.0).map(|(_, term)| Term(*term));
    GroupRecords { group: GROUP, records, synced: records.len() }
        .find_wrong_index(LogIndex(terms.len() as u64), term_at)
}

#[test]
fn split_appends_and_truncations_by_a_new_leader_have_no_wrong_index() {
    let records = [base(), update(Some(2), 2, &[2, 2]), update(None, 4, &[2]), update(Some(3), 3, &[3, 3])];
    assert_eq!(wrong_index(&records, &[1, 2, 3, 3]), None);
    let restored = [base(), update(Some(2), 2, &[2, 2]), update(Some(4), 3, &[2, 4])];
    assert_eq!(wrong_index(&restored, &[1, 2, 2, 4]), None);
}

#[test]
fn a_record_that_precedes_the_start_of_its_term_has_a_wrong_index() {
    let records = [base(), update(Some(3), 2, &[2, 2, 2]), update(None, 5, &[2]), update(None, 3, &[3])];
    let expected = "record 4, which is synced, puts an entry of term 3 at index 3 of a log that ended at 5, but \
                    in the Raft log, the entries of that term begin at index 6; the consecutive records \
                    2 to 4 number their entries 2..=4, 5..=5, 3..=3";
    assert_eq!(wrong_index(&records, &[1, 2, 2, 2, 2, 3]).as_deref(), Some(expected));
}

#[test]
fn a_record_that_overwrites_its_own_term_has_a_wrong_index_until_the_next_snapshot() {
    let mut records = vec![base(), update(Some(2), 2, &[2, 2]), update(None, 3, &[2])];
    assert!(
        wrong_index(&records, &[]).is_some_and(|text| text.contains("already had an entry of that term"))
    );
    records.push(base());
    assert_eq!(wrong_index(&records, &[]), None);
}

#[test]
fn a_missing_entry_is_unwritten_unsynced_or_discarded() {
    let records = [base(), update(Some(2), 2, &[2, 2]), update(Some(3), 2, &[3])];
    let explain = |synced, index| {
        GroupRecords { group: GROUP, records: &records, synced }
            .explain_absence(LogIndex(index), Some(Term(2)))
    };
    assert_eq!(explain(3, 4), "no WAL record holds the entry");
    assert_eq!(explain(1, 3), "the entry is in WAL record 2, but the WAL is synced only up to record 1");
    assert_eq!(explain(3, 3), "the entry was synced in WAL record 2, but a later record discards it");
}
