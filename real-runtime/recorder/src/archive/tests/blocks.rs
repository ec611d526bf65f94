//! Sealing, migration and erasure.

use super::{START_MS, export_text, open, purge, read, rows, scrub, seeds, state};
use crate::archive::readings::KeyRange;
use crate::archive::tables::Topic;
use crate::archive::{ArchiveReader, Store, SyncMode};
use crate::export::{self, ExportRequest};
use crate::sqlite_files::with_suffix;
use broker_core::internal::archive::{ArchivePolicy, DAY_MS, Deletion, Row, RowExclusions};
use broker_core::internal::base::rng::Rng;
use quorate_common::admin_types::archive::ExportQuery;
use rusqlite::Connection;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::UNIX_EPOCH;

fn deleting(filter: &str, period: Range<i64>) -> RowExclusions {
    let deletion = Deletion {
        filter: filter.to_owned(),
        since_ms: period.start,
        until_ms: period.end,
        requested_ms: 1,
        arrival_time: None,
    };
    RowExclusions::new(&ArchivePolicy { deletions: vec![deletion], ..ArchivePolicy::default() }, &[])
}

fn noise(rng: &mut Rng, bytes: u64) -> bytes::Bytes {
    (0..bytes).map(|_| rng.next_u64() as u8).collect()
}

/// The payloads of a topic, in batches of the given size.
fn payloads(path: &Path, name: &str, batch_bytes: usize) -> Vec<Vec<u8>> {
    let payloads = ArchiveReader::open(path).unwrap().read(|tables| {
        let (mut payloads, mut rest) = (Vec::new(), Some(KeyRange::ALL));
        let Some((id, _)) = tables.topics()?.into_iter().find(|(_, own)| own == name) else {
            return Ok(payloads);
        };
        while let Some(range) = rest {
            let batch = tables.batch(Topic { id, name }, range, batch_bytes)?;
            payloads.extend(batch.readings.iter().map(|reading| reading.payload.to_vec()));
            rest = batch.rest;
        }
        Ok(payloads)
    });
    payloads.unwrap()
}

#[test]
fn any_sequence_of_jobs_leaves_the_rows_of_a_sorted_map() {
    for seed in 0..seeds(4, 100) {
        let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::from_seed(seed));
        let path = dir.path().join("copy.db");
        let (mut store, mut model) = (open(&path), BTreeMap::<i64, Row>::new());
        let mut below = |limit: i64| (rng.next_u64() % limit as u64) as i64;
        // The ID decides the other fields. Every seventh millisecond has several readings.
        let row = |id: i64| Row {
            topic: format!("lab/{}", id % 2).into(),
            arrived_ms: START_MS + (id - id % [1, 8][usize::from(id / 8 % 7 == 0)]) * DAY_MS / 300,
            id: id - 100,
            qos: (id % 3) as u8,
            retain: id % 5 == 0,
            properties: (id % 4 == 0).then(|| format!("{{\"n\":{id}}}")),
            payload: vec![id as u8; if id % 500 == 7 { 200_000 } else { id as usize % 9 * 300 }].into(),
        };
        for step in 0..40 {
            let (first, count, stride) = (below(1_000), below(150), 1 + below(3).pow(3));
            let batch = Vec::from_iter((0..count).map(|index| row(first + index * stride)));
            match below(7) {
                0 => store.append(&batch, state()).unwrap(),
                1 | 2 => {
                    let new = batch.iter().filter(|row| !model.contains_key(&row.id)).count() as u64;
                    assert_eq!(store.insert(&batch, false).unwrap(), new, "seed {seed}, step {step}");
                }
                other => {
                    let period = row(first).arrived_ms..row(first + count * stride).arrived_ms;
                    match other {
                        3 => store.upgrade_if(true).unwrap(),
                        4 => _ = store.compaction_step(period.start, count % 2 == 0).unwrap(),
                        5 => store = Store::open(&path, SyncMode::Simulated).unwrap(),
                        _ => {
                            purge(&mut store, &deleting("lab/1", period.clone()));
                            model.retain(|_, row| row.topic != "lab/1" || !period.contains(&row.arrived_ms));
                        }
                    }
                    continue;
                }
            }
            model.extend(batch.into_iter().map(|row| (row.id, row)));
        }
        store.merge().unwrap();
        scrub(&path).unwrap();
        assert!(read(&path).iter().eq(model.values()), "seed {seed}");
        let expected = model.values().filter(|row| row.topic == "lab/1").map(|row| &row.payload[..]);
        assert!(payloads(&path, "lab/1", 20_000).iter().eq(expected), "seed {seed}");
    }
}

#[test]
fn a_migration_changes_no_export_returns_its_space_and_resumes_after_any_step() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy.db");
    let mut store = open(&path);
    store.insert(&rows(6_000, 300), false).unwrap();
    drop(store);
    let size = || fs::metadata(&path).unwrap().len();
    let (expected, old_size, mut steps) = (export_text(&path).unwrap(), size(), 0);
    loop {
        let mut store = Store::open(&path, SyncMode::Simulated).unwrap();
        store.upgrade_if(true).unwrap();
        let has_next_step = store.compaction_step(0, true).unwrap();
        assert!(export_text(&path).unwrap() == expected, "step {steps}");
        drop(store);
        assert!(size() <= old_size + 16_384, "step {steps}");
        steps += 1;
        if !has_next_step {
            break;
        }
    }
    assert!(steps > 2 && size() < old_size / 10, "{steps} steps, {} of {old_size} bytes", size());
    let error = Connection::open(&path).unwrap().prepare("SELECT * FROM readings").unwrap_err();
    assert!(error.to_string().contains("quorate export"), "{error}");
}

