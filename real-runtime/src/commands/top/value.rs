//! Formatting and ordering of table cells.

use quorate_common::escape::plain;
use std::cmp::Ordering;
use std::fmt;

/// Maximum length of a text cell, in characters. Clients control this text.
const TEXT_MAX: usize = 200;

/// The value of a table cell.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    /// The cell's value is unknown or absent.
    Missing,
    /// Text in which control characters are escaped.
    Text(String),
    Count(u64),
    PerSecond(f64),
    Percent(f64),
    Bytes(u64),
    Seconds(u64),
}

impl Value {
    /// Truncates and escapes untrusted `text`.
    pub(super) fn text(text: &str) -> Self {
        let end = text.char_indices().nth(TEXT_MAX).map_or(text.len(), |(end, _)| end);
        match &text[..end] {
            "" => Value::Missing,
            text => Value::Text(plain(text).into_owned()),
        }
    }

    /// The default sort order: text ascending, numbers descending, unknown values last.
    pub(super) fn order(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Value::Text(one), Value::Text(other)) => one.cmp(other),
            _ => other.number().total_cmp(&self.number()),
        }
    }

    fn number(&self) -> f64 {
        match self {
            Value::Missing => f64::NEG_INFINITY,
            // A column never mixes text and numbers, so text is only compared with `Missing` here.
            Value::Text(_) => 0.0,
            Value::Count(number) | Value::Bytes(number) | Value::Seconds(number) => *number as f64,
            Value::PerSecond(number) | Value::Percent(number) => *number,
        }
    }
}

impl From<Option<u64>> for Value {
    fn from(count: Option<u64>) -> Self {
        count.map_or(Value::Missing, Value::Count)
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Missing => f.write_str("-"),
            Value::Text(text) => f.write_str(text),
            Value::Count(count) => f.write_str(&thousands(*count)),
            Value::PerSecond(rate) if *rate > 0.0 && *rate < 0.0095 => write!(f, "{rate:.3}"),
            Value::PerSecond(rate) if *rate > 0.0 && *rate < 0.095 => write!(f, "{rate:.2}"),
            Value::PerSecond(rate) if *rate > 0.0 && *rate < 9.95 => write!(f, "{rate:.1}"),
            Value::PerSecond(rate) => f.write_str(&thousands(rate.round() as u64)),
            Value::Percent(share) => write!(f, "{share:.0}%"),
            Value::Bytes(bytes) => f.write_str(&scaled(*bytes)),
            Value::Seconds(seconds) => f.write_str(&duration(*seconds)),
        }
    }
}

/// Formats `1234567` as `1,234,567`.
fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let groups: Vec<&str> = digits
        .as_bytes()
        .rchunks(3)
        .rev()
        .map(|group| std::str::from_utf8(group).expect("digits are ASCII"))
        .collect();
    groups.join(",")
}

/// Formats a byte count with two or three significant digits and a decimal unit.
fn scaled(bytes: u64) -> String {
    let mut scaled = bytes as f64;
    let mut units = ["B", "kB", "MB", "GB", "TB", "PB"].into_iter();
    let mut unit = units.next().expect("the list of units is not empty");
    while let (true, Some(larger)) = (scaled >= 999.5, units.next()) {
        (scaled, unit) = (scaled / 1_000.0, larger);
    }
    match unit {
        "B" => format!("{bytes} B"),
        _ if scaled < 9.95 => format!("{scaled:.1} {unit}"),
        _ => format!("{scaled:.0} {unit}"),
    }
}

/// Formats a duration in the largest unit in which its value is at least 2.
fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::{TEXT_MAX, Value};

    #[test]
    fn values_are_short_and_have_units() {
        for (value, shown) in [
            (Value::Missing, "-"),
            (Value::Count(1_234_567), "1,234,567"),
            (Value::Count(7), "7"),
            (Value::PerSecond(0.0), "0"),
            (Value::PerSecond(0.001), "0.001"),
            (Value::PerSecond(1.0 / 60.0), "0.02"),
            (Value::PerSecond(0.25), "0.2"),
            (Value::PerSecond(1_204.4), "1,204"),
            (Value::Percent(7.4), "7%"),
            (Value::Bytes(999), "999 B"),
            (Value::Bytes(88_000_000), "88 MB"),
            (Value::Bytes(999_999), "1.0 MB"),
            (Value::Seconds(119), "119 s"),
            (Value::Seconds(86_400), "24 h"),
            (Value::Seconds(864_000), "10 d"),
            (Value::text("a\u{1b}[2J"), "a\\u{1b}[2J"),
            (Value::text(""), "-"),
        ] {
            assert_eq!(value.to_string(), shown);
        }
        assert_eq!(Value::text(&"é".repeat(65_535)).to_string(), "é".repeat(TEXT_MAX));
    }

    #[test]
    fn numbers_sort_descending_and_missing_values_last() {
        let mut rates = [Value::Missing, Value::PerSecond(1.0), Value::PerSecond(2.0)];
        rates.sort_by(Value::order);
        assert_eq!(rates, [Value::PerSecond(2.0), Value::PerSecond(1.0), Value::Missing]);
        let mut names = [Value::Missing, Value::text("b"), Value::text("a")];
        names.sort_by(Value::order);
        assert_eq!(names, [Value::text("a"), Value::text("b"), Value::Missing]);
    }
}
