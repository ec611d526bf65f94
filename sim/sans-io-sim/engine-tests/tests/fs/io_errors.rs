//! A log with one mistake at a time in its handling of I/O errors.

use sans_io_sim::disk::CrashModel;
use sans_io_sim::fs;
use sans_io_sim::storage::{CrashTest, Process};
use std::io::{self, Write};

const RECORD_BYTES: usize = 600;

#[derive(Clone, Copy, Debug, PartialEq)]
enum SeededBug {
    IgnoresShortWrite,
    IgnoresWriteError,
    IgnoresSyncError,
    RetriesSync,
    KeepsPartialRecord,
    IgnoresDirectorySyncError,
}

fn append(mut log: &fs::File, record: u8, mistake: Option<SeededBug>) -> io::Result<()> {
    let data = [record; RECORD_BYTES];
    match mistake {
        Some(SeededBug::IgnoresShortWrite) => log.write(&data).map(drop)?,
        Some(SeededBug::IgnoresWriteError) => drop(log.write_all(&data)),
        _ => log.write_all(&data)?,
    }
    match mistake {
        Some(SeededBug::IgnoresSyncError) => log.sync_all().or(Ok(())),
        Some(SeededBug::RetriesSync) => log.sync_all().or_else(|_| log.sync_all()),
        _ => log.sync_all(),
    }
}

fn log_test(mistake: Option<SeededBug>) -> CrashTest<'static> {
    let workload = move |process: &Process| {
        let log = fs::File::options().create(true).append(true).open("log")?;
        if let Err(error) = fs::sync_dir("/") {
            assert!(mistake == Some(SeededBug::IgnoresDirectorySyncError), "{error}");
        }
        for record in 1..=2 {
            match append(&log, record, mistake) {
                Ok(()) => process.acknowledge(record.into()),
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    let len = log.metadata()?.len();
                    if mistake != Some(SeededBug::KeepsPartialRecord) {
                        log.set_len(len - len % RECORD_BYTES as u64)?;
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    };
    let recover = |process: &Process| {
        let log = fs::read("log").unwrap_or_default();
        let has = |record: &u64| log.chunks(RECORD_BYTES).any(|found| found == [*record as u8; RECORD_BYTES]);
        process.acknowledged().iter().all(has).then_some(()).ok_or("a record is lost".into())
    };
    CrashTest::new(workload, recover)
}

#[test]
fn each_mistake_needs_an_io_error_and_the_report_names_it() {
    log_test(None).io_errors().crash_model(CrashModel::HARSH).run();
    for (mistake, error) in [
        (SeededBug::IgnoresShortWrite, "in call 3, a short write stored 300 of 600 bytes in 'log'"),
        (SeededBug::IgnoresWriteError, "in call 3, the write to 'log' found the disk full"),
        (SeededBug::IgnoresSyncError, "in call 4, the sync of 'log' failed"),
        (SeededBug::RetriesSync, "in call 4, the sync of 'log' failed"),
        (
            SeededBug::KeepsPartialRecord,
            "in call 3, the disk was full after 300 of 600 bytes of a write to 'log'",
        ),
        (SeededBug::IgnoresDirectorySyncError, "in call 2, the sync of the directory '.' failed"),
    ] {
        log_test(Some(mistake)).run();
        let test = log_test(Some(mistake)).io_errors();
        let report = test.try_run();
        assert_eq!(report.failures[0].io_error.as_deref(), Some(error), "{mistake:?}: {report}");
        assert!(report.to_string().contains(error) && test.replay(&report.failures[0]).is_err(), "{report}");
    }
}

#[test]
fn a_failed_sync_that_the_workload_injects_is_recorded() {
    let workload = |process: &Process| {
        fs::write("state", [7; 1024])?;
        let file = fs::File::open("state")?;
        process.disk().set_syncs_fail(true);
        assert!(file.sync_all().is_err());
        process.disk().set_syncs_fail(false);
        file.sync_all()?;
        Ok(fs::sync_dir("/").map(|()| process.acknowledge(1))?)
    };
    let recover = |process: &Process| {
        assert!(process.acknowledged().is_empty() || fs::read("state")? == [7; 1024]);
        Ok(())
    };
    let report = CrashTest::new(workload, recover).try_run();
    assert!(report.failures[0].to_string().contains("the sync of 'state' fails"), "{report}");
}

#[test]
fn an_endless_retry_is_a_failure() {
    let workload = |_: &Process| {
        drop(fs::File::create("a"));
        while fs::File::open("a").is_err() {}
        Ok(())
    };
    let report = CrashTest::new(workload, |_| Ok(fs::exists("a").map(drop)?)).io_errors().try_run();
    assert_eq!(report.failures[0].message, "the workload does not end after an I/O error");
}
