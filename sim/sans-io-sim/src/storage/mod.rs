//! Tests a storage engine against a crash at every point of a short workload, and against a second crash at
//! every point of each recovery.
//!
//! A [`CrashTest`] runs the workload once, and records its calls to the simulated [`Disk`].
//! From the recording it builds the disks that a crash could have left, and runs the recovery on each. No
//! code is interrupted, so the engine may use threads, `BufWriter`s and destructors.
//!
//! The engine imports [`fs`](crate::fs) in place of `std::fs`, or is given [`Process::disk`].
//! This store replaces its file by a rename, but does not sync the new file first:
//!
//! ```
//! use sans_io_sim::fs;
//! use sans_io_sim::storage::{CrashTest, Process};
//!
//! let workload = |process: &Process| {
//!     for version in 1..=2_u64 {
//!         fs::write("new", version.to_string())?;
//!         fs::rename("new", "state")?;
//!         fs::File::open(".")?.sync_all()?;
//!         process.acknowledge(version);
//!     }
//!     Ok(())
//! };
//! let recover = |process: &Process| {
//!     let Some(acknowledged) = process.acknowledged().pop() else { return Ok(()) };
//!     let version: u64 = fs::read_to_string("state")?.parse()?;
//!     assert!(version >= acknowledged, "version {acknowledged} is lost");
//!     Ok(())
//! };
//! // A test calls `run`, which panics with the report.
//! let report = CrashTest::new(workload, recover).io_errors().try_run();
//! assert_eq!(report.failures[0].crashes[0].lost, ["left 'state' with length 0 instead of 1"]);
//! ```
//!
//! # Which crashes are tried
//!
//! A *crash point* lies before the first call that changes the disk, and after each such call. At each
//! point, the process is killed, which leaves unsynced changes for a later power loss to lose. At each point
//! the power also fails, with the following outcomes of the [crash model](crate::disk#the-crash-model). A
//! *change* is an unsynced sector, an earlier length of a file, or an unsynced creation, rename or removal.
//!
//! | at the crash point | enumerated | sampled |
//! |---|---|---|
//! | the changes have at most 64 combinations | all combinations | |
//! | more combinations | three base cases (nothing lost, all data lost, everything lost), and each outcome that differs from a base case in one change | other combinations |
//! | more than 32 changes | the same, but the sectors of a 4 KiB block are one change | partly written blocks |
//! | still more than 64 changes | the same for the first and last 16 changes, by file and offset | 32 further changes |
//! | with torn sectors, after a workload's write of at most 512 bytes | each tear of that write from either end, with all other data kept or lost | all other tears |
//!
//! Arbitrary lengths are only sampled. The [`Report`] counts the crash points of each kind. Equal disks are
//! checked once. After the last crash, a disk is also skipped if the recovery has passed on a disk that
//! differs only in bytes that it did not read. The cost grows with the square of the writes between two
//! syncs, and with the size of the files: begin with a few small transactions. A second crash multiplies the
//! cost by the number of disks that one recovery can leave. If the recovery writes much, begin with
//! [`crashes(1)`](CrashTest::crashes).
//!
//! # I/O errors
//!
//! With [`io_errors`](CrashTest::io_errors), the workload runs again for each row below and each call to which the
//! row applies. Only that call fails. The crash points after it are then tried as above.
//!
//! | call | outcome |
//! |---|---|
//! | `write`, `write_at`, `write_vectored` | half of the bytes are written, and the call returns their number |
//! | a write that extends a file | the disk is full, at once or after half of the bytes |
//! | a creation, or a `set_len` that extends a file | the disk is full |
//! | the sync of a file | it fails, and later syncs skip the data that it missed, as on Linux |
//! | any other change, or the sync of a directory | it fails without effect |
//!
//! The workload may then return an error or panic, like a process that exits. It may also go on, and should if the
//! engine is meant to survive errors: call `acknowledge` only after `Ok`. The recovery must accept an operation that
//! failed as either present or absent. It gets no errors itself. A workload that keeps state outside the disk must
//! reset that state when it begins.
//!
//! # Tests that check nothing
//!
//! `Path::exists`, `std::fs` and dependencies use the real file system, which no crash affects. So a test without
//! other failures fails on each of these signs:
//!
//! - The workload synced or renamed a file, no recovery read its new bytes, and the recovery even passes without
//!   that file. If no recovery read any file, this applies to every file that the workload wrote.
//! - The workload created and synced an empty file, and no recovery looked for it.
//! - No recovery made a disk call.
//! - The recovery calls `acknowledged`, but passes on a disk that has lost the whole workload.
//! - On Linux, the workload's thread changed a real file in the working directory, or at the path of a simulated
//!   directory.
//!
//! If there are other failures, the sign is a [warning](Report::warnings). [`ignore_file`](CrashTest::ignore_file)
//! exempts one file, and [`allow_unchecked_files`](CrashTest::allow_unchecked_files) turns the signs off.
//!
//! A real call that only reads, or that another thread makes, may leave no sign. So also search the program for
//! `std::fs`, and let Clippy find the methods of `Path` with the list in the module [`fs`](crate::fs).
//!
//! # Limits
//!
//! The recording holds one interleaving of the engine's threads. A closure must join these threads before it
//! returns; their panics are seen only if it propagates them, or if a thread has no disk:
//!
//! ```
//! use sans_io_sim::{fs, storage::CrashTest};
//!
//! let workload = |_: &_| {
//!     let _ignored = std::thread::spawn(|| fs::write("state", "1")).join();
//!     Ok(fs::write("log", "done")?)
//! };
//! let report = CrashTest::new(workload, |_| Ok(())).try_run();
//! assert!(report.failures[0].message.contains("had no simulated disk"));
//! ```
//!
//! The recovery must depend only on the disk and
//! on [`Process::acknowledged`], or else a skipped disk can hide a bug.
//!
//! A recovery fails as endless after 100,000 disk calls, plus two for each byte of its files. A deadlock, or
//! a loop without disk calls, is reported after the [`recovery_timeout`](CrashTest::recovery_timeout).
//!
//! Read errors and bit rot are not injected, and [`Disk::rot`] and [`Disk::wipe`] are not recorded: use a [`Campaign`](crate::Campaign) for those faults.

