//! Visits the crash points of the workload, and recursively those of each recovery.

use super::bypass::FileUsage;
use super::equivalence::{PassedRecoveries, metadata_hash};
use super::outcomes::{self, OutcomeCoverage};
use super::process::{ProcessFn, RecordedCrash, RecordedRun};
use super::reduce::CrashSequence;
use super::report::{CAUSES_MAX, Failure, Report};
use super::watchdog::{RunningPhase, WatchedRecovery};
use crate::disk::{CrashModel, Disk};
use crate::rng::{Rng, mix};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of recoveries between two lines of progress.
const PROGRESS_INTERVAL: u64 = 10_000;

#[derive(Clone, Copy)]
pub(super) struct ExplorationOptions {
    pub(super) model: CrashModel,
    pub(super) crashes: usize,
    pub(super) samples: usize,
    pub(super) injects_errors: bool,
}

pub(super) struct CrashExplorer<'a> {
    recover: &'a WatchedRecovery<'a>,
    options: ExplorationOptions,
    rng: Rng,
    /// The crashes that led to the current run.
    path: Vec<RecordedCrash>,
    /// For the hash of each checked disk and its acknowledged operations, the fewest crashes that led to it.
    seen: BTreeMap<u64, usize>,
    passed: PassedRecoveries,
    /// The cause of each of `report.failures`.
    causes: Vec<String>,
    /// How the recoveries use the files of the workload. `None` once errors are injected.
    usage: Option<FileUsage>,
    report: Report,
}

impl<'a> CrashExplorer<'a> {
    pub(super) fn new(recover: &'a WatchedRecovery<'a>, options: ExplorationOptions) -> Self {
        let (path, seen, passed, causes) = Default::default();
        let report = Report { crash_model: options.model, ..Report::default() };
        CrashExplorer {
            recover,
            options,
            rng: Rng::from_seed(0),
            path,
            seen,
            passed,
            causes,
            usage: None,
            report,
        }
    }

    /// `workload` is a run of `code`. Without `usage`, the test may leave files unchecked.
    pub(super) fn run(
        mut self,
        code: &ProcessFn<'_>,
        workload: RecordedRun,
        usage: Option<FileUsage>,
    ) -> Report {
        let workload = Arc::new(workload);
        self.usage = usage;
        self.explore(&workload, 0);
        let usage = self.usage.take();
        let signs = usage.map(|usage| usage.signs(&workload, self.recover, self.causes.is_empty()));
        if self.options.injects_errors {
            self.explore_errors(code, &workload);
        }
        self.report.failures.sort_by_key(complexity);
        signs.into_iter().for_each(|signs| signs.add_to(&mut self.report));
        self.report
    }

    /// Runs the workload again for each way in which each of its calls can fail, and crashes it after the error.
    fn explore_errors(&mut self, code: &ProcessFn<'_>, workload: &RecordedRun) {
        for (index, call) in workload.calls.iter().enumerate() {
            for fault in
                call.faults().iter().take_while(|_| self.causes.len() < CAUSES_MAX).collect::<Vec<_>>()
            {
                let running = RunningPhase::Workload(format!("call {}: {call}", index + 1));
                let run = self.recover.watch(running, || workload.with_fault(code, *fault, index));
                let Some(injected) = run.injected.clone() else { continue };
                self.report.io_errors += 1;
                if run.is_endless {
                    self.fail_endless(injected);
                } else {
                    // An error or a panic of the workload ends its process, which is a valid reaction.
                    self.explore(&Arc::new(run), index + 1);
                }
            }
        }
    }

    fn fail_endless(&mut self, injected: String) {
        let message = "the workload does not end after an I/O error".to_owned();
        if !self.causes.contains(&message) {
            self.causes.push(message.clone());
            self.report.failures.push(Failure::of_workload(message, injected));
        }
    }

