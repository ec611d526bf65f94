//! The samples of one topic for one rule, in the order of their arrival.
//!
//! A sample that is older than an earlier one comes from a sensor's buffer, or from a clock that was set back. It goes
//! to a second timeline, whose excursions are over. The clock counts as set back if such samples keep their delay for
//! 15 s, or if a violation arrives by itself and nothing newer follows.

use super::report::ValueAlert;
use super::rule_set::ActiveRule;
use super::sample::Sample;
use super::sample_value::Verdict;
use super::tracker::{BURST_MS, EndedExcursion, ExcursionTracker, OpenExcursion, SeriesTime};

/// How long an excursion that has ended is reported.
pub(super) const PAST_MS: i64 = 5 * 60_000;
/// The delays of a sensor's timely readings differ by less than this.
const JITTER_MS: i64 = 5_000;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Series {
    pub(super) current: Timeline,
    /// The older samples of the current burst, and the `seen_ms` of the first one.
    backfill: Option<Box<(Timeline, i64)>>,
    step: Option<Box<SuspectedStep>>,
    /// Whether any value has been readable.
    pub(super) has_readable: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Timeline {
    /// One for each [`ValueAlert`].
    pub(super) trackers: [ExcursionTracker; 2],
    /// The latest measured time, and the first sample with that time.
    latest: Option<(i64, SeriesTime)>,
}

/// The latest readings, if they are older than the current one and have a constant delay.
#[derive(Clone, Debug, PartialEq)]
struct SuspectedStep {
    first_seen_ms: i64,
    delay_ms: i64,
    /// Whether the first one has closely followed another reading, as in a buffer.
    is_in_burst: bool,
    last: Sample,
}

impl Series {
    /// Takes the `samples` of one reading, which are sorted by time.
    pub(super) fn on_reading(&mut self, rule: &ActiveRule, samples: &[Sample]) {
        let Some(newest) = samples.last() else { return };
        self.settle(rule, newest.seen_ms);
        self.has_readable |= samples.iter().any(|sample| sample.verdict != Verdict::Unreadable);
        let latest_ms = self.current.latest.map_or(i64::MIN, |(time_ms, _)| time_ms);
        // A reading without a time of its own is current, whatever the clock of its node says.
        let first_current = match newest.time_ms >= latest_ms {
            true => samples.partition_point(|sample| sample.time_ms < latest_ms),
            false if newest.delay_ms() == 0 => samples.len() - 1,
            false if self.confirms_step(newest) => {
                self.backfill = None;
                0
            }
            false => samples.len(),
        };
        for sample in &samples[..first_current] {
            let (timeline, _) =
                &mut **self.backfill.get_or_insert_with(|| Box::new((Timeline::default(), sample.seen_ms)));
            timeline.push(rule, sample, true);
        }
        for sample in &samples[first_current..] {
            self.step = None;
            self.current.push(rule, sample, false);
        }
    }

    /// Whether nothing can be reported from `seen_ms` on, until the next reading.
    pub(super) fn is_idle(&self, seen_ms: i64) -> bool {
        let is_idle = |tracker: &ExcursionTracker| {
            tracker.open.is_none()
                && tracker.ended.as_ref().is_none_or(|it| it.reported_ms + PAST_MS <= seen_ms)
        };
        self.backfill.is_none() && self.current.trackers.iter().all(is_idle)
    }

    /// Lets the last sample hold until `seen_ms`, and returns that point. The next sample may state a shorter interval,
    /// so this is only done to a copy.
    pub(super) fn extrapolate(&mut self, rule: &ActiveRule, seen_ms: i64) -> SeriesTime {
        self.settle(rule, seen_ms);
        let now = self.current.time_at(seen_ms);
        self.current.trackers.iter_mut().for_each(|tracker| tracker.advance(rule, now));
        now
    }

    fn confirms_step(&mut self, sample: &Sample) -> bool {
        match &mut self.step {
            Some(step) if (step.delay_ms - sample.delay_ms()).abs() < JITTER_MS => {
                step.last = sample.clone();
                sample.seen_ms - step.first_seen_ms >= BURST_MS
            }
            step => {
                let previous_ms = step.as_ref().map_or(self.current.seen_ms(), |step| step.last.seen_ms);
                *step = Some(Box::new(SuspectedStep {
                    first_seen_ms: sample.seen_ms,
                    delay_ms: sample.delay_ms(),
                    is_in_burst: sample.seen_ms - previous_ms < BURST_MS,
                    last: sample.clone(),
                }));
                false
            }
        }
    }

    /// Draws the conclusions from the older samples, once their burst is over.
    fn settle(&mut self, rule: &ActiveRule, seen_ms: i64) {
        let is_step = |step: &mut Box<SuspectedStep>| {
            !step.is_in_burst && !step.last.verdict.is_healthy() && seen_ms - step.first_seen_ms >= BURST_MS
        };
        if let Some(step) = self.step.take_if(is_step) {
            self.backfill = None;
            self.current.push(rule, &step.last, false);
        }
        let end_ms =
            |(timeline, first_ms): &(Timeline, i64)| (timeline.seen_ms() + BURST_MS).min(first_ms + PAST_MS);
        let Some(backfill) = self.backfill.take_if(|backfill| seen_ms >= end_ms(backfill)) else { return };
        let reported_ms = end_ms(&backfill);
        for (current, older) in self.current.trackers.iter_mut().zip(backfill.0.trackers) {
            merge_backfill(current, older, rule, reported_ms);
        }
    }
}

impl Timeline {
    /// Takes the next sample. In a timeline that `is_backfill`, the samples can also come newest first.
    fn push(&mut self, rule: &ActiveRule, sample: &Sample, is_backfill: bool) {
        let mut now = self.time_at(sample.seen_ms);
        let previous_ms = self.latest.map(|(time_ms, _)| time_ms);
        // If the sensor's clock stands still or was set back, the arrivals measure the interval.
        if let Some((time_ms, at)) = self.latest
            && (sample.time_ms > time_ms || is_backfill)
        {
            now.elapsed_ms = at.elapsed_ms + (sample.time_ms - time_ms).abs();
        }
        if previous_ms != Some(sample.time_ms) || is_backfill {
            self.latest = Some((sample.time_ms, now));
        }
        for (alert, tracker) in ValueAlert::ALL.into_iter().zip(&mut self.trackers) {
            tracker.on_sample((alert, rule), sample, now, previous_ms);
        }
    }

    fn time_at(&self, seen_ms: i64) -> SeriesTime {
        let elapsed_ms = self.latest.map_or(0, |(_, at)| at.elapsed_ms + (seen_ms - at.seen_ms).max(0));
        SeriesTime { elapsed_ms, seen_ms }
    }

    fn seen_ms(&self) -> i64 {
        self.latest.map_or(0, |(_, at)| at.seen_ms)
    }
}

/// Adds the excursions among the `older` samples to the `current` ones.
fn merge_backfill(
    current: &mut ExcursionTracker,
    mut older: ExcursionTracker,
    rule: &ActiveRule,
    reported_ms: i64,
) {
    if let Some(open) = &mut current.open {
        let is_continued = |it: &mut Box<OpenExcursion>| {
            it.recovery.is_none() && Some(it.excursion.until_ms) >= open.excursion.preceded_ms
        };
        if let Some(start) = older.open.take_if(is_continued) {
            open.began_ms -= (open.excursion.since_ms - start.excursion.since_ms).max(0);
            open.excursion.absorb(start.excursion);
        }
    }
    let raised = older.open.filter(|open| open.raised_ms.is_some()).map(|open| open.excursion);
    let mut found = Vec::from_iter(older.ended.map(|ended| ended.excursion).into_iter().chain(raised));
    // A sensor can send a sample more than once.
    let known =
        current.open.iter().map(|it| &it.excursion).chain(current.ended.iter().map(|it| &it.excursion));
    found
        .retain(|new| new.last_at.arrived_ms >= rule.created_ms && !known.clone().any(|it| it.overlaps(new)));
    for mut excursion in found {
        excursion.is_late = true;
        current.end(EndedExcursion { excursion, reported_ms });
    }
}
