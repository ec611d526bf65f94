mod blocks;
mod damage;

use super::{
    ArchiveDirectory, ArchiveReader, FileError, Store, StoreExecutor, SyncMode, file_name, open_or_salvage,
    set_aside,
};
use crate::export::{self, ExportRequest};
use broker_core::internal::archive::conformance::{self, DATA_SET, TestedStore};
use broker_core::internal::archive::{
    ArchiveFilter, ArchiveGap, ArchivePolicy, CopyState, Deletion, GapReason, HOUR_MS, OpenRequest, ReadJob,
    Row, RowExclusions, RowRange, StoreError, StoreJob, StoreResult,
};
use quorate_common::admin_types::archive::ExportQuery;
use rusqlite::Connection;
use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// An hour in 2027.
const START_MS: i64 = 500_000 * HOUR_MS;
const NOW_MS: i64 = START_MS + 100 * HOUR_MS;

fn policy() -> ArchivePolicy {
    let filter =
        ArchiveFilter { filter: "lab/#".to_owned(), since_ms: Some(START_MS), ..ArchiveFilter::default() };
    ArchivePolicy {
        id: "test".to_owned(),
        filters: vec![filter],
        started_ms: Some(START_MS),
        ..ArchivePolicy::default()
    }
}

/// The state of a copy that has passed a barrier.
fn state() -> CopyState {
    CopyState { data_set: Some("test".to_owned()), synced_ms: NOW_MS, ..CopyState::default() }
}

fn open(path: &Path) -> Store {
    let mut store = Store::open(path, SyncMode::Simulated).unwrap();
    store.update_state(|it| *it = state()).unwrap();
    store
}

/// Readings of three topics, one a minute.
fn rows(count: i64, payload_bytes: usize) -> Vec<Row> {
    let row = |id: i64| Row {
        topic: format!("lab/{}", id % 3).into(),
        arrived_ms: START_MS + 1 + id * 60_000,
        id,
        qos: 1,
        retain: false,
        properties: None,
        payload: format!("{id:payload_bytes$}").into(),
    };
    (0..count).map(row).collect()
}

/// All merged rows, in the order of their IDs.
fn read(path: &Path) -> Vec<Row> {
    let (view, mut range, mut rows) = (ArchiveReader::open(path).unwrap(), RowRange::ALL, Vec::new());
    loop {
        let page = view.page(&range).unwrap();
        rows.extend(page.rows);
        range.after = page.next;
        if range.after.is_none() {
            rows.sort_by_key(|row| row.id);
            return rows;
        }
    }
}

/// The CSV of a file that no node has open, and its warnings.
fn export_text(path: &Path) -> Result<(String, Vec<String>), String> {
    let query = ExportQuery { properties: true, ..ExportQuery::default() };
    let (request, output) =
        (ExportRequest::new(path.to_owned(), &query, UNIX_EPOCH).unwrap(), path.with_file_name("export.csv"));
    let warnings = export::run(&request, Some(&output)).map_err(|error| error.to_string())?;
    Ok((fs::read_to_string(output).unwrap(), warnings))
}

/// The number of seeds for a test, which `ci/full` raises.
fn seeds(short: u64, full: u64) -> u64 {
    if std::env::var("QUORATE_CAMPAIGN").is_ok_and(|length| length == "full") { full } else { short }
}

fn covers(gaps: &[ArchiveGap], row: &Row) -> bool {
    gaps.iter().any(|gap| gap.overlap_ms(row.arrived_ms, row.arrived_ms + 1) > 0)
}

fn scrub(path: &Path) -> Result<(), FileError> {
    ArchiveReader::open(path)?.scrub(&mut || {})
}

fn purge(store: &mut Store, exclusions: &RowExclusions) {
    let mut from = 0;
    while let Some(next) = store.purge_step(exclusions, from).unwrap() {
        from = next;
    }
}

/// An executor, and the path of its file.
struct TestedExecutor(StoreExecutor, PathBuf);

impl TestedExecutor {
    fn new(data: &Path) -> Self {
        let executor = StoreExecutor::new(ArchiveDirectory::new(data, Path::new("archive")));
        TestedExecutor(executor, data.join("archive").join(file_name(DATA_SET)))
    }

    fn change_row(&self, sql: &str, id: i64) {
        assert_eq!(Connection::open(&self.1).unwrap().execute(sql, [id]).unwrap(), 1);
    }
}

