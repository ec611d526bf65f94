use super::record::{RecordBody, VERSIONS};
use super::snapshot::{self, PersistentNodeState};
use super::{
    HardState, IdentityMismatch, LogEntry, LogIndex, Lsn, NodeLog, NodeLogError, OpenedNodeLog, PeerHello,
    PersistentReplica, Recovered, ShardId, SnapshotMeta, WalRecord,
};
use crate::api::Snapshot;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::tests::{check_golden_bytes, check_golden_nested, hold};
use crate::base::ids::{NodeId, Term};
use crate::base::time::{ClockOffset, Instant, WallTime};
use crate::membership::metadata::MetaOp;
use crate::membership::{ClusterMetadata, Member};
use crate::replication::local;
use crate::replication::replica::EntryKind;
use bytes::Bytes;
use std::collections::BTreeMap;

const GROUP: ShardId = ShardId(3);

fn base() -> SnapshotMeta {
    SnapshotMeta::of_new_group(&[NodeId(2), NodeId(1), NodeId(3)])
}

fn entry(term: u64, data: &'static str) -> LogEntry {
    LogEntry { term: Term(term), kind: EntryKind::State, data: Bytes::from_static(data.as_bytes()) }
}

fn hard(term: u64, commit: u64) -> HardState {
    HardState { term: Term(term), vote: Some(NodeId(1)), commit: LogIndex(commit) }
}

/// A log together with the simulated disk that holds its records.
struct TestLog {
    log: NodeLog,
    disk: Recovered,
}

impl TestLog {
    fn new() -> Self {
        let OpenedNodeLog { log, replicas, .. } =
            NodeLog::open(&Recovered::default()).expect("an empty log opens");
        assert!(replicas.is_empty());
        TestLog { log, disk: Recovered::default() }
    }

    fn store(&mut self) {
        let write = self.log.take_write(Instant::ZERO).expect("a write is pending");
        self.disk.records.extend(write.records);
        self.log.persisted(write.id);
    }

    fn read(&self) -> Result<(NodeLog, BTreeMap<ShardId, PersistentReplica>), NodeLogError> {
        NodeLog::open(&self.disk).map(|found| (found.log, found.replicas))
    }
}

#[test]
fn group_records_are_recovered() {
    let mut stored = TestLog::new();
    stored.log.increment_boot_epoch();
    stored.log.append_snapshot(GROUP, &base(), &[]);
    stored.log.append_snapshot(ShardId(4), &base(), &[Bytes::from_static(b"machine")]);
    stored.log.append_update(
        GROUP,
        Some(hard(2, 1)),
        LogIndex(2),
        vec![entry(2, "a"), entry(2, "b"), entry(2, "c")],
    );
    stored.store();
    // A new leader's entries overwrite the uncommitted ones.
    stored.log.append_update(GROUP, Some(hard(5, 2)), LogIndex(3), vec![entry(5, "B")]);
    stored.store();
    let (log, replicas) = stored.read().expect("the log is readable");
    assert_eq!((log.boot_epoch(), log.durable(), log.is_idle()), (1, Lsn(6), true));
    let expected = PersistentReplica {
        hard: hard(5, 2),
        base: base(),
        state: vec![],
        entries: vec![entry(2, "a"), entry(5, "B")],
    };
    assert_eq!(replicas[&GROUP], expected);
    assert_eq!(replicas[&ShardId(4)], PersistentReplica::at(base(), vec![Bytes::from_static(b"machine")]));
}

