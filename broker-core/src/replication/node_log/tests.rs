use super::record::{Body, VERSIONS};
use super::snapshot::{self, NodeRecord};
use super::{
    HardState, IdentityMismatch, Index, Introduction, LogEntry, Lsn, NodeLog, NodeLogError, Opened, Record,
    Recovered, Replica, ShardId, SnapshotMeta,
};
use crate::api::Snapshot;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::tests::{check_golden_bytes, check_golden_nested, hold};
use crate::base::ids::{NodeId, Term};
use crate::base::time::{ClockOffset, Instant, WallTime};
use crate::membership::directory::MetaOp;
use crate::membership::{Directory, Member};
use crate::replication::local;
use crate::replication::replica::EntryKind;
use bytes::Bytes;
use std::collections::BTreeMap;

const GROUP: ShardId = ShardId(3);

fn base() -> SnapshotMeta {
    SnapshotMeta::of_new_group(&[NodeId(2), NodeId(1), NodeId(3)])
}

fn entry(term: u64, data: &'static str) -> LogEntry {
    LogEntry { term: Term(term), kind: EntryKind::Machine, data: Bytes::from_static(data.as_bytes()) }
}

fn hard(term: u64, commit: u64) -> HardState {
    HardState { term: Term(term), vote: Some(NodeId(1)), commit: Index(commit) }
}

/// A log together with the simulated disk that holds its records.
struct Written {
    log: NodeLog,
    disk: Recovered,
}

impl Written {
    fn new() -> Self {
        let Opened { log, replicas, .. } =
            NodeLog::open(&Recovered::default(), Instant::ZERO).expect("nothing to read");
        assert!(replicas.is_empty());
        Written { log, disk: Recovered::default() }
    }

    fn store(&mut self) {
        let write = self.log.take_write(Instant::ZERO).expect("something was recorded");
        self.disk.records.extend(write.records);
        self.log.persisted(write.id);
    }

    fn read(&self) -> Result<(NodeLog, BTreeMap<ShardId, Replica>), NodeLogError> {
        NodeLog::open(&self.disk, Instant::ZERO).map(|found| (found.log, found.replicas))
    }
}

#[test]
fn group_records_are_recovered() {
    let mut written = Written::new();
    written.log.begin_life();
    written.log.base(GROUP, &base(), &[]);
    written.log.base(ShardId(4), &base(), &[Bytes::from_static(b"machine")]);
    written.log.turn(GROUP, Some(hard(2, 1)), Index(2), &[entry(2, "a"), entry(2, "b"), entry(2, "c")]);
    written.store();
    // A new leader's entries overwrite the uncommitted ones.
    written.log.turn(GROUP, Some(hard(5, 2)), Index(3), &[entry(5, "B")]);
    written.store();
    let (log, replicas) = written.read().expect("it can be read");
    assert_eq!((log.life(), log.durable(), log.is_idle()), (1, Lsn(6), true));
    let expected = Replica {
        hard: hard(5, 2),
        base: base(),
        machine: vec![],
        entries: vec![entry(2, "a"), entry(5, "B")],
    };
    assert_eq!(replicas[&GROUP], expected);
    assert_eq!(replicas[&ShardId(4)], Replica::at(base(), vec![Bytes::from_static(b"machine")]));
}

#[test]
fn only_synced_records_are_durable() {
    let mut written = Written::new();
    let (first, _) = (written.log.base(GROUP, &base(), &[]), written.log.base(ShardId(1), &base(), &[]));
    let write = written.log.take_write(Instant::from_millis(5)).expect("two records");
    let later = written.log.turn(GROUP, Some(hard(2, 1)), Index(2), &[]);
    assert!(written.log.durable() < first && !written.log.is_idle());
    assert_eq!(written.log.stalled_since(), Some(Instant::ZERO));
    assert_eq!(Vec::from_iter(written.log.persisted(write.id)), [ShardId(1), GROUP]);
    assert!((first..later).contains(&written.log.durable()), "the later record is not handed out");
    let write = written.log.take_write(Instant::from_millis(6)).expect("one record");
    assert_eq!(write.records.len(), 1);
    assert_eq!(Vec::from_iter(written.log.persisted(write.id)), [GROUP]);
    assert!(written.log.is_idle() && written.log.stalled_since().is_none());
}