    /// Visits the crash points of `run` that follow at least `skipped` calls.
    fn explore(&mut self, run: &Arc<RecordedRun>, skipped: usize) {
        let (disk, is_workload) = (run.start.copy(), self.path.is_empty());
        let mut rng = Rng::from_seed(self.rng.next_u64());
        for calls in 0..=run.calls.len() {
            if self.causes.len() == CAUSES_MAX {
                return;
            }
            let last_call = run.calls[..calls].last().inspect(|call| disk.repeat(call));
            if calls < skipped {
                continue;
            }
            let crash = |losses| RecordedCrash { run: run.clone(), calls, losses };
            // A kill differs from a power loss that loses nothing only if another crash can follow.
            if self.path.len() + 1 < self.options.crashes && !disk.is_synced() {
                self.try_crash(&disk, crash(None));
            }
            let tears = last_call.filter(|_| is_workload).map(|call| disk.tears(call)).unwrap_or_default();
            let mut visit = |losses| self.try_crash(&disk, crash(Some(losses)));
            let coverage = outcomes::enumerate(&disk, &tears, &mut rng, &mut visit);
            let CrashModel { torn_sectors, arbitrary_lengths, .. } = self.options.model;
            let is_complete =
                coverage == OutcomeCoverage::AllCombinations && !torn_sectors && !arbitrary_lengths;
            if !is_complete && !disk.is_synced() {
                for _ in 0..self.options.samples {
                    self.try_crash(&disk, crash(Some(disk.draw_losses(&mut rng))));
                }
            }
            let report = &mut self.report;
            *if is_workload { &mut report.workload_points } else { &mut report.recovery_points } += 1;
            report.exhaustive_points += u64::from(coverage == OutcomeCoverage::AllCombinations);
            report.sampled_points += u64::from(coverage == OutcomeCoverage::SomeChanges);
        }
    }

    /// Runs the recovery after `crash`. `before` is the disk at the crash point.
    fn try_crash(&mut self, before: &Disk, crash: RecordedCrash) {
        if self.causes.len() == CAUSES_MAX {
            return;
        }
        let (disk, acknowledged) = (before.copy(), crash.run.acknowledged_after(crash.calls));
        crash.apply(&disk);
        let (metadata, is_last) =
            (metadata_hash(&disk, &acknowledged), self.path.len() + 1 == self.options.crashes);
        // Unread bytes matter if another crash follows: it can lose the writes that replace them.
        if is_last && self.passed.contains(metadata, &disk) {
            return;
        }
        // The hash does not cover the unsynced changes that a kill leaves behind.
        if crash.losses.is_some() {
            let hash = mix(metadata) ^ disk.hash_contents(&disk.all_bytes());
            let fewest = self.seen.entry(hash).or_insert(usize::MAX);
            if *fewest <= self.path.len() {
                return;
            }
            *fewest = self.path.len();
        }
        self.path.push(crash);
        self.count_recovery();
        let run = self.recover.run(&self.path, disk, acknowledged);
        // After a second crash, the recovery may read what the first recovery has written.
        self.usage.iter_mut().filter(|_| self.path.len() == 1).for_each(|usage| usage.observe(&run));
        match run.into_result() {
            Ok(run) => {
                self.passed.insert(metadata, &run.start, &run.start.read_set(run.reads.as_deref()));
                if !is_last {
                    self.explore(&Arc::new(run), 0);
                }
            }
            Err(message) => self.fail(CrashSequence { crashes: self.path.clone(), message }),
        }
        self.path.pop();
    }

    fn count_recovery(&mut self) {
        self.report.recoveries += 1;
        if self.report.recoveries.is_multiple_of(PROGRESS_INTERVAL) {
            let (at, of) = (self.path[0].calls, self.path[0].run.calls.len());
            let (recoveries, causes) = (self.report.recoveries, self.causes.len());
            let phase = if self.path[0].run.injected.is_some() { " with an I/O error" } else { "" };
            let advice = if self.options.crashes > 1 { "; `.crashes(1)` is much faster" } else { "" };
            eprintln!(
                "{recoveries} recoveries, workload call {at} of {of}{phase}, causes so far: {causes}{advice}"
            );
        }
    }

    /// Counts a failure. For each cause, the report keeps the first case of the lowest [`complexity`].
    fn fail(&mut self, case: CrashSequence) {
        let cause = case.cause();
        match self.causes.iter().position(|known| *known == cause) {
            Some(index) => {
                let known = &mut self.report.failures[index];
                known.count += 1;
                if (case.crashes[0].run.injected.is_some(), case.crashes.len()) < complexity(known) {
                    *known = Failure { count: known.count, ..case.reduced(self.recover).describe() };
                }
            }
            None => {
                self.causes.push(cause);
                let failure = case.reduced(self.recover).describe();
                self.recover.add_failure(failure.clone());
                self.report.failures.push(failure);
            }
        }
    }
}

/// Orders the failures without an I/O error first, and then by their number of crashes.
fn complexity(failure: &Failure) -> (bool, usize) {
    (failure.io_error.is_some(), failure.crashes.len())
}
