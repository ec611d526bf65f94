//! Keeps a holder's [`ValueMonitor`] equal to its copy, and knows when its findings can be trusted.
//!
//! The monitor gets each row of the queue. The rows that precede a start, a rule or a repair are loaded from the
//! file, one page of topics at a time:
//!
//! ```text
//!   idle ──unloaded rules, and a barrier has passed──► Merging ──► Reading ──last page──► idle
//!                                                         ▲───────────┘
//! ```

use super::barrier::Barrier;
use super::context::ArchiveContext;
use super::local_copy::PendingJob;
use super::turn::{ArchiveTurn, interval};
use crate::archive::api::ArchiveTimer;
use crate::archive::error::{CopyError, CopyProblem};
use crate::archive::gaps::GapReason;
use crate::archive::row::Row;
use crate::archive::store::{ReadJob, StoreReply, WriteJob};
use crate::archive::tail::TailRequest;
use crate::base::time::{Duration, Instant};
use crate::values::{ActiveRule, FiringTest, MonitorTime, RuleSet, ValueMonitor, ValueReport};
use std::sync::Arc;
use std::task::{Poll, ready};

const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);
/// A holder has a pass at least this often. It is also the pause after a failed load, and after an insertion.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// A longer time without a pass shows that the node was suspended.
const SUSPENSION: Duration = Duration::from_secs(10);
/// The age of a row from a queue without a backlog.
const QUEUE_DELAY_MS_MAX: i64 = 6_000;
/// A page is read again if the queue delivers more than this meanwhile.
const QUEUED_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(super) struct ValueWatch {
    monitor: ValueMonitor,
    /// The revision of the settings that the rules were read from.
    revision: Option<u64>,
    unreadable_rules: usize,
    unarchived: Vec<Arc<ActiveRule>>,
    /// The rules whose series may lack rows of the file.
    unloaded: Vec<Arc<ActiveRule>>,
    load: Option<Load>,
    load_at: Instant,
    load_error: Option<CopyError>,
    /// The file's epoch, the version of its gaps and its deletions. A change voids all series.
    source: Option<(u32, u64, Option<u64>)>,
    /// The number of insertions into the file, and whether it was fetching history, when a load was last scheduled.
    insertions: (u64, bool),
    barrier: Option<Barrier>,
    /// The start of the last barrier that has passed.
    passed_at: Option<Instant>,
    /// The last event after which the queue may have stalled.
    disturbed_at: Instant,
    advanced_at: Instant,
    /// The state of the copy at that time, or `None` if this node is no holder.
    problem: Option<Option<CopyProblem>>,
}

struct Load {
    rules: Arc<RuleSet>,
    /// The topic with which the previous page has ended.
    after: Option<String>,
    /// The merge of the staged rows, and then the read of the page.
    job: PendingJob,
    /// The rows of the queue since the merge, and their size.
    queued: (Vec<(Row, MonitorTime)>, usize),
}

impl ValueWatch {
    /// Notes the loss or the return of a peer, and returns whether that needs a pass.
    pub(super) fn on_link_change(&mut self, now: Instant) -> bool {
        self.disturbed_at = now;
        !self.monitor.rules().is_empty()
    }

    /// Takes the rows of the next commit.
    pub(super) fn on_rows(&mut self, turn: &ArchiveTurn, rows: &[Row]) {
        if self.monitor.rules().is_empty() {
            return;
        }
        let time = self.time(turn);
        for row in rows {
            if self.monitor.on_row(row, time)
                && let Some(Load { queued: (queued, bytes), .. }) = &mut self.load
            {
                *bytes += row.bytes();
                queued.extend((*bytes <= QUEUED_BYTES_MAX).then(|| (row.clone(), time)));
            }
        }
    }

    pub(super) fn advance(&mut self, cx: &mut ArchiveContext<'_>) {
        let now = cx.turn.now;
        if now > std::mem::replace(&mut self.advanced_at, now) + SUSPENSION {
            self.disturbed_at = now;
        }
        self.read_rules(cx);
        if self.monitor.rules().is_empty() || cx.holder_policy().is_none() {
            self.barrier = None;
            self.problem = None;
            self.set_source(None);
            return;
        }
        cx.turn.is_due(ArchiveTimer::Values, now + REVIEW_INTERVAL);
        while self.pass_barrier(cx).is_ready() {}
        self.problem = Some(cx.problem());
        self.set_source(cx.copy.file().map(|file| (file.epoch, file.gap_version, file.deletions())));
        let Some(file) = cx.copy.file() else { return };
        let insertions = (if file.is_fetching() { 0 } else { cx.copy.insertions }, file.is_fetching());
        let before = std::mem::replace(&mut self.insertions, insertions);
        if before != insertions {
            // An import inserts many pages, so the load awaits its end.
            self.restart_load(if before.1 == insertions.1 { now + REVIEW_INTERVAL } else { now });
        }
        let is_stable = !file.is_over_budget() && !file.has_open_deletions();
        if self.load.is_none()
            && !self.unloaded.is_empty()
            && is_stable
            && self.is_current(now)
            && cx.turn.is_due(ArchiveTimer::Values, self.load_at)
        {
            let rules = Arc::new(RuleSet { rules: self.unloaded.clone(), unreadable: 0 });
            self.load = Some(Load::start(cx, rules, None));
        }
        if let Poll::Ready(result) = self.poll_load(cx) {
            self.load = None;
            self.load_at = if result.is_ok() { now } else { now + REVIEW_INTERVAL };
            self.load_error = result.err();
            cx.turn.needs_pass = true;
        }
    }

