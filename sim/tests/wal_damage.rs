//! The files of the WAL, in normal operation and with bit rot, a full disk, I/O errors and foreign
//! files. The tests check the errors that the WAL reports, and the files that it leaves unchanged.

use crate::support::wal::{OPTIONS, WalModel, append, image, open, put, refused, run_workload, sync};
use broker_core::ids::{Lsn, NodeId};
use broker_core::internal::base::rng::Rng;
use broker_core::wal::disk::{Disk as _, DiskErrorKind};
use broker_core::wal::{DataDirId, Wal, WalError, WalOptions};
use sim::disk::SimDisk;

fn disk() -> SimDisk {
    SimDisk::new(Rng::from_seed(1))
}

/// An open WAL on a new disk, and its model.
fn empty_wal() -> (SimDisk, WalModel, Wal<SimDisk>) {
    let disk = disk();
    let mut model = WalModel::default();
    let wal = open(&disk, &mut model).unwrap();
    (disk, model, wal)
}

/// A WAL of three segments that was closed cleanly.
fn three_segments(disk: &SimDisk) -> WalModel {
    let mut model = WalModel::default();
    let mut wal = open(disk, &mut model).unwrap();
    for _ in 0..5 {
        append(&mut wal, &mut model, 5, 300);
        sync(&mut wal, &mut model);
    }
    wal.attest().unwrap();
    assert_eq!(image(disk).len(), 3);
    model
}

#[test]
fn a_preallocated_segment_is_used_for_the_next_rollover() {
    let (disk, mut model, mut wal) = empty_wal();
    assert_eq!((wal.report().segments, image(&disk).len()), (1, 1));
    wal.prepare().unwrap();
    assert_eq!(image(&disk).len(), 2);
    drop(wal);
    let mut wal = open(&disk, &mut model).unwrap();
    append(&mut wal, &mut model, 5, 900);
    let names: Vec<String> = image(&disk).into_keys().collect();
    assert_eq!(names, ["wal-0000000000000001", "wal-0000000000000002"], "only the prepared segment is added");

    wal.prepare().unwrap();
    sync(&mut wal, &mut model);
    drop(wal);
    let longer = WalOptions { segment_bytes: 8192, ..OPTIONS };
    Wal::open(disk.clone(), longer).unwrap();
    let kept: Vec<String> = image(&disk).into_keys().collect();
    assert_eq!(kept[0], "spare-0000000000000003", "a spare segment of the old size must be kept");
    assert_eq!(kept[1..], names);
}

#[test]
fn a_segment_is_used_to_its_end() {
    for (body, segments) in [(4096 - 512 - 24, 1), (4096 - 512 - 24 + 1, 2)] {
        let (disk, mut model, mut wal) = empty_wal();
        append(&mut wal, &mut model, 1, body - WalModel::MARK_BYTES);
        assert_eq!(image(&disk).len(), segments, "with {body} bytes");
    }
}

#[test]
fn durable_records_are_not_synced_again() {
    let (disk, mut model, mut wal) = empty_wal();
    append(&mut wal, &mut model, 1, 100);
    let before = disk.counters().syncs;
    for _ in 0..3 {
        sync(&mut wal, &mut model);
    }
    assert_eq!(disk.counters().syncs, before + 1);

    wal.attest().unwrap();
    let attested = disk.counters();
    wal.attest().unwrap();
    assert_eq!(disk.counters(), attested);
}

#[test]
fn a_snapshot_does_not_wait_for_later_records() {
    let (_, mut model, mut wal) = empty_wal();
    append(&mut wal, &mut model, 1, 100);
    sync(&mut wal, &mut model);
    append(&mut wal, &mut model, 2, 100);
    wal.store_snapshot(&model.snapshot(1)).unwrap();
    assert_eq!(wal.durable_lsn(), Lsn(1));
    wal.store_snapshot(&model.snapshot(2)).unwrap();
    assert_eq!(wal.durable_lsn(), Lsn(3));
}

#[test]
fn a_discarded_tail_is_fully_zeroed_in_a_long_segment() {
    let disk = disk();
    let options = WalOptions { segment_bytes: 1 << 18, ..OPTIONS };
    let name = "wal-0000000000000001";
    let mut model = WalModel::default();
    let (mut wal, _) = Wal::open(disk.clone(), options).unwrap();
    append(&mut wal, &mut model, 5, 40_000);
    // Corrupt the first record, as if its write had never reached the disk.
    assert!(disk.rot(name, 600, 0xff));
    let (wal, recovered) = Wal::open(disk.clone(), options).unwrap();
    assert_eq!((wal.last_lsn(), recovered.records.len()), (Lsn(0), 0));
    assert!(image(&disk)[name][512..].iter().all(|byte| *byte == 0));
}

