//! Flipped bits, zeroed sectors and truncations anywhere in a file.

use super::{NOW_MS, START_MS, covers, export_text, open, read, rows, scrub, seeds, state};
use crate::archive::{FileError, Store, SyncMode, damaged_path, open_or_salvage, set_aside};
use crate::{ImportSource, ImportedFile};
use broker_core::internal::archive::{
    ArchiveGap, DAY_MS, Digest, GapReason, HOUR_MS, HourDigests, LATEST_MS, Row,
};
use broker_core::internal::base::rng::Rng;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Rows with short random payloads, over several days.
fn sample(count: i64, payload_bytes: usize) -> Vec<Row> {
    let (mut all, mut rng) = (rows(count, 0), Rng::from_seed(1));
    for row in &mut all {
        row.arrived_ms = START_MS + row.id * 3 * DAY_MS / count;
        row.payload = (0..payload_bytes).map(|_| b'a' + rng.next_u64() as u8 % 26).collect();
    }
    all
}

/// Creates a file with a gap, and with sealed, unsealed and staged rows.
fn create(path: &Path, all: &[Row], may_compress: bool) {
    let (mut store, (merged, staged)) = (open(path), all.split_at(all.len() - 10));
    store.upgrade_if(may_compress).unwrap();
    for rows in merged.chunks(merged.len() / 6) {
        store.insert(rows, false).unwrap();
        while store.compaction_step(rows[0].arrived_ms / DAY_MS * DAY_MS, false).unwrap() {}
    }
    let mut state = state();
    state.synced_ms = staged[0].arrived_ms;
    state.gaps.push(ArchiveGap { is_final: true, ..ArchiveGap::open(10, 20, GapReason::QueueFull) });
    store.append(staged, state).unwrap();
}

fn damage(bytes: &mut Vec<u8>, rng: &mut Rng) {
    let (at, bit) = (rng.next_u64() as usize % bytes.len(), 1 << (rng.next_u64() % 8));
    match rng.next_u64() % 10 {
        0 => bytes.truncate(at),
        1 | 2 => bytes[at / 512 * 512..][..512].fill(0),
        // These bits have the most effect: the file's header, the pages' headers, and the last cell of each page.
        3 => bytes[at % 100] ^= bit,
        4 | 5 => bytes[at / 4_096 * 4_096 + at % 16] ^= bit,
        6 => bytes[at / 4_096 * 4_096 + 4_095 - at % 60] ^= bit,
        _ => bytes[at] ^= bit,
    }
}

/// Opens the file as a node does after a scrub. Returns its rows, and the periods that it does not vouch for.
fn repair(path: &Path) -> (Vec<Row>, Vec<ArchiveGap>) {
    let checked =
        Store::open(path, SyncMode::Simulated).and_then(|mut store| store.merge()).and_then(|()| scrub(path));
    if let Err(error) = checked {
        assert!(matches!(error, FileError::Damaged(_)), "{error}");
        set_aside(path).unwrap();
    }
    let mut store = open_or_salvage(path, (SyncMode::Simulated, false), &|_| u64::MAX, NOW_MS).unwrap();
    store.merge().unwrap();
    let unsynced = ArchiveGap::open(store.state().synced_ms, LATEST_MS, GapReason::NoCopy);
    (read(path), [&store.state().gaps[..], &[unsynced]].concat())
}

