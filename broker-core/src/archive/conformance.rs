//! A conformance test for the [contract of a store](super::store), run against SQLite and the simulated store.
//!
//! It does not test durability, which only shows after a power loss, or queries, whose format is the driver's.

use super::copy_state::CopyState;
use super::error::StoreError;
use super::exclusions::RowExclusions;
use super::gaps::{ArchiveGap, GapReason};
use super::inventory::{Digest, HOUR_MS, HourDigests};
use super::policy::{ArchivePolicy, Deletion};
use super::row::{Row, RowRange};
use super::store::{
    OpenRequest, ReadJob, StoreJob, StoreReply, StoreResult, StoreUsage, WriteJob, WriteReply,
};
use super::tail::{TailDemand, TailRequest};
use crate::base::rng::Rng;
use std::sync::Arc;

/// An hour in 2027.
const START_MS: i64 = 500_000 * HOUR_MS;
const NOW_MS: i64 = START_MS + 100 * HOUR_MS;
/// The ID of the data set.
pub const DATA_SET: &str = "conformance";

/// A store with an empty directory, and the means to tamper with its file.
pub trait TestedStore {
    /// Runs a job to its end.
    fn run(&mut self, job: StoreJob) -> StoreResult;
    /// Changes the payload of the merged row with this ID, but not its checksum.
    fn damage_row(&mut self, id: i64);
    /// Removes the merged row with this ID, but leaves it in its hour's digest.
    fn hide_row(&mut self, id: i64);
    /// Deletes the file while it is open.
    fn delete_file(&mut self);
}

/// Exercises all jobs except queries, without compression and with it.
///
/// # Panics
/// If the store violates its contract.
pub fn check(store: &mut dyn TestedStore) {
    assert_eq!(store.run(StoreJob::Open(request(false, false))), Ok(StoreReply::Absent));
    let tests = [
        rows_and_state_persist,
        foreign_rows_are_skipped,
        tails_have_the_latest_rows,
        purges_are_exact,
        purges_use_measured_times,
        damage_becomes_a_gap,
    ];
    for (test, may_compress) in tests.into_iter().flat_map(|test| [(test, false), (test, true)]) {
        let (state, usage) = open(store, false);
        assert_eq!((state, usage.readings(0..i64::MAX)), (CopyState::default(), 0), "a new file is empty");
        compact(store, may_compress);
        test(store);
        let rows = (write(store, WriteJob::Merge).usage.hours, read(store, RowRange::ALL));
        assert!(
            (compact(store, true).hours, read(store, RowRange::ALL)) == rows,
            "a compaction changes no row"
        );
        store.delete_file();
        assert_eq!(store.run(StoreJob::Write(WriteJob::Merge)), Err(StoreError::Moved));
        assert_eq!(store.run(StoreJob::Write(WriteJob::Merge)), Err(StoreError::Closed));
    }
}

fn rows_and_state_persist(store: &mut dyn TestedStore) {
    let all = rows(600, 4_000);
    let repeated = [&all[300..], &all[100..400]].concat();
    let usage = write(store, WriteJob::Append { rows: repeated, state: Box::new(state()) }).usage;
    assert!(usage.staged_rows == 0 || usage.first_staged_ms == Some(all[100].arrived_ms));
    let (reopened_state, reopened) = open(store, false);
    assert_eq!(reopened_state, state());
    assert_eq!((reopened.staged_rows, reopened.first_staged_ms), (usage.staged_rows, usage.first_staged_ms));

    let inserted = write(store, WriteJob::Insert { rows: all[..200].to_vec(), skips_recorded: false });
    assert_eq!((inserted.added, inserted.usage.staged_rows), (100, 0), "an insert merges first");
    assert_eq!(*inserted.usage.hours, digests(&all));
    assert!(read(store, RowRange::ALL) == sorted(all.clone()), "the pages have each row once, in order");
    let range = RowRange { since_ms: all[70].arrived_ms, until_ms: all[90].arrived_ms, after: None };
    assert!(read(store, range) == sorted(all[70..90].to_vec()), "a range includes only its start");
    assert_eq!(verify(store, 0..i64::MAX), Ok(StoreReply::Done));
}