#[test]
fn reading_a_log_does_not_modify_it() {
    let disk = disk();
    let mut model = three_segments(&disk);
    let mut wal = open(&disk, &mut model).unwrap();
    append(&mut wal, &mut model, 3, 100);
    wal.begin_snapshot(model.snapshot(2)).unwrap();
    drop(wal);
    disk.clone().create("spare-0000000000000009", 100).unwrap();
    let (before, changes) = (image(&disk), disk.counters().changes);
    assert!(before.contains_key("snapshot.tmp"), "the crash must leave a partial snapshot");

    let (found, recovered) = Wal::read(disk.clone(), OPTIONS).unwrap();
    drop(found);
    assert_eq!((image(&disk), disk.counters().changes), (before.clone(), changes));

    let (found, again) = Wal::read(disk.clone(), OPTIONS).unwrap();
    assert_eq!(again, recovered);
    let wal = found.repair().unwrap();
    model.check(&recovered, wal.last_lsn());
    assert_eq!(image(&disk).len(), before.len() - 2, "repair removes snapshot.tmp and the short spare file");
}

#[test]
fn rot_anywhere_in_a_closed_log_is_refused_or_harmless() {
    let disk = disk();
    let model = three_segments(&disk);
    let mut refusals = 0;
    for (name, content) in image(&disk) {
        for offset in (0..content.len()).step_by(3) {
            let (rotten, mut model) = (disk.copy(), model.clone());
            assert!(rotten.rot(&name, offset as u64, 1 << (offset % 8)));
            // A bit flip is harmless only in padding or unused space. If the WAL still opens, `open` checks
            // that the recovered data is intact.
            if open(&rotten.copy(), &mut model).is_err() {
                refused(&rotten);
                refusals += 1;
            }
        }
    }
    assert!(refusals > 2500, "only {refusals} bit flips made the WAL refuse to open");
}

#[test]
fn rot_in_the_last_sync_alone_looks_like_a_torn_tail_and_loses_no_more_than_it() {
    let (disk, mut model, mut wal) = empty_wal();
    append(&mut wal, &mut model, 3, 100);
    sync(&mut wal, &mut model);
    let before_last_sync = model.durable;
    let end = image(&disk)["wal-0000000000000001"].iter().rposition(|byte| *byte != 0).unwrap();
    append(&mut wal, &mut model, 2, 100);
    sync(&mut wal, &mut model);

    assert!(disk.rot("wal-0000000000000001", end as u64 + 60, 1));
    model.durable = before_last_sync;
    let wal = open(&disk, &mut model).unwrap();
    let torn = wal.report().torn.clone().expect("the torn tail must be reported");
    assert_eq!((torn.lsn, model.last()), (Lsn(4), 3));
}

#[test]
fn a_later_record_that_survived_an_earlier_one_is_no_damage_when_neither_was_synced() {
    let (disk, mut model, mut wal) = empty_wal();
    append(&mut wal, &mut model, 1, 400);
    sync(&mut wal, &mut model);
    append(&mut wal, &mut model, 4, 600);
    // Simulate a crash in which the first unsynced record's sector was lost, but later sectors were written.
    assert!(disk.rot("wal-0000000000000001", 1030, 0xff));
    let mut wal = open(&disk, &mut model).unwrap();
    let report = wal.report().to_string();
    assert_eq!(
        report,
        "1 records in 1 segments; discarded 2560 bytes of un-synced writes in wal-0000000000000001 at 952, from record 2 on"
    );

    // No discarded record may reappear after a newly appended record, whatever that record's length.
    append(&mut wal, &mut model, 1, 600);
    sync(&mut wal, &mut model);
    drop(wal);
    let wal = open(&disk, &mut model).unwrap();
    assert_eq!((wal.last_lsn(), &wal.report().torn), (Lsn(2), &None));
}

