use super::{
    ArchiveError, ArchiveReader, HOUR_MS, QueueEvent, Row, RowRange, Store, SyncMode, open_or_salvage,
    set_aside,
};
use crate::{ImportSource, ImportedFile};
use broker_core::TopicName;
use broker_core::codec::QoS;
use broker_core::ids::{Offset, PacketId, QueuePos, ShardId};
use broker_core::internal::admin::Message;
use broker_core::internal::archive::ArchiveDelivery;
use quorate_common::admin_types::archive::{
    ArchiveFilter, ArchiveGap, ArchiveImport, ArchivePolicy, ArrivalPeriod, Deletion, GapReason,
};
use std::fs;
use std::path::Path;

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

/// Opens a copy that has subscribed with `session` at `now_ms`, and has passed a barrier.
fn attach(path: &Path, session: u64, now_ms: i64) -> Store {
    let mut store = Store::open(path, SyncMode::Simulated).unwrap();
    store.set_policy(&policy()).unwrap();
    let attached = QueueEvent::Attached { session, is_present: true };
    store
        .record(vec![attached, QueueEvent::Subscribed(policy().filters), QueueEvent::Synced(now_ms)], now_ms)
        .unwrap();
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

fn delivery(position: u64) -> QueueEvent {
    let message = Message {
        topic: TopicName::parse("lab/0".into()).unwrap(),
        payload: "21".into(),
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: Default::default(),
        publisher: "sensor".into(),
        expires_at: None,
    };
    let (id, offset) = (PacketId::new(1).unwrap(), Offset(position));
    QueueEvent::Delivery(Box::new(ArchiveDelivery {
        id,
        shard: ShardId(0),
        position: QueuePos(position),
        offset,
        message,
    }))
}

/// All merged rows, in the order of their IDs.
fn read(path: &Path) -> Vec<Row> {
    let (view, mut range, mut rows) = (ArchiveReader::open(path).unwrap(), RowRange::ALL, Vec::new());
    loop {
        let page = view.page(&range, &|_| true).unwrap();
        rows.extend(page.rows);
        range.after = page.next;
        if range.after.is_none() {
            rows.sort_by_key(|row| row.id);
            return rows;
        }
    }
}

/// The gaps that are reported to users.
fn gaps(store: &Store) -> Vec<(i64, i64, GapReason)> {
    let gaps = store.summary(NOW_MS).gaps.into_iter().filter(|gap| gap.reason != GapReason::Starting);
    gaps.map(|gap| (gap.from_ms, gap.to_ms, gap.reason)).collect()
}

fn scrub(path: &Path) -> Result<(), ArchiveError> {
    let (view, mut hour) = (ArchiveReader::open(path)?, 0);
    while let Some(next) = view.scrub_step(hour)? {
        hour = next;
    }
    Ok(())
}

#[test]
fn the_checksum_of_a_row_is_stable() {
    assert_eq!(rows(1, 1)[0].checksum(), -532_918_983);
}

#[test]
fn pages_have_each_row_once_and_the_order_of_insertion_does_not_matter() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b] = ["a", "b"].map(|name| dir.path().join(name));
    let (all, mut first, mut second) = (rows(900, 4_000), attach(&a, 1, START_MS), attach(&b, 2, START_MS));
    assert_eq!(first.insert(&all, false).unwrap().added, 900);
    second.insert(&all[400..], false).unwrap();
    let missing =
        first.inventory(true).ranges(|hour, digest| second.inventory(true).hours.get(&hour) == Some(&digest));
    assert_eq!(missing, [RowRange { since_ms: START_MS, until_ms: START_MS + 7 * HOUR_MS, after: None }]);
    let counts = second.insert(&all, false).unwrap();
    assert_eq!((counts.added, counts.known), (400, 500));
    assert_eq!(first.inventory(true).hours, second.inventory(true).hours);
    assert!(read(&a) == all && read(&b) == all);
}