mod bypass;
mod equivalence;
mod explore;
mod outcomes;
mod process;
mod real_writes;
mod reduce;
mod replay;
mod report;
#[cfg(test)]
mod tests;
mod watchdog;

pub use process::Process;
pub use report::{Crash, Failure, Report};

use crate::disk::{CrashModel, Disk};
use crate::machine::ProcessError;
use crate::panics;
use crate::rng::Rng;
use bypass::FileUsage;
use explore::{CrashExplorer, ExplorationOptions};
use process::{ProcessFn, RecordedRun};
use real_writes::RealWriteDetector;
use std::time::Duration;
use watchdog::WatchedRecovery;

/// The maximum number of calls with which a workload may change the disk.
const CALLS_MAX: usize = 10_000;
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// A crash-consistency test of a storage engine. See the [module documentation](self).
#[must_use]
pub struct CrashTest<'a> {
    setup: Box<ProcessFn<'a>>,
    workload: Box<ProcessFn<'a>>,
    recover: Box<ProcessFn<'a>>,
    options: ExplorationOptions,
    allows_unchecked_files: bool,
    ignored_files: Vec<String>,
    recovery_timeout: Duration,
}

impl<'a> CrashTest<'a> {
    /// `workload` uses the engine, and [acknowledges](Process::acknowledge) each operation that the engine
    /// reports as durable. `recover` opens the engine after a crash, and checks its contents against
    /// [`Process::acknowledged`]. An error or a panic of either is a failure. `?` converts any error to a
    /// [`ProcessError`].
    ///
    /// The writes of `recover` are subject to the next crash, after which `recover` runs again.
    pub fn new(
        workload: impl Fn(&Process) -> Result<(), ProcessError> + 'a,
        recover: impl Fn(&Process) -> Result<(), ProcessError> + 'a,
    ) -> Self {
        CrashTest {
            setup: Box::new(|_| Ok(())),
            workload: Box::new(workload),
            recover: Box::new(recover),
            options: ExplorationOptions {
                model: CrashModel::from_env().unwrap_or_default(),
                crashes: 2,
                samples: 8,
                injects_errors: false,
            },
            allows_unchecked_files: false,
            ignored_files: Vec::new(),
            recovery_timeout: RECOVERY_TIMEOUT,
        }
    }

    /// Prepares the disk for the workload. No crash interrupts `setup`, and all its writes are durable.
    pub fn setup(mut self, setup: impl Fn(&Process) -> Result<(), ProcessError> + 'a) -> Self {
        self.setup = Box::new(setup);
        self
    }

    /// Allows harsher outcomes than those of common file systems. `SIM_CRASH_MODEL` overrides this choice.
    pub fn crash_model(mut self, model: CrashModel) -> Self {
        self.options.model = CrashModel::from_env().unwrap_or(model);
        self
    }

    /// Also makes each call of the workload fail in turn, and then tries the crashes that follow. The workload
    /// then [runs many times](self#io-errors).
    pub fn io_errors(mut self) -> Self {
        self.options.injects_errors = true;
        self
    }

    /// Lets the test pass even if it [seems not to check](self#tests-that-check-nothing) some files.
    pub fn allow_unchecked_files(mut self) -> Self {
        self.allows_unchecked_files = true;
        self
    }

    /// Declares that no recovery needs the file at `path`, such as a PID file. Crashes still affect the file, but
    /// the test passes [without checking it](self#tests-that-check-nothing).
    pub fn ignore_file(mut self, path: impl AsRef<std::path::Path>) -> Self {
        self.ignored_files.push(path.as_ref().to_string_lossy().into_owned());
        self
    }