#[test]
fn the_same_gap_is_damage_when_a_later_record_proves_that_it_was_synced() {
    let (disk, mut model, mut wal) = empty_wal();
    append(&mut wal, &mut model, 1, 400);
    append(&mut wal, &mut model, 1, 600);
    sync(&mut wal, &mut model);
    append(&mut wal, &mut model, 1, 600);
    assert!(disk.rot("wal-0000000000000001", 1030, 0xff));
    let error = refused(&disk).to_string();
    assert_eq!(
        error,
        "wal-0000000000000001 is damaged: record 2 at byte 952 is unreadable, although all records up to 2 were \
         durable; nothing was changed",
    );
}

#[test]
fn an_unreadable_snapshot_is_replaced_by_the_one_before_and_the_records_after_it() {
    let (disk, mut model, mut wal) = empty_wal();
    for _ in 0..4 {
        append(&mut wal, &mut model, 10, 500);
        sync(&mut wal, &mut model);
        wal.store_snapshot(&model.snapshot(model.last() - 1)).unwrap();
    }
    let names: Vec<String> = image(&disk).into_keys().filter(|name| name.starts_with("snapshot-")).collect();
    assert_eq!(names, ["snapshot-000000000000001d", "snapshot-0000000000000027"]);

    for rotten in [0, 13, 40, 70, 100] {
        let (disk, mut model) = (disk.copy(), model.clone());
        assert!(disk.rot(&names[1], rotten, 2));
        let mut wal = open(&disk, &mut model).unwrap();
        assert_eq!(wal.report().unreadable[0].file, names[1]);
        assert_eq!(wal.report().records, 11);
        // The next snapshot replaces the unreadable snapshot. The older, readable snapshot is kept.
        append(&mut wal, &mut model, 10, 500);
        wal.store_snapshot(&model.snapshot(model.last())).unwrap();
        let left: Vec<String> =
            image(&disk).into_keys().filter(|name| name.starts_with("snapshot-")).collect();
        assert_eq!(left, ["snapshot-000000000000001d", "snapshot-0000000000000032"]);
        model.durable = model.last();
        assert_eq!(open(&disk, &mut model).unwrap().report().unreadable, []);
    }

    assert!(disk.rot(&names[0], 70, 2) && disk.rot(&names[1], 70, 2));
    let error = refused(&disk).to_string();
    assert!(error.starts_with("records 1 to "), "{error}");
    assert!(error.contains("and snapshot-0000000000000027, which may cover them, is unreadable"), "{error}");
}

#[test]
fn a_snapshot_proves_that_the_records_it_covers_were_synced() {
    let (disk, mut model, mut wal) = empty_wal();
    append(&mut wal, &mut model, 3, 100);
    wal.store_snapshot(&model.snapshot(3)).unwrap();
    assert_eq!(wal.durable_lsn(), Lsn(3), "the records are synced before the snapshot");
    // Corrupt the last record. No later WAL write shows that it was synced; only the snapshot does.
    assert!(disk.rot("wal-0000000000000001", 512 + 2 * 136 + 100, 1));
    let error = refused(&disk).to_string();
    assert!(error.contains("record 3 at byte 784 is unreadable, although all records up to 3"), "{error}");
}

#[test]
fn a_restarted_snapshot_leaves_nothing_of_the_abandoned_one() {
    let (disk, mut model, mut wal) = empty_wal();
    append(&mut wal, &mut model, 3, 100);
    sync(&mut wal, &mut model);
    drop(wal.begin_snapshot(model.snapshot(2)).unwrap());
    wal.store_snapshot(&model.snapshot(3)).unwrap();
    drop(wal.begin_snapshot(model.snapshot(3)).unwrap());
    drop(wal);
    open(&disk, &mut model).unwrap();
    assert_eq!(
        Vec::from_iter(image(&disk).into_keys()),
        ["snapshot-0000000000000003", "wal-0000000000000001"]
    );
}

#[test]
#[should_panic(expected = "this snapshot job was superseded by a later one")]
fn an_abandoned_snapshot_cannot_continue() {
    let (_, mut model, mut wal) = empty_wal();
    append(&mut wal, &mut model, 3, 100);
    sync(&mut wal, &mut model);
    let mut abandoned = wal.begin_snapshot(model.snapshot(2)).unwrap();
    drop(wal.begin_snapshot(model.snapshot(3)).unwrap());
    drop(wal.step_snapshot(&mut abandoned));
}

