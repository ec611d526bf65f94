//! The error of configuration validation, and the range check that most numeric options use.

use std::ops::RangeInclusive;

/// A validation error for one configuration key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{sentence}")]
pub struct InvalidOption {
    /// The dotted key, including its section.
    pub key: String,
    /// A message that states the problem and the remedy.
    pub sentence: String,
}

/// Rejects a `value` of the option `key` that is outside `bounds`.
pub(super) fn check_range(key: &str, value: u64, bounds: RangeInclusive<u64>) -> Result<(), InvalidOption> {
    if bounds.contains(&value) {
        return Ok(());
    }
    let (min, max) = bounds.into_inner();
    let remedy = match max {
        u64::MAX => format!("set it to {min} or more"),
        max => format!("set it to a value from {min} to {max}"),
    };
    Err(invalid(key, format!("`{key}` cannot be {value}; {remedy}")))
}

/// Creates the error for the option `key`.
pub(super) fn invalid(key: &str, message: impl Into<String>) -> InvalidOption {
    InvalidOption { key: key.to_owned(), sentence: message.into() }
}
