//! Keeps a spreadsheet from evaluating or converting text.
//!
//! CSV has no types, and spreadsheets interpret quoted cells too. A leading apostrophe keeps a cell text.
//!
//! Text gets one if it begins with `=`, `+`, `-`, `@`, `#` or an apostrophe, or resembles a number, a date or
//! a boolean, such as `5%`, `SEPT2` or `TRUE`. Month names are recognized only in English. A formula after a
//! comma, semicolon, tab or line break within a cell also gets one, in case the file is opened with the wrong
//! separator.

use quorate_common::escape::plain;
use quorate_samples::cell::{any_byte, has_control, is_non_finite, may_start_control};
use std::borrow::Cow;

/// The characters that start a formula, and their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// The characters at which a spreadsheet can split a cell, if it expects another separator.
const SEPARATORS: [char; 5] = [',', ';', '\t', '\n', '\r'];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Protects a text cell. Ordinary words and topics are unchanged.
pub(super) fn protect_text(text: &str) -> Cow<'_, str> {
    let trimmed = text.trim();
    let is_interpreted = trimmed.starts_with(FORMULA_STARTS) && !is_non_finite(text)
        || trimmed.starts_with(['\'', '#'])
        || ["true", "false"].iter().any(|word| trimmed.eq_ignore_ascii_case(word))
        || resembles_number_or_date(trimmed);
    let text = protect_interior(text);
    if is_interpreted { format!("'{text}").into() } else { text }
}

/// Escapes control characters, and disables the formulas that would appear if the cell were split.
pub(super) fn protect_interior(text: &str) -> Cow<'_, str> {
    // In UTF-8, the full-width forms start with `ef`.
    let may_start_formula = |byte| (byte == b'=') | (byte == 0xef) | (byte == b'(') | (byte == b'|');
    if !any_byte(text, |byte| may_start_control(byte) | may_start_formula(byte)) {
        return text.into();
    }
    let text = if has_control(text) { plain(text) } else { text.into() };
    if !any_byte(&text, may_start_formula) {
        return text;
    }
    let mut protected = String::with_capacity(text.len());
    for part in text.split_inclusive(SEPARATORS) {
        let start = part.trim_start_matches([' ', '"']);
        // A sign without a function call or a link is data, as in `21.5;-3.2`.
        let is_formula =
            start.starts_with(['=', '＝']) || start.starts_with(FORMULA_STARTS) && start.contains(['(', '|']);
        let apostrophe = if is_formula && !protected.is_empty() { "'" } else { "" };
        protected.extend([&part[..part.len() - start.len()], apostrophe, start]);
    }
    protected.into()
}

/// Whether `text` has digits, and no words except those of numbers and dates: `007`, `3/4`, `1e5`, `SEPT2`.
pub(super) fn resembles_number_or_date(text: &str) -> bool {
    let is_month = |word: &str| {
        let is_prefix = |month: &&str| {
            word.len() <= month.len()
                && word.bytes().zip(month.bytes()).all(|(own, lower)| own.to_ascii_lowercase() == lower)
        };
        word.len() >= 3 && MONTHS.iter().any(is_prefix)
    };
    let is_suffix = |word: &str| {
        ["e", "am", "pm"].iter().any(|suffix| suffix.eq_ignore_ascii_case(word)) && !text.starts_with(word)
    };
    let mut words = text.split(|character: char| !character.is_alphabetic());
    words.all(|word| word.is_empty() || is_month(word) || is_suffix(word)) && text.contains(char::is_numeric)
}