#[test]
fn a_spare_may_hold_another_logs_records() {
    let (one, other) = (disk(), disk());
    three_segments(&one);
    put(&other, "spare-0000000000000005", &image(&one)["wal-0000000000000001"]);
    let options = WalOptions { data_id: DataDirId(2), ..OPTIONS };
    drop(Wal::open(other.clone(), options).unwrap());
    assert_eq!(Vec::from_iter(image(&other).into_keys()), ["wal-0000000000000001"], "spare file reused");
    let (wal, recovered) = Wal::open(other, options).unwrap();
    assert_eq!((recovered.records.len(), wal.last_lsn(), &wal.report().torn), (0, Lsn(0), &None));
}

#[test]
fn errors_name_the_missing_or_foreign_file() {
    let origin = disk();
    let mut model = three_segments(&origin);
    assert_eq!(open(&origin.copy(), &mut model).unwrap().report().segments, 3);

    let disk = origin.copy();
    disk.clone().remove("wal-0000000000000002").unwrap();
    let error = refused(&disk).to_string();
    assert!(
        error.contains(" to 20 are missing: the WAL segment before wal-0000000000000003 does not exist"),
        "{error}"
    );

    let disk = origin.copy();
    assert!(disk.rot("wal-0000000000000001", 1000, 1));
    let error = refused(&disk).to_string();
    assert!(error.contains("although all records up to 10 were durable"), "{error}");

    let disk = origin.copy();
    disk.clone().remove("wal-0000000000000001").unwrap();
    let error = refused(&disk).to_string();
    assert!(
        error.starts_with("records 1 to 10 are missing: the WAL segment before wal-0000000000000002"),
        "{error}"
    );

    let disk = origin.copy();
    put(
        &disk,
        "wal-0000000000000002",
        b"#!/bin/sh\necho this was never a log, whatever it is called by some\n",
    );
    let error = refused(&disk).to_string();
    assert!(error.starts_with("wal-0000000000000002 is not a Quorate file"), "{error}");

    let disk = origin.copy();
    put(&disk, "wal-0000000000000002", b"");
    let error = refused(&disk).to_string();
    assert!(
        error.starts_with("wal-0000000000000002 is damaged: the file is shorter than its header"),
        "{error}"
    );

    let disk = origin.copy();
    let swapped = image(&disk)["wal-0000000000000001"].clone();
    put(&disk, "wal-0000000000000002", &swapped);
    let error = refused(&disk).to_string();
    assert!(error.contains("the file name does not match the segment number in the header"), "{error}");

    let disk = origin.copy();
    let other = WalOptions { node: NodeId(9), ..OPTIONS };
    let error = Wal::open(disk, other).unwrap_err().to_string();
    assert!(error.contains("holds the data of node 1, but this is node 9"), "{error}");
}

#[test]
fn files_of_two_data_directories_are_not_mixed() {
    let (one, other) = (disk(), disk());
    three_segments(&one);
    let (mut wal, _) = Wal::open(other.clone(), WalOptions { data_id: DataDirId(2), ..OPTIONS }).unwrap();
    append(&mut wal, &mut WalModel::default(), 30, 300);
    put(&one, "wal-0000000000000003", &image(&other)["wal-0000000000000003"]);
    let error = refused(&one).to_string();
    let expected = "wal-0000000000000003 belongs to data directory 0000000000000002, but the other files belong to 000000000000da7a";
    assert!(error.starts_with(expected), "{error}");
}

#[test]
fn a_newer_format_is_refused_even_where_an_older_snapshot_could_take_its_place() {
    let disk = disk();
    let mut model = three_segments(&disk);
    let mut wal = open(&disk, &mut model).unwrap();
    wal.store_snapshot(&model.snapshot(10)).unwrap();
    let mut content = image(&disk)["snapshot-000000000000000a"].clone();
    content[8] = 2;
    content[12..16].fill(0);
    let crc = crc32c::crc32c(&content[..64]);
    content[12..16].copy_from_slice(&crc.to_le_bytes());
    put(&disk, "snapshot-000000000000000a", &content);
    let error = refused(&disk).to_string();
    assert!(error.contains("has format version 2, but this binary supports versions up to 1"), "{error}");
}

