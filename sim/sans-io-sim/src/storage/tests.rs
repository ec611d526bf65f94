//! Tests the enumeration with small stores that each have one crash bug.

use super::*;
use crate::disk::File;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{BufWriter, Write};

fn read(process: &Process, name: &str) -> Vec<u8> {
    process.disk().read_at(name, 0, usize::MAX).unwrap_or_default()
}

/// A setup that creates the file `a` with `len` bytes of 1.
fn ones(len: usize) -> impl Fn(&Process) -> Result<(), ProcessError> {
    move |process| Ok(File::create(process.disk(), "a")?.write_all(&vec![1; len])?)
}

/// The contents of `a` after each crash of a workload that overwrites its `len` bytes with 2.
fn overwritten(len: usize, model: CrashModel) -> (BTreeSet<Vec<u8>>, Report) {
    let seen = RefCell::new(BTreeSet::new());
    let recover = |process: &Process| {
        seen.borrow_mut().insert(read(process, "a"));
        Ok(())
    };
    let test = CrashTest::new(|process| Ok(process.disk().write_at("a", 0, &vec![2; len])?), recover);
    let report = test.setup(ones(len)).crash_model(model).crashes(1).samples(0).try_run();
    (seen.take(), report)
}

#[test]
fn outcomes_are_enumerated_as_documented() {
    let counts = |len, model| {
        let (seen, report) = overwritten(len, model);
        assert_eq!((report.workload_points, report.recoveries), (2, seen.len() as u64));
        (seen.len(), report.exhaustive_points, report.sampled_points)
    };
    let usual = CrashModel::default();
    assert_eq!(counts(6 * 512, usual), (64, 2, 0));
    assert_eq!(counts(32 * 512, usual), (2 + 2 * 32, 1, 0));
    assert_eq!(counts(5 * 4096, usual), (2 + 2 * 5, 1, 0));
    assert_eq!(counts(65 * 4096, usual), (2 + 2 * 64, 1, 1));
    let torn = [[1, 1, 1], [1, 1, 2], [1, 2, 2], [2, 1, 1], [2, 2, 1], [2, 2, 2]];
    assert_eq!(overwritten(3, CrashModel::TORN_SECTORS).0, torn.map(Vec::from).into());
}

#[test]
fn disks_that_differ_only_in_unread_bytes_are_checked_once() {
    let recoveries = |reads_copy: bool| {
        let recover = |process: &Process| {
            let disk = if reads_copy { process.disk().copy() } else { process.disk().clone() };
            Ok(disk.read_at("a", 511, 2).map(drop)?)
        };
        let test = CrashTest::new(|process| Ok(process.disk().write_at("a", 0, &[2; 2048])?), recover);
        test.setup(ones(2048)).crashes(1).try_run().recoveries
    };
    assert_eq!((recoveries(false), recoveries(true)), (4, 16));
}

/// Writes 8 KiB of data and then a commit flag. Only the byte at offset 5,000 is checked.
fn commit_flag(syncs_data: bool) -> CrashTest<'static> {
    let workload = move |process: &Process| {
        let file = File::open(process.disk(), "a")?;
        file.write_all_at(&[2; 8192], 512)?;
        if syncs_data {
            file.sync_all()?;
        }
        file.write_all_at(&[2], 0)?;
        Ok(file.sync_all()?)
    };
    let recover = |process: &Process| match read(process, "a") {
        data if data[0] == 2 && data[5_000] != 2 => Err("the committed data is missing")?,
        _ => Ok(()),
    };
    CrashTest::new(workload, recover).setup(ones(5 * 4096))
}

#[test]
fn a_report_names_only_the_offsets_that_matter_and_replays() {
    let report = commit_flag(false).crashes(1).try_run();
    let failure = &report.failures[0];
    let expected = "the committed data is missing
  crash 1: power loss in the workload
    after call 1: write bytes 512..8704 of 'a'
    after call 2: write bytes 0..1 of 'a'
    nothing was acknowledged
    the power loss dropped the writes to bytes 4608..5120 of 'a'
    unsynced, but kept: bytes 0..4608, 5120..8704 of 'a'
";
    assert!(report.failures.len() == 1 && failure.to_string().starts_with(expected), "{report}");
    assert_eq!(commit_flag(false).replay(failure), Err(failure.message.clone()));
    commit_flag(true).run();
}

