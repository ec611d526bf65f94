//! Describes the progress of a test, and estimates the remaining time of its search.

use crate::plan::RunPlan;
use crate::schedule::{Fault, FaultKind, OUTAGE};
use quorate_common::duration;
use std::time::Duration;

/// The assumed time for a start, or for a fault with its reconnect.
const STEP: Duration = Duration::from_millis(1500);

/// All times count from the start of the test.
#[derive(Default)]
pub(crate) struct TestProgress {
    /// The current work, outside the search.
    phase: String,
    runs: Vec<DurationEstimate>,
    jobs: usize,
}

struct DurationEstimate {
    expected: Duration,
    started_at: Option<Duration>,
    actual: Option<Duration>,
}

impl TestProgress {
    pub(crate) fn phase(phase: &str) -> Self {
        TestProgress { phase: phase.to_owned(), ..TestProgress::default() }
    }

    /// A search through `plans`, for a client with this publishing `period` and `keep_alive`.
    pub(crate) fn search(plans: &[RunPlan], jobs: usize, period: Duration, keep_alive: Duration) -> Self {
        let estimate = |plan: &RunPlan| {
            let time = |fault: &Fault| match fault.kind {
                FaultKind::HalfOpen => STEP + plan.timing.detection_time(keep_alive).unwrap_or(STEP),
                FaultKind::Outage | FaultKind::DownAtStart => STEP + OUTAGE,
                _ if fault.at.is_handshake() => STEP,
                _ => STEP + period * fault.nth.into(),
            };
            let expected = STEP + period * 3 + plan.schedule.iter().map(time).sum::<Duration>();
            DurationEstimate { expected, started_at: None, actual: None }
        };
        TestProgress { phase: String::new(), runs: plans.iter().map(estimate).collect(), jobs }
    }

    pub(crate) fn on_start(&mut self, run: usize, now: Duration) {
        self.runs[run].started_at = Some(now);
    }

    pub(crate) fn on_end(&mut self, run: usize, now: Duration) {
        self.runs[run].actual = self.runs[run].started_at.map(|at| now - at);
    }

    /// The remaining time of the search, corrected by the mean error for the runs so far.
    pub(crate) fn remaining(&self, now: Duration) -> String {
        let elapsed = |run: &DurationEstimate| now.saturating_sub(run.started_at.unwrap_or(now));
        let error = |run: &DurationEstimate| {
            let actual = run.actual.or(Some(elapsed(run)).filter(|it| *it > run.expected))?;
            Some(actual.as_secs_f64() - run.expected.as_secs_f64())
        };
        let errors: Vec<f64> = self.runs.iter().filter_map(error).collect();
        let correction = errors.iter().sum::<f64>() / errors.len().max(1) as f64;
        let left = self.runs.iter().filter(|run| run.actual.is_none()).map(|run| {
            (run.expected.as_secs_f64() + correction - elapsed(run).as_secs_f64()).max(STEP.as_secs_f64())
        });
        let shared = left.clone().sum::<f64>() / self.jobs.max(1) as f64;
        duration::format((left.fold(shared, f64::max).ceil() as u64).next_multiple_of(5))
    }

    pub(crate) fn describe(&self, now: Duration) -> String {
        let elapsed = duration::format(now.as_secs());
        if self.runs.is_empty() {
            return format!("{elapsed}: {}", self.phase);
        }
        let done = self.runs.iter().filter(|run| run.actual.is_some()).count();
        format!("{elapsed}: {done} of {} schedules, about {} left", self.runs.len(), self.remaining(now))
    }
}
