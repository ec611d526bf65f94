//! The result of a crash test, and its text.

use super::process::RecordedCrash;
use super::replay::CrashImage;
use crate::disk::CrashModel;
use std::fmt;

/// A test stops when it has found this number of causes.
pub(super) const CAUSES_MAX: usize = 20;
/// The number of calls before a crash that the text shows.
const CALLS_SHOWN: usize = 5;

/// The result of a [`CrashTest`](super::CrashTest).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// One failure for each cause, with the fewest crashes that were found. Failures have the same cause if
    /// their messages differ only in numbers, lists and quoted strings. A test stops at 20 causes.
    pub failures: Vec<Failure>,
    /// The number of crash points in the workload.
    pub workload_points: u64,
    /// The number of crash points in all recoveries.
    pub recovery_points: u64,
    /// The number of crash points at which all combinations of the unsynced changes were tried.
    pub exhaustive_points: u64,
    /// The number of crash points with too many unsynced changes to vary each one.
    pub sampled_points: u64,
    /// The number of runs of the recovery, without those that reduced a failure.
    pub recoveries: u64,
    /// The number of runs of the workload with an [injected error](super::CrashTest::io_errors).
    pub io_errors: u64,
    /// Signs that the test checks less than it seems to, or that its failures have another cause than a crash.
    pub warnings: Vec<String>,
    /// The outcomes that a power loss could have.
    pub crash_model: CrashModel,
}

/// A sequence of crashes after which the recovery fails.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failure {
    /// The error or the panic.
    pub message: String,
    /// The crash of the workload, and then those of recoveries. Empty if the workload itself fails, or if the
    /// test [checks nothing](super#tests-that-check-nothing).
    pub crashes: Vec<Crash>,
    /// The error that was injected into the workload, if the failure needs one. Its wording may change.
    pub io_error: Option<String>,
    /// The number of runs that failed with this cause.
    pub count: u64,
    pub(super) images: Vec<CrashImage>,
    /// The command that replays the failure, once its disks are saved.
    pub(super) replay: Option<String>,
}

/// One crash of a [`Failure`]. The wording of its texts may change.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Crash {
    /// Whether the power failed. Otherwise only the process was killed.
    pub power_loss: bool,
    /// The calls with which the process had changed the disk.
    pub calls: Vec<String>,
    /// The operations that were acknowledged before the crash.
    pub acknowledged: Vec<u64>,
    /// The effects of the power loss, with their offsets. They are reduced to those that the failure needs,
    /// and the directory changes that depend on those. Files have their names from after the crash.
    pub lost: Vec<String>,
    /// The unsynced data that survived.
    pub survived: Vec<String>,
}

impl Failure {
    pub(super) fn new(message: String) -> Self {
        Failure { message, crashes: Vec::new(), io_error: None, count: 1, images: Vec::new(), replay: None }
    }

    pub(super) fn of_workload(message: String, io_error: String) -> Self {
        Failure { io_error: Some(io_error), ..Failure::new(message) }
    }

    /// Describes `crashes`, after the last of which the recovery fails with `message`.
    pub(super) fn after(mut crashes: Vec<RecordedCrash>, message: String) -> Failure {
        let mut failure = Failure::new(message);
        failure.io_error = crashes.first().and_then(|crash| crash.run.injected.clone());
        // A last power loss that loses nothing leaves the same contents as a kill.
        if let Some(last) = crashes.last_mut() {
            last.losses.take_if(|losses| losses.is_empty());
        }
        for crash in crashes {
            let (disk, acknowledged) = crash.run.state_after(crash.calls);
            let (lost, survived) = disk.describe(crash.losses.as_deref().unwrap_or_default());
            crash.apply(&disk);
            failure.crashes.push(Crash {
                power_loss: crash.losses.is_some(),
                calls: crash.run.calls[..crash.calls].iter().map(ToString::to_string).collect(),
                acknowledged: acknowledged.clone(),
                lost,
                survived,
            });
            failure.images.push(CrashImage { files: disk.contents(), acknowledged });
        }
        failure
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, failure) in self.failures.iter().enumerate() {
            writeln!(f, "failure {} of {}: {failure}", index + 1, self.failures.len())?;
        }
        if self.failures.len() == CAUSES_MAX {
            writeln!(f, "stopped at {CAUSES_MAX} causes")?;
        }
        self.warnings.iter().try_for_each(|warning| writeln!(f, "warning: {warning}"))?;
        if self.workload_points == 0 && self.recoveries == 0 {
            return f.write_str("no crash was tried");
        }
        let Report { workload_points, recovery_points, exhaustive_points, sampled_points, .. } = self;
        let failed = self.failures.iter().filter(|it| !it.crashes.is_empty()).map(|it| it.count).sum::<u64>();
        writeln!(
            f,
            "{failed} of {} recoveries fail; {workload_points} crash points in the workload, \
             {recovery_points} in recoveries",
            self.recoveries
        )?;
        let varied = workload_points + recovery_points - exhaustive_points - sampled_points;
        writeln!(
            f,
            "unsynced changes: all combinations at {exhaustive_points} points, each change at {varied}, a \
             sample of the changes at {sampled_points}"
        )?;
        match self.io_errors {
            0 => writeln!(
                f,
                "I/O errors: none; `.io_errors()` adds short writes, failed syncs and a full disk"
            )?,
            runs => writeln!(f, "I/O errors: one in each of {runs} further runs of the workload")?,
        }
        f.write_str(&self.crash_model.summary())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.message)?;
        self.io_error.iter().try_for_each(|error| writeln!(f, "  I/O error: {error}"))?;
        for (index, crash) in self.crashes.iter().enumerate() {
            let run = if index == 0 { "workload" } else { "recovery" };
            let kind = if crash.power_loss { "power loss" } else { "kill" };
            writeln!(f, "  crash {}: {kind} in the {run}", index + 1)?;
            let hidden = crash.calls.len().saturating_sub(CALLS_SHOWN);
            for (number, call) in crash.calls.iter().enumerate().skip(hidden) {
                writeln!(f, "    after call {}: {call}", number + 1)?;
            }
            match crash.acknowledged.last() {
                Some(last) => writeln!(f, "    last acknowledged: {last}")?,
                None => writeln!(f, "    nothing was acknowledged")?,
            }
            for loss in &crash.lost {
                writeln!(f, "    the power loss {loss}")?;
            }
            if crash.power_loss && crash.lost.is_empty() {
                writeln!(f, "    nothing was lost")?;
            } else if !crash.survived.is_empty() {
                writeln!(f, "    unsynced, but kept: {}", crash.survived.join("; "))?;
            }
        }
        if self.count > 1 {
            writeln!(f, "  {} recoveries fail in this way", self.count)?;
        }
        self.replay.iter().try_for_each(|command| writeln!(f, "  replay: {command}"))
    }
}
