//! Runs the workload or the recovery once, and records its disk calls and acknowledgements.

#![expect(clippy::disallowed_types, reason = "the threads of a storage engine share the process")]

use crate::disk::{Disk, DiskCall, IoFault, LostWrite, RecordedRead};
use crate::machine::ProcessError;
use crate::{fs, panics};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The start of the message of a failure that is a panic.
pub(super) const PANIC: &str = "panic: ";

/// A thread does not reveal its parent, so it may belong to a concurrent test.
const THREAD_WITHOUT_DISK: &str = "a thread of this test process had no simulated disk, and panicked at its first \
                                   file call; wrap the thread's code in `fs::with_disk`";

/// The number of disk calls that a recovery may make, besides two for each byte of its files.
const RECOVERY_CALLS_MAX: u64 = 100_000;
/// An upper bound on the disk calls with which a workload resolves a path and reads the file.
const CALLS_PER_READ_MAX: u64 = 100;

pub(super) type ProcessFn<'a> = dyn Fn(&Process) -> Result<(), ProcessError> + 'a;

/// The environment of one run of the workload or the recovery. Threads can share it or clone it.
#[derive(Clone, Debug)]
pub struct Process {
    disk: Disk,
    /// Each acknowledged operation, after the number of disk calls that this process had made by then.
    acknowledged: Arc<Mutex<Vec<(usize, u64)>>>,
    has_read_acknowledged: Arc<AtomicBool>,
}

impl Process {
    pub(super) fn new(disk: Disk, acknowledged: Vec<u64>) -> Self {
        let acknowledged = acknowledged.into_iter().map(|operation| (0, operation)).collect();
        Process {
            disk,
            acknowledged: Arc::new(Mutex::new(acknowledged)),
            has_read_acknowledged: Arc::default(),
        }
    }

    /// Makes the disk panic once a recovery has made so many calls that it must be in an endless loop.
    pub(super) fn with_call_limit(self) -> Self {
        self.disk.limit_calls(self.disk.used_bytes().saturating_mul(2).saturating_add(RECOVERY_CALLS_MAX));
        self
    }

    pub(super) fn run(&self, code: &ProcessFn<'_>) -> Result<(), ProcessError> {
        fs::with_disk(&self.disk, || code(self))
    }

    /// The disk. [`fs`] uses it on the closure's thread.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Records that the engine has reported `operation` as durable. The test chooses the numbers.
    pub fn acknowledge(&self, operation: u64) {
        let mut acknowledged = self.lock();
        acknowledged.push((self.disk.recorded(), operation));
    }