#[test]
fn a_repeated_delivery_adds_nothing_and_a_skipped_one_is_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy");
    let mut store = attach(&path, 1, START_MS);
    store.record([0, 1, 2, 1, 2, 3].map(delivery).into(), START_MS + 5).unwrap();
    drop(store);
    let mut store = attach(&path, 1, START_MS + 10);
    store.merge().unwrap();
    assert_eq!((read(&path).len(), gaps(&store)), (4, vec![]));
    store.record(vec![delivery(7)], START_MS + 20).unwrap();
    assert_eq!(gaps(&store), [(START_MS + 10, START_MS + 20, GapReason::Restored)]);
}

#[test]
fn a_copy_lacks_only_the_periods_that_both_copies_lack() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("old");
    drop(attach(&path, 1, START_MS));
    drop(attach(&path, 1, START_MS + 50));
    let old = attach(&path, 2, START_MS + 100);
    assert_eq!(gaps(&old), [(START_MS + 50, START_MS + 100, GapReason::SessionLost)]);
    let mut new = attach(&dir.path().join("new"), 3, START_MS + 70);
    assert_eq!(gaps(&new), [(START_MS + 1, START_MS + 70, GapReason::NoCopy)]);
    new.reconcile(Some(&old.inventory(true).gaps), false).unwrap();
    assert_eq!(gaps(&new), [(START_MS + 50, START_MS + 70, GapReason::NoCopy)]);
}

#[test]
fn beyond_the_budget_a_gap_replaces_the_readings() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = attach(&dir.path().join("copy"), 1, START_MS);
    store.set_budget(store.bytes());
    store.record(vec![delivery(0)], START_MS).unwrap();
    assert!(matches!(store.insert(&rows(1, 1), false), Err(ArchiveError::OverBudget)));
    assert!(matches!(gaps(&store)[..], [(_, _, GapReason::DiskBudget)]));
    store.set_budget(2 * store.bytes());
    store.record(vec![delivery(1)], START_MS).unwrap();
    assert_eq!(store.summary(NOW_MS).readings, 1);
}

#[test]
fn a_stopped_copy_still_stores_its_queue_and_has_a_gap_until_it_resumes() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = attach(&dir.path().join("copy"), 1, START_MS);
    store.set_stopped(true, START_MS + 10).unwrap();
    store.record(vec![delivery(0)], START_MS + 20).unwrap();
    assert!(matches!(store.insert(&rows(1, 1), false), Err(ArchiveError::OverBudget)));
    store.set_stopped(false, START_MS + 30).unwrap();
    store.record(vec![delivery(1)], START_MS + 40).unwrap();
    assert_eq!(gaps(&store), [(START_MS + 10, START_MS + 30, GapReason::DiskBudget)]);
    assert_eq!(store.summary(NOW_MS).readings, 2);
}

#[test]
fn deleted_and_expired_rows_free_their_space_and_do_not_return() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy");
    let (all, mut store, mut policy) = (rows(30_000, 50), attach(&path, 1, START_MS), policy());
    store.insert(&all, false).unwrap();
    let bytes = store.bytes();
    // The longer retention of `lab/2` overrides that of `lab/#`.
    policy.filters.push(ArchiveFilter { filter: "lab/2".to_owned(), ..policy.filters[0].clone() });
    (policy.filters[0].keep_s, policy.retention_ms) = (Some(60), all[27_001].arrived_ms);
    policy.deletions.push(Deletion {
        filter: "+/1".to_owned(),
        since_ms: 0,
        until_ms: all[29_000].arrived_ms,
        requested_ms: 1,
    });
    store.set_policy(&policy).unwrap();
    while store.purge_step().unwrap() {}
    let kept =
        Vec::from_iter(all.iter().filter(|row| row.id >= [27_000, 29_000, 0][row.id as usize % 3]).cloned());
    assert!(read(&path) == kept && store.bytes() < bytes * 2 / 3);
    assert_eq!(store.insert(&all, false).unwrap().excluded as usize, all.len() - kept.len());
    scrub(&path).unwrap();

    // A finished deletion still refuses imports, but no longer the readings that arrive.
    assert_eq!(store.deletions(), None);
    store.finish_deletions(&policy).unwrap();
    assert_eq!(
        [true, false].map(|are_foreign| store.insert(&all[28_000..28_001], are_foreign).unwrap().added),
        [0, 1]
    );
}