#[test]
fn no_damage_changes_an_export_silently_or_costs_a_row_without_a_gap() {
    let faults = seeds(40, 2_000);
    for may_compress in [true, false] {
        let (dir, all) = (tempfile::tempdir().unwrap(), sample(600, 80));
        let original = dir.path().join("original.db");
        create(&original, &all, may_compress);
        let (bytes, expected, mut kept_rows) =
            (fs::read(&original).unwrap(), export_text(&original).unwrap(), Vec::new());
        let mut hours = HourDigests::new();
        all.iter().for_each(|row| hours.entry(row.arrived_ms / HOUR_MS).or_default().add(Digest::of(row)));
        for seed in 0..if may_compress { faults } else { faults / 4 } {
            let (path, mut damaged) = (dir.path().join(format!("{seed}.db")), bytes.clone());
            damage(&mut damaged, &mut Rng::from_seed(seed));
            // Schema 1 cannot tell a damaged version number from that of a newer program.
            if !may_compress && damaged.get(60..64).is_some_and(|version| *version > bytes[60..64]) {
                continue;
            }
            fs::write(&path, damaged).unwrap();
            let exported = export_text(&path);
            let is_reported = |(text, warnings): &(String, Vec<String>)| {
                // Schema 1 has no checksum of its state and its staged rows.
                let has_merged_rows = text.lines().take(591).eq(expected.0.lines().take(591));
                !may_compress && (has_merged_rows || warnings.concat().contains("damaged"))
            };
            assert!(
                exported.is_err() || exported.is_ok_and(|it| it == expected || is_reported(&it)),
                "seed {seed}"
            );

            let mut imported = Vec::new();
            let import = ImportSource::open(&path).and_then(|source| {
                source.read(&mut |rows| {
                    imported.extend(rows);
                    Ok(())
                })
            });
            assert!(imported.iter().all(|row| *row == all[row.id as usize]), "seed {seed}");
            if let Ok(ImportedFile { warnings, coverage }) = import {
                let is_reported = |row| coverage.as_ref().is_none_or(|(_, it)| covers(&it.gaps, row));
                let mut missing = all.iter().filter(|row| !imported.contains(row));
                assert!(
                    missing.all(|row| is_reported(row) && (!warnings.is_empty() || !may_compress)),
                    "seed {seed}"
                );
            }

            let (kept, gaps) = repair(&path);
            assert!(kept.iter().all(|row| *row == all[row.id as usize]), "seed {seed}: a row has changed");
            let is_kept = |row: &Row| kept.binary_search_by_key(&row.id, |it| it.id).is_ok();
            assert!(all.iter().all(|row| is_kept(row) || covers(&gaps, row)), "seed {seed}");
            assert!(export_text(&path).is_ok(), "seed {seed}: the scrub misses damage that fails an export");
            // Another copy supplies the hours that differ.
            let mut store = Store::open(&path, SyncMode::Simulated).unwrap();
            let differs = |row: &&Row| {
                store.hours().get(&(row.arrived_ms / HOUR_MS)) != hours.get(&(row.arrived_ms / HOUR_MS))
            };
            store.insert(&Vec::from_iter(all.iter().filter(differs).cloned()), false).unwrap();
            assert!(read(&path) == all && scrub(&path).is_ok(), "seed {seed}");
            kept_rows.push(kept.len());
            fs::remove_file(&path).unwrap();
        }
        kept_rows.sort_unstable();
        assert!(
            kept_rows[0] < all.len() && kept_rows[kept_rows.len() / 4] > all.len() * 8 / 10,
            "{kept_rows:?}"
        );
    }
}

#[test]
fn damage_to_the_first_page_costs_no_reading_and_leaves_no_gap() {
    let (dir, all) = (tempfile::tempdir().unwrap(), sample(600, 80));
    for (may_compress, range) in
        [true, false].into_iter().flat_map(|it| [(it, 16..17), (it, 21..22), (it, 0..4_096)])
    {
        let path = dir.path().join(format!("{may_compress}-{}.db", range.start));
        create(&path, &all, may_compress);
        let mut bytes = fs::read(&path).unwrap();
        bytes[range].fill(0);
        fs::write(&path, bytes).unwrap();
        let (kept, gaps) = repair(&path);
        assert!(
            kept == all && !gaps.iter().any(|gap| gap.reason == GapReason::Damaged || gap.from_ms == 0),
            "{path:?}"
        );
    }
}

#[test]
fn a_migration_notices_the_rows_that_damage_hides() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy.db");
    create(&path, &sample(600, 80), false);
    let mut store = Store::open(&path, SyncMode::Simulated).unwrap();
    store.connection.execute_batch("DELETE FROM messages WHERE id = 7").unwrap();
    assert!(export_text(&path).unwrap().1.concat().contains("do not match their counts"));
    store.upgrade_if(true).unwrap();
    assert!(matches!(store.compact(&mut || {}), Err(FileError::Damaged(_))));
}

#[test]
#[cfg(target_os = "linux")]
fn a_salvage_needs_no_space_for_a_second_file_and_loses_only_the_damaged_block() {
    let (dir, all) = (tempfile::tempdir().unwrap(), sample(2_000, 5_000));
    let path = dir.path().join("copy.db");
    create(&path, &all, true);
    let mut bytes = fs::read(&path).unwrap();
    let size = bytes.len();
    bytes[size / 2 + 3_000] ^= 1;
    fs::write(&path, bytes).unwrap();
    set_aside(&path).unwrap();
    let salvage = |disk_bytes: usize| {
        let old_bytes = || fs::metadata(path.with_extension("salvaging")).unwrap().blocks() * 512;
        open_or_salvage(
            &path,
            (SyncMode::Simulated, true),
            &|_| disk_bytes as u64 - old_bytes().min(disk_bytes as u64),
            NOW_MS,
        )
    };
    assert!(matches!(salvage(size), Err(FileError::OverBudget)), "a full disk only delays the salvage");
    let store = salvage(size + size / 5).unwrap();
    assert!((1..30).contains(&(2_000 - store.readings())), "{}", store.readings());
    assert!(fs::metadata(damaged_path(&path)).unwrap().blocks() * 512 < size as u64 / 5);
}
