//! Feeds the checks of elections, membership and WAL crash points with correct and faulty data.

use super::crash_points::CrashPoints;
use super::group::GroupHistory;
use super::journal::WalJournal;
use super::reference::GroupStateMachine;
use super::{CheckResult, elections, membership};
use crate::disk::SimDisk;
use crate::scenario::Scenario;
use broker_core::ids::{LogIndex, Lsn, NodeId, ShardId, Term};
use broker_core::internal::inspect::SenderStateClaim;
use broker_core::internal::replication::replica::{EntryKind, LogEntry, SnapshotMeta};
use broker_core::internal::shard::ShardState;
use broker_core::membership::{ClusterMetadata, Member};
use broker_core::wal::disk::Disk as _;
use broker_core::wal::{DataDirId, Snapshot, Wal, WalOptions, WalRecord};
use bytes::Bytes;
use sans_io_sim::disk::{CrashModel, Disk};
use sans_io_sim::rng::Rng;
use std::collections::BTreeMap;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const OPTIONS: WalOptions = WalOptions { node: NodeId(1), data_id: DataDirId(1), segment_bytes: 4_096 };

fn group(voters: &[NodeId]) -> GroupHistory {
    let state = GroupStateMachine::Shard(Box::new(ShardState::standalone()));
    GroupHistory::new(ShardId(0), &SnapshotMeta::of_new_group(voters), state)
}

#[track_caller]
fn assert_fails(result: CheckResult, phrase: &str) {
    let message = result.expect_err("the check fails").message;
    assert!(message.contains(phrase), "{message}");
}

/// Appends and syncs a record that fills most of a segment.
fn append(wal: &mut Wal<impl broker_core::wal::disk::Disk>, journal: &mut WalJournal) {
    let record = WalRecord { lsn: journal.last().next(), body: Bytes::from(vec![7; 3_000]) };
    journal.push(&record);
    wal.append(&[record]).and_then(|()| wal.sync()).expect("the disk works");
}

#[test]
fn a_vote_needs_a_log_that_is_no_newer_than_that_of_the_candidate() {
    let [one, two, _] = NODES;
    let vote = |(term, index)| {
        let mut history = group(&NODES);
        elections::on_claim(
            (one, two),
            Term(5),
            SenderStateClaim::VoteRequest,
            (Term(3), LogIndex(9)),
            &mut history,
        )?;
        elections::on_claim(
            (two, one),
            Term(5),
            SenderStateClaim::Vote,
            (Term(term), LogIndex(index)),
            &mut history,
        )
    };
    assert_eq!(vote((3, 9)).and(vote((2, 20))), Ok(()));
    assert_fails(vote((3, 10)), "outdated log");
    assert_fails(vote((4, 2)), "outdated log");
    assert_fails(vote((0, 0)), "empty replica");
}

#[test]
fn a_leader_needs_the_votes_of_a_quorum_of_voters() {
    let ([one, two, _], mut history) = (NODES, group(&NODES));
    assert_eq!(history.on_vote(NodeId(4), Term(2), one).and(history.on_vote(two, Term(3), one)), Ok(()));
    assert_fails(elections::check_quorum_of_votes(one, Term(2), LogIndex(1), &history), "without the votes");
    assert_eq!(elections::check_quorum_of_votes(one, Term(3), LogIndex(1), &history), Ok(()));
}

#[test]
fn only_a_caught_up_learner_is_promoted() {
    let (leader, mut history) = (NODES[0], group(&NODES));
    history.leaders.insert(Term(1), leader);
    history.commit.index = LogIndex(100);
    // The entry encodes a configuration change in epoch 1 that makes node 4 a voter.
    let entry = LogEntry { term: Term(1), kind: EntryKind::Members, data: Bytes::from_static(&[1, 1, 1, 4]) };
    let entries = [entry];
    history.acknowledged.insert(NodeId(4), LogIndex(35));
    assert_fails(membership::check_promotions(leader, &entries, &history), "has not caught up");
    history.acknowledged.insert(NodeId(4), LogIndex(36));
    assert_eq!(membership::check_promotions(leader, &entries, &history), Ok(()));
}