#[test]
fn a_block_is_reduced_to_its_sector_and_a_saved_failure_replays() {
    let workload = |process: &Process| Ok(process.disk().write_at("a", 0, &[2; 5 * 4096])?);
    let recover = |process: &Process| {
        let data = read(process, "a");
        assert!(data[0] <= data[9_000], "out of order");
        Ok(())
    };
    let test = CrashTest::new(workload, recover).setup(ones(5 * 4096)).crashes(1);
    let failure = test.try_run().failures.remove(0);
    assert!(failure.message.starts_with("panic: out of order, at "), "{failure}");
    assert_eq!(failure.crashes[0].lost, ["dropped the writes to bytes 8704..9216 of 'a'"]);

    let command = replay::save(&failure.images, 1).unwrap();
    let file = command.split_once("SIM_CRASH=").unwrap().1.split_inclusive(".crash").next().unwrap();
    assert_eq!(
        panics::guarded(|| replay::run_file(&recover, file.as_ref())),
        Err(failure.message[7..].into())
    );
}

#[test]
fn a_recovery_that_rewrites_its_log_in_place_needs_two_crashes() {
    let workload = |process: &Process| Ok(process.disk().write_at("a", 1, &[2])?);
    let recover = |process: &Process| {
        let log = read(process, "a");
        if log.first() != Some(&1) {
            Err("the first record is lost")?;
        }
        if log.len() > 1 {
            File::create(process.disk(), "a")?.write_all(&log[..1])?;
        }
        Ok(process.disk().sync("a")?)
    };
    let test = || CrashTest::new(workload, recover).setup(ones(1));
    test().crashes(1).run();
    let report = test().try_run();
    assert_eq!(report.failures[0].crashes[1].calls, ["set the length of 'a' to 0"], "{report}");
}

#[test]
fn a_recovery_that_trusts_the_page_cache_fails_after_a_kill_and_a_power_loss() {
    let workload = |process: &Process| Ok(process.disk().write_at("a", 0, &[2])?);
    let recover = |process: &Process| {
        let value = u64::from(read(process, "a")[0]);
        if process.acknowledged().iter().any(|served| *served > value) {
            Err("a value that was served is lost")?;
        }
        process.acknowledge(value);
        Ok(())
    };
    let report = CrashTest::new(workload, recover).setup(ones(1)).try_run();
    let kinds: Vec<bool> = report.failures[0].crashes.iter().map(|crash| crash.power_loss).collect();
    assert_eq!(kinds, [false, true]);
}

/// Three threads each append a record to one file through a `BufWriter`.
fn threads(flushes: bool) -> CrashTest<'static> {
    let workload = move |process: &Process| {
        let file = File::create(process.disk(), "a")?;
        process.disk().sync_dir()?;
        let append = |record: u8| {
            let mut writer = BufWriter::new(&file);
            writer.write_all(&[record]).unwrap();
            if flushes {
                writer.flush().unwrap();
            }
            file.sync_all().unwrap();
            process.acknowledge(record.into());
        };
        std::thread::scope(|scope| (1..=3).for_each(|record| drop(scope.spawn(move || append(record)))));
        Ok(())
    };
    let recover = |process: &Process| {
        let log = read(process, "a");
        let lost = process.acknowledged().into_iter().find(|record| !log.contains(&(*record as u8)));
        lost.map_or(Ok(()), |record| Err(format!("record {record} is lost").into()))
    };
    CrashTest::new(workload, recover).crashes(1)
}

#[test]
fn a_flush_in_a_destructor_comes_too_late() {
    threads(true).run();
    let report = threads(false).try_run();
    assert_eq!(report.failures.len(), 1, "messages that differ in a number have one cause: {report}");
    assert!(!report.failures[0].crashes[0].power_loss, "a kill suffices: {report}");
    assert!(threads(false).replay(&report.failures[0]).is_err());
}

