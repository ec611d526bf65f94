//! Integers, durations, sizes and ranges of them.

use super::diagnostic::{Diagnostic, excerpt};
use super::fields::{TomlCodec, TomlItem, wrong_type};
use broker_core::FeatureLevel;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use quorate_common::duration::{self, DAY, MICROSECOND, MILLISECOND, SECOND};
use quorate_common::quantity::{self, ParseError};
use sim::history::{FaultId, QoS};
use sim::scenario::{RandomRange, StepId};
use toml::de::DeValue;

/// The suffixes of sizes, in bytes.
const SIZE_UNITS: [(&str, i128); 8] = [
    ("", 1),
    ("B", 1),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
];

/// The longest simulated time or delay, in nanoseconds.
const TIME_MAX: i128 = DAY;

pub(super) const COUNT: NumberCodec = NumberCodec { unit: Unit::Count, min: 0, max: u64::MAX as i128 };
pub(super) const POSITIVE: NumberCodec = COUNT.at_least(1);
pub(super) const PERCENT: NumberCodec = COUNT.at_most(100);
pub(super) const BYTES: NumberCodec = NumberCodec { unit: Unit::Bytes, ..COUNT };
/// Durations, named after the unit of the field that stores them.
pub(super) const NANOS: NumberCodec = NumberCodec::time(1);
pub(super) const MICROS: NumberCodec = NumberCodec::time(MICROSECOND);
pub(super) const MILLIS: NumberCodec = NumberCodec::time(MILLISECOND);
/// An MQTT interval in seconds, such as a session expiry, which may be longer than any run.
pub(super) const SECONDS: NumberCodec = NumberCodec::time(SECOND).at_most(u32::MAX as i128);

/// Parses a size such as `4KiB`.
pub(crate) fn parse_size(text: &str) -> Result<i128, String> {
    BYTES.parse(text)
}

/// A type that is stored as a whole number.
pub(super) trait TomlInteger: Sized {
    const MAX: i128;
    /// Converts a number that is within the type's range.
    fn from_number(number: i128) -> Self;
    fn number(&self) -> i128;
}

macro_rules! integers {
    ($($type:ty: $inner:ty, $wrap:expr, $unwrap:expr;)*) => {$(
        impl TomlInteger for $type {
            const MAX: i128 = <$inner>::MAX as i128;

            fn from_number(number: i128) -> Self {
                let wrap: fn($inner) -> Self = $wrap;
                wrap(number as $inner)
            }

            fn number(&self) -> i128 {
                let unwrap: fn(Self) -> $inner = $unwrap;
                unwrap(*self) as i128
            }
        }
    )*};
}

integers! {
    Instant: u64, Instant::from_nanos, Instant::as_nanos;
    FeatureLevel: u16, FeatureLevel::new, FeatureLevel::number;
    NodeId: u32, NodeId, |id| id.0;
    ShardId: u16, ShardId, |id| id.0;
    StepId: u32, StepId, |id| id.0;
    FaultId: u32, FaultId, |id| id.0;
}

macro_rules! primitive_integers {
    ($($type:ty),*) => { integers! { $($type: $type, |number| number, |number| number;)* } };
}

primitive_integers!(u8, u16, u32, u64, usize, i32, i64);

impl TomlInteger for QoS {
    const MAX: i128 = 2;

    fn from_number(number: i128) -> Self {
        [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][number as usize]
    }

    fn number(&self) -> i128 {
        *self as i128
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Count,
    Bytes,
    /// A duration that is stored as a multiple of this many nanoseconds.
    Time(i128),
}

/// A bounded number with a unit.
#[derive(Clone, Copy, Debug)]
pub(super) struct NumberCodec {
    unit: Unit,
    min: i128,
    max: i128,
}

impl NumberCodec {
    const fn time(resolution: i128) -> Self {
        NumberCodec { unit: Unit::Time(resolution), min: 0, max: TIME_MAX / resolution }
    }

    pub(super) const fn at_least(self, min: i128) -> Self {
        NumberCodec { min, ..self }
    }