#[test]
fn only_synced_records_are_durable() {
    let mut stored = TestLog::new();
    let (first, _) = (
        stored.log.append_snapshot(GROUP, &base(), &[]),
        stored.log.append_snapshot(ShardId(1), &base(), &[]),
    );
    let write = stored.log.take_write(Instant::from_millis(5)).expect("two records");
    let later = stored.log.append_update(GROUP, Some(hard(2, 1)), LogIndex(2), vec![]);
    assert!(stored.log.durable() < first && !stored.log.is_idle());
    assert_eq!(Vec::from_iter(stored.log.persisted(write.id)), [ShardId(1), GROUP]);
    assert!((first..later).contains(&stored.log.durable()), "the later record is not submitted yet");
    let write = stored.log.take_write(Instant::from_millis(6)).expect("one record");
    assert_eq!(write.records.len(), 1);
    assert_eq!(Vec::from_iter(stored.log.persisted(write.id)), [GROUP]);
    assert!(stored.log.is_idle());
}

#[test]
fn node_snapshot_replaces_earlier_records() {
    let mut stored = TestLog::new();
    stored.log.increment_boot_epoch();
    stored.log.append_snapshot(GROUP, &base(), &[]);
    stored.log.append_update(
        GROUP,
        Some(hard(2, 3)),
        LogIndex(2),
        vec![entry(2, "a"), entry(2, "b"), entry(2, "c")],
    );
    stored.store();
    let at = SnapshotMeta { index: LogIndex(3), term: Term(2), ..base() };
    let state = vec![Bytes::from_static(b"one"), Bytes::from_static(b"two")];
    let now = PersistentReplica { hard: hard(2, 3), base: at, state, entries: vec![entry(2, "c")] };
    let other = PersistentReplica::at(base(), vec![]);
    let replicas = BTreeMap::from([(GROUP, now.clone()), (ShardId(9), other.clone())]);
    stored.disk.snapshot = Some(stored.log.snapshot(replicas));
    stored.disk.records.clear();
    assert_eq!(stored.log.log_bytes(), 0);
    stored.log.append_update(GROUP, None, LogIndex(5), vec![entry(2, "d")]);
    stored.store();
    let (log, replicas) = stored.read().expect("the log is readable");
    assert_eq!((log.boot_epoch(), log.durable()), (1, Lsn(4)));
    assert_eq!(replicas[&GROUP].entries, [entry(2, "c"), entry(2, "d")]);
    assert_eq!(PersistentReplica { entries: now.entries.clone(), ..replicas[&GROUP].clone() }, now);
    assert_eq!(replicas[&ShardId(9)], other);
    assert!(log.log_bytes() > 0);
}

#[test]
fn large_append_spans_records_and_may_be_torn() {
    let mut stored = TestLog::new();
    stored.log.append_snapshot(GROUP, &base(), &[]);
    let large = LogEntry { term: Term(2), kind: EntryKind::State, data: Bytes::from(vec![7; 400_000]) };
    stored.log.append_update(GROUP, Some(hard(2, 6)), LogIndex(2), vec![large; 5]);
    stored.store();
    let (_, replicas) = stored.read().expect("the log is readable");
    assert_eq!((replicas[&GROUP].hard, replicas[&GROUP].entries.len()), (hard(2, 6), 5));
    assert_eq!(stored.disk.records.len(), 4, "two entries per record");
    stored.disk.records.truncate(2);
    let (_, replicas) = stored.read().expect("the truncated log is readable");
    assert_eq!(replicas[&GROUP].hard, hard(2, 3), "the commit index is clamped to the log");
}

#[test]
fn incomplete_snapshot_is_ignored_on_recovery() {
    let mut stored = TestLog::new();
    stored.log.append_snapshot(GROUP, &base(), &[]);
    let later = SnapshotMeta { index: LogIndex(9), term: Term(4), ..base() };
    let pieces = [Bytes::from_static(b"left"), Bytes::from_static(b"right")];
    stored.log.append_snapshot(GROUP, &later, &pieces);
    stored.store();
    stored.disk.records.truncate(2);
    let (mut log, replicas) = stored.read().expect("the truncated log is readable");
    assert_eq!(replicas[&GROUP], PersistentReplica::at(base(), vec![]));
    log.append_snapshot(GROUP, &later, &pieces);
    stored.log = log;
    stored.store();
    let (_, replicas) = stored.read().expect("the log is readable");
    assert_eq!((&replicas[&GROUP].base, &replicas[&GROUP].state[..]), (&later, &pieces[..]));
}

