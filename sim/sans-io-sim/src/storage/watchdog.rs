//! Reports a recovery that does not return.
//!
//! The closures of a crash test are neither `Send` nor `'static`, so they must run on the test's own thread.
//! Nothing can resume that thread from a deadlock. A second thread thus prints the report, and exits.

#![expect(clippy::disallowed_types, reason = "the watchdog has its own thread")]

use super::process::{ProcessFn, RecordedCrash, RecordedRun};
use super::replay;
use super::report::Failure;
use crate::disk::Disk;
use std::io::Write;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// The number of checks within the timeout. Counting them ignores the time for which the test is suspended.
const CHECKS: u32 = 20;
/// The exit status of a failed Rust test.
const TEST_FAILED: i32 = 101;

/// The recovery code, under a watchdog.
pub(super) struct WatchedRecovery<'a> {
    code: &'a ProcessFn<'a>,
    progress: &'a Mutex<WatchdogProgress>,
}

pub(super) enum RunningPhase {
    /// A recovery after these crashes.
    Recovery(Vec<RecordedCrash>),
    /// The workload, with an I/O error in place of this call.
    Workload(String),
}

#[derive(Default)]
struct WatchdogProgress {
    /// The current run, and the number of checks since its start.
    running: Option<(RunningPhase, u32)>,
    failures: Vec<Failure>,
}

impl WatchedRecovery<'_> {
    /// Runs `test`. Ends the process if one of its recoveries takes longer than `timeout`.
    pub(super) fn watched<T>(
        code: &ProcessFn<'_>,
        timeout: Duration,
        test: impl FnOnce(&WatchedRecovery<'_>) -> T,
    ) -> T {
        let progress = &Mutex::default();
        thread::scope(|scope| {
            let (_stop_on_drop, stopped) = mpsc::channel();
            // The replay file and its command take the test's name from the thread.
            let builder = thread::Builder::new().name(thread::current().name().unwrap_or("main").to_owned());
            let watchdog = builder.spawn_scoped(scope, move || watch(progress, timeout, &stopped));
            watchdog.expect("the watchdog's thread can start");
            test(&WatchedRecovery { code, progress })
        })
    }

    /// Runs the recovery on the disk that `crashes` have left.
    pub(super) fn run(&self, crashes: &[RecordedCrash], disk: Disk, acknowledged: Vec<u64>) -> RecordedRun {
        self.watch(RunningPhase::Recovery(crashes.to_vec()), || {
            RecordedRun::of_recovery(self.code, disk, acknowledged)
        })
    }

    /// Calls `run`, under the same timeout as a recovery.
    pub(super) fn watch(&self, running: RunningPhase, run: impl FnOnce() -> RecordedRun) -> RecordedRun {
        lock(self.progress).running = Some((running, 0));
        let recording = run();
        lock(self.progress).running = None;
        recording
    }

    /// Adds `failure` to the watchdog's report, so that a later deadlock does not hide it.
    pub(super) fn add_failure(&self, failure: Failure) {
        lock(self.progress).failures.push(failure);
    }
}

fn watch(progress: &Mutex<WatchdogProgress>, timeout: Duration, stopped: &Receiver<()>) {
    while stopped.recv_timeout(timeout / CHECKS) == Err(RecvTimeoutError::Timeout) {
        let WatchdogProgress { running: Some((running, checks)), failures } = &mut *lock(progress) else {
            continue;
        };
        *checks += 1;
        if *checks > CHECKS {
            let message =
                |run| format!("the {run} does not end within {timeout:?}: a deadlock or an endless loop");
            failures.push(match running {
                RunningPhase::Recovery(crashes) => Failure::after(crashes.clone(), message("recovery")),
                RunningPhase::Workload(call) => {
                    Failure::of_workload(message("workload"), format!("in {call}"))
                }
            });
            exit_with(failures);
        }
    }
}

fn exit_with(failures: &mut [Failure]) -> ! {
    let mut text = format!("\nthe crash test in '{}' fails\n", thread::current().name().unwrap_or_default());
    for (number, failure) in (1..).zip(failures) {
        failure.replay = replay::save(&failure.images, number);
        text += &format!("failure {number}: {failure}\n");
    }
    text += "The test process exits, because a blocked thread cannot be stopped. The replay has no \
             timeout, so that you can attach a debugger. If the recovery is only slow, raise \
             `CrashTest::recovery_timeout`.\n";
    // The test harness would capture `eprint!`, and never print it. The exit must follow a write error too.
    let _ = std::io::stderr().write_all(text.as_bytes());
    std::process::exit(TEST_FAILED)
}

fn lock(progress: &Mutex<WatchdogProgress>) -> MutexGuard<'_, WatchdogProgress> {
    progress.lock().unwrap_or_else(PoisonError::into_inner)
}