#[test]
fn a_directory_follows_from_the_earlier_one_and_from_the_groups() {
    let metadata = |nodes: &[NodeId]| {
        ClusterMetadata::bootstrap(1, 3, nodes.iter().map(|node| (*node, Member::plain(*node, ""))).collect())
    };
    let groups = |voters: &[NodeId]| BTreeMap::from([(ShardId(0), group(voters))]);
    let (three, two) = (metadata(&NODES), metadata(&NODES[..2]));
    assert_eq!(membership::check_metadata(Some(&three), &three, &groups(&NODES)), Ok(()));
    assert_fails(membership::check_metadata(None, &three, &groups(&NODES[..2])), "is settled before");
    assert_fails(membership::check_metadata(Some(&three), &two, &BTreeMap::new()), "without a new epoch");
}

fn harsh_disk() -> Disk {
    let disk = Disk::new(Rng::from_seed(1));
    disk.set_crash_model(CrashModel::HARSH);
    disk
}

#[test]
fn crash_points_pass_while_the_wal_is_intact() {
    let scenario = Scenario::single_node("crash points", 1);
    let (points, mut journal) = (CrashPoints::default(), WalJournal::default());
    let disk = points.watch(1, &scenario.topology.nodes[0], harsh_disk());
    let (mut wal, _) = Wal::open(disk, OPTIONS).expect("the disk works");
    let mut tried = 0;
    for _ in 0..200 {
        append(&mut wal, &mut journal);
        while let Some(point) = points.next() {
            assert_eq!(point.check(&journal), Ok(()));
            tried += 1;
        }
        journal.durable = wal.durable_lsn();
    }
    assert!(tried > 0, "200 rollovers have crash points");
}

#[test]
fn a_crash_point_finds_a_loss_that_the_next_call_repairs() {
    let scenario = Scenario::single_node("crash points", 1);
    let (medium, mut journal) = (harsh_disk(), WalJournal::default());
    let (mut wal, _) = Wal::open(SimDisk::from(medium.clone()), OPTIONS).expect("the disk works");
    append(&mut wal, &mut journal);
    journal.durable = wal.durable_lsn();
    let is_found = |seed| {
        let points = CrashPoints::default();
        let mut disk = points.watch(seed, &scenario.topology.nodes[0], medium.clone());
        let names = disk.list().expect("the disk works");
        for name in &names {
            disk.rename(name, "aside").and_then(|()| disk.sync_dir()).expect("the disk works");
            disk.rename("aside", name).and_then(|()| disk.sync_dir()).expect("the disk works");
        }
        std::iter::from_fn(|| points.next()).any(|point| point.check(&journal).is_err())
    };
    assert!((0..200).any(is_found));
}

#[test]
fn the_fallback_needs_the_records_after_the_older_snapshot() {
    let try_fallback = |loses_segment: bool| {
        let (disk, mut journal) = (harsh_disk(), WalJournal::default());
        let (mut wal, _) = Wal::open(SimDisk::from(disk.clone()), OPTIONS).expect("the disk works");
        for upto in [Lsn(3), Lsn(6)] {
            (0..3).for_each(|_| append(&mut wal, &mut journal));
            let snapshot = Snapshot { upto, chunks: vec![Bytes::from_static(b"state")] };
            journal.push_snapshot(&snapshot);
            wal.store_snapshot(&snapshot).expect("the disk works");
            assert_eq!(journal.on_snapshot_stored(&snapshot), upto == Lsn(6));
        }
        journal.durable = wal.durable_lsn();
        if loses_segment {
            let disk = wal.disk_mut();
            let names = disk.list().expect("the disk works").into_iter();
            let oldest = names.filter(|name| name.starts_with("wal-")).min();
            disk.remove(&oldest.expect("a segment")).and_then(|()| disk.sync_dir()).expect("the disk works");
        }
        journal.try_fallback(OPTIONS.node, OPTIONS.segment_bytes, &disk)
    };
    assert_eq!(try_fallback(false), Ok(()));
    assert_fails(try_fallback(true), "older snapshot fails");
}
