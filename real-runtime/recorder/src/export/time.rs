//! Parses time zones and time ranges, and formats times.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::temporal::{DateTimeParser, DateTimePrinter};
use jiff::tz::TimeZone;
use quorate_common::duration::{self, MILLISECOND};
use quorate_common::error::Failure;
use quorate_samples::time::parse_unix_ms;
use std::time::SystemTime;

const DAYS_PER_MONTH: f64 = 365.25 / 12.0;
const PRINTER: DateTimePrinter = DateTimePrinter::new().precision(Some(3));

/// A non-empty range of times, which includes its start and excludes its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    /// The start, in Unix milliseconds. `i64::MIN` if there is none.
    pub since_ms: i64,
    /// The end. `i64::MAX` if there is none.
    pub until_ms: i64,
}

impl TimeRange {
    pub(super) const ALL: TimeRange = TimeRange { since_ms: i64::MIN, until_ms: i64::MAX };

    pub(super) fn contains(self, time_ms: i64) -> bool {
        (self.since_ms..self.until_ms).contains(&time_ms)
    }

    /// Parses `--since` and `--until`. Times without an offset are in `zone`.
    ///
    /// # Errors
    /// If a time is invalid, or the range is empty.
    pub fn parse(
        since: Option<&str>,
        until: Option<&str>,
        zone: &TimeZone,
        now: SystemTime,
    ) -> Result<Self, Failure> {
        let parse = |flag: &str, text: &str| {
            parse_ms(text.trim(), zone, now).ok_or_else(|| {
                Failure::usage(format!(
                    "{flag} {text:?} is not a time; write an age such as 90min or 7d, today, yesterday, \
                     2027-01-31, 2027-01-31T08:00, 2027-01-31T08:00+01:00, or a Unix time"
                ))
            })
        };
        let since_ms = since.map_or(Ok(i64::MIN), |text| parse("--since", text))?;
        let until_ms = until.map_or(Ok(i64::MAX), |text| parse("--until", text))?;
        if since_ms >= until_ms {
            return Err(Failure::usage(format!(
                "--since ({}) must be earlier than --until ({}); to select one day, give the next day \
                 as --until",
                describe(since_ms, zone),
                describe(until_ms, zone)
            )));
        }
        Ok(TimeRange { since_ms, until_ms })
    }
}

/// Returns a warning if the value `text` of the option `flag` is an age such as `6m`.
pub fn ambiguous_age_warning(flag: &str, text: &str) -> Option<String> {
    let number = text.trim().strip_suffix('m')?.trim_end();
    let days = (number.parse::<f64>().ok()? * DAYS_PER_MONTH).round();
    Some(format!(
        "{flag} {number}m means minutes, not months; write {number}min for minutes, or {days}d for months"
    ))
}

/// Replaces `today` and `yesterday` by the start of that day on this host's clock, unless the user has named a `zone`.
/// Any other time is returned unchanged.
pub fn resolve_local_day(text: Option<&str>, zone: Option<&str>, now: SystemTime) -> Option<String> {
    let text = text?.trim();
    let start = || format(parse_ms(text, &TimeZone::system(), now)?, &TimeZone::UTC);
    let is_local_day = zone.is_none() && matches!(text, "today" | "yesterday");
    Some(is_local_day.then(start).flatten().unwrap_or_else(|| text.to_owned()))
}

/// Parses `local`, an IANA name, or an offset.
///
/// # Errors
/// If the host does not know the zone.
pub fn parse_zone(text: &str) -> Result<TimeZone, Failure> {
    let zone = match text {
        "UTC" | "utc" | "Z" => Ok(TimeZone::UTC),
        "local" => TimeZone::try_system(),
        _ if text.starts_with(['+', '-']) => DateTimeParser::new().parse_time_zone(text),
        // POSIX rules are refused, because their `UTC+1` means one hour behind UTC.
        _ => TimeZone::get(text),
    };
    zone.map_err(|_| {
        Failure::usage(format!(
            "the time zone {text:?} is unknown; write an offset such as +01:00, or a name such as \
             Europe/Berlin, which needs the package tzdata"
        ))
    })
}