#[test]
fn a_day_of_the_reference_sensor_takes_less_than_15_bytes_a_reading() {
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::from_seed(1));
    let mut store = open(&dir.path().join("copy.db"));
    store.upgrade_if(true).unwrap();
    let empty_bytes = store.bytes();
    let row = |index: i64| {
        let (seq, [jitter_ms, celsius]) = (index / 10, [20, 60].map(|limit| (rng.next_u64() % limit) as i64));
        let ms = START_MS + seq * 60_000 + jitter_ms;
        let payload = format!(
            r#"{{"celsius": 21.{celsius}, "boot": 70091588971726, "seq": {seq}, "measured_ms": {ms}, "dropped": 0}}"#
        );
        let topic = format!("lab/sensor-{}/reading", index % 10).into();
        Row {
            topic,
            arrived_ms: ms + 2,
            id: index,
            qos: 1,
            retain: false,
            properties: None,
            payload: payload.into(),
        }
    };
    for hour in Vec::from_iter((0..14_400).map(row)).chunks(600) {
        store.insert(hour, false).unwrap();
        assert!(store.bytes() < 10 * 150_000, "the unsealed rows are bounded");
    }
    store.compact(&mut || {}).unwrap();
    let (bytes, estimate) = (store.bytes() - empty_bytes, store.totals.unwrap().sealed_bytes);
    assert!(
        bytes < 15 * 14_400 && estimate.abs_diff(bytes) < bytes / 5,
        "{bytes} bytes, estimated {estimate}"
    );
}

/// Random payloads stay literal in a block, so a search finds compressed remains too.
#[test]
fn no_fragment_of_a_deleted_reading_remains_in_the_file_or_its_log() {
    for may_compress in [false, true] {
        let (dir, mut rng) = (tempfile::tempdir().unwrap(), Rng::from_seed(2));
        let path = dir.path().join("copy.db");
        let mut store = open(&path);
        store.upgrade_if(may_compress).unwrap();
        let mut all = rows(6_000, 0);
        for row in &mut all {
            let (is_private, bytes) = (row.id % 40 < 20, 40 + rng.next_u64() % 400);
            row.topic =
                format!("lab/{}/{}", row.id % 20, if is_private { "private" } else { "public" }).into();
            row.payload = noise(&mut rng, bytes);
        }
        for batch in all.chunks(150) {
            store.append(batch, state()).unwrap();
            while store.compaction_step(batch[0].arrived_ms / DAY_MS * DAY_MS, false).unwrap() {}
        }
        let private = all.iter().filter(|row| row.topic.ends_with("private"));
        let fragments = private.flat_map(|row| row.payload.as_chunks::<7>().0).chain([b"private"]);
        let fragments = std::collections::HashSet::<&[u8]>::from_iter(fragments.map(|it| &it[..]));
        let remains = || {
            let files = ["", "-wal"].map(|suffix| fs::read(with_suffix(&path, suffix)).unwrap());
            files
                .iter()
                .flat_map(|bytes| bytes.windows(7))
                .filter(|window| fragments.contains(window))
                .count()
        };
        assert!(remains() > fragments.len() * 9 / 10);
        purge(&mut store, &deleting("lab/+/private", 0..i64::MAX));
        while store.compaction_step(0, false).unwrap() {}
        assert_eq!(remains(), 0, "may_compress: {may_compress}");
        scrub(&path).unwrap();
        assert_eq!(read(&path).len(), 3_000);
    }
}

#[test]
fn a_closed_file_exports_its_staged_rows_once_and_becomes_a_plain_download() {
    let dir = tempfile::tempdir().unwrap();
    let [path, download] = ["copy.db", "plain.db"].map(|name| dir.path().join(name));
    let (mut store, all) = (open(&path), rows(300, 1_000));
    store.upgrade_if(true).unwrap();
    store.insert(&all[..250], false).unwrap();
    store.append(&all[240..], state()).unwrap();
    drop(store);
    let request = ExportRequest::new(path.clone(), &ExportQuery::default(), UNIX_EPOCH).unwrap();
    export::copy_archive(&request, (false, &|_| true), &download, (u64::MAX, &|| true)).unwrap();
    let count =
        Connection::open(&download).unwrap().query_row("SELECT count(*) FROM readings", [], |row| row.get(0));
    assert_eq!(count, Ok(300));
    assert!(export_text(&path).unwrap().0 == export_text(&download).unwrap().0);
}

#[test]
fn the_file_of_an_interrupted_backup_has_its_earlier_readings() {
    let dir = tempfile::tempdir().unwrap();
    let [path, crashed] = ["copy.db", "crashed.db"].map(|name| dir.path().join(name));
    let mut store = Store::open(&path, SyncMode::Backup).unwrap();
    store.upgrade_if(true).unwrap();
    store.insert(&rows(300, 1_000), false).unwrap();
    store.update_state(|it| it.data_set = state().data_set).unwrap();
    store.connection.execute_batch("BEGIN; DELETE FROM parts").unwrap();
    store.connection.cache_flush().unwrap();
    for suffix in ["", "-journal"] {
        fs::copy(with_suffix(&path, suffix), with_suffix(&crashed, suffix)).unwrap();
    }
    let (text, warnings) = export_text(&crashed).unwrap();
    assert!(text.lines().count() == 301 && warnings.concat().contains("never completed"), "{warnings:?}");
}
