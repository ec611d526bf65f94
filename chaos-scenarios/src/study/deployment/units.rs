//! Reads the values of a site file in the forms of scenario files.

use crate::generate::scenario_file::parse_size;
use quorate_common::duration::parse_exact;
use serde::de::Error as _;
use serde::{Deserialize as _, Deserializer};
use toml::Value;

/// A duration such as `"1.5s"`, or a number of seconds.
pub(super) fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
    let value = Value::deserialize(from)?;
    let text = value.as_str().and_then(|text| parse_exact(text, 1).ok()).map(|nanos| nanos as f64 / 1e9);
    let seconds = text.or(value.as_float()).or(value.as_integer().map(|seconds| seconds as f64));
    seconds
        .ok_or_else(|| D::Error::custom(format!("{value} is not a duration, such as \"1.5s\" or \"200ms\"")))
}

pub(super) fn whole_seconds<'de, D: Deserializer<'de>, T: TryFrom<i64>>(from: D) -> Result<T, D::Error> {
    let seconds = seconds(from)?;
    let whole = T::try_from(seconds as i64).ok().filter(|_| seconds.fract() == 0.0);
    whole.ok_or_else(|| {
        D::Error::custom(format!("{seconds} s is not a whole number of seconds within the limit"))
    })
}

/// A size such as `200` or `"4KiB"`.
pub(super) fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
    let value = Value::deserialize(from)?;
    let bytes = value.as_str().map_or(value.as_integer().map(i128::from), |text| parse_size(text).ok());
    let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| D::Error::custom(format!("{value} is not a size, such as 200 or \"4KiB\"")))
}

/// A list of texts, or one without brackets.
pub(super) fn list<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    match Value::deserialize(from)? {
        Value::String(text) => Ok(vec![text]),
        list => list.try_into().map_err(D::Error::custom),
    }
}