#[test]
fn unreadable_log_is_rejected_with_specific_error() {
    let mut stored = TestLog::new();
    stored.log.append_snapshot(GROUP, &base(), &[]);
    stored.log.append_update(GROUP, None, LogIndex(2), vec![entry(2, "a")]);
    stored.log.append_update(GROUP, None, LogIndex(3), vec![entry(2, "b")]);
    stored.store();
    let whole = stored.disk.records.clone();
    let mut refused = |records: Vec<WalRecord>| {
        stored.disk.records = records;
        stored.read().err()
    };
    let gap = NodeLogError::Gap { lsn: Lsn(3), group: GROUP, expected: LogIndex(2), found: LogIndex(3) };
    assert_eq!(refused(vec![whole[0].clone(), whole[2].clone()]), Some(gap));
    assert_eq!(refused(vec![whole[1].clone()]), Some(NodeLogError::UnknownGroup(Lsn(2), GROUP)));
    let with = |body: &[u8]| vec![WalRecord { lsn: Lsn(1), body: Bytes::copy_from_slice(body) }];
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
            .contains("without a cluster configuration")
    );
    assert!(gap.to_string().contains("but the next entry must be"));
}

#[test]
fn peer_identities_are_recovered_and_mismatches_rejected() {
    let mut stored = TestLog::new();
    let folder = stored.log.data_dir_id(77);
    assert_eq!((folder, stored.log.data_dir_id(78)), (77, 77));
    let (hello, peer) = (|folder, boot_epoch, start| PeerHello { folder, boot_epoch, start }, NodeId(2));
    assert_eq!(stored.log.record_hello(peer, hello(5, 3, 10)), Ok(()));
    stored.store();
    let snapshot = stored.log.snapshot(BTreeMap::new());
    let disks = [
        Recovered { records: stored.disk.records.clone(), snapshot: None },
        Recovered { records: Vec::new(), snapshot: Some(snapshot) },
    ];
    for disk in disks {
        let mut log = NodeLog::open(&disk).expect("the log is readable").log;
        assert_eq!(log.data_dir_id(79), 77);
        assert_eq!(log.record_hello(peer, hello(6, 9, 11)), Err(IdentityMismatch::OtherFolder));
        assert_eq!(log.record_hello(peer, hello(5, 2, 11)), Err(IdentityMismatch::OlderFolder));
        assert_eq!(
            log.record_hello(peer, hello(5, 3, 11)),
            Err(IdentityMismatch::OlderFolder),
            "a restarted copy of the data directory"
        );
        assert!(log.is_idle(), "a rejected introduction is not recorded");
        assert_eq!(log.record_hello(peer, hello(5, 3, 10)), Ok(()));
        assert!(log.is_idle(), "a known introduction is not recorded again");
        assert_eq!(log.record_hello(peer, hello(5, 4, 12)), Ok(()));
        assert_eq!(log.record_hello(peer, hello(5, 3, 10)), Err(IdentityMismatch::OlderFolder));
    }
}