#[test]
fn a_shorter_retention_is_counted_exactly_and_spares_the_rows_that_a_second_policy_keeps() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy");
    let (all, mut store, before) = (rows(15_000, 1), attach(&path, 1, START_MS), policy());
    store.insert(&all, false).unwrap();
    let mut after = ArchivePolicy { retention_ms: all[14_999].arrived_ms + 2_000, ..policy() };
    let inner = ArchiveFilter { keep_s: Some(1), overrides_wider: true, ..ArchiveFilter::default() };
    after.filters.push(ArchiveFilter { filter: "lab/2".to_owned(), ..inner });
    let count = |policies, is_late: bool| {
        let count = ArchiveReader::open(&path).unwrap().count_excluded(policies, &|| is_late).unwrap();
        (count.readings, count.topics, count.is_lower_bound)
    };
    assert_eq!(count([&before, &after], false), (5_000, 1, false));
    assert_eq!(count([&before, &after], true), (4_096, 1, true));
    assert_eq!(count([&after, &after], false), (0, 0, false));

    store.set_policy(&after).unwrap();
    store.spare(&before);
    while store.purge_step().unwrap() {}
    assert_eq!(read(&path).len(), 15_000);
    store.set_policy(&ArchivePolicy { retention_ms: after.retention_ms + 1, ..after }).unwrap();
    while store.purge_step().unwrap() {}
    assert_eq!(read(&path).len(), 10_000);
}

#[test]
fn damage_to_any_page_costs_no_row_without_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let (original, all) = (dir.path().join("original.db"), rows(600, 60));
    let mut store = attach(&original, 1, START_MS);
    store.insert(&all, false).unwrap();
    store.record(vec![QueueEvent::Synced(NOW_MS)], NOW_MS).unwrap();
    drop(store);
    let (bytes, mut kept_rows) = (fs::read(&original).unwrap(), Vec::new());
    for (page, range) in (0..bytes.len() / 4_096).flat_map(|page| [(page, 0..4_096), (page, 4_000..4_001)]) {
        let (path, mut damaged) = (dir.path().join(format!("{page}-{}.db", range.start)), bytes.clone());
        damaged[page * 4_096..][range].iter_mut().for_each(|byte| *byte ^= 0x11);
        fs::write(&path, damaged).unwrap();
        let (mut imported, source) = (Vec::new(), ImportSource::open(&path));
        let import = source.and_then(|it| {
            it.read(&mut |rows| {
                imported.extend(rows);
                Ok(())
            })
        });
        if let Ok(ImportedFile { warnings, coverage: Some((_, gaps)) }) = import {
            assert!(imported.iter().all(|row| *row == all[row.id as usize]), "page {page}");
            let is_covered =
                |row: &Row| gaps.iter().any(|it| it.overlap_ms(row.arrived_ms, row.arrived_ms + 1) > 0);
            let mut missing = all.iter().filter(|row| !imported.contains(row));
            assert!(missing.all(|row| is_covered(row) && !warnings.is_empty()), "page {page}");
        }
        if let Err(error) = scrub(&path) {
            assert!(matches!(error, ArchiveError::Damaged(_)), "page {page}: {error}");
            set_aside(&path).unwrap();
        }
        let store = open_or_salvage(&path, SyncMode::Simulated, &|_| u64::MAX, NOW_MS).unwrap();
        let (kept, gaps) = (read(&path), store.inventory(false).gaps);
        assert!(kept.iter().all(|row| *row == all[row.id as usize]), "page {page}: a row has changed");
        for row in all.iter().filter(|row| !kept.contains(row)) {
            assert!(
                gaps.iter().any(|gap| gap.overlap_ms(row.arrived_ms, row.arrived_ms + 1) > 0),
                "page {page}"
            );
        }
        kept_rows.push(kept.len());
    }
    kept_rows.sort_unstable();
    assert!(kept_rows[0] < all.len() && kept_rows[kept_rows.len() / 4] > all.len() * 9 / 10, "{kept_rows:?}");
}

#[test]
fn staged_rows_are_merged_after_a_restart_without_new_readings() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy.db");
    attach(&path, 1, START_MS).record(Vec::from_iter((0..3).map(delivery)), START_MS).unwrap();
    attach(&path, 1, START_MS).merge().unwrap();
    assert_eq!(read(&path).len(), 3);
}

