//! Parses the times of a CSV file. A time with two possible meanings is an error unless the file decides it.

use super::{CsvOptions, quoted};
use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime;
use jiff::tz::{AmbiguousOffset, Offset};

const CLOCK_FORMATS: [&str; 8] = [
    "%H:%M:%S%.f",
    "%H:%M",
    "%I:%M:%S%.f %p",
    "%I:%M %p",
    "%H:%M:%S%.f %:z",
    "%H:%M:%S%.f %z",
    "%H:%M %:z",
    "%H:%M %z",
];

pub(super) struct TimeParser<'a> {
    options: &'a CsvOptions,
    is_day_first: Option<bool>,
    /// Whether a time has needed `--time-zone`.
    pub(super) has_local_times: bool,
    /// Whether a date has had a time of day.
    pub(super) has_clock: bool,
}

/// The meanings of a time, in Unix milliseconds. They differ in the hour that the end of summer time repeats.
#[derive(Clone, Copy)]
pub(super) struct Candidates {
    pub(super) first_ms: i64,
    pub(super) second_ms: i64,
}

/// Assigns the times of a repeated hour by the order of one topic's rows.
///
/// The order decides only if the rows ascend, and the clock goes back within that hour.
#[derive(Default)]
pub(super) struct Timeline {
    last_ms: i64,
    last_step_ms: i64,
    /// The line at which the latest repeated hour begins.
    repeated_line: Option<u64>,
    /// The line at which a repeated hour begins whose clock has not gone back.
    pending_line: Option<u64>,
    is_undecided: bool,
}

impl<'a> TimeParser<'a> {
    pub(super) fn new(options: &'a CsvOptions) -> Self {
        TimeParser { options, is_day_first: None, has_local_times: false, has_clock: false }
    }

    /// Learns the order of day and month. Call it for all rows before `parse`.
    pub(super) fn observe(&mut self, text: &str) {
        if self.is_day_first.is_none() {
            self.is_day_first = match split_date(text) {
                Some(([13..=31, ..=12, 1000..=9999], _)) => Some(true),
                Some(([..=12, 13..=31, 1000..=9999], _)) => Some(false),
                _ => None,
            };
        }
    }

    pub(super) fn parse(&mut self, text: &str) -> Result<Candidates, String> {
        let (time, offset) = self.parse_civil(text).map_err(|error| format!("{} {error}", quoted(text)))?;
        let (first, second) = match (offset, &self.options.zone) {
            (Some(offset), _) => (offset, offset),
            (None, Some(zone)) => match zone.to_ambiguous_timestamp(time).offset() {
                AmbiguousOffset::Unambiguous { offset } => (offset, offset),
                AmbiguousOffset::Fold { before, after } => (before, after),
                AmbiguousOffset::Gap { before, .. } => {
                    return Err(format!(
                        "the start of summer time skips {}; if the clock ignores summer time, pass its offset, \
                         such as --time-zone={before}",
                        quoted(text)
                    ));
                }
            },
            (None, None) => {
                return Err(format!(
                    "{} has no time zone; pass --time-zone with UTC, local or a name such as Europe/Berlin",
                    quoted(text)
                ));
            }
        };
        self.has_local_times |= offset.is_none();
        let to_ms = |offset: Offset| {
            let ms = offset.to_timestamp(time).ok().map(|time| time.as_millisecond()).filter(|ms| *ms >= 0);
            ms.ok_or_else(|| format!("{} is not between 1970 and 9999; correct it", quoted(text)))
        };
        Ok(Candidates { first_ms: to_ms(first)?, second_ms: to_ms(second)? })
    }