    /// The operations that earlier processes acknowledged before they crashed, and then those of this
    /// process, in order. Other operations may be durable too.
    pub fn acknowledged(&self) -> Vec<u64> {
        self.has_read_acknowledged.store(true, Ordering::Relaxed);
        self.lock().iter().map(|(_, operation)| *operation).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(usize, u64)>> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A run of the workload or the recovery.
pub(super) struct RecordedRun {
    /// The disk before the first call.
    pub(super) start: Disk,
    pub(super) calls: Vec<DiskCall>,
    /// `None` if any byte may have been read.
    pub(super) reads: Option<Vec<RecordedRead>>,
    /// The names that the calls used. `None` if a call has listed all names.
    pub(super) used_names: Option<BTreeSet<String>>,
    /// The error or the panic that ended the run.
    pub(super) error: Option<String>,
    /// Describes the I/O error that was injected into the run.
    pub(super) injected: Option<String>,
    pub(super) is_endless: bool,
    /// Whether the run made any disk call. Known only if the calls were limited.
    pub(super) has_used_disk: bool,
    pub(super) has_read_acknowledged: bool,
    acknowledged: Vec<(usize, u64)>,
    /// The number of operations in `acknowledged` that are from earlier processes.
    inherited: usize,
}

impl RecordedRun {
    /// Runs `code` on a copy of `start`.
    pub(super) fn of(code: &ProcessFn<'_>, start: Disk, acknowledged: Vec<u64>) -> Self {
        RecordedRun::run(code, &Process::new(start.copy(), acknowledged), start)
    }

    /// Like [`RecordedRun::of`], but an endless loop of disk calls is an error too.
    pub(super) fn of_recovery(code: &ProcessFn<'_>, start: Disk, acknowledged: Vec<u64>) -> Self {
        RecordedRun::run(code, &Process::new(start.copy(), acknowledged).with_call_limit(), start)
    }

    /// Runs the workload `code` again, with `fault` in the call that follows `calls` calls.
    pub(super) fn with_fault(&self, code: &ProcessFn<'_>, fault: IoFault, calls: usize) -> Self {
        let process = Process::new(self.start.copy(), self.acknowledged_after_setup());
        let reads = self.reads.as_ref().map_or(0, Vec::len) as u64;
        process.disk.limit_calls(CALLS_PER_READ_MAX * reads + 10 * RECOVERY_CALLS_MAX);
        process.disk.inject(fault, calls);
        RecordedRun::run(code, &process, self.start.copy())
    }

    fn run(code: &ProcessFn<'_>, process: &Process, start: Disk) -> Self {
        let (disk, inherited, limit) = (&process.disk, process.lock().len(), process.disk.calls_left());
        disk.record_calls();
        disk.record_reads();
        let calls_without_disk = fs::calls_without_disk();
        let result = panics::guarded(|| process.run(code));
        // Stop any thread that the engine has left behind. The lock keeps it from acknowledging meanwhile.
        let mut acknowledged = process.lock();
        disk.crash();
        assert!(
            disk.crash_state() == start.crash_state(),
            "the closures of a crash test must not crash the disk or change its crash model; use \
             `CrashTest::crashes` and `CrashTest::crash_model`"
        );
        let is_endless = disk.calls_left() == Some(0);
        let error = match result {
            _ if is_endless => {
                Some(format!("the recovery does not end: it made {RECOVERY_CALLS_MAX} or more disk calls"))
            }
            Ok(Ok(())) if fs::calls_without_disk() > calls_without_disk => {
                Some(THREAD_WITHOUT_DISK.to_owned())
            }
            Ok(result) => result.err().map(|ProcessError(error)| with_path(error, disk)),
            Err(panic) => Some(format!("{PANIC}{}", with_path(panic, disk))),
        };
        RecordedRun {
            start,
            calls: disk.take_recording(),
            reads: disk.take_reads(),
            used_names: disk.take_used_names(),
            error,
            injected: disk.injected(),
            is_endless,
            has_used_disk: disk.calls_left() != limit,
            has_read_acknowledged: process.has_read_acknowledged.load(Ordering::Relaxed),
            acknowledged: std::mem::take(&mut acknowledged),
            inherited,
        }
    }

    pub(super) fn into_result(self) -> Result<Self, String> {
        self.error.clone().map_or(Ok(self), Err)
    }

    /// The operations that earlier processes had acknowledged.
    pub(super) fn acknowledged_after_setup(&self) -> Vec<u64> {
        self.acknowledged[..self.inherited].iter().map(|(_, operation)| *operation).collect()
    }

    /// The operations that were acknowledged before any call beyond the first `calls`.
    pub(super) fn acknowledged_after(&self, calls: usize) -> Vec<u64> {
        self.acknowledged.iter().filter(|(at, _)| *at <= calls).map(|(_, operation)| *operation).collect()
    }

    /// The disk and the acknowledged operations after the first `calls` calls.
    pub(super) fn state_after(&self, calls: usize) -> (Disk, Vec<u64>) {
        let disk = self.start.copy();
        self.calls[..calls].iter().for_each(|call| disk.repeat(call));
        (disk, self.acknowledged_after(calls))
    }
}

/// Adds the path to a `message` that has an error number, or says that the simulated disk had no such error.
fn with_path(message: String, disk: &Disk) -> String {
    let has_code = |code| {
        [format!("(os error {code})"), format!("Os {{ code: {code},")].iter().any(|it| message.contains(it))
    };
    match disk.last_error() {
        Some((code, path)) if has_code(code) => format!("'{}': {message}", path.escape_debug()),
        None if message.contains("(os error ") || message.contains("Os { code: ") => {
            format!("(not an error of the simulated disk; is a call of `std::fs` or `Path` left?) {message}")
        }
        _ => message,
    }
}

/// A crash of a recorded run.
#[derive(Clone)]
pub(super) struct RecordedCrash {
    pub(super) run: Arc<RecordedRun>,
    /// The number of calls before the crash.
    pub(super) calls: usize,
    /// The effects of a power loss. `None` if only the process is killed.
    pub(super) losses: Option<Vec<LostWrite>>,
}

impl RecordedCrash {
    /// Crashes `disk`, which has the state of the crash point.
    pub(super) fn apply(&self, disk: &Disk) {
        match &self.losses {
            Some(losses) => disk.lose(losses),
            None => disk.process_crash(),
        }
    }
}