#[test]
fn snapshots_without_a_log_are_refused() {
    let disk = disk();
    let mut model = three_segments(&disk);
    open(&disk, &mut model).unwrap().store_snapshot(&model.snapshot(20)).unwrap();
    for name in image(&disk).into_keys().filter(|name| name.starts_with("wal-")) {
        disk.clone().remove(&name).unwrap();
    }
    let error = refused(&disk).to_string();
    assert!(error.starts_with("the WAL is missing: there is a snapshot up to record 20"), "{error}");
}

#[test]
fn a_full_disk_stops_the_log_and_loses_nothing() {
    let (disk, mut model, mut wal) = empty_wal();
    append(&mut wal, &mut model, 10, 300);
    sync(&mut wal, &mut model);
    disk.set_capacity(Some(disk.used_bytes() + 1000));
    let error = wal.append(&[model.record(300), model.record(300), model.record(300)]).unwrap_err();
    let WalError::Disk(full) = &error else { panic!("{error}") };
    assert_eq!(full.kind, DiskErrorKind::Full);
    assert!(error.to_string().ends_with("free some space and start the node again"), "{error}");
    assert_eq!(wal.sync().unwrap_err(), error, "after a disk error, every call must return that error");
    drop(wal);

    // The WAL opens while the disk is still full. It accepts writes again once the disk has free
    // space.
    drop(open(&disk, &mut model).unwrap());
    disk.set_capacity(None);
    let mut wal = open(&disk, &mut model).unwrap();
    append(&mut wal, &mut model, 10, 300);
    sync(&mut wal, &mut model);
    drop(wal);
    open(&disk, &mut model).unwrap();
}

#[test]
fn records_recovered_after_a_failed_sync_are_durable() {
    let mut forgotten = 0;
    for seed in 0..300 {
        let mut rng = Rng::from_seed(seed);
        let disk = SimDisk::new(rng.fork("disk"));
        let mut model = WalModel::default();
        let mut wal = open(&disk, &mut model).unwrap();
        run_workload(&mut wal, &mut model, &mut rng, 10).unwrap();
        disk.set_syncs_fail(true);
        let error = run_workload(&mut wal, &mut model, &mut rng, 10).unwrap_err();
        assert!(error.to_string().contains("input/output error"), "{error}");
        drop(wal);
        disk.set_syncs_fail(false);
        disk.process_crash();
        // After the failed sync, the page cache holds records that the operating system will never write. If
        // recovery returns them, it must make them durable, so they must survive the power loss below.
        let wal = open(&disk, &mut model).unwrap();
        forgotten += u64::from(wal.report().records > 0);
        drop(wal);
        disk.power_loss(&mut rng);
        open(&disk, &mut model).unwrap();
    }
    assert!(forgotten > 100);
}

#[test]
fn failing_syncs_during_recovery_do_no_harm() {
    for seed in 0..300 {
        let mut rng = Rng::from_seed(seed);
        let disk = SimDisk::new(rng.fork("disk"));
        let mut model = WalModel::default();
        let mut wal = open(&disk, &mut model).unwrap();
        run_workload(&mut wal, &mut model, &mut rng, 10).unwrap();
        wal.append(&[model.record(800), model.record(700)]).unwrap();
        drop(wal);
        disk.power_loss(&mut rng);
        disk.set_syncs_fail(true);
        Wal::open(disk.clone(), OPTIONS).unwrap_err();
        disk.set_syncs_fail(false);
        disk.process_crash();
        let mut wal = open(&disk, &mut model).unwrap();
        append(&mut wal, &mut model, 1, 800);
        sync(&mut wal, &mut model);
        drop(wal);
        disk.power_loss(&mut rng);
        open(&disk, &mut model).unwrap();
    }
}

#[test]
fn segments_are_recycled_and_their_old_records_never_return() {
    for seed in 0..100 {
        let mut rng = Rng::from_seed(seed);
        let disk = SimDisk::new(rng.fork("disk"));
        let mut model = WalModel::default();
        for _ in 0..4 {
            let mut wal = open(&disk, &mut model).unwrap();
            for _ in 0..6 {
                append(&mut wal, &mut model, 12, 300);
                sync(&mut wal, &mut model);
                wal.store_snapshot(&model.snapshot(model.last())).unwrap();
            }
            append(&mut wal, &mut model, usize::try_from(rng.below(30)).unwrap(), 300);
            assert!(disk.used_bytes() < 12 * 4096, "the directory grows: {} bytes", disk.used_bytes());
            drop(wal);
            disk.power_loss(&mut rng);
        }
        open(&disk, &mut model).unwrap();
    }
}