    /// The number of successive crashes. The default is 2: one in the workload, and one in the recovery.
    ///
    /// # Panics
    /// If `crashes` is 0.
    pub fn crashes(mut self, crashes: usize) -> Self {
        assert!(crashes > 0, "a crash test needs at least one crash");
        self.options.crashes = crashes;
        self
    }

    /// The number of random outcomes at each crash point whose outcomes are not all enumerated. The default
    /// is 8.
    pub fn samples(mut self, samples: usize) -> Self {
        self.options.samples = samples;
        self
    }

    /// The real time that one recovery may take. The default is 20 s. [`Duration::MAX`] removes the limit.
    ///
    /// A blocked thread cannot be stopped. After the timeout, the test prints its failures and the crashes
    /// before this recovery, and **the test process exits** with status 101, even in [`CrashTest::try_run`].
    ///
    /// # Panics
    /// If `timeout` is zero.
    pub fn recovery_timeout(mut self, timeout: Duration) -> Self {
        assert!(!timeout.is_zero(), "the recovery timeout is zero; for no limit, pass `Duration::MAX`");
        self.recovery_timeout = timeout;
        self
    }

    /// Runs the test, and prints its report. For each failure it saves the crashed disks below `target/sim`.
    /// With `SIM_CRASH=FILE` in the environment, it only runs the recovery on the disks in that file.
    ///
    /// # Panics
    /// With the report, if there is a failure. Also see [`CrashTest::try_run`].
    pub fn run(&self) {
        if let Some(file) = std::env::var_os("SIM_CRASH") {
            return replay::run_file(&self.recover, file.as_ref());
        }
        let mut report = self.try_run();
        for (index, failure) in report.failures.iter_mut().enumerate() {
            failure.replay = replay::save(&failure.images, index + 1);
        }
        assert!(report.failures.is_empty(), "{report}");
        println!("{report}");
    }

    /// Runs the test. It continues after a failure, and reports one reduced failure for each cause.
    ///
    /// # Panics
    /// If the workload does not change the disk, or does so in more than 10,000 calls. If a closure crashes
    /// the disk, or changes its crash model.
    #[must_use]
    pub fn try_run(&self) -> Report {
        panics::listen();
        let real_writes = RealWriteDetector::watch();
        let workload = match self.record_workload() {
            Ok(workload) => workload,
            Err(message) => {
                return Report {
                    failures: vec![Failure::new(message)],
                    crash_model: self.options.model,
                    ..Report::default()
                };
            }
        };
        let calls = workload.calls.len();
        assert!(calls > 0, "the workload did not change the disk; use `sans_io_sim::fs` or `process.disk()`");
        assert!(
            calls <= CALLS_MAX,
            "the workload changed the disk in {calls} calls, but the limit is {CALLS_MAX}; shorten it, or \
             move a part to `CrashTest::setup`"
        );
        let real_writes = real_writes.beside(&workload.state_after(calls).0);
        let usage = (!self.allows_unchecked_files)
            .then(|| FileUsage::new(&workload, real_writes, &self.ignored_files));
        WatchedRecovery::watched(&self.recover, self.recovery_timeout, |recover| {
            CrashExplorer::new(recover, self.options).run(&self.workload, workload, usage)
        })
    }

    /// Runs the recovery on each disk that the crashes of `failure` left, without running the workload. For a
    /// failure without a crash, it runs the whole test.
    ///
    /// # Errors
    /// The first error or panic of the recovery.
    pub fn replay(&self, failure: &Failure) -> Result<(), String> {
        panics::listen();
        if failure.images.is_empty() {
            let mut failures = self.try_run().failures.into_iter();
            return failures
                .find(|failure| failure.images.is_empty())
                .map_or(Ok(()), |failure| Err(failure.message));
        }
        WatchedRecovery::watched(&self.recover, self.recovery_timeout, |recover| {
            failure.images.iter().try_for_each(|image| {
                let disk = image.disk().expect("a recorded disk can be rebuilt");
                recover.run(&[], disk, image.acknowledged.clone()).into_result().map(drop)
            })
        })
    }

    fn record_workload(&self) -> Result<RecordedRun, String> {
        let disk = Disk::new(Rng::from_seed(0));
        disk.set_crash_model(self.options.model);
        let setup = RecordedRun::of(&self.setup, disk, Vec::new()).into_result();
        let setup = setup.map_err(|error| format!("the setup fails without a crash: {error}"))?;
        let (disk, acknowledged) = setup.state_after(setup.calls.len());
        disk.lose(&[]);
        RecordedRun::of(&self.workload, disk, acknowledged).into_result().map_err(|error| {
            let is_missing = error.contains("(os error 2)") || error.contains("NotFound");
            let hint =
                if is_missing { ". The disk begins empty, and `std::fs` creates nothing on it" } else { "" };
            format!("the workload fails without a crash: {error}{hint}")
        })
    }
}
