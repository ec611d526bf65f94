//! Recognizes the text that a spreadsheet saves for a cell whose formula has failed.
//!
//! Each language has its own texts, so they are recognized by their form.

use std::ops::RangeInclusive;

/// LibreOffice shows these error codes after its word for "error".
const LIBREOFFICE_CODES: RangeInclusive<u16> = 501..=549;
/// The length of the longest error name that is a plain ASCII word without `!` or `?`, such as `#YOK`.
const BARE_NAME_BYTES_MAX: usize = 3;

pub(super) fn is_formula_error(text: &str) -> bool {
    let text = text.trim();
    text.strip_prefix('#').is_some_and(is_error_name) || is_error_code(text)
}

/// Whether `name` can follow the `#` of an error: `N/A`, `BEZUG!`, `¿NOMBRE?`, `ДЕЛ/0!` or `HIÁNYZIK`.
fn is_error_name(name: &str) -> bool {
    // A number that is too wide for its column.
    if name.len() > 1 && name.bytes().all(|byte| byte == b'#') {
        return true;
    }
    let terminated = name.strip_suffix(['!', '?', '！', '？']);
    let word = terminated.unwrap_or(name);
    let word = word.strip_suffix("/0").or_else(|| word.strip_suffix(".0")).unwrap_or(word);
    // Any other script counts, also if it was decoded with the wrong code page.
    let is_letter = |one: char| one.is_ascii_uppercase() || !one.is_ascii();
    let is_plain_word = word.bytes().all(|byte| byte.is_ascii_uppercase());
    word.starts_with(is_letter)
        && word.chars().all(|one| is_letter(one) || "/_.- ".contains(one))
        && (terminated.is_some() || !is_plain_word || word.len() <= BARE_NAME_BYTES_MAX)
}

/// Whether `text` is like `Err:509`, `Fehler:502` or `Err :504`.
fn is_error_code(text: &str) -> bool {
    text.split_once([':', '：']).is_some_and(|(word, code)| {
        let word = word.trim().trim_end_matches('.');
        !word.is_empty()
            && word.chars().all(|one| one.is_ascii_alphabetic() || !one.is_ascii())
            && code.trim().parse().is_ok_and(|code| LIBREOFFICE_CODES.contains(&code))
    })
}