#[test]
fn removed_replica_keeps_its_hard_state() {
    let mut stored = TestLog::new();
    let metadata = ClusterMetadata::unknown(4, 3);
    stored.log.metadata(&metadata);
    stored.log.append_snapshot(GROUP, &base(), &[]);
    stored.log.append_update(GROUP, Some(hard(5, 1)), LogIndex(2), vec![]);
    stored.log.remove_replica(GROUP, hard(5, 1));
    stored.store();
    let reopen = |disk: &Recovered| NodeLog::open(disk).expect("the log is readable");
    let OpenedNodeLog { log, replicas, metadata: found } = reopen(&stored.disk);
    assert_eq!((replicas.len(), found), (0, Some(metadata.clone())));
    assert_eq!((log.was_replica_removed(GROUP), log.voted(GROUP)), (true, hard(5, 1)));
    // The vote is also recovered from a snapshot.
    let snapshot = stored.log.snapshot(BTreeMap::new());
    let disk = Recovered { snapshot: Some(snapshot), ..Recovered::default() };
    let OpenedNodeLog { mut log, metadata: found, .. } = reopen(&disk);
    assert_eq!((log.voted(GROUP), found), (hard(5, 1), Some(metadata)));
    // A recreated replica has no entries, but keeps its vote.
    log.append_snapshot(GROUP, &SnapshotMeta::of_joining(), &[]);
    assert!(!log.was_replica_removed(GROUP));
    let records = log.take_write(Instant::ZERO).expect("a write is pending").records;
    let OpenedNodeLog { replicas, .. } = reopen(&Recovered { records, ..disk });
    let joining = &replicas[&GROUP];
    assert_eq!((joining.hard, &joining.base), (hard(5, 0), &SnapshotMeta::of_joining()));
}

#[test]
fn clock_offsets_are_recovered() {
    let mut stored = TestLog::new();
    stored.log.metadata(&raised());
    stored.log.set_clocks(BTreeMap::from([(GROUP, ClockOffset::default())]));
    stored.log.set_clocks(clocks());
    stored.store();
    let records = stored.read().expect("the log is readable").0;
    let snapshot = stored.log.snapshot(BTreeMap::new());
    let disk = Recovered { snapshot: Some(snapshot), ..Recovered::default() };
    let snapshot = NodeLog::open(&disk).expect("the log is readable").log;
    assert_eq!([records.clocks(), snapshot.clocks()], [&clocks(), &clocks()]);
}

#[test]
fn log_is_idle_once_synced() {
    let mut log = TestLog::new().log;
    assert_eq!((log.boot_epoch(), log.log_bytes(), log.is_idle()), (0, 0, true));
    log.increment_boot_epoch();
    let one = log.log_bytes();
    assert!(one > 0 && !log.is_idle(), "the record is not written yet");
    log.increment_boot_epoch();
    assert_eq!((log.boot_epoch(), log.log_bytes()), (2, 2 * one));
    let write = log.take_write(Instant::ZERO).expect("two records");
    assert!(!log.is_idle(), "the write is in flight");
    log.persisted(write.id);
    assert!(log.is_idle());
}

fn raised() -> ClusterMetadata {
    let members = [1, 2].map(|node| (NodeId(node), Member::plain(NodeId(node), "192.0.2.1:7001")));
    let mut metadata = ClusterMetadata::bootstrap(2, 2, BTreeMap::from(members));
    let raise = MetaOp::Raise { version: metadata.version(), level: FeatureLevel::OWNED_SESSIONS };
    metadata.apply(&raise).expect("raising the feature level is never refused");
    assert_eq!(metadata.level(), FeatureLevel::OWNED_SESSIONS);
    metadata
}

fn clocks() -> BTreeMap<ShardId, ClockOffset> {
    let at = |ms| ClockOffset::between(WallTime::from_millis(ms), WallTime::from_millis(2_592_000_000));
    BTreeMap::from([(ShardId(0), at(0)), (ShardId(1), at(2_592_000_300))])
}

#[test]
fn record_encoding_is_stable() {
    let read = |body: &Bytes| {
        RecordBody::decode(FeatureLevel::NEWEST, &WalRecord { lsn: Lsn(1), body: body.clone() }).ok()
    };
    let new = [("Cluster", RecordBody::Cluster(raised().encode())), ("Clocks", RecordBody::Clocks(clocks()))];
    check_golden_bytes("Body", read, RecordBody::encode, &new);
    check_golden_nested::<HardState>("HardState", &[]);
    check_golden_nested::<SnapshotMeta>("Base", &[]);
    check_golden_nested::<LogEntry>("LogEntry", &[]);
}

