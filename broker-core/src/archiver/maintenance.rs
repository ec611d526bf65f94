//! The periodic work on this node's file, also at a former holder: barriers, purges, compactions, checks and the scrub.

use super::backpressure::STOP_REVIEW_INTERVAL;
use super::barrier::Barrier;
use super::context::ArchiveContext;
use super::local_copy::PendingJob;
use super::turn::interval;
use crate::archive::api::ArchiveTimer;
use crate::archive::exclusions::RowExclusions;
use crate::archive::gaps::GapReason;
use crate::archive::inventory::scrub_step;
use crate::archive::policy::ArchivePolicy;
use crate::archive::store::{ReadJob, WriteJob};
use crate::base::feature_level::FeatureLevel;
use crate::base::time::{Duration, Instant};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, ready};

const BARRIER_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a pass of the scrub is this many times as long as the pass.
const SCRUB_PAUSE_FACTOR: u32 = 50;

pub(super) struct Maintenance {
    /// With the policy at its start, whose deletions it can finish.
    barrier: Option<(Barrier, Rc<ArchivePolicy>)>,
    /// The policy with which the file of this epoch has last passed a barrier.
    passed: Option<(u32, Rc<ArchivePolicy>)>,
    purge: Option<(PendingJob, Arc<RowExclusions>)>,
    check: Option<PendingJob>,
    checked_at: Instant,
    compaction: Option<PendingJob>,
    compact_at: Instant,
    scrub: Scrub,
}

enum Scrub {
    Paused(Instant),
    /// The pass verifies the hours from `next` on. One that is not urgent pauses after each step.
    Running {
        began: Instant,
        is_urgent: bool,
        next: i64,
        step_at: Instant,
        job: Option<PendingJob>,
    },
}

impl Maintenance {
    pub(super) fn new(now: Instant) -> Self {
        Maintenance {
            barrier: None,
            passed: None,
            purge: None,
            check: None,
            checked_at: now,
            compaction: None,
            compact_at: now + interval() / 6,
            scrub: Scrub::Paused(now + 2 * interval()),
        }
    }

    pub(super) fn advance(&mut self, cx: &mut ArchiveContext<'_>) {
        while self.pass_barrier(cx).is_ready() {}
        while self.purge(cx).is_ready() {}
        self.finish_deletions(cx);
        while self.compact(cx).is_ready() {}
        while self.check(cx).is_ready() {}
        while self.scrub(cx).is_ready() {}
    }

