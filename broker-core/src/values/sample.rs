//! The samples that one reading has for a rule.

use super::rule::{ValueRule, format_number};
use crate::alerts::ReadingPosition;
use crate::archive::row::Row;
use quorate_samples::value::{self, Value, ValueOptions};

/// The part of an unreadable value that is kept.
const TEXT_CHARACTERS_MAX: usize = 40;

/// The value of a rule's field. Its text comes from a payload, and is untrusted.
#[derive(Clone, Debug, PartialEq)]
pub enum SampleValue {
    /// A number, and its unit, which may be empty.
    Number(f64, Box<str>),
    /// A boolean, or a few words.
    State(Box<str>),
    /// `null`, NaN, or a word such as `unavailable`.
    Missing,
    /// The payload lacks the field.
    Absent,
    /// The start of other text. It is empty for binary data.
    Unreadable(Box<str>),
}

/// The relation of a value to a rule, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub enum Verdict {
    /// Within the limits by more than their margins, or in another state.
    Clear,
    /// Within the limits, but close to one.
    Near,
    /// Not comparable with the rule.
    Unreadable,
    /// Out of range, by this much.
    Beyond(f64),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Sample {
    /// The measured time.
    pub(super) time_ms: i64,
    /// The arrival on this node's monotonic clock. It is negative before the node's start.
    pub(super) seen_ms: i64,
    pub(super) position: ReadingPosition,
    pub(super) value: SampleValue,
    pub(super) verdict: Verdict,
}

impl SampleValue {
    /// The number with its unit, or the text.
    pub fn text(&self) -> Option<String> {
        match self {
            SampleValue::Number(number, unit) if unit.is_empty() => Some(format_number(*number)),
            SampleValue::Number(number, unit) => Some(format!("{} {unit}", format_number(*number))),
            SampleValue::State(text) | SampleValue::Unreadable(text) => Some(text.to_string()),
            SampleValue::Missing | SampleValue::Absent => None,
        }
    }

    /// The value of the payload `text`.
    pub(super) fn of_text(text: &str) -> Self {
        let mut whole = SampleValue::Absent;
        value::values(text.as_bytes(), ValueOptions::default(), &mut |_, value| whole = Self::of(value));
        whole
    }

    fn of(value: Value<'_>) -> Self {
        match value {
            Value::Number(number, unit) => {
                SampleValue::Number(number, unit.chars().take(TEXT_CHARACTERS_MAX).collect())
            }
            Value::State(state) => SampleValue::State(state.into()),
            Value::Missing => SampleValue::Missing,
            Value::Unreadable(text) => {
                SampleValue::Unreadable(text.chars().take(TEXT_CHARACTERS_MAX).collect())
            }
        }
    }
}

impl Verdict {
    /// Whether the value is readable and in range.
    pub fn is_healthy(self) -> bool {
        self <= Verdict::Near
    }
}

impl Sample {
    /// The time from the measurement to the arrival.
    pub(super) fn delay_ms(&self) -> i64 {
        self.position.arrived_ms - self.time_ms
    }
}

/// Parses `row` once, and returns the samples of each of the `rules`, sorted by time. Each rule gets at least one
/// sample, and of several with one time only the worst.
pub(super) fn samples_of(row: &Row, seen_ms: i64, rules: &[&ValueRule]) -> Vec<Vec<Sample>> {
    let position = ReadingPosition { arrived_ms: row.arrived_ms, offset: row.id };
    let sample = |rule: &ValueRule, time_ms, value| Sample {
        time_ms,
        seen_ms,
        position,
        verdict: rule.judge(&value),
        value,
    };
    let is_indexed = |rule: &&ValueRule| {
        rule.field.split('.').any(|part| part.starts_with(|first: char| first.is_ascii_digit()))
    };
    let options = ValueOptions { has_all_indexes: rules.iter().any(is_indexed), ..ValueOptions::default() };
    let (mut lists, mut latest_ms) = (vec![Vec::<Sample>::new(); rules.len()], None);
    row.raw().samples(options, &mut |time_ms, field, value| {
        latest_ms = latest_ms.max(Some(time_ms));
        for (rule, list) in rules.iter().zip(&mut lists).filter(|(rule, _)| rule.field == field) {
            let new = sample(rule, time_ms, SampleValue::of(value));
            match list.last_mut().filter(|last| last.time_ms == time_ms) {
                Some(last) if new.verdict > last.verdict => *last = new,
                Some(_) => {}
                None => list.push(new),
            }
        }
    });
    for (rule, list) in rules.iter().zip(&mut lists) {
        if list.is_empty() {
            list.push(sample(rule, latest_ms.unwrap_or(row.arrived_ms), SampleValue::Absent));
        }
        list.sort_by_key(|sample| sample.time_ms);
    }
    lists
}