#[test]
fn node_snapshot_replaces_earlier_records() {
    let mut written = Written::new();
    written.log.begin_life();
    written.log.base(GROUP, &base(), &[]);
    written.log.turn(GROUP, Some(hard(2, 3)), Index(2), &[entry(2, "a"), entry(2, "b"), entry(2, "c")]);
    written.store();
    let at = SnapshotMeta { index: Index(3), term: Term(2), ..base() };
    let machine = vec![Bytes::from_static(b"one"), Bytes::from_static(b"two")];
    let now = Replica { hard: hard(2, 3), base: at, machine, entries: vec![entry(2, "c")] };
    let other = Replica::at(base(), vec![]);
    let replicas = BTreeMap::from([(GROUP, now.clone()), (ShardId(9), other.clone())]);
    written.disk.snapshot = Some(written.log.snapshot(replicas));
    written.disk.records.clear();
    assert_eq!(written.log.log_bytes(), 0);
    written.log.turn(GROUP, None, Index(5), &[entry(2, "d")]);
    written.store();
    let (log, replicas) = written.read().expect("it can be read");
    assert_eq!((log.life(), log.durable()), (1, Lsn(4)));
    assert_eq!(replicas[&GROUP].entries, [entry(2, "c"), entry(2, "d")]);
    assert_eq!(Replica { entries: now.entries.clone(), ..replicas[&GROUP].clone() }, now);
    assert_eq!(replicas[&ShardId(9)], other);
    assert!(log.log_bytes() > 0);
}

#[test]
fn large_append_spans_records_and_may_be_torn() {
    let mut written = Written::new();
    written.log.base(GROUP, &base(), &[]);
    let large = LogEntry { term: Term(2), kind: EntryKind::Machine, data: Bytes::from(vec![7; 400_000]) };
    written.log.turn(GROUP, Some(hard(2, 6)), Index(2), &vec![large; 5]);
    written.store();
    let (_, replicas) = written.read().expect("it can be read");
    assert_eq!((replicas[&GROUP].hard, replicas[&GROUP].entries.len()), (hard(2, 6), 5));
    assert_eq!(written.disk.records.len(), 4, "two entries a record");
    written.disk.records.truncate(2);
    let (_, replicas) = written.read().expect("what is left can be read");
    assert_eq!(replicas[&GROUP].hard, hard(2, 3), "no more is committed than is there");
}

#[test]
fn incomplete_snapshot_is_ignored_on_recovery() {
    let mut written = Written::new();
    written.log.base(GROUP, &base(), &[]);
    let later = SnapshotMeta { index: Index(9), term: Term(4), ..base() };
    let pieces = [Bytes::from_static(b"left"), Bytes::from_static(b"right")];
    written.log.base(GROUP, &later, &pieces);
    written.store();
    written.disk.records.truncate(2);
    let (mut log, replicas) = written.read().expect("what is left can be read");
    assert_eq!(replicas[&GROUP], Replica::at(base(), vec![]));
    log.base(GROUP, &later, &pieces);
    written.log = log;
    written.store();
    let (_, replicas) = written.read().expect("it can be read");
    assert_eq!((&replicas[&GROUP].base, &replicas[&GROUP].machine[..]), (&later, &pieces[..]));
}

#[test]
fn unreadable_log_is_rejected_with_specific_error() {
    let mut written = Written::new();
    written.log.base(GROUP, &base(), &[]);
    written.log.turn(GROUP, None, Index(2), &[entry(2, "a")]);
    written.log.turn(GROUP, None, Index(3), &[entry(2, "b")]);
    written.store();
    let whole = written.disk.records.clone();
    let mut refused = |records: Vec<Record>| {
        written.disk.records = records;
        written.read().err()
    };
    let gap = NodeLogError::Gap { lsn: Lsn(3), group: GROUP, expected: Index(2), found: Index(3) };
    assert_eq!(refused(vec![whole[0].clone(), whole[2].clone()]), Some(gap));
    assert_eq!(refused(vec![whole[1].clone()]), Some(NodeLogError::UnknownGroup(Lsn(2), GROUP)));
    let with = |body: &[u8]| vec![Record { lsn: Lsn(1), body: Bytes::copy_from_slice(body) }];
    assert_eq!(refused(with(&[1, 0])), Some(NodeLogError::Version(Lsn(1), 1)));
    assert_eq!(
        refused(with(&[VERSIONS.newest(FeatureLevel::NEWEST), 77])),
        Some(NodeLogError::Malformed(Lsn(1)))
    );
    assert_eq!(refused(with(&[])), Some(NodeLogError::Malformed(Lsn(1))));
    let mut longer = whole[0].body.to_vec();
    longer.push(0);
    assert_eq!(refused(with(&longer)), Some(NodeLogError::Malformed(Lsn(1))));
    assert!(
        NodeLogError::Version(Lsn(1), local::VERSIONS.newest(FeatureLevel::NEWEST))
            .to_string()
            .contains("without one")
    );
    assert!(gap.to_string().contains("new number"));
}