    /// Passes a barrier after each change of the subscriptions or the deletions, and then at intervals.
    fn pass_barrier(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<()> {
        if let Some((barrier, policy)) = &mut self.barrier {
            let result = ready!(barrier.poll(cx));
            self.passed = result.as_ref().ok().map(|passed| (passed.epoch, policy.clone()));
            cx.findings.barrier_error = result.err();
            self.barrier = None;
        }
        let Some(policy) = cx.holder_policy().filter(|policy| cx.feed.subscribed(policy).is_some()) else {
            return Poll::Pending;
        };
        let has_deletions =
            self.passed.as_ref().is_some_and(|(_, passed)| passed.deletions == policy.deletions);
        if let Some(passed_at) = cx.feed.passed_at().filter(|_| has_deletions) {
            ready!(cx.turn.poll_until(ArchiveTimer::Barrier, passed_at + interval()));
        }
        self.barrier = Some((Barrier::new(cx, BARRIER_TIMEOUT), policy.clone()));
        Poll::Ready(())
    }

    fn purge(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<()> {
        if let Some((job, exclusions)) = &self.purge {
            // Other exclusions have restarted the purge.
            if let Ok(reply) = ready!(job.poll_written())
                && let Some(file) =
                    cx.copy.file_mut().filter(|file| Arc::ptr_eq(&file.exclusions, exclusions))
            {
                file.purge_from = reply.purge_from;
            }
            self.purge = None;
        }
        let Some((from, exclusions)) =
            cx.copy.file().and_then(|it| Some((it.purge_from?, it.exclusions.clone())))
        else {
            return Poll::Pending;
        };
        let job = cx.copy.write(cx.turn, WriteJob::Purge { exclusions: exclusions.clone(), from });
        self.purge = Some((job, exclusions));
        Poll::Ready(())
    }

    /// Ends the open deletions, once the queue has none of their readings.
    fn finish_deletions(&mut self, cx: &mut ArchiveContext<'_>) {
        let is_holder = cx.holder_policy().is_some();
        let Some(file) = cx.copy.file_mut().filter(|file| file.has_open_deletions()) else { return };
        let passed = self.passed.as_ref().filter(|(epoch, _)| *epoch == file.epoch).map(|(_, policy)| policy);
        if let Some(policy) = if is_holder { passed.cloned() } else { Some(file.policy.clone()) } {
            file.finish_deletions(&policy);
            if !file.has_open_deletions() {
                self.compact_at = cx.turn.now;
            }
        }
    }

    /// Runs a pass at intervals, and after each deletion.
    fn compact(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<()> {
        if let Some(job) = &self.compaction {
            if ready!(job.poll_written()).is_ok_and(|reply| reply.has_next_step) {
                self.compact_at = cx.turn.now;
            }
            self.compaction = None;
        }
        if cx.copy.file().is_none() {
            return Poll::Pending;
        }
        ready!(cx.turn.poll_until(ArchiveTimer::Maintenance, self.compact_at));
        let (now_ms, may_compress) = (cx.turn.now_ms, cx.has_level(FeatureLevel::COMPRESSED_ARCHIVE));
        self.compact_at = cx.turn.now + 2 * interval();
        self.compaction = Some(cx.copy.write(cx.turn, WriteJob::Compact { now_ms, may_compress }));
        Poll::Ready(())
    }

    /// Submits a job at intervals, whose reply shows that the file is in place, and how full its disk is.
    fn check(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<()> {
        if let Some(job) = &self.check {
            // The copy handles a failure.
            ready!(job.poll().map(drop));
            self.check = None;
        }
        let Some(file) = cx.copy.file() else { return Poll::Pending };
        let pause = if file.is_stopped() { STOP_REVIEW_INTERVAL } else { interval() / 6 };
        ready!(cx.turn.poll_until(ArchiveTimer::Maintenance, self.checked_at + pause));
        self.checked_at = cx.turn.now;
        // A salvaged file is kept until other copies have replaced all that it has lost.
        let is_loss = |reason| matches!(reason, GapReason::Damaged | GapReason::NoCopy);
        let is_repaired = cx.is_complete() && !file.state.gaps.iter().any(|gap| is_loss(gap.reason));
        self.check = Some(if is_repaired {
            cx.copy.write(cx.turn, WriteJob::RemoveDamaged)
        } else {
            cx.copy.append(cx.turn, Vec::new())
        });
        Poll::Ready(())
    }

    /// Verifies all rows, again and again. An error ends the pass. If it is damage, the copy replaces the file.
    fn scrub(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<()> {
        let now = cx.turn.now;
        match &mut self.scrub {
            Scrub::Paused(until) => {
                let is_urgent = std::mem::take(&mut cx.findings.is_suspect);
                if !is_urgent {
                    ready!(cx.turn.poll_until(ArchiveTimer::Scrub, *until));
                }
                self.scrub = Scrub::Running { began: now, is_urgent, next: 0, step_at: now, job: None };
            }
            Scrub::Running { is_urgent, next, step_at, job: job @ None, .. } => {
                if !*is_urgent && !cx.findings.is_suspect {
                    ready!(cx.turn.poll_until(ArchiveTimer::Scrub, *step_at));
                }
                let Some(file) = cx.copy.file() else { return Poll::Pending };
                let hours = scrub_step(&file.usage.hours, *next);
                *next = hours.end;
                *job = Some(cx.copy.read(cx.turn, ReadJob::Verify(hours)));
            }
            Scrub::Running { began, next, step_at, job, .. } => {
                let result = ready!(job.as_ref().map_or(Poll::Pending, PendingJob::poll));
                *job = None;
                *step_at = now + interval() / 30;
                if result.is_err() || *next == i64::MAX {
                    let pause = (2 * interval()).max(SCRUB_PAUSE_FACTOR * now.saturating_since(*began));
                    self.scrub = Scrub::Paused(now + pause);
                }
            }
        }
        Poll::Ready(())
    }
}