#[test]
fn snapshot_encoding_is_stable_and_preserves_feature_level() {
    let read = |chunks: &[Bytes]| snapshot::decode(FeatureLevel::NEWEST, chunks).ok();
    let write = |node_state: &PersistentNodeState| snapshot::encode(node_state.clone());
    let node_state = PersistentNodeState {
        boot_epoch: 3,
        metadata: Some(raised()),
        data_dir_id: Some(77),
        clocks: clocks(),
        ..PersistentNodeState::default()
    };
    let before_the_rise = PersistentNodeState { metadata: None, ..node_state.clone() };
    assert_eq!(read(&write(&before_the_rise)).map(|it| it.clocks), Some(clocks()));
    hold("NodeSnapshot", read, write, &[("Held", node_state)]);
}

#[test]
fn older_binary_rejects_log_of_upgraded_cluster() {
    let mut stored = TestLog::new();
    stored.log.metadata(&raised());
    stored.store();
    let opened = NodeLog::open(&stored.disk).expect("this binary supports the feature level");
    assert_eq!(opened.metadata, Some(raised()));
    let refused = NodeLog::open_as(FeatureLevel::FIRST, &stored.disk).map(|opened| opened.metadata);
    assert_eq!(refused, Err(NodeLogError::Version(Lsn(1), VERSIONS.of(FeatureLevel::OWNED_SESSIONS))));
}

#[test]
fn directory_update_keeps_its_form_and_needs_an_earlier_directory() {
    let update = RecordBody::MetadataUpdate(crate::membership::metadata::MetadataUpdate::example());
    let record = |body: &Bytes| WalRecord { lsn: Lsn(1), body: body.clone() };
    let recovered = Recovered { snapshot: None, records: vec![record(&update.encode())] };
    let error = |level| NodeLog::open_as(level, &recovered).err();
    assert_eq!(error(FeatureLevel::FOURTH), Some(NodeLogError::Malformed(Lsn(1))));
    assert_eq!(error(FeatureLevel::THIRD), Some(NodeLogError::Version(Lsn(1), 24)));
    let decode = |body: &Bytes| RecordBody::decode(FeatureLevel::NEWEST, &record(body)).ok();
    check_golden_bytes("Body", decode, RecordBody::encode, &[("DirectoryUpdate", update)]);
}

#[test]
fn boot_epoch_near_overflow_is_rejected() {
    let node_state =
        |boot_epoch| snapshot::encode(PersistentNodeState { boot_epoch, ..PersistentNodeState::default() });
    let open = |snapshot, records| {
        let snapshot = Option::map(snapshot, |chunks| Snapshot { upto: Lsn(0), chunks });
        NodeLog::open(&Recovered { snapshot, records }).map(|mut opened| {
            opened.log.increment_boot_epoch();
            opened.log.boot_epoch()
        })
    };
    let record =
        |boot_epoch| vec![WalRecord { lsn: Lsn(1), body: RecordBody::BootEpoch(boot_epoch).encode() }];
    assert_eq!((open(Some(node_state(7)), vec![]), open(None, record(7))), (Ok(8), Ok(8)));
    assert_eq!(open(Some(node_state(u64::MAX)), vec![]), Err(NodeLogError::SnapshotMalformed));
    assert_eq!(open(None, record(u64::MAX - 1)), Err(NodeLogError::Malformed(Lsn(1))));
}

#[test]
fn snapshot_index_near_overflow_is_rejected() {
    let read = |index| {
        let mut stored = TestLog::new();
        stored.log.append_snapshot(GROUP, &SnapshotMeta { index: LogIndex(index), ..base() }, &[]);
        stored.store();
        stored.read().map(|(_, replicas)| replicas[&GROUP].last())
    };
    assert_eq!(read(u64::MAX / 2).expect("the index is in range"), LogIndex(u64::MAX / 2));
    assert_eq!(read(u64::MAX).err(), Some(NodeLogError::Malformed(Lsn(1))));
}
