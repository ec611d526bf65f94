//! A test whose files bypass the simulated disk does not pass.

use sans_io_sim::storage::{CrashTest, Process};
use sans_io_sim::{ProcessError, fs};
use std::path::Path;

fn save(name: &str) -> Result<(), ProcessError> {
    fs::write(name, "42")?;
    fs::File::open(name)?.sync_all()?;
    Ok(fs::sync_dir("/")?)
}

fn test_of(recover: impl Fn(&Process) -> Result<(), ProcessError> + 'static) -> CrashTest<'static> {
    CrashTest::new(|process| save("first").and(save("second")).map(|()| process.acknowledge(1)), recover)
}

fn assert_refused(test: CrashTest<'_>, sign: &str) {
    let report = test.try_run();
    assert!(report.failures.len() == 1 && report.failures[0].message.contains(sign), "{report}");
    assert_eq!(test.replay(&report.failures[0]).as_ref(), Err(&report.failures[0].message));
    test.allow_unchecked_files().run();
}

#[test]
fn a_recovery_that_reads_only_its_own_writes_checks_nothing() {
    let recover = |_: &Process| {
        if !Path::new("first").exists() {
            fs::write("first", "0")?;
        }
        Ok(fs::read("first").map(drop)?)
    };
    assert_refused(test_of(recover), "wrote to 'first', 'second'. `Path::exists`");
}

#[test]
fn one_unread_file_is_enough() {
    let recover = |process: &Process| {
        assert!(process.acknowledged().is_empty() || fs::read("first")? == b"42");
        assert!(!Path::new("second").is_file() || fs::read("second")? == b"42");
        Ok(())
    };
    assert_refused(test_of(recover), "wrote to 'second'.");
}

#[test]
fn a_workload_without_data_needs_a_recovery_that_uses_the_disk() {
    let recover = |_: &Process| {
        assert!(!Path::new("absent").is_dir());
        Ok(())
    };
    assert_refused(CrashTest::new(|_| Ok(fs::create_dir("absent")?), recover), "no recovery used");
}

#[test]
fn a_recovery_must_notice_the_loss_of_everything() {
    let recover = |process: &Process| {
        let is_intact = |name| fs::read(name).map_or(true, |data| data == b"42");
        assert!(process.acknowledged().is_empty() || ["first", "second"].into_iter().all(is_intact));
        Ok(())
    };
    assert_refused(test_of(recover), "passes even if the disk loses everything");
}

#[test]
#[cfg(target_os = "linux")]
fn a_write_to_the_real_file_system_is_noticed() {
    let directory = &Path::new(env!("CARGO_TARGET_TMPDIR")).join("bypass/store");
    std::fs::create_dir_all(directory).unwrap();
    let workload =
        |_: &Process| Ok(std::fs::write(directory.join("blob"), "1").and(fs::write("index", "1"))?);
    let test = CrashTest::new(workload, |_| {
        _ = fs::read("index");
        Ok(())
    });
    assert_refused(test.setup(|_| Ok(fs::create_dir_all(directory)?)), "blob' on the real file system");
}

#[test]
fn a_failure_that_a_real_call_causes_says_so() {
    let lost = |process: &Process| {
        assert!(process.acknowledged().is_empty() || Path::new("first").exists());
        Ok(())
    };
    let report = test_of(lost).try_run();
    assert!(report.failures.len() == 1 && report.warnings[0].contains("`Path::exists`"), "{report}");
    let report = test_of(|_| Ok(std::fs::read("first").map(drop)?)).try_run();
    assert!(report.failures[0].message.contains("not an error of the simulated disk"), "{report}");
}

#[test]
fn a_recovery_may_check_lengths_only_and_ignore_an_unsynced_file() {
    let workload = |process: &Process| {
        save("first").and(fs::write("pid", "1").map_err(ProcessError::from)).map(|()| process.acknowledge(1))
    };
    for reads in [false, true] {
        let recover = move |process: &Process| {
            let len = || {
                if reads {
                    fs::read("first").map(|it| it.len() as u64)
                } else {
                    fs::metadata("first").map(|it| it.len())
                }
            };
            assert!(process.acknowledged().is_empty() || len()? == 2);
            Ok(())
        };
        let report = CrashTest::new(workload, recover).try_run();
        assert!(report.failures.is_empty() && report.warnings.is_empty(), "{report}");
    }
}

/// A test of the file `first`, whose workload also does `more`.
fn test_with(more: fn() -> Result<(), ProcessError>) -> CrashTest<'static> {
    CrashTest::new(
        move |process| save("first").and_then(|()| more()).map(|()| process.acknowledge(1)),
        |process| {
            assert!(process.acknowledged().is_empty() || fs::read("first")? == b"42");
            Ok(())
        },
    )
}

#[test]
fn a_renamed_file_and_an_empty_marker_must_be_checked_or_ignored() {
    let renamed = || Ok(fs::write("new", "7").and_then(|()| fs::rename("new", "index"))?);
    assert_refused(test_with(renamed), "wrote to 'index'.");
    test_with(renamed).ignore_file("./index").run();

    let marker = || Ok(fs::File::create("done")?.sync_all()?);
    assert_refused(test_with(marker), "no recovery looked for 'done'");
    test_with(marker).ignore_file("/done").run();
    assert_refused(test_with(marker).ignore_file("another"), "'done'");
}

#[test]
fn a_workload_may_remove_all_that_it_wrote() {
    let workload = |process: &Process| {
        save("first")?;
        fs::remove_file("first").and_then(|()| fs::sync_dir("/"))?;
        process.acknowledge(1);
        Ok(())
    };
    let recover = |process: &Process| {
        assert!(process.acknowledged().is_empty() || !fs::exists("first")?);
        Ok(())
    };
    CrashTest::new(workload, recover).run();
}

#[test]
fn a_file_that_another_thread_writes_is_not_blamed_on_a_workload_that_prints() {
    let directory = &Path::new(env!("CARGO_TARGET_TMPDIR")).join("bypass/printing");
    std::fs::create_dir_all(directory).unwrap();
    let workload = |process: &Process| {
        let (_reader, mut pipe) = std::io::pipe()?;
        std::io::Write::write_all(&mut pipe, b"saving")?;
        std::thread::scope(|scope| scope.spawn(|| std::fs::write(directory.join("log"), "saving")).join())
            .expect("the thread does not panic")?;
        save("first").map(|()| process.acknowledge(1))
    };
    let recover = |process: &Process| {
        assert!(process.acknowledged().is_empty() || fs::read("first")? == b"42");
        Ok(())
    };
    CrashTest::new(workload, recover).setup(|_| Ok(fs::create_dir_all(directory)?)).run();
}

#[test]
fn a_lost_range_begins_after_the_synced_bytes() {
    let workload = |_: &Process| {
        save("first")?;
        Ok(std::io::Write::write_all(&mut fs::OpenOptions::new().append(true).open("first")?, b"43")?)
    };
    let recover = |_: &Process| {
        assert_ne!(fs::read("first").unwrap_or_default(), b"42\0\0");
        Ok(())
    };
    let report = CrashTest::new(workload, recover).try_run();
    assert_eq!(report.failures[0].crashes[0].lost, ["dropped the writes to bytes 2..4 of 'first'"]);
}