    pub(super) const fn at_most(self, max: i128) -> Self {
        NumberCodec { max, ..self }
    }

    /// Formats a stored number as it appears in a file, without quotes.
    pub(super) fn format(&self, number: i128) -> String {
        match self.unit {
            Unit::Time(resolution) => duration::format_exact(number * resolution),
            Unit::Bytes if number > 0 && number % (1 << 20) == 0 => format!("{}MiB", number >> 20),
            Unit::Bytes if number > 0 && number % (1 << 10) == 0 => format!("{}KiB", number >> 10),
            Unit::Bytes | Unit::Count => number.to_string(),
        }
    }

    fn expected(&self) -> &'static str {
        match self.unit {
            Unit::Count => "a whole number",
            Unit::Bytes => "a size such as 200 or \"4KiB\"",
            Unit::Time(_) => "a duration with a unit, such as \"1.5s\" or \"200ms\"",
        }
    }

    fn parse(&self, text: &str) -> Result<i128, String> {
        let number = match self.unit {
            Unit::Count => quantity::parse(text, &[("", 1)], 1),
            Unit::Bytes => quantity::parse(text, &SIZE_UNITS, 1),
            Unit::Time(resolution) => duration::parse_exact(text, resolution),
        };
        let shown = excerpt(text);
        match number {
            Ok(number) => self.check(number),
            Err(ParseError::Invalid) => Err(format!("expected {}, but found \"{shown}\"", self.expected())),
            Err(ParseError::TooPrecise) => {
                Err(format!("\"{shown}\" is too precise; use a multiple of {}", self.format(1)))
            }
        }
    }

    fn check(&self, number: i128) -> Result<i128, String> {
        if (self.min..=self.max).contains(&number) {
            return Ok(number);
        }
        let [number, min, max] = [number, self.min, self.max].map(|number| self.format(number));
        Err(format!("{number} is out of range; use a value from {min} to {max}"))
    }
}

impl<T: TomlInteger> TomlCodec<T> for NumberCodec {
    fn decode(&self, item: &TomlItem<'_>) -> Result<T, Diagnostic> {
        let bounds = self.at_most(self.max.min(T::MAX));
        let number = match item.get_ref() {
            DeValue::String(text) => bounds.parse(text),
            DeValue::Integer(integer) => match i64::from_str_radix(integer.as_str(), integer.radix()) {
                Ok(number) if number == 0 || !matches!(self.unit, Unit::Time(_)) => {
                    bounds.check(number.into())
                }
                Ok(_) => return Err(wrong_type(item, self.expected())),
                Err(_) => bounds.parse(integer.as_str()),
            },
            _ => return Err(wrong_type(item, self.expected())),
        };
        number.map(T::from_number).map_err(|message| Diagnostic::new(item.span().start, message))
    }

    fn encode(&self, value: &T) -> String {
        let text = self.format(value.number());
        // TOML integers end at `i64::MAX`, so a larger seed is a string too.
        if text.parse::<i64>().is_ok() { text } else { format!("\"{text}\"") }
    }
}

/// A number, or an inclusive range of numbers such as `"1ms..5ms"`.
pub(super) struct RangeCodec(pub(super) NumberCodec);

impl TomlCodec<RandomRange> for RangeCodec {
    fn decode(&self, item: &TomlItem<'_>) -> Result<RandomRange, Diagnostic> {
        let Some((min, max)) = item.get_ref().as_str().and_then(|text| text.split_once("..")) else {
            return self.0.decode(item).map(RandomRange::exactly);
        };
        let error = |message: String| Diagnostic::new(item.span().start, message);
        let bound = |text: &str| self.0.parse(text).map(u64::from_number).map_err(error);
        let span = RandomRange { min: bound(min)?, max: bound(max)? };
        if span.min > span.max {
            return Err(error("the range ends before it begins; write the lower bound first".to_owned()));
        }
        Ok(span)
    }

    fn encode(&self, span: &RandomRange) -> String {
        if span.min == span.max {
            return self.0.encode(&span.min);
        }
        format!("\"{}..{}\"", self.0.format(span.min.into()), self.0.format(span.max.into()))
    }
}
