//! Decides when a reading was measured.
//!
//! Every copy of the archive applies these rules to the same rows, and must get the same times. So a change of them
//! needs a new feature level.

use crate::json::{children, unquote};
use crate::text::with_json;
use crate::{RawReading, batch};
use jiff::Timestamp;

/// The user property with the time at which another site has seen a reading, in Unix milliseconds.
pub const MEASURED_PROPERTY: &str = "quorate-measured-ms";
/// The fields of a JSON object that can have its time, in any case.
pub const TIME_FIELDS: [&str; 7] = ["measured_ms", "measured_at", "timestamp", "time", "ts", "tst", "t"];
/// A measured time is accepted up to this long before the arrival.
pub const DELAY_MS_MAX: i64 = 90 * 86_400_000;
/// A measured time is accepted up to this long after the arrival, because clocks differ.
pub const LEAD_MS_MAX: i64 = 60_000;

/// The start of 2001. A smaller number is a value, an uptime, or the time of a clock that was never set.
pub(crate) const PLAUSIBLE_FROM_MS: i64 = 978_307_200_000;

/// The times of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadingTimes {
    /// The measured time if that is known, and otherwise the arrival. A batch has the time of its latest part.
    pub time_ms: i64,
    /// For a batch, the time of its earliest part.
    pub batch_from_ms: Option<i64>,
}

impl ReadingTimes {
    /// The earliest time of any sample.
    pub fn first_ms(self) -> i64 {
        self.batch_from_ms.unwrap_or(self.time_ms)
    }
}

impl RawReading<'_> {
    /// The times of this reading.
    pub fn times(self) -> ReadingTimes {
        let of_json = |json: &str| {
            let (mut first_ms, mut last_ms) = (i64::MAX, i64::MIN);
            let is_batch = batch::split(self, json, &mut |time_ms, _| {
                (first_ms, last_ms) = (first_ms.min(time_ms), last_ms.max(time_ms));
            });
            match is_batch {
                true => Some(ReadingTimes { time_ms: last_ms, batch_from_ms: Some(first_ms) }),
                false => Some(ReadingTimes { time_ms: self.stated_ms(json)?, batch_from_ms: None }),
            }
        };
        with_json(self.payload, of_json)
            .unwrap_or_else(|| ReadingTimes { time_ms: self.seen_ms(), batch_from_ms: None })
    }

    /// The time that the payload states, if the sensor's clock is too wrong for it to count.
    pub fn rejected_ms(self) -> Option<i64> {
        with_json(self.payload, |json| {
            let mut rejected = self.claimed_ms(json).filter(|time_ms| !self.accepts(*time_ms));
            batch::claimed_times(self, json, &mut |time_ms| {
                rejected = rejected.or((!self.accepts(time_ms)).then_some(time_ms));
            });
            rejected
        })
    }

    /// The time that a JSON object states, even if that is not accepted.
    pub(crate) fn claimed_ms(self, json: &str) -> Option<i64> {
        let mut times = stated_times(json).into_iter().flatten();
        times.clone().find(|time_ms| self.accepts(*time_ms)).or(times.next())
    }

    /// The time of a JSON object, or of a SenML pack that is no batch.
    pub(crate) fn stated_ms(self, json: &str) -> Option<i64> {
        match json.starts_with('{') {
            true => self.claimed_ms(json).filter(|time_ms| self.accepts(*time_ms)),
            false => batch::senml_period(self, json).map(|(_, last_ms)| last_ms),
        }
    }

    /// The time at which the first site has seen this reading.
    pub(crate) fn seen_ms(self) -> i64 {
        // Within a JSON string, these quotation marks would be escaped.
        let bridged = self.properties.filter(|json| json.contains(MEASURED_PROPERTY)).and_then(|json| {
            let (_, rest) = json.split_once(&format!("[\"{MEASURED_PROPERTY}\",\""))?;
            rest.split_once('"')?.0.parse().ok()
        });
        bridged.filter(|time_ms| self.accepts(*time_ms)).unwrap_or(self.arrived_ms)
    }

    pub(crate) fn accepts(self, time_ms: i64) -> bool {
        time_ms >= PLAUSIBLE_FROM_MS
            && (-LEAD_MS_MAX..=DELAY_MS_MAX).contains(&self.arrived_ms.saturating_sub(time_ms))
    }
}

/// The time in each of the [`TIME_FIELDS`] of `json`.
fn stated_times(json: &str) -> [Option<i64>; TIME_FIELDS.len()] {
    let mut times = [None; TIME_FIELDS.len()];
    children(json, |key, value| {
        let key = key.trim_matches('"');
        if let Some(index) = TIME_FIELDS.iter().position(|name| name.eq_ignore_ascii_case(key)) {
            // A small `t` is a temperature, and a small `time` a duration.
            let is_ambiguous = matches!(TIME_FIELDS[index], "t" | "time");
            times[index] = parse(value).filter(|time_ms| !is_ambiguous || *time_ms >= PLAUSIBLE_FROM_MS);
        }
    });
    times
}

/// Reads a JSON value that is a Unix time, or a time with a zone.
pub(crate) fn parse(json: &str) -> Option<i64> {
    let text = if json.starts_with('"') { unquote(json) } else { json.into() };
    parse_unix_ms(&text).or_else(|| Some(text.parse::<Timestamp>().ok()?.as_millisecond()))
}

/// Reads a Unix time, whose size shows whether it counts seconds, milliseconds, microseconds or nanoseconds.
pub fn parse_unix_ms(text: &str) -> Option<i64> {
    let number = text.parse::<f64>().ok().filter(|number| (0.0..1e20).contains(number))?;
    let time_ms = match number {
        ..1e11 => number * 1e3,
        ..1e14 => number,
        ..1e17 => number / 1e3,
        _ => number / 1e6,
    };
    Some(time_ms.round() as i64)
}
