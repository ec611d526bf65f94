//! Runs the workload or the recovery once, and records its disk calls and acknowledgements.

#![expect(clippy::disallowed_types, reason = "the threads of a storage engine share the process")]

use crate::disk::{Call, Disk, Loss, ReadSet};
use crate::machine::Halt;
use crate::{fs, panics};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The start of the message of a failure that is a panic.
pub(super) const PANIC: &str = "panic: ";

/// The number of disk calls that a recovery may make, besides two for each byte of its files.
const RECOVERY_CALLS_MAX: u64 = 100_000;

pub(super) type Code<'a> = dyn Fn(&Process) -> Result<(), Halt> + 'a;

/// The environment of one run of the workload or the recovery. Threads can share it or clone it.
#[derive(Clone, Debug)]
pub struct Process {
    disk: Disk,
    /// Each acknowledged operation, after the number of disk calls that this process had made by then.
    acknowledged: Arc<Mutex<Vec<(usize, u64)>>>,
}

impl Process {
    pub(super) fn new(disk: Disk, acknowledged: Vec<u64>) -> Self {
        let acknowledged = acknowledged.into_iter().map(|operation| (0, operation)).collect();
        Process { disk, acknowledged: Arc::new(Mutex::new(acknowledged)) }
    }

    /// Makes the disk panic once a recovery has made so many calls that it must be in an endless loop.
    pub(super) fn with_call_limit(self) -> Self {
        self.disk.limit_calls(self.disk.used_bytes().saturating_mul(2).saturating_add(RECOVERY_CALLS_MAX));
        self
    }

    pub(super) fn run(&self, code: &Code<'_>) -> Result<(), Halt> {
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
        self.lock().iter().map(|(_, operation)| *operation).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(usize, u64)>> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A successful run of the workload or the recovery.
pub(super) struct Recording {
    /// The disk before the first call.
    pub(super) start: Disk,
    pub(super) calls: Vec<Call>,
    /// The bytes of `start` that were read.
    pub(super) reads: ReadSet,
    acknowledged: Vec<(usize, u64)>,
}

impl Recording {
    /// Runs `code` on a copy of `start`. Returns the error or the panic if it fails.
    pub(super) fn of(code: &Code<'_>, start: Disk, acknowledged: Vec<u64>) -> Result<Self, String> {
        Recording::run(code, &Process::new(start.copy(), acknowledged), start)
    }

    /// Like [`Recording::of`], but an endless loop of disk calls is a failure too.
    pub(super) fn of_recovery(code: &Code<'_>, start: Disk, acknowledged: Vec<u64>) -> Result<Self, String> {
        Recording::run(code, &Process::new(start.copy(), acknowledged).with_call_limit(), start)
    }

    fn run(code: &Code<'_>, process: &Process, start: Disk) -> Result<Self, String> {
        process.disk.record_calls();
        process.disk.record_reads();
        let result = panics::guarded(|| process.run(code));
        // Stop any thread that the engine has left behind. The lock keeps it from acknowledging meanwhile.
        let mut acknowledged = process.lock();
        process.disk.crash();
        assert!(
            process.disk.crash_state() == start.crash_state(),
            "the closures of a crash test must not crash the disk or change its crash model; use \
             `CrashTest::crashes` and `CrashTest::crash_model`"
        );
        if process.disk.is_at_call_limit() {
            return Err(format!(
                "the recovery does not end: it made {RECOVERY_CALLS_MAX} or more disk calls"
            ));
        }
        result.map_err(|panic| format!("{PANIC}{panic}"))?.map_err(|Halt(error)| error)?;
        let (calls, reads) = (process.disk.take_recording(), start.read_from(&process.disk));
        Ok(Recording { start, calls, reads, acknowledged: std::mem::take(&mut acknowledged) })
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

/// A crash of a recorded run.
#[derive(Clone)]
pub(super) struct Interruption {
    pub(super) run: Arc<Recording>,
    /// The number of calls before the crash.
    pub(super) calls: usize,
    /// The effects of a power loss. `None` if only the process is killed.
    pub(super) losses: Option<Vec<Loss>>,
}

impl Interruption {
    /// Crashes `disk`, which has the state of the crash point.
    pub(super) fn apply(&self, disk: &Disk) {
        match &self.losses {
            Some(losses) => disk.lose(losses),
            None => disk.process_crash(),
        }
    }
}