impl TestedStore for TestedExecutor {
    fn run(&mut self, job: StoreJob) -> StoreResult {
        self.0.run(job, &|| false)
    }

    fn damage_row(&mut self, id: i64) {
        self.change_row("UPDATE messages SET payload = x'00' WHERE id = ?", id);
    }

    fn hide_row(&mut self, id: i64) {
        self.change_row("DELETE FROM messages WHERE id = ?", id);
    }

    fn delete_file(&mut self) {
        fs::remove_file(&self.1).unwrap();
    }
}

#[test]
fn the_executor_conforms_to_the_contract_of_a_store() {
    let dir = tempfile::tempdir().unwrap();
    conformance::check(&mut TestedExecutor::new(dir.path()));
}

#[test]
fn a_read_needs_the_file_that_the_writer_has_open() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, other) = (TestedExecutor::new(dir.path()), dir.path().join("other.db"));
    let data_set = DATA_SET.to_owned();
    let request =
        OpenRequest { data_set, create: true, is_damaged: false, now_ms: NOW_MS, may_compress: true };
    let page = || StoreJob::Read(ReadJob::Page(RowRange::ALL));
    assert_eq!(store.run(page()), Err(StoreError::Closed));
    store.run(StoreJob::Open(request.clone())).unwrap();
    store.run(page()).unwrap();

    drop(open(&other));
    fs::rename(&other, &store.1).unwrap();
    assert_eq!(store.run(page()), Err(StoreError::Moved));
    store.0.shut_down();
    assert_eq!(store.run(StoreJob::Open(request)), Err(StoreError::Closed));
}

#[test]
fn a_query_reports_a_gap_that_is_filled_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy.db");
    let store = RefCell::new(open(&path));
    store.borrow_mut().insert(&rows(9, 1), false).unwrap();
    let gap = ArchiveGap::open(START_MS, START_MS + 10, GapReason::QueueFull);
    let set_gaps = |gaps: Vec<ArchiveGap>| store.borrow_mut().update_state(|it| it.gaps = gaps).unwrap();
    let fill_and_select = |_: &str| {
        set_gaps(Vec::new());
        true
    };
    let request = ExportRequest::new(path, &ExportQuery::default(), UNIX_EPOCH).unwrap();
    let warning = export::describe_gap(&gap, &request.layout.zone);

    set_gaps(vec![gap]);
    let warnings = export::run_in_node(&request, &fill_and_select, &mut Vec::<u8>::new(), false).unwrap();
    assert!(warnings.contains(&warning), "{warnings:?}");

    set_gaps(vec![gap]);
    let download = dir.path().join("download.db");
    let warnings = export::copy_archive(&request, (true, &fill_and_select), &download, (u64::MAX, &|| true));
    assert_eq!(ArchiveReader::open(&download).unwrap().state().unwrap().gaps, [gap]);
    assert_eq!(warnings.unwrap(), [warning]);
}

#[test]
fn the_checksum_of_a_row_is_stable() {
    assert_eq!(rows(1, 1)[0].checksum(), -532_918_983);
}

#[test]
fn pages_have_each_row_once_and_the_order_of_insertion_does_not_matter() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b] = ["a", "b"].map(|name| dir.path().join(name));
    let (all, mut first, mut second) = (rows(900, 4_000), open(&a), open(&b));
    assert_eq!(first.insert(&all, false).unwrap(), 900);
    second.insert(&all[400..], false).unwrap();
    let inventory = first.state().inventory(first.hours().clone());
    let missing = inventory.ranges(|hour, digest| second.hours().get(&hour) == Some(&digest));
    assert_eq!(missing, [RowRange { since_ms: START_MS, until_ms: START_MS + 7 * HOUR_MS, after: None }]);
    assert_eq!(second.insert(&all, false).unwrap(), 400);
    assert_eq!(first.hours(), second.hours());
    assert!(read(&a) == all && read(&b) == all);
}

#[test]
fn a_file_at_its_size_limit_takes_no_rows() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(&dir.path().join("copy"));
    let bytes = store.bytes();
    assert!(matches!(store.insert_within(&rows(1, 1), bytes), Err(FileError::OverBudget)));
    store.insert_within(&rows(1, 1), bytes + 1).unwrap();
    assert_eq!(store.readings(), 1);
}