fn foreign_rows_are_skipped(store: &mut dyn TestedStore) {
    let recorded = rows(2, 1);
    write(store, WriteJob::Append { rows: recorded.clone(), state: Box::new(state()) });
    let twin = Row { id: -1, ..recorded[0].clone() };
    let foreign = vec![twin.clone(), Row { id: -2, payload: "other".into(), ..recorded[1].clone() }];
    assert_eq!(write(store, WriteJob::Insert { rows: foreign, skips_recorded: true }).added, 1);
    assert_eq!(write(store, WriteJob::Insert { rows: vec![twin], skips_recorded: false }).added, 1);
}

fn tails_have_the_latest_rows(store: &mut dyn TestedStore) {
    /// Demands this many rows of each topic except `lab/1`.
    #[derive(Debug)]
    struct LastRows(usize);
    impl TailDemand for LastRows {
        fn selects(&self, topic: &str) -> bool {
            topic != "lab/1"
        }

        fn is_satisfied(&self, _: &str, rows: &[Row]) -> bool {
            rows.len() >= self.0
        }
    }
    let all = rows(900, 4_000);
    // The rows of the second part are late, so they lie between those of the first.
    for part in [&all[..700], &all[800..], &all[700..800]] {
        write(store, WriteJob::Insert { rows: part.to_vec(), skips_recorded: false });
    }
    for (rows, since_ms, expected) in
        [(1, NOW_MS, 1), (50, NOW_MS, 50), (1, all[600].arrived_ms, 100), (999, NOW_MS, 300)]
    {
        let (mut request, mut found) =
            (TailRequest { demand: Arc::new(LastRows(rows)), since_ms, after: None }, Vec::new());
        loop {
            let Ok(StoreReply::Tails(page)) = store.run(StoreJob::Read(ReadJob::Tails(request.clone())))
            else {
                panic!("the store cannot read tails")
            };
            found.extend(page.rows);
            request.after = page.next;
            if request.after.is_none() {
                break;
            }
        }
        let tails = Vec::from_iter(found.chunk_by(|a, b| a.topic == b.topic));
        assert_eq!(Vec::from_iter(tails.iter().map(|tail| &*tail[0].topic)), ["lab/0", "lab/2"]);
        for tail in tails {
            let whole = Vec::from_iter(all.iter().filter(|row| row.topic == tail[0].topic).cloned());
            assert!(whole.ends_with(tail), "a tail has the last rows, in order");
            assert!(
                (expected..=4 * expected + 100).contains(&tail.len()),
                "{} of {expected} rows",
                tail.len()
            );
        }
    }
}

fn purges_are_exact(store: &mut dyn TestedStore) {
    let all = rows(900, 4_000);
    write(store, WriteJob::Insert { rows: all[..890].to_vec(), skips_recorded: false });
    let deleting = |filter: &str, since: usize, until_ms| {
        let since_ms = all[since].arrived_ms;
        let deletion =
            Deletion { filter: filter.to_owned(), since_ms, until_ms, requested_ms: 1, arrival_time: None };
        RowExclusions::new(&ArchivePolicy { deletions: vec![deletion], ..ArchivePolicy::default() }, &[])
    };
    let (excluded, except) = (deleting("#", 30, all[896].arrived_ms), deleting("lab/1", 0, i64::MAX));
    let Ok(StoreReply::Count(count)) =
        store.run(StoreJob::Read(ReadJob::Count { excluded: excluded.clone(), except }))
    else {
        panic!("the store cannot count")
    };
    assert_eq!((count.readings, count.topics, count.is_lower_bound), (573, 2, false));

    let staged = WriteJob::Append { rows: all[890..].to_vec(), state: Box::new(state()) };
    let mut reply = WriteReply { purge_from: Some(0), ..write(store, staged) };
    let (exclusions, bytes) = (Arc::new(excluded), reply.usage.bytes);
    while let Some(from) = reply.purge_from {
        reply = write(store, WriteJob::Purge { exclusions: exclusions.clone(), from });
    }
    let kept = [&all[..30], &all[896..]].concat();
    assert_eq!(*reply.usage.hours, digests(&kept));
    assert!(read(store, RowRange::ALL) == sorted(kept), "a purge also deletes staged rows");
    assert!(reply.usage.bytes < bytes / 2, "a purge frees space");
}

