//! Helpers for validating the configuration: range checks and error construction.

use std::ops::RangeInclusive;

/// A validation error for one configuration key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidOption {
    /// The dotted key, including its section.
    pub key: String,
    /// A message that states the problem and the remedy.
    pub sentence: String,
}

pub(super) fn within(key: &str, value: u64, bounds: RangeInclusive<u64>) -> Result<(), InvalidOption> {
    if bounds.contains(&value) {
        return Ok(());
    }
    let (least, most) = bounds.into_inner();
    let remedy = match most {
        u64::MAX => format!("set it to {least} or more"),
        most => format!("set it to something from {least} to {most}"),
    };
    Err(complaint(key, format!("`{key}` cannot be {value}; {remedy}")))
}

pub(super) fn complaint(key: &str, sentence: String) -> InvalidOption {
    InvalidOption { key: key.to_owned(), sentence }
}