#[test]
fn deleted_and_expired_rows_free_their_space() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy");
    let (all, mut store, mut policy) = (rows(30_000, 50), open(&path), policy());
    store.insert(&all, false).unwrap();
    let bytes = store.bytes();
    // The longer retention of `lab/2` overrides that of `lab/#`.
    policy.filters.push(ArchiveFilter { filter: "lab/2".to_owned(), ..policy.filters[0].clone() });
    (policy.filters[0].keep_s, policy.retention_ms) = (Some(60), all[27_001].arrived_ms);
    policy.deletions.push(Deletion {
        arrival_time: None,
        filter: "+/1".to_owned(),
        since_ms: 0,
        until_ms: all[29_000].arrived_ms,
        requested_ms: 1,
    });
    purge(&mut store, &RowExclusions::new(&policy, &[]));
    let kept =
        Vec::from_iter(all.iter().filter(|row| row.id >= [27_000, 29_000, 0][row.id as usize % 3]).cloned());
    assert!(read(&path) == kept && store.bytes() < bytes * 2 / 3);
    scrub(&path).unwrap();
}

#[test]
fn a_shorter_retention_is_counted_exactly_and_spares_the_rows_that_a_second_policy_keeps() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy");
    let (all, mut store, before) = (rows(15_000, 1), open(&path), policy());
    store.insert(&all, false).unwrap();
    let mut after = ArchivePolicy { retention_ms: all[14_999].arrived_ms + 2_000, ..policy() };
    let inner = ArchiveFilter { keep_s: Some(1), overrides_wider: true, ..ArchiveFilter::default() };
    after.filters.push(ArchiveFilter { filter: "lab/2".to_owned(), ..inner });
    let count = |policies: [&ArchivePolicy; 2], is_late: bool| {
        let [except, excluded] = policies.map(|policy| RowExclusions::new(policy, &[]));
        let count =
            ArchiveReader::open(&path).unwrap().count_excluded(&excluded, &except, &|| is_late).unwrap();
        (count.readings, count.topics, count.is_lower_bound)
    };
    assert_eq!(count([&before, &after], false), (5_000, 1, false));
    assert_eq!(count([&before, &after], true), (4_096, 1, true));
    assert_eq!(count([&after, &after], false), (0, 0, false));

    let mut sparing = RowExclusions::new(&after, &[]);
    sparing.spare(&before);
    purge(&mut store, &sparing);
    assert_eq!(read(&path).len(), 15_000);
    purge(&mut store, &RowExclusions::new(&after, &[]));
    assert_eq!(read(&path).len(), 10_000);
}

#[test]
fn staged_rows_are_merged_after_a_restart_without_new_readings() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy.db");
    open(&path).append(&rows(3, 1), state()).unwrap();
    open(&path).merge().unwrap();
    assert_eq!(read(&path).len(), 3);
}

#[test]
fn staged_rows_do_not_hide_the_loss_of_a_merged_row() {
    let dir = tempfile::tempdir().unwrap();
    let (path, all) = (dir.path().join("copy.db"), rows(49, 60));
    let mut store = open(&path);
    store.insert(&all[..29], false).unwrap();
    store.append(&all[29..], state()).unwrap();
    store.connection.execute("UPDATE messages SET payload = 'damaged' WHERE id = 4", []).unwrap();
    drop(store);

    set_aside(&path).unwrap();
    let mut store = open_or_salvage(&path, (SyncMode::Simulated, false), &|_| u64::MAX, NOW_MS).unwrap();
    store.merge().unwrap();
    let gaps = &store.state().gaps;
    assert!(covers(gaps, &all[4]) && gaps.iter().all(|gap| gap.reason == GapReason::Damaged), "{gaps:?}");
    assert_eq!(read(&path).len(), 48, "only the damaged row is lost");
}

#[test]
fn a_newer_file_is_refused_and_kept() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy.db");
    open(&path).connection.pragma_update(None, "user_version", 3).unwrap();
    let before = fs::read(&path).unwrap();
    let error = open_or_salvage(&path, (SyncMode::Simulated, false), &|_| u64::MAX, NOW_MS).err().unwrap();
    assert!(error.to_string().contains("upgrade Quorate") && fs::read(&path).unwrap() == before, "{error}");
}