fn purges_use_measured_times(store: &mut dyn TestedStore) {
    // Every third reading is a day late, and the deletion is requested before the last ten arrive.
    let (mut all, time_ms) = (rows(900, 10), |row: &Row| row.raw().times().time_ms);
    for (index, row) in all.iter_mut().enumerate() {
        let measured_ms = row.arrived_ms - if index % 3 == 0 { 24 * HOUR_MS } else { 0 };
        row.payload = format!(r#"{{"measured_ms":{measured_ms},"padding":"{index:400}"}}"#).into();
    }
    // This batch also has a sample from long before the period.
    let (batch, arrived_ms) = (400, all[400].arrived_ms);
    all[batch].payload = format!("[[{},1],[{arrived_ms},2]]", arrived_ms - 1_000 * HOUR_MS).into();
    for part in [&all[..850], &all[850..]] {
        write(store, WriteJob::Insert { rows: part.to_vec(), skips_recorded: false });
    }
    let (since_ms, until_ms, requested_ms) = (time_ms(&all[300]), time_ms(&all[897]), all[889].arrived_ms);
    let deletion =
        Deletion { filter: "#".to_owned(), since_ms, until_ms, requested_ms, arrival_time: Some(false) };
    let excluded =
        RowExclusions::new(&ArchivePolicy { deletions: vec![deletion], ..ArchivePolicy::default() }, &[]);
    all.retain(|row| {
        row.id == batch as i64
            || row.arrived_ms > requested_ms
            || !(since_ms..until_ms).contains(&time_ms(row))
    });

    let count = ReadJob::Count { excluded: excluded.clone(), except: RowExclusions::default() };
    let Ok(StoreReply::Count(count)) = store.run(StoreJob::Read(count)) else {
        panic!("the store cannot count")
    };
    assert_eq!(count.readings, 900 - all.len() as u64);
    let (exclusions, mut next) = (Arc::new(excluded), Some(0));
    while let Some(from) = next {
        next = write(store, WriteJob::Purge { exclusions: exclusions.clone(), from }).purge_from;
    }
    assert!(all.len() < 800 && read(store, RowRange::ALL) == sorted(all));
}

fn damage_becomes_a_gap(store: &mut dyn TestedStore) {
    let mut all = rows(200, 10);
    write(store, WriteJob::Insert { rows: all[..190].to_vec(), skips_recorded: false });
    write(store, WriteJob::Append { rows: all[190..].to_vec(), state: Box::new(state()) });
    let hour = |row: &Row| row.arrived_ms / HOUR_MS;
    let is_damaged = |result| matches!(result, Err(StoreError::Damaged(_)));
    let (hidden, damaged) = (all.remove(130), all.remove(10));
    assert_eq!(verify(store, 0..i64::MAX), Ok(StoreReply::Done));
    store.hide_row(hidden.id);
    assert!(is_damaged(verify(store, hour(&hidden)..hour(&hidden) + 1)), "a verification counts the rows");
    store.damage_row(damaged.id);
    assert!(is_damaged(verify(store, 0..hour(&hidden))));
    let range = RowRange { since_ms: damaged.arrived_ms, until_ms: damaged.arrived_ms + 1, after: None };
    assert!(is_damaged(store.run(StoreJob::Read(ReadJob::Page(range)))), "no page has a damaged row");

    let (salvaged, _) = open(store, true);
    let lost = |row| ArchiveGap::open(hour(row) * HOUR_MS, (hour(row) + 1) * HOUR_MS - 1, GapReason::Damaged);
    assert_eq!(salvaged, CopyState { gaps: vec![state().gaps[0], lost(&damaged), lost(&hidden)], ..state() });
    assert_eq!(open(store, false).0, salvaged, "the salvage has stored its gaps");
    write(store, WriteJob::RemoveDamaged);
    assert_eq!(*write(store, WriteJob::Merge).usage.hours, digests(&all));
    assert!(read(store, RowRange::ALL) == sorted(all), "a salvage keeps all intact rows");
}

/// Readings of three topics, one a minute. Their payloads cannot be compressed.
fn rows(count: i64, payload_bytes: usize) -> Vec<Row> {
    let mut rng = Rng::from_seed(1);
    let row = |id: i64| Row {
        topic: format!("lab/{}", id % 3).into(),
        arrived_ms: START_MS + 1 + id * 60_000,
        id,
        qos: (id % 3) as u8,
        retain: id % 2 == 0,
        properties: (id % 5 == 0).then(|| r#"{"payload_format":1}"#.to_owned()),
        payload: (0..payload_bytes).map(|_| rng.next_u64() as u8).collect(),
    };
    (0..count).map(row).collect()
}

fn state() -> CopyState {
    let mut state = CopyState {
        data_set: Some(DATA_SET.to_owned()),
        synced_ms: NOW_MS,
        deleted: vec![u64::MAX],
        imports: vec![7],
        gaps: vec![ArchiveGap { is_final: true, ..ArchiveGap::open(10, 20, GapReason::QueueFull) }],
        ..CopyState::default()
    };
    state.queue.positions.insert(3, 4);
    state
}

fn request(create: bool, is_damaged: bool) -> OpenRequest {
    let data_set = DATA_SET.to_owned();
    OpenRequest { data_set, create, is_damaged, now_ms: NOW_MS, may_compress: false }
}

fn open(store: &mut dyn TestedStore, is_damaged: bool) -> (CopyState, StoreUsage) {
    match store.run(StoreJob::Open(request(true, is_damaged))) {
        Ok(StoreReply::Opened(state, usage)) => (*state, usage),
        other => panic!("opening results in {other:?}"),
    }
}

fn write(store: &mut dyn TestedStore, job: WriteJob) -> WriteReply {
    match store.run(StoreJob::Write(job)) {
        Ok(StoreReply::Written(reply)) => reply,
        other => panic!("a write results in {other:?}"),
    }
}

fn compact(store: &mut dyn TestedStore, may_compress: bool) -> StoreUsage {
    loop {
        let reply = write(store, WriteJob::Compact { now_ms: NOW_MS, may_compress });
        if !reply.has_next_step {
            return reply.usage;
        }
    }
}

fn verify(store: &mut dyn TestedStore, hours: std::ops::Range<i64>) -> StoreResult {
    store.run(StoreJob::Read(ReadJob::Verify(hours)))
}

fn read(store: &mut dyn TestedStore, mut range: RowRange) -> Vec<Row> {
    let mut rows = Vec::new();
    loop {
        let page = match store.run(StoreJob::Read(ReadJob::Page(range.clone()))) {
            Ok(StoreReply::Page(page)) => page,
            other => panic!("a read results in {other:?}"),
        };
        rows.extend(page.rows);
        range.after = page.next;
        if range.after.is_none() {
            return rows;
        }
    }
}

fn sorted(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort_by(|a, b| (&a.topic, a.arrived_ms, a.id).cmp(&(&b.topic, b.arrived_ms, b.id)));
    rows
}

fn digests(rows: &[Row]) -> HourDigests {
    let mut hours = HourDigests::new();
    rows.iter().for_each(|row| hours.entry(row.arrived_ms / HOUR_MS).or_default().add(Digest::of(row)));
    hours
}