#[test]
fn each_cause_is_reported_and_names_are_reordered_only_on_request() {
    let workload = |process: &Process| {
        process.disk().create("b", 0)?;
        process.disk().remove("a")?;
        process.acknowledge(1);
        Ok(())
    };
    let recover = |process: &Process| match process.disk().list()?.concat().as_str() {
        "" => Err("no file".into()),
        "a" if process.acknowledged() == [1] => Err("only the old file".into()),
        _ => Ok(()),
    };
    let messages = |model| {
        let report = CrashTest::new(workload, recover).setup(ones(1)).crash_model(model).crashes(1).try_run();
        report.failures.into_iter().map(|it| it.message + ": " + &it.crashes[0].lost[0]).collect::<Vec<_>>()
    };
    let [none, old] =
        ["no file", "only the old file"].map(|it| format!("{it}: undid the unsynced creation of 'b'"));
    assert_eq!(messages(CrashModel::default()), [&*old]);
    assert_eq!(messages(CrashModel::HARSH), [none, old]);
}

#[test]
fn an_unusable_workload_is_reported() {
    let report = CrashTest::new(|_| panic!("broken"), |_| Ok(())).try_run();
    assert!(report.failures[0].message.starts_with("the workload fails without a crash: panic: broken"));
    for (calls, advice) in [(0, "did not change the disk"), (10_001, "the limit is 10000")] {
        let workload = |process: &Process| Ok((0..calls).try_for_each(|_| process.disk().sync_dir())?);
        let test = CrashTest::new(workload, |_| Ok(()));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| test.try_run()));
        let panic = result.unwrap_err();
        let message =
            panic.downcast_ref::<String>().map_or_else(|| *panic.downcast_ref().unwrap(), |it| &**it);
        assert!(message.contains(advice), "{message}");
    }
}

#[test]
fn a_cause_is_reported_once_with_its_fewest_crashes() {
    let workload = |process: &Process| Ok(process.disk().write_at("a", 0, &[0xab; 1024])?);
    let recover = |process: &Process| match read(process, "a") {
        data if data[0] != data[512] => Err(format!("wrong checksum {:#x}", data[0]).into()),
        _ => Ok(()),
    };
    let report = CrashTest::new(workload, recover).setup(ones(1024)).try_run();
    assert!(report.failures.len() == 1 && report.failures[0].crashes.len() == 1, "{report}");
}

#[test]
fn a_report_omits_irrelevant_names_and_the_data_of_lost_files() {
    let workload = |process: &Process| {
        process.disk().create("first", 0)?;
        File::create(process.disk(), "second")?.write_all(b"data")?;
        process.acknowledge(1);
        Ok(())
    };
    let recover = |process: &Process| match process.acknowledged()[..] {
        [] => Ok(()),
        _ => Ok(process.disk().len("second").map(drop)?),
    };
    let crash = CrashTest::new(workload, recover).try_run().failures.remove(0).crashes.remove(0);
    assert_eq!(crash.lost, ["undid the unsynced creation of 'second'"]);
    assert_eq!(crash.survived, [""; 0]);
}

#[test]
fn an_endless_recovery_is_a_failure() {
    let workload = |process: &Process| Ok(File::create(process.disk(), "a")?.write_all(&[1])?);
    let recover = |process: &Process| {
        let Ok(file) = File::open(process.disk(), "a") else { return Ok(()) };
        // Its destructor calls the disk during the panic.
        let mut writer = BufWriter::new(&file);
        writer.write_all(&[1])?;
        while file.read_exact_at(&mut [0], 0).is_err() {}
        Ok(())
    };
    let report = CrashTest::new(workload, recover).crashes(1).try_run();
    assert!(report.failures[0].message.starts_with("the recovery does not end"), "{report}");
}

#[test]
#[should_panic(expected = "`CrashTest::crash_model`")]
fn a_crash_model_that_the_workload_sets_is_refused() {
    let workload = |process: &Process| {
        process.disk().set_crash_model(CrashModel::HARSH);
        Ok(process.disk().sync_dir()?)
    };
    CrashTest::new(workload, |_| Ok(())).run();
}
