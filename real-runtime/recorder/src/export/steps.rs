//! Divides time into steps, and summarizes the values of one step.

use super::time::parse_age_ms;
use broker_core::internal::archive::{DAY_MS, HOUR_MS};
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ToSpan as _};
use quorate_common::admin_types::archive::PlotPoint;
use quorate_common::error::Failure;
use std::ops::Range;

const WEEK_MS: i64 = 7 * DAY_MS;
/// The first Monday of 1970.
const MONDAY_MS: i64 = 4 * DAY_MS;

/// The length of steps that are aligned to the clock of a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepLength {
    /// This many milliseconds on that clock.
    Fixed(i64),
    /// A calendar month.
    Month,
}

impl StepLength {
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        let length_ms = parse_age_ms(text.trim()).and_then(|it| i64::try_from(it).ok());
        match length_ms.filter(|it| (1..=366 * DAY_MS).contains(it)) {
            Some(length_ms) if DAY_MS % length_ms == 0 || length_ms % DAY_MS == 0 => {
                Ok(StepLength::Fixed(length_ms))
            }
            None if text == "month" => Ok(StepLength::Month),
            _ => Err(Failure::usage(format!(
                "--every {text:?} is not a step; write a length that divides a day, such as 10min or 1h, whole days \
                 such as 1d or 1w, or month"
            ))),
        }
    }

    /// The step that has `time_ms`, unless that is outside the calendar.
    pub(super) fn step(self, time_ms: i64, zone: &TimeZone) -> Option<Range<i64>> {
        let time = Timestamp::from_millisecond(time_ms).ok()?;
        let local_ms = time_ms + 1_000 * i64::from(zone.to_offset(time).seconds());
        let to_ms = |local| Some(zone.to_timestamp(local).ok()?.as_millisecond());
        let StepLength::Fixed(length_ms) = self else {
            let first = zone.to_datetime(time).date().first_of_month();
            return Some(to_ms(first.into())?..to_ms(first.checked_add(1.month()).ok()?.into())?);
        };
        let elapsed_ms =
            (local_ms - if length_ms % WEEK_MS == 0 { MONDAY_MS } else { 0 }).rem_euclid(length_ms);
        // The hour that the end of summer time repeats has steps of its own.
        if HOUR_MS % length_ms == 0 {
            return Some(time_ms - elapsed_ms..time_ms - elapsed_ms + length_ms);
        }
        let boundary = |steps: i64| {
            let local = Timestamp::from_millisecond(local_ms - elapsed_ms + steps * length_ms).ok()?;
            to_ms(Offset::UTC.to_datetime(local))
        };
        // A change of the offset can move a time into a neighbouring step.
        [0, 1, -1, 2, -2]
            .into_iter()
            .find_map(|it| Some(boundary(it)?..boundary(it + 1)?).filter(|it| it.contains(&time_ms)))
    }
}

/// The values of one step so far. They arrive in the order of their times.
pub(super) struct StepSummary {
    /// Its `mean` covers the time up to `last_ms`.
    point: PlotPoint,
    /// The mean and the number of the values at `last_ms`, such as those of an array.
    held: (f64, u64),
}

impl StepSummary {
    pub(super) fn new(time_ms: i64, value: f64) -> Self {
        let (first, last, min, max, mean) = (value, value, value, value, value);
        let point = PlotPoint { time_ms, last_ms: time_ms, first, last, min, max, mean, count: 1 };
        StepSummary { point, held: (value, 1) }
    }

    /// The next step, from `start_ms` on, in which the last value goes on holding.
    pub(super) fn carried(&self, start_ms: i64) -> Self {
        let mut next = StepSummary::new(start_ms, self.point.last);
        next.point.count = 0;
        next
    }

    pub(super) fn add(&mut self, time_ms: i64, value: f64) {
        if self.point.count == 0 && time_ms == self.point.time_ms {
            *self = StepSummary::new(time_ms, value);
            return;
        }
        if time_ms > self.point.last_ms {
            (self.point.mean, self.point.last_ms, self.held) =
                (self.mean_until(time_ms), time_ms, (value, 0));
        }
        let (point, count) = (&mut self.point, self.held.1 + 1);
        self.held = (blend(self.held.0, value, 1.0 / count as f64), count);
        (point.min, point.max, point.last) = (point.min.min(value), point.max.max(value), value);
        point.count += 1;
    }

    /// The summary of a step that ends at `end_ms`.
    pub(super) fn finish(&self, end_ms: i64) -> PlotPoint {
        let PlotPoint { min, max, last_ms, .. } = self.point;
        // The last digits of a mean are rounding errors.
        let mean = format!("{:.11e}", self.mean_until(end_ms.max(last_ms + 1)));
        PlotPoint { mean: mean.parse().unwrap_or(max).clamp(min, max), ..self.point }
    }

    fn mean_until(&self, end_ms: i64) -> f64 {
        let PlotPoint { time_ms, last_ms, mean, .. } = self.point;
        blend(mean, self.held.0, (end_ms - last_ms) as f64 / (end_ms - time_ms) as f64)
    }
}

/// A weighted mean, which cannot overflow.
fn blend(one: f64, other: f64, share_of_other: f64) -> f64 {
    one * (1.0 - share_of_other) + other * share_of_other
}
