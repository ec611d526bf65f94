//! Tests of the database on real files.

mod clocks;
mod files;
mod user_changes;

use super::{Database, DatabaseError, state};
use crate::record::{ClockReading, DatabaseChange, GapRow, ReadingRow};
use crate::redelivery::DeliveryKey;
use broker_core::codec::packet::Publish;
use broker_core::ids::PacketId;
use rusqlite::Connection;
use std::fs;
use std::time::Duration;
use tempfile::TempDir;

const DAY: Duration = Duration::from_secs(86_400);
const DAY_MS: i64 = 86_400_000;

fn create() -> (TempDir, Database) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let database = Database::open(&dir.path().join("readings.db")).expect("a new file");
    (dir, database)
}

fn reopen(database: Database) -> Database {
    let path = database.path.clone();
    drop(database);
    Database::open(&path).expect("the lock is free")
}

fn reading(topic: &str, day: i64) -> ReadingRow {
    ReadingRow::new(Publish::new(topic, vec![b'x'; 1_000]), false, day * DAY_MS)
}

fn commit(database: &mut Database, days: impl IntoIterator<Item = i64>) -> Result<u64, DatabaseError> {
    commit_at(database, days, at(Duration::ZERO, 0))
}

fn commit_at(
    database: &mut Database,
    days: impl IntoIterator<Item = i64>,
    now: ClockReading,
) -> Result<u64, DatabaseError> {
    database.commit(
        &days.into_iter().map(|day| DatabaseChange::Reading(reading("lab", day))).collect::<Vec<_>>(),
        now,
    )
}

fn at(running: Duration, day: i64) -> ClockReading {
    ClockReading { running, wall_ms: day * DAY_MS }
}

/// The first day and the reason of each gap.
fn gaps(database: &Database) -> Vec<String> {
    texts(database, "SELECT (from_ms / 86400000) || ' ' || reason FROM gaps ORDER BY id")
}

