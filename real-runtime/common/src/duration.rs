//! Durations as people read and write them, on the command line and in scenario files.
//!
//! A duration is a decimal number with a unit, such as `1.5h`, or a sum with decreasing units, such as
//! `3 h 20 min`. The constants are in nanoseconds.

use crate::quantity::{self, ParseError};

pub const MICROSECOND: i128 = 1_000;
pub const MILLISECOND: i128 = 1_000_000;
pub const SECOND: i128 = 1_000_000_000;
pub const DAY: i128 = 86_400 * SECOND;

/// The suffixes of durations, in nanoseconds.
const UNITS: [(&str, i128); 9] = [
    ("ns", 1),
    ("us", MICROSECOND),
    ("µs", MICROSECOND),
    ("ms", MILLISECOND),
    ("s", SECOND),
    ("min", 60 * SECOND),
    ("m", 60 * SECOND),
    ("h", 3_600 * SECOND),
    ("d", DAY),
];

/// Formats a duration in its two largest units, such as `3 h 20 min`.
pub fn format(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// Formats nanoseconds in one unit and without rounding, such as `1.5s`.
pub fn format_exact(nanos: i128) -> String {
    let (sign, nanos) = (if nanos < 0 { "-" } else { "" }, nanos.abs());
    let (suffix, unit) = match nanos {
        0 => ("s", SECOND),
        _ if nanos % DAY == 0 => ("d", DAY),
        _ if nanos % (3_600 * SECOND) == 0 => ("h", 3_600 * SECOND),
        SECOND.. => ("s", SECOND),
        MILLISECOND.. => ("ms", MILLISECOND),
        MICROSECOND.. => ("us", MICROSECOND),
        _ => ("ns", 1),
    };
    let fraction = format!(".{:0width$}", nanos % unit, width = unit.ilog10() as usize);
    format!("{sign}{}{}{suffix}", nanos / unit, fraction.trim_end_matches('0').trim_end_matches('.'))
}

/// Parses a command's argument into a positive number of seconds. A number without a unit means seconds.
pub fn parse(text: &str) -> Result<u32, &'static str> {
    let seconds = quantity::parse(text, &[("", 1)], 1).or_else(|_| parse_exact(text, SECOND));
    match seconds.map(u32::try_from) {
        Ok(Ok(seconds @ 1..)) => Ok(seconds),
        Err(ParseError::TooPrecise) => Err("write a whole number of seconds, such as 90s or 1.5min"),
        _ => Err("write a duration from 1s to 49710d, such as 90s, 15m, 2h or 7d"),
    }
}

/// Parses the age at which a command deletes data, into seconds. It needs an unambiguous unit, and may be in years.
pub fn parse_age(text: &str) -> Result<u32, &'static str> {
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit.eq_ignore_ascii_case("m")) {
        return Err("`m` could mean minutes or months; write 6min for six minutes, or 183d for six months");
    }
    if !text.contains(char::is_alphabetic) {
        return Err("add a unit, as in 12h or 30d");
    }
    let seconds = match text.strip_suffix('y') {
        Some(years) => parse(&format!("{years}d")).ok().and_then(|it| it.checked_mul(365)),
        None => parse(text).ok(),
    };
    seconds.ok_or("write a duration with a unit, from 1s to 136y, such as 30min, 12h, 90d or 2y")
}

/// Parses a signed duration, and returns it as a multiple of `resolution` nanoseconds. It must have a unit.
pub fn parse_exact(text: &str, resolution: i128) -> Result<i128, ParseError> {
    let (sign, mut rest) = quantity::split_sign(text);
    let (mut nanos, mut previous_unit) = (0, i128::MAX);
    loop {
        let (digits, tail) = quantity::split_number(rest);
        let (suffix, tail) = tail.split_at(tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len()));
        let unit = quantity::unit_size(suffix, &UNITS)?;
        // This refuses a mistyped range such as `1s 5s`, and bounds the sum.
        if unit >= previous_unit {
            return Err(ParseError::Invalid);
        }
        nanos += quantity::multiply(digits, unit)?;
        if tail.is_empty() {
            return quantity::divide(sign * nanos, resolution);
        }
        (rest, previous_unit) = (tail, unit);
    }
}

#[cfg(test)]
mod tests {
    use super::{DAY, MILLISECOND, ParseError, SECOND, format, format_exact, parse, parse_age, parse_exact};

    #[test]
    fn durations_have_units_and_bounds() {
        assert_eq!(["90", "+90", "15m", "2h", "7d"].map(parse), [90, 90, 900, 7_200, 604_800].map(Ok));
        assert_eq!(["10min", "1.5h", "1h30m", "2000 ms"].map(parse), [600, 5_400, 5_400, 2].map(Ok));
        for text in ["", "0s", "-1", "1w", "49711d", "1.5", "1.5s", "18446744073709551615d"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_malformed_durations_are_refused() {
        for text in
            ["", "5", "s", ".s", "1h30", "1 2s", "1s 5s", "1s 1h", "1h -5m", "1.2.3s", "1s..5ms", "1µ"]
        {
            assert_eq!(parse_exact(text, 1), Err(ParseError::Invalid), "{text}");
        }
        assert_eq!(parse_exact("1.5ms", MILLISECOND), Err(ParseError::TooPrecise));
    }

    #[test]
    fn an_age_needs_an_unambiguous_unit() {
        assert_eq!(["1s", "6min", "1y", "0.5y"].map(parse_age), [1, 360, 31_536_000, 15_768_000].map(Ok));
        for text in ["6m", "6 M", "1h30m", "6mo", "90", "", "y", "0y", "137y", "1day"] {
            assert!(parse_age(text).is_err(), "{text}");
        }
    }

    #[test]
    fn printed_durations_can_be_parsed() {
        for seconds in [1, 59, 60, 600, 3_599, 3_600, 12_000, 86_400, 90_000] {
            assert_eq!(parse(&format(seconds.into())), Ok(seconds));
        }
        for nanos in [0, 1, 1_500, -1_500 * MILLISECOND, 7_200 * SECOND, DAY, DAY + 1] {
            assert_eq!(parse_exact(&format_exact(nanos), 1), Ok(nanos));
        }
    }
}
