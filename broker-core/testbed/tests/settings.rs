//! The replication of cluster settings: the traffic and WAL writes of a change depend on the size of that
//! change alone, and every member catches up.

use broker_core::FeatureLevel;
use broker_core::internal::admin::{
    AdminApi as _, AdminCommand, AdminError, AdminOutcome, SETTINGS_BYTES_MAX, SettingsChange,
};
use broker_core::membership::META;
use broker_core::wal::DiskSpace;
use bytes::Bytes;
use quorate_testbed::prelude::*;
use std::ops::Range;

/// The size of a stored Argon2id hash.
const HASH_BYTES: usize = 110;
const USERS: usize = 3_000;
/// A tenth of the total size of all users' password hashes.
const FEW_BYTES: usize = USERS * HASH_BYTES / 10;

fn store(bed: &mut Testbed, entries: Vec<(String, Option<Bytes>)>) -> Result<AdminOutcome, AdminError> {
    let outcome =
        bed.execute(AdminCommand::ChangeSettings(SettingsChange { expected_revision: None, entries }));
    bed.advance(Duration::from_millis(200));
    outcome
}

fn add_users(bed: &mut Testbed, numbers: Range<usize>) {
    let hash = Bytes::from(vec![b'h'; HASH_BYTES]);
    let entries = numbers.map(|number| (format!("user/{number:06}"), Some(hash.clone())));
    store(bed, entries.collect()).expect("the change is committed");
}

/// Stores a setting that takes 3/4 of the size limit for all settings at feature level 3.
fn add_large(bed: &mut Testbed, key: &str) -> Result<AdminOutcome, AdminError> {
    store(bed, vec![(key.to_owned(), Some(vec![b'v'; SETTINGS_BYTES_MAX / 4 * 3].into()))])
}

/// The bytes of the frames and of the WAL records of all nodes during `action`.
fn cost(bed: &mut Testbed, action: impl FnOnce(&mut Testbed)) -> (usize, usize) {
    bed.work = Default::default();
    action(bed);
    (bed.work.frame_bytes as usize, bed.work.record_bytes as usize)
}

fn assert_all_have(bed: &Testbed, nodes: impl IntoIterator<Item = u32>, keys: usize) {
    let mut all = nodes.into_iter().map(|node| (node, bed.node(node).settings().clone()));
    let (_, first) = all.next().expect("a node is given");
    assert_eq!(first.iter().count(), keys);
    all.for_each(|(node, settings)| assert_eq!(settings, first, "node {node}"));
}

/// The members inside or outside the meta group.
fn members(bed: &Testbed, in_meta: bool) -> Vec<u32> {
    let metadata = bed.metadata(1);
    let holds = |node: &&NodeId| metadata.assignments()[&META].replicas.contains(node) == in_meta;
    metadata.members().keys().filter(holds).map(|node| node.0).collect()
}

fn with_users(shape: ClusterSize) -> Testbed {
    let mut bed = Testbed::with(shape, |config| config.snapshot_log_bytes = u64::MAX);
    add_users(&mut bed, 0..USERS);
    bed
}

#[test]
fn one_change_costs_the_same_with_few_and_with_many_users() {
    for shape in [SINGLE, THREE, FIVE] {
        let [few, many] = [100, USERS].map(|users| {
            let mut bed = Testbed::new(shape);
            add_users(&mut bed, 0..users);
            let cost = cost(&mut bed, |bed| add_users(bed, users..users + 1));
            assert_all_have(&bed, shape.nodes(), users + 1);
            cost
        });
        assert!(many.0 <= few.0 + 100 && many.1 <= few.1 + 10, "{shape:?}: {few:?} and {many:?}");
    }
}

#[test]
fn change_that_is_slow_to_commit_is_logged_once() {
    let [fast, slow] = [None, Some(Duration::from_millis(600))].map(|latency| {
        let mut bed = Testbed::new(THREE);
        bed.write_latency.extend((1..=3).filter_map(|node| Some((node, latency?))));
        let (_, written) = cost(&mut bed, |bed| {
            add_users(bed, 0..USERS);
            bed.advance(Duration::from_secs(3));
        });
        written
    });
    assert!(slow < fast + FEW_BYTES, "{slow} bytes, and {fast} with fast disks");
}