fn texts(database: &Database, query: &str) -> Vec<String> {
    let mut query = database.store.connection.prepare(query).unwrap();
    query.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

fn days(database: &Database) -> Vec<i64> {
    let mut query =
        database.store.connection.prepare("SELECT arrived_ms / ? FROM readings ORDER BY id").unwrap();
    query.query_map([DAY_MS], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

#[test]
fn staged_readings_and_deliveries_survive_a_crash() {
    let (_dir, mut database) = create();
    let delivery = DeliveryKey::new(PacketId::new(258).unwrap(), 3, &[b""]);
    commit(&mut database, 0..100).unwrap();
    let last = ReadingRow { delivery: Some(delivery), ..reading("lab", 100) };
    database.commit(&[DatabaseChange::Reading(last)], at(Duration::ZERO, 0)).unwrap();
    database.store.write(state::compact_deliveries).unwrap();
    let mut database = reopen(database);
    commit(&mut database, [101]).unwrap();
    let indexed = database.store.number("SELECT count(*) FROM messages").unwrap();
    assert_eq!(indexed, 0, "a reading has overtaken the staged ones");
    assert_eq!(days(&database), Vec::from_iter(0..102));
    database.finish().unwrap();
    assert_eq!(days(&database), Vec::from_iter(0..102));
    let log = database.begin_session(&["#".to_owned()].into(), None).unwrap().deliveries.snapshot();
    assert_eq!(log, [2, 1, 3, 0, 0, 0, 0, 0, 0, 0, 0x99, 0xe9, 0xd8, 0x51, 0x37, 0xdb, 0x46, 0xef]);
}

#[test]
fn a_failed_commit_can_be_repeated() {
    let (_dir, mut database) = create();
    database.store.number("PRAGMA max_page_count = 1").unwrap();
    assert!(matches!(commit(&mut database, 0..30), Err(DatabaseError::Full)));
    database.store.number("PRAGMA max_page_count = 1000").unwrap();
    commit(&mut database, 0..30).unwrap();
    assert_eq!(days(&database), Vec::from_iter(0..30));
}

#[test]
fn foreign_newer_busy_and_deleted_files_are_refused() {
    let (dir, mut database) = create();
    assert!(matches!(Database::open(&database.path), Err(DatabaseError::InUse)));
    fs::remove_file(&database.path).unwrap();
    assert!(matches!(commit(&mut database, [0]), Err(DatabaseError::Fatal(_))));
    for (setup, expected) in [
        ("CREATE TABLE readings (topic, payload, arrived_ms)", "not a database of"),
        ("PRAGMA application_id = 0x51524543; PRAGMA user_version = 2", "schema version 2"),
    ] {
        let path = dir.path().join("other.db");
        Connection::open(&path).unwrap().execute_batch(setup).unwrap();
        let before = fs::read(&path).unwrap();
        assert!(Database::open(&path).is_err_and(|error| error.to_string().contains(expected)));
        assert_eq!(fs::read(&path).unwrap(), before);
    }
}

#[test]
fn retention_takes_small_steps_and_ids_are_not_reused() {
    let (_dir, mut database) = create();
    commit(&mut database, [0; 300]).unwrap();
    database.finish().unwrap();
    database.set_retention(DAY, 0).unwrap();
    assert!(database.expire(at(2 * DAY, 2)).unwrap());
    assert_eq!(days(&database).len(), 44);
    assert!(!database.expire(at(2 * DAY, 2)).unwrap());
    assert!(days(&database).is_empty());
    assert_eq!(reopen(database).last_id, 300);
}

#[test]
fn a_briefly_wrong_clock_deletes_no_recent_reading() {
    let (_dir, mut database) = create();
    commit(&mut database, [80, 9_000, 81, 95, 0, 100]).unwrap();
    let mut database = reopen(database);
    database.set_retention(10 * DAY, 100 * DAY_MS).unwrap();
    database.expire(at(Duration::ZERO, 100)).unwrap();
    assert_eq!(days(&database), [9_000, 95, 0, 100]);

    commit(&mut database, [5_000]).unwrap();
    let mut database = reopen(database);
    database.set_retention(10 * DAY, 5_000 * DAY_MS).unwrap();
    database.expire(at(DAY / 2, 5_000)).unwrap();
    assert_eq!(days(&database), [9_000, 95, 0, 100, 5_000]);
    // After a day, the new time counts.
    database.expire(at(DAY, 5_000)).unwrap();
    assert_eq!(days(&database), [9_000, 5_000]);
}

#[test]
fn a_gap_is_committed_with_its_batch_or_not_at_all() {
    let (_dir, mut database) = create();
    let mut batch = vec![DatabaseChange::Gap(GapRow {
        from_ms: DAY_MS,
        to_ms: 2 * DAY_MS,
        reason: GapRow::SESSION_LOST,
    })];
    batch.extend((0..30).map(|day| DatabaseChange::Reading(reading("lab", day))));
    database.store.number("PRAGMA max_page_count = 1").unwrap();
    assert!(database.commit(&batch, at(Duration::ZERO, 0)).is_err());
    database.store.number("PRAGMA max_page_count = 1000").unwrap();
    assert_eq!(database.commit(&batch, at(Duration::ZERO, 0)).unwrap(), 30);
    assert_eq!(gaps(&database), ["1 session_lost"]);
}

#[test]
fn a_change_of_the_filters_leaves_a_gap_until_the_topics_return() {
    let (_dir, mut database) = create();
    for (day, filter) in [(1, "lab/#"), (2, "lab/#"), (3, "shed/#"), (4, "roof/#"), (5, "lab/+/celsius")] {
        database.begin_session(&[filter.to_owned()].into(), None).unwrap();
        let accepted = DatabaseChange::Subscribed { since_ms: 0, at_ms: day * DAY_MS };
        database.commit(&[accepted], at(Duration::ZERO, 0)).unwrap();
    }
    assert_eq!(gaps(&database), ["3 filter_changed", "4 filter_changed", "3 filter_changed"]);
}

#[test]
fn a_reading_does_not_keep_its_read_buffer() {
    let buffer = bytes::Bytes::from(vec![b'x'; 65_536]);
    let topic = bytestring::ByteString::try_from(buffer.slice(..3)).unwrap();
    let reading = ReadingRow::new(Publish::new(topic, buffer.slice(3..8)), false, 0);
    assert!(buffer.is_unique());
    assert_eq!(reading.bytes(), 8);
}
