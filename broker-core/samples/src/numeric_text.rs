//! Recognizes numbers that were sent as text, such as the JSON string `"21.5"`.

use crate::cell::lenient_number;
use crate::unit;

/// A spreadsheet keeps this many significant digits.
const DIGITS_MAX: usize = 15;
/// A longer integer with a plus sign is more likely a telephone number.
const SIGNED_DIGITS_MAX: usize = 6;

/// A number within text.
#[derive(Debug, PartialEq, Eq)]
pub enum NumericText<'a> {
    /// A number, converted to JSON syntax.
    Number(String),
    /// Text such as `21,5`, and its number if the comma is a decimal separator. It may also separate two values.
    Comma(String),
    /// The number and the unit of text such as `21.5 °C` or `60%`.
    WithUnit(String, &'a str),
    /// An integer with leading zeros, such as `07`. It may be a reading or an identifier.
    Padded,
}

impl<'a> NumericText<'a> {
    /// Returns `None` for other text, including identifiers such as `12E3` and `+4930123`.
    pub fn parse(text: &'a str) -> Option<Self> {
        let text = text.trim();
        let text = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
        if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
            return None;
        }
        // A full stop after a number is more likely punctuation.
        if let Some(number) = lenient_number(text).filter(|_| !text.ends_with('.')) {
            if text.len() > 1 && text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit()) {
                return Some(NumericText::Padded);
            }
            return (!is_identifier(text)).then_some(NumericText::Number(number));
        }
        if let Some((whole, fraction)) = text.split_once(',').filter(|(_, fraction)| !fraction.is_empty()) {
            return lenient_number(&format!("{whole}.{fraction}")).map(NumericText::Comma);
        }
        let (number, unit) = unit::split(text)?;
        lenient_number(number).map(|number| NumericText::WithUnit(number, unit))
    }
}

fn is_identifier(number: &str) -> bool {
    if number.contains(['.', '-']) {
        return false;
    }
    match number.strip_prefix('+') {
        Some(digits) => digits.len() > SIGNED_DIGITS_MAX,
        None => {
            number.len() > 1 && number.starts_with('0')
                || number.contains(['e', 'E']) && !number.contains('+')
                || is_long_integer(number)
        }
    }
}

/// Whether a spreadsheet changes the last digits of the JSON number `number`, which is then often an identifier.
pub fn is_long_integer(number: &str) -> bool {
    let digits = number.trim_start_matches('-').trim_end_matches('0');
    digits.len() > DIGITS_MAX && digits.bytes().all(|byte| byte.is_ascii_digit())
}