fn parse_ms(text: &str, zone: &TimeZone, now: SystemTime) -> Option<i64> {
    let now = Timestamp::try_from(now).ok()?;
    if let Some(age_ms @ 0..) = parse_age_ms(text) {
        return now.as_millisecond().checked_sub(age_ms.try_into().ok()?);
    }
    // Up to eight digits are a year or a date.
    if text.bytes().take_while(u8::is_ascii_digit).count() > 8 {
        return parse_unix_ms(text);
    } else if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time.as_millisecond());
    }
    let today = zone.to_datetime(now).date();
    let civil: DateTime = match text {
        "now" => return Some(now.as_millisecond()),
        "today" => today.into(),
        "yesterday" => today.yesterday().ok()?.into(),
        // The parser would ignore a zone in brackets.
        _ if text.contains('[') => return None,
        _ => text.parse().ok()?,
    };
    Some(zone.to_timestamp(civil).ok()?.as_millisecond())
}

/// Parses a duration, or a number of weeks.
pub(super) fn parse_age_ms(text: &str) -> Option<i128> {
    match text.strip_suffix('w') {
        Some(weeks) => duration::parse_exact(&format!("{weeks}d"), MILLISECOND).ok()?.checked_mul(7),
        None => duration::parse_exact(text, MILLISECOND).ok(),
    }
}

/// Formats a time in ISO 8601. It always has three decimals, because pandas expects one format in a column.
pub(super) fn format(ms: i64, zone: &TimeZone) -> Option<String> {
    let mut text = String::new();
    write(ms, zone, &mut text).map(|()| text)
}

/// Appends the result of [`format`] to `text`.
pub(super) fn write(ms: i64, zone: &TimeZone, text: &mut String) -> Option<()> {
    let time = Timestamp::from_millisecond(ms).ok()?;
    match *zone == TimeZone::UTC {
        true => PRINTER.print_timestamp(&time, text).ok(),
        false => PRINTER.print_timestamp_with_offset(&time, zone.to_offset(time), text).ok(),
    }
}

/// The time that a clock in `zone` shows.
pub(super) fn to_local(ms: i64, zone: &TimeZone) -> Option<DateTime> {
    Some(zone.to_datetime(Timestamp::from_millisecond(ms).ok()?))
}

/// Parses a device's date or time in ISO 8601, and converts it to `zone` if it has an offset.
pub(super) fn parse_local(text: &str, zone: &TimeZone) -> Option<DateTime> {
    // The parser also accepts digits without separators, and a zone in brackets.
    if !matches!(text.as_bytes().get(4..8)?, [b'-', _, _, b'-']) || text.contains('[') {
        return None;
    }
    let local = text.parse().map(|time| zone.to_datetime(time)).or_else(|_| text.parse::<DateTime>()).ok()?;
    // Excel has no earlier dates.
    (local.year() >= 1900).then_some(local)
}

/// Appends a time to `text` as spreadsheets recognize it, without a `T` or a zone.
pub(super) fn write_local(time: DateTime, text: &mut String) {
    PRINTER.separator(b' ').print_datetime(&time, text).expect("a string accepts any text");
}

/// The name under which another host knows the zone `text`, which differs only for `local`.
///
/// # Errors
/// If this host's zone has no name.
pub fn portable_zone(text: &str) -> Result<String, Failure> {
    let zone = parse_zone(text)?;
    let name = if text == "local" { zone.iana_name() } else { Some(text) };
    name.map(str::to_owned).ok_or_else(|| {
        Failure::usage(
            "this host's time zone has no name; write one such as Europe/Berlin, or an offset such as +01:00",
        )
    })
}

/// Formats a time in UTC for a message to the user.
pub fn describe_utc(ms: i64) -> String {
    describe(ms, &TimeZone::UTC)
}

/// Formats a time for a message to the user, even if it is outside the calendar.
pub(super) fn describe(ms: i64, zone: &TimeZone) -> String {
    format(ms, zone).unwrap_or_else(|| format!("{ms} ms"))
}