#[test]
fn member_that_was_down_receives_only_the_changes_that_it_has_missed() {
    let mut bed = with_users(FIVE);
    for (round, in_meta) in [(1, false), (2, true)] {
        let node = *members(&bed, in_meta).last().expect("five members have three replicas");
        bed.kill(node);
        bed.advance(Duration::from_secs(3));
        add_users(&mut bed, round * USERS..round * USERS + 2);
        store(&mut bed, vec![(format!("user/{round:06}"), None)]).expect("the removal is committed");
        let (sent, written) = cost(&mut bed, |bed| {
            bed.start(node);
            bed.advance(Duration::from_secs(1));
        });
        assert!(sent < FEW_BYTES && written < FEW_BYTES, "{sent} bytes sent, {written} written");
        assert_all_have(&bed, 1..=5, USERS + round);
    }
    bed.restart();
    assert_all_have(&bed, 1..=5, USERS + 2);
}

#[test]
fn changes_continue_after_each_replica_of_the_meta_group_has_failed() {
    let mut bed = with_users(FIVE);
    for (round, node) in members(&bed, true).into_iter().enumerate() {
        let (sent, _) = cost(&mut bed, |bed| {
            bed.kill(node);
            add_users(bed, USERS + round..USERS + round + 1);
            bed.start(node);
            bed.advance(Duration::from_secs(1));
        });
        assert!(sent < FEW_BYTES, "{sent} bytes");
        assert_all_have(&bed, 1..=5, USERS + round + 1);
    }
}

#[test]
fn new_member_receives_the_settings_once_and_its_replicas_move_without_them() {
    let mut bed = with_users(THREE);
    let (sent, _) = cost(&mut bed, |bed| bed.add_member(4));
    // A new replica of the meta group also needs a snapshot.
    let copies = 1 + usize::from(members(&bed, true).contains(&4));
    assert!(sent < (2 * copies + 1) * USERS * HASH_BYTES * 11 / 20, "{sent} bytes for {copies} copies");
    assert_all_have(&bed, 1..=4, USERS);
}

#[test]
fn member_catches_up_from_peers_that_have_restarted_from_snapshots() {
    let mut bed = Testbed::with(FIVE, |config| config.snapshot_log_bytes = 1);
    add_users(&mut bed, 0..10);
    let absent = *members(&bed, false).last().expect("five members have three replicas");
    bed.kill(absent);
    store(&mut bed, vec![("user/000000".to_owned(), None)]).expect("the removal is committed");
    add_users(&mut bed, 10..USERS);
    bed.advance(Duration::from_secs(5));
    let others = bed.running();
    others.iter().for_each(|node| bed.kill(*node));
    others.into_iter().chain([absent]).for_each(|node| bed.start(node));
    bed.advance(Duration::from_secs(1));
    assert_all_have(&bed, 1..=5, USERS - 1);
}

#[test]
fn a_change_that_an_older_level_has_refused_stays_refused_in_a_replay() {
    let mut bed = Testbed::with(SINGLE, |config| config.max_level = FeatureLevel::new(3));
    add_large(&mut bed, "a").expect("the first value fits");
    assert_eq!(add_large(&mut bed, "b"), Err(AdminError::SettingsFull));
    bed.config.max_level = FeatureLevel::NEWEST;
    bed.restart();
    add_large(&mut bed, "c").expect("the limit has risen");
    bed.restart();
    assert_all_have(&bed, SINGLE.nodes(), 2);
    assert!(AdminError::SettingsFull.to_string().contains("64 MiB"));
}

#[test]
fn large_transfer_waits_for_disk_space() {
    let mut bed = Testbed::new(ClusterSize::cluster(1, 1, 1));
    ["a", "b"].into_iter().for_each(|key| drop(add_large(&mut bed, key).expect("the value fits")));
    bed.start(2);
    let space = |bytes| DiskSpace { bytes, reserve: 64 << 10 };
    bed.set_disk_space(&[2], space(1 << 20));
    bed.advance(Duration::from_secs(2));
    assert_eq!(bed.node(2).settings().revision(), 0);
    let (sent, _) = cost(&mut bed, |bed| bed.set_disk_space(&[2], space(1 << 30)));
    assert!(sent < FEW_BYTES, "the transfer is not repeated");
    assert_all_have(&bed, 1..=2, 2);
}