#[test]
fn peer_identities_are_recovered_and_mismatches_rejected() {
    let mut written = Written::new();
    let folder = written.log.folder(77);
    assert_eq!((folder, written.log.folder(78)), (77, 77));
    let (met, peer) = (|folder, life, start| Introduction { folder, life, start }, NodeId(2));
    assert_eq!(written.log.meet(peer, met(5, 3, 10)), Ok(()));
    written.store();
    let snapshot = written.log.snapshot(BTreeMap::new());
    let disks = [
        Recovered { records: written.disk.records.clone(), snapshot: None },
        Recovered { records: Vec::new(), snapshot: Some(snapshot) },
    ];
    for disk in disks {
        let mut log = NodeLog::open(&disk, Instant::ZERO).expect("it can be read").log;
        assert_eq!(log.folder(79), 77);
        assert_eq!(log.meet(peer, met(6, 9, 11)), Err(IdentityMismatch::OtherFolder));
        assert_eq!(log.meet(peer, met(5, 2, 11)), Err(IdentityMismatch::OlderFolder));
        assert_eq!(
            log.meet(peer, met(5, 3, 11)),
            Err(IdentityMismatch::OlderFolder),
            "a copy, started again"
        );
        assert!(log.is_idle(), "nothing is recorded of strangers");
        assert_eq!(log.meet(peer, met(5, 3, 10)), Ok(()));
        assert!(log.is_idle(), "nor of who is known");
        assert_eq!(log.meet(peer, met(5, 4, 12)), Ok(()));
        assert_eq!(log.meet(peer, met(5, 3, 10)), Err(IdentityMismatch::OlderFolder));
    }
}

#[test]
fn removed_replica_keeps_its_hard_state() {
    let mut written = Written::new();
    let directory = Directory::unknown(4, 3);
    written.log.directory(&directory);
    written.log.base(GROUP, &base(), &[]);
    written.log.turn(GROUP, Some(hard(5, 1)), Index(2), &[]);
    written.log.give_up(GROUP, hard(5, 1));
    written.store();
    let reopen = |disk: &Recovered| NodeLog::open(disk, Instant::ZERO).expect("it can be read");
    let Opened { log, replicas, directory: found } = reopen(&written.disk);
    assert_eq!((replicas.len(), found), (0, Some(directory.clone())));
    assert_eq!((log.has_given_up(GROUP), log.voted(GROUP)), (true, hard(5, 1)));
    // The vote is also recovered from a snapshot.
    let snapshot = written.log.snapshot(BTreeMap::new());
    let disk = Recovered { snapshot: Some(snapshot), ..Recovered::default() };
    let Opened { mut log, directory: found, .. } = reopen(&disk);
    assert_eq!((log.voted(GROUP), found), (hard(5, 1), Some(directory)));
    // A recreated replica has no entries, but keeps its vote.
    log.base(GROUP, &SnapshotMeta::of_joining(), &[]);
    assert!(!log.has_given_up(GROUP));
    let records = log.take_write(Instant::ZERO).expect("something was recorded").records;
    let Opened { replicas, .. } = reopen(&Recovered { records, ..disk });
    let joining = &replicas[&GROUP];
    assert_eq!((joining.hard, &joining.base), (hard(5, 0), &SnapshotMeta::of_joining()));
}

#[test]
fn clock_offsets_are_recovered() {
    let mut written = Written::new();
    written.log.directory(&raised());
    written.log.set_clocks(BTreeMap::from([(GROUP, ClockOffset::default())]));
    written.log.set_clocks(clocks());
    written.store();
    let records = written.read().expect("it can be read").0;
    let snapshot = written.log.snapshot(BTreeMap::new());
    let disk = Recovered { snapshot: Some(snapshot), ..Recovered::default() };
    let snapshot = NodeLog::open(&disk, Instant::ZERO).expect("it can be read").log;
    assert_eq!([records.clocks(), snapshot.clocks()], [&clocks(), &clocks()]);
}

