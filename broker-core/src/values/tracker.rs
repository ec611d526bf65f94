//! Finds the excursions of one alert in a sequence of samples. Each value holds until the next one.
//!
//! ```text
//!            violation            the rule's duration            good sample
//!   healthy ───────────► pending ─────────────────────► raised ─────────────► recovering
//!      ▲                    │                              ▲──── violation ───────┤
//!      ├──── good sample ───┘                                                     │
//!      └──────────────────── clearly good for 20 s, or good for 30 min ───────────┘
//! ```

use super::report::{Excursion, ValueAlert};
use super::rule_set::ActiveRule;
use super::sample::Sample;
use super::sample_value::{CLEAR_HOLD_MS, NEAR_HOLD_MS, Verdict};

/// A sample is late if it arrives this long after its measurement.
const LATE_MS: i64 = 30_000;
/// The time in which a sensor sends its buffer. The readings that end a late excursion are awaited for so long.
pub(super) const BURST_MS: i64 = 15_000;

/// A point in a sequence of samples.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct SeriesTime {
    /// The sum of the intervals between the samples, which measures durations.
    pub(super) elapsed_ms: i64,
    /// See [`Sample::seen_ms`].
    pub(super) seen_ms: i64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ExcursionTracker {
    pub(super) open: Option<Box<OpenExcursion>>,
    pub(super) ended: Option<Box<EndedExcursion>>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct OpenExcursion {
    pub(super) excursion: Excursion,
    /// The `elapsed_ms` of its start.
    pub(super) began_ms: i64,
    /// The `seen_ms` of its last violation.
    pub(super) violated_ms: i64,
    /// The `seen_ms` of the violation that has raised it.
    pub(super) raised_ms: Option<i64>,
    pub(super) recovery: Option<Recovery>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Recovery {
    pub(super) began: SeriesTime,
    /// The `elapsed_ms` since which the value is clearly good.
    clear_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct EndedExcursion {
    pub(super) excursion: Excursion,
    /// The `seen_ms` from which it is reported.
    pub(super) reported_ms: i64,
}

impl ExcursionTracker {
    /// Lets the last sample hold until `now`.
    pub(super) fn advance(&mut self, rule: &ActiveRule, now: SeriesTime) {
        let Some(open) = &mut self.open else { return };
        let Some(recovery) = open.recovery else {
            if now.elapsed_ms - open.began_ms >= rule.for_ms() && open.raised_ms.is_none() {
                open.raised_ms = Some(open.violated_ms);
                open.excursion.raised_at = open.excursion.last_at;
            }
            open.excursion.is_late &= open.held_until_ms().is_none_or(|until_ms| now.seen_ms < until_ms);
            return;
        };
        let clear_ms = recovery.clear_ms.map_or(i64::MAX, |clear_ms| clear_ms + CLEAR_HOLD_MS);
        let overdue_ms = now.elapsed_ms - clear_ms.min(recovery.began.elapsed_ms + NEAR_HOLD_MS);
        if overdue_ms >= 0 {
            let ended_ms = (now.seen_ms - overdue_ms).max(recovery.began.seen_ms);
            // A late excursion has been reported as over since the start of its recovery.
            let reported_ms = open.held_until_ms().unwrap_or(ended_ms);
            let excursion = self.open.take().expect("it is recovering").excursion;
            self.end(EndedExcursion { excursion, reported_ms });
        }
    }

    /// Takes the next `sample`. The previous one was measured at `previous_ms`.
    pub(super) fn on_sample(
        &mut self,
        (alert, rule): (ValueAlert, &ActiveRule),
        sample: &Sample,
        now: SeriesTime,
        previous_ms: Option<i64>,
    ) {
        self.advance(rule, now);
        match (alert, sample.verdict) {
            // An unreadable value is no recovery.
            (ValueAlert::OutOfRange, Verdict::Unreadable) => {}
            (ValueAlert::OutOfRange, Verdict::Beyond(excess)) => {
                self.on_violation(sample, excess, now, previous_ms);
            }
            (ValueAlert::Unreadable, Verdict::Unreadable) => self.on_violation(sample, 0.0, now, previous_ms),
            (ValueAlert::OutOfRange, Verdict::Near) => self.on_good(rule, sample, false, now),
            (ValueAlert::OutOfRange, Verdict::Clear) | (ValueAlert::Unreadable, _) => {
                self.on_good(rule, sample, true, now);
            }
        }
        self.advance(rule, now);
    }

    /// Records an excursion that has ended. It absorbs the previous one, unless that has been reported for a while.
    pub(super) fn end(&mut self, mut ended: EndedExcursion) {
        if let Some(previous) = self.ended.take().filter(|it| it.reported_ms + BURST_MS > ended.reported_ms) {
            ended.excursion.count += previous.excursion.count;
            ended.excursion.absorb(previous.excursion);
        }
        self.ended = Some(Box::new(ended));
    }

    fn on_violation(&mut self, sample: &Sample, excess: f64, now: SeriesTime, previous_ms: Option<i64>) {
        let mut excursion = Excursion {
            since_ms: sample.time_ms,
            until_ms: sample.time_ms,
            preceded_ms: previous_ms,
            extreme: sample.value.clone(),
            excess,
            latest: sample.value.clone(),
            raised_at: sample.position,
            last_at: sample.position,
            is_late: sample.delay_ms() > LATE_MS,
            count: 1,
        };
        let (mut began_ms, mut raised_ms) = (now.elapsed_ms, None);
        if let Some(open) = self.open.take() {
            if open.raised_ms.is_some() {
                excursion.raised_at = open.excursion.raised_at;
                excursion.is_late &= open.excursion.is_late;
            }
            began_ms = open.began_ms;
            raised_ms = open.raised_ms;
            excursion.absorb(open.excursion);
        }
        let violated_ms = now.seen_ms;
        self.open =
            Some(Box::new(OpenExcursion { excursion, began_ms, violated_ms, raised_ms, recovery: None }));
    }

    fn on_good(&mut self, rule: &ActiveRule, sample: &Sample, is_clear: bool, now: SeriesTime) {
        self.open.take_if(|open| open.raised_ms.is_none() || sample.position.arrived_ms < rule.created_ms);
        let Some(open) = &mut self.open else { return };
        if open.recovery.is_none() {
            open.excursion.until_ms = open.excursion.until_ms.max(sample.time_ms);
        }
        let recovery = open.recovery.get_or_insert(Recovery { began: now, clear_ms: None });
        recovery.clear_ms = is_clear.then(|| recovery.clear_ms.unwrap_or(now.elapsed_ms));
        open.excursion.latest = sample.value.clone();
    }
}

impl OpenExcursion {
    /// If the excursion is late and raised, the `seen_ms` until which further readings are awaited.
    pub(super) fn held_until_ms(&self) -> Option<i64> {
        self.raised_ms.filter(|_| self.excursion.is_late).map(|raised_ms| raised_ms + BURST_MS)
    }
}