#[test]
fn staged_rows_do_not_hide_the_loss_of_a_merged_row() {
    let dir = tempfile::tempdir().unwrap();
    let (path, mut all) = (dir.path().join("copy.db"), rows(9, 60));
    let mut store = attach(&path, 1, START_MS);
    store.record(Vec::from_iter((0..20).map(delivery)), START_MS).unwrap();
    store.merge().unwrap();
    let first_ms = read(&path)[0].arrived_ms;
    all.iter_mut().for_each(|row| (row.arrived_ms, row.id) = (first_ms + row.id, 100 + row.id));
    store.insert(&all, false).unwrap();
    store.record(Vec::from_iter((20..40).map(delivery)), START_MS).unwrap();
    store.connection.execute("UPDATE messages SET payload = 'damaged' WHERE id = 104", []).unwrap();
    drop(store);

    set_aside(&path).unwrap();
    let store = open_or_salvage(&path, SyncMode::Simulated, &|_| u64::MAX, NOW_MS).unwrap();
    let lost_ms = all[4].arrived_ms;
    let covers =
        |gap: &(i64, i64, GapReason)| gap.2 == GapReason::Damaged && (gap.0..=gap.1).contains(&lost_ms);
    assert!(gaps(&store).iter().any(covers), "{:?}", gaps(&store));
    assert_eq!(read(&path).len(), 48, "only the damaged row is lost");
}

#[test]
fn a_newer_file_is_refused_and_kept() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("copy.db");
    attach(&path, 1, START_MS).connection.pragma_update(None, "user_version", 2).unwrap();
    let before = fs::read(&path).unwrap();
    let error = open_or_salvage(&path, SyncMode::Simulated, &|_| u64::MAX, NOW_MS).err().unwrap();
    assert!(error.to_string().contains("upgrade Quorate") && fs::read(&path).unwrap() == before, "{error}");
}

#[test]
fn a_file_has_one_gap_for_the_imports_that_it_has_missed_even_beyond_the_policys_list() {
    let folder = tempfile::tempdir().unwrap();
    let [stored, absent] = ["stored", "absent"].map(|name| folder.path().join(name));
    drop(attach(&absent, 1, START_MS));
    let (mut store, mut policy) = (attach(&stored, 2, START_MS), policy());
    let missed = |store: &mut Store, policy: &ArchivePolicy| {
        store.set_policy(policy).unwrap();
        store.note_missed_imports().unwrap();
        let gaps = store.inventory(true).gaps.into_iter().filter(|gap| gap.reason == GapReason::MissedImport);
        Vec::from_iter(gaps.map(|gap| (gap.from_ms, gap.to_ms)))
    };
    for id in 0..100 {
        store.finish_import(id).unwrap();
        let period = ArrivalPeriod { from_ms: 10 * id as i64, to_ms: 10 * id as i64 + 9 };
        policy.add_import(ArchiveImport { id, period });
        assert_eq!(missed(&mut store, &policy), []);
    }
    assert_eq!(policy.imports.len(), ArchivePolicy::IMPORTS_MAX);

    let mut returned = Store::open(&absent, SyncMode::Simulated).unwrap();
    assert_eq!(missed(&mut returned, &policy), [(0, 999)]);
    returned.reconcile(Some(&store.inventory(true).gaps), false).unwrap();
    drop(returned);
    assert_eq!(missed(&mut Store::open(&absent, SyncMode::Simulated).unwrap(), &policy), []);
}

#[test]
fn an_inherited_gap_survives_a_comparison_with_a_copy_that_lacks_it() {
    let folder = tempfile::tempdir().unwrap();
    let [mut first, second] =
        [1, 2].map(|node| attach(&folder.path().join(node.to_string()), node, START_MS));
    let gap = ArchiveGap { from_ms: 10, to_ms: 20, reason: GapReason::Restored, is_final: true };
    first.inherit_gaps(&[gap]).unwrap();
    first.reconcile_with_member(second.inventory(true).gaps).unwrap();
    assert!(first.inventory(true).gaps.contains(&gap));
}