#[test]
fn log_is_idle_once_synced() {
    let mut log = Written::new().log;
    assert_eq!((log.life(), log.log_bytes(), log.is_idle()), (0, 0, true));
    log.begin_life();
    let one = log.log_bytes();
    assert!(one > 0 && !log.is_idle(), "it is to be written");
    log.begin_life();
    assert_eq!((log.life(), log.log_bytes()), (2, 2 * one));
    let write = log.take_write(Instant::ZERO).expect("two records");
    assert!(!log.is_idle(), "it is being written");
    log.persisted(write.id);
    assert!(log.is_idle());
}

fn raised() -> Directory {
    let members = [1, 2].map(|node| (NodeId(node), Member::plain(NodeId(node), "192.0.2.1:7001")));
    let mut directory = Directory::found(2, 2, BTreeMap::from(members));
    let raise = MetaOp::Raise { version: directory.version(), level: FeatureLevel::OWNED_SESSIONS };
    directory.apply(&raise).expect("a rise is never refused");
    assert_eq!(directory.level(), FeatureLevel::OWNED_SESSIONS);
    directory
}

fn clocks() -> BTreeMap<ShardId, ClockOffset> {
    let at = |ms| ClockOffset::between(WallTime::from_millis(ms), WallTime::from_millis(2_592_000_000));
    BTreeMap::from([(ShardId(0), at(0)), (ShardId(1), at(2_592_000_300))])
}

#[test]
fn record_encoding_is_stable() {
    let read =
        |body: &Bytes| Body::decode(FeatureLevel::NEWEST, &Record { lsn: Lsn(1), body: body.clone() }).ok();
    let new = [("Cluster", Body::Cluster(raised().encode())), ("Clocks", Body::Clocks(clocks()))];
    check_golden_bytes("Body", read, Body::encode, &new);
    check_golden_nested::<HardState>("HardState", &[]);
    check_golden_nested::<SnapshotMeta>("Base", &[]);
    check_golden_nested::<LogEntry>("LogEntry", &[]);
}

#[test]
fn snapshot_encoding_is_stable_and_preserves_feature_level() {
    let read = |chunks: &[Bytes]| snapshot::decode(FeatureLevel::NEWEST, chunks).ok();
    let write = |held: &NodeRecord| snapshot::encode(held.clone());
    let held = NodeRecord {
        life: 3,
        directory: Some(raised()),
        folder: Some(77),
        clocks: clocks(),
        ..NodeRecord::default()
    };
    hold("NodeSnapshot", read, write, &[("Held", held)]);
}

#[test]
fn older_binary_rejects_log_of_upgraded_cluster() {
    let mut written = Written::new();
    written.log.directory(&raised());
    written.store();
    let opened = NodeLog::open(&written.disk, Instant::ZERO).expect("this program knows the level");
    assert_eq!(opened.directory, Some(raised()));
    let refused =
        NodeLog::open_as(FeatureLevel::FIRST, &written.disk, Instant::ZERO).map(|opened| opened.directory);
    assert_eq!(refused, Err(NodeLogError::Version(Lsn(1), VERSIONS.newest(FeatureLevel::NEWEST))));
}

#[test]
fn boot_epoch_near_overflow_is_rejected() {
    let held = |life| snapshot::encode(NodeRecord { life, ..NodeRecord::default() });
    let open = |snapshot, records| {
        let snapshot = Option::map(snapshot, |chunks| Snapshot { upto: Lsn(0), chunks });
        NodeLog::open(&Recovered { snapshot, records }, Instant::ZERO).map(|mut opened| {
            opened.log.begin_life();
            opened.log.life()
        })
    };
    let record = |life| vec![Record { lsn: Lsn(1), body: Body::Life(life).encode() }];
    assert_eq!((open(Some(held(7)), vec![]), open(None, record(7))), (Ok(8), Ok(8)));
    assert_eq!(open(Some(held(u64::MAX)), vec![]), Err(NodeLogError::SnapshotMalformed));
    assert_eq!(open(None, record(u64::MAX - 1)), Err(NodeLogError::Malformed(Lsn(1))));
}

#[test]
fn snapshot_index_near_overflow_is_rejected() {
    let read = |index| {
        let mut written = Written::new();
        written.log.base(GROUP, &SnapshotMeta { index: Index(index), ..base() }, &[]);
        written.store();
        written.read().map(|(_, replicas)| replicas[&GROUP].last())
    };
    assert_eq!(read(u64::MAX / 2).expect("there is room for entries"), Index(u64::MAX / 2));
    assert_eq!(read(u64::MAX).err(), Some(NodeLogError::Malformed(Lsn(1))));
}
