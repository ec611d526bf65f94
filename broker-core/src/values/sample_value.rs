//! The value of a rule's field, and its relation to the rule.

use quorate_samples::value::{self, Value, ValueOptions};

/// How long a value must be clearly good, or else merely good, before its excursion ends.
pub(super) const CLEAR_HOLD_MS: i64 = 20_000;
pub(super) const NEAR_HOLD_MS: i64 = 30 * 60_000;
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

    pub(super) fn of(value: Value<'_>) -> Self {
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

/// Writes very small and very large numbers with an exponent.
pub(super) fn format_number(number: f64) -> String {
    if number == 0.0 || (1e-4..1e15).contains(&number.abs()) {
        number.to_string()
    } else {
        format!("{number:e}")
    }
}