    /// The error continues a sentence that begins with `text`.
    fn parse_civil(&mut self, text: &str) -> Result<(DateTime, Option<Offset>), String> {
        let in_utc = |time| (Offset::UTC.to_datetime(time), Some(Offset::UTC));
        if let Some(format) = &self.options.time_format {
            self.has_clock = true;
            let parsed = strtime::parse(format, text).and_then(|parsed| {
                parsed.to_timestamp().map(in_utc).or_else(|_| parsed.to_datetime().map(|time| (time, None)))
            });
            return parsed.map_err(|error| format!("does not match --time-format: {error}"));
        }
        if let Some(time) = parse_unix(text).or_else(|| text.parse().ok()) {
            self.has_clock = true;
            return Ok(in_utc(time));
        }
        let unknown = "is not a time in a known format; correct or remove the line, or pass --time-column, or a \
                       format such as --time-format '%d.%m.%y %H:%M'";
        let (numbers, clock) = split_date(text).ok_or(unknown)?;
        let (year, month, day) = match (numbers, self.is_day_first) {
            ([year @ 1000..=9999, month, day], _)
            | ([day, month, year @ 1000..=9999], Some(true))
            | ([month, day, year @ 1000..=9999], Some(false)) => (year, month, day),
            ([day, month, year @ 1000..=9999], None) if day == month => (year, month, day),
            ([..=12, ..=12, 1000..=9999], None) => {
                let mark = text.chars().find(|it| !it.is_ascii_digit()).unwrap_or('/');
                let clock = ["", " %H:%M", " %H:%M:%S"][clock.matches(':').count().min(2)];
                return Err(format!(
                    "may begin with the day or the month, and no other row decides it; pass --time-format \
                     '%d{mark}%m{mark}%Y{clock}' or '%m{mark}%d{mark}%Y{clock}'"
                ));
            }
            _ => return Err(unknown.to_owned()),
        };
        let date = || Date::new(year, month.try_into().ok()?, day.try_into().ok()?).ok();
        let date = date().ok_or("is not a date, or orders day and month unlike other rows; correct it")?;
        if clock.is_empty() {
            return Ok((date.into(), None));
        }
        self.has_clock = true;
        let clock =
            clock.replace(',', ".").replace('\u{202f}', " ").replace("UTC", "Z").replace('Z', "+00:00");
        let parsed =
            CLOCK_FORMATS.iter().find_map(|format| strtime::parse(format, &clock).ok()).ok_or(unknown)?;
        Ok((date.to_datetime(parsed.to_time().map_err(|_| unknown)?), parsed.offset()))
    }
}

impl Timeline {
    /// Chooses the meaning of the next row's time. It is valid only if `undecided_line` is `None` in the end.
    pub(super) fn choose(&mut self, Candidates { first_ms, second_ms }: Candidates, line: u64) -> i64 {
        // In hourly readings, the clock does not go back, but shows the same time twice.
        let is_repeat = first_ms == self.last_ms && self.last_step_ms >= second_ms - first_ms;
        let ms = if first_ms == second_ms {
            self.is_undecided |= self.pending_line.is_some();
            first_ms
        } else if first_ms < self.last_ms || is_repeat {
            self.repeated_line = self.pending_line.take().or(self.repeated_line).or(Some(line));
            second_ms
        } else {
            self.pending_line.get_or_insert(line);
            first_ms
        };
        self.is_undecided |= ms < self.last_ms;
        (self.last_step_ms, self.last_ms) = (ms - self.last_ms, ms);
        ms
    }

    /// A line in a repeated hour that the order of the rows does not decide.
    pub(super) fn undecided_line(&self) -> Option<u64> {
        self.pending_line.or(self.repeated_line.filter(|_| self.is_undecided))
    }
}

/// Parses Unix seconds, milliseconds, microseconds or nanoseconds. From 2001 to 2286, the length gives the unit.
fn parse_unix(text: &str) -> Option<Timestamp> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    let digits = [whole, fraction].concat();
    if !matches!(whole.len(), 10 | 13 | 16 | 19) || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Timestamp::from_millisecond(format!("{digits:0<13.13}").parse().ok()?).ok()
}

/// Splits a time into the three numbers of its date, and the time of day.
fn split_date(text: &str) -> Option<([i16; 3], &str)> {
    let (date, clock) = text.split_once(['T', ' ']).unwrap_or((text, ""));
    let numbers = date.trim_end_matches(',').split(['-', '/', '.']).map(|number| number.parse().ok());
    Some((numbers.collect::<Option<Vec<i16>>>()?.try_into().ok()?, clock.trim()))
}
