//! Helpers for validating the configuration: range checks and error construction.

use super::file::InvalidOption;
use std::ops::RangeInclusive;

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