    /// The findings at `now`.
    pub(super) fn observe(&mut self, now: Instant, is_firing: FiringTest<'_>) -> ValueReport {
        let (now_ms, is_current) = (now.as_millis() as i64, self.is_current(now));
        self.monitor.make_room(now_ms);
        let is_complete = self.problem == Some(None) && self.unloaded.is_empty() && is_current;
        // Without any rule in effect, the remaining alerts must resolve.
        let has_rules = self.monitor.rules().len() > self.unarchived.len();
        let mut report = ValueReport {
            is_undecided: (has_rules && !is_complete) || self.unreadable_rules > 0 || self.revision.is_none(),
            unarchived: self.unarchived.clone(),
            problem: self.describe_problem(),
            ..ValueReport::default()
        };
        self.monitor.observe(now_ms, is_current, is_firing, &mut report);
        report
    }

    fn describe_problem(&self) -> Option<String> {
        match (&self.problem, &self.load_error) {
            _ if self.unreadable_rules > 0 => {
                Some("a newer version has stored a rule; upgrade this node".to_owned())
            }
            (None, _) => None,
            (Some(Some(problem @ (CopyProblem::OverBudget | CopyProblem::Unusable(_)))), _) => {
                Some(format!("its copy of the archive records nothing, because {problem}"))
            }
            (_, Some(error)) => Some(format!("it cannot read the latest readings: {error}")),
            _ => self
                .monitor
                .is_full()
                .then(|| "too many topics violate their rules; narrow the filters".to_owned()),
        }
    }

    fn read_rules(&mut self, cx: &ArchiveContext<'_>) {
        let settings = cx.routing.admin().settings();
        if self.revision.replace(settings.revision()) == Some(settings.revision()) {
            return;
        }
        let RuleSet { rules, unreadable } = RuleSet::of(settings);
        let added = self.monitor.set_rules(rules);
        let rules = self.monitor.rules();
        self.unloaded.retain(|rule| rules.contains(rule));
        self.unloaded.extend(added);
        self.unreadable_rules = unreadable;
        let is_unarchived =
            |rule: &&Arc<ActiveRule>| cx.policy.is_none_or(|policy| !rule.is_archived(policy));
        self.unarchived = rules.iter().filter(is_unarchived).cloned().collect();
    }

    /// A series with a gap could have missed the end of an excursion, and one with deleted rows would reveal them.
    fn set_source(&mut self, source: Option<(u32, u64, Option<u64>)>) {
        if std::mem::replace(&mut self.source, source) != source {
            self.monitor.clear();
            self.restart_load(self.load_at);
        }
    }

    fn restart_load(&mut self, at: Instant) {
        self.unloaded = self.monitor.rules().to_vec();
        self.load = None;
        self.load_at = at;
    }

    /// Passes a barrier after each disturbance. `maintenance` passes the periodic ones.
    fn pass_barrier(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<()> {
        self.passed_at = self.passed_at.max(cx.feed.passed_at());
        if let Some(barrier) = &mut self.barrier {
            // The barrier is repeated after a failure, which the copy reports as its lag.
            ready!(barrier.poll(cx).map(drop));
            self.barrier = None;
        } else if self.passed_at < Some(self.disturbed_at) && cx.feed.passed_at().is_some() {
            self.barrier = Some(Barrier::new(cx, BARRIER_TIMEOUT));
        } else {
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Whether the queue delivers the readings as they arrive.
    fn is_current(&self, now: Instant) -> bool {
        let is_recent = |at: Instant| at >= self.disturbed_at && now <= at + 2 * interval();
        self.passed_at.is_some_and(is_recent) && now <= self.advanced_at + SUSPENSION
    }

    fn time(&self, turn: &ArchiveTurn) -> MonitorTime {
        // Each row of the queue has arrived after the start of the last barrier.
        let age_ms_max = match self.passed_at {
            _ if self.is_current(turn.now) => QUEUE_DELAY_MS_MAX,
            Some(at) => turn.now.saturating_since(at).as_millis() as i64,
            None => i64::MAX,
        };
        MonitorTime { monotonic_ms: turn.now.as_millis() as i64, wall_ms: turn.now_ms, age_ms_max }
    }

    fn poll_load(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<(), CopyError>> {
        let time = self.time(cx.turn);
        let Some(load) = &mut self.load else { return Poll::Pending };
        let StoreReply::Tails(mut page) = ready!(load.job.poll())? else {
            let (demand, after) = (load.rules.clone(), load.after.clone());
            let request = TailRequest { demand, since_ms: time.recent_ms(), after };
            load.job = cx.copy.read(cx.turn, ReadJob::Tails(request));
            return Poll::Pending;
        };
        if load.queued.1 > QUEUED_BYTES_MAX {
            return Poll::Ready(Err(CopyError::StoreStalled));
        }
        // The rows before an open gap prove nothing about the present.
        let gaps = cx.copy.file().into_iter().flat_map(|file| &file.state.gaps);
        let gaps = gaps.filter(|gap| gap.is_unresolved() && gap.reason != GapReason::MissedImport);
        let complete_ms = gaps.map(|gap| gap.to_ms).max();
        page.rows.retain(|row| Some(row.arrived_ms) > complete_ms);
        self.monitor.load(&load.rules, (load.after.as_deref(), &page), &load.queued.0, time);
        if page.next.is_some() {
            *load = Load::start(cx, load.rules.clone(), page.next);
            return Poll::Pending;
        }
        self.unloaded.retain(|rule| !load.rules.rules.contains(rule));
        Poll::Ready(Ok(()))
    }
}

impl Load {
    fn start(cx: &mut ArchiveContext<'_>, rules: Arc<RuleSet>, after: Option<String>) -> Self {
        Load { rules, after, job: cx.copy.write(cx.turn, WriteJob::Merge), queued: (Vec::new(), 0) }
    }
}
