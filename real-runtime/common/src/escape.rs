//! Escapes untrusted text, such as client identifiers, so that it is safe to print on a terminal.

use std::borrow::Cow;
use std::path::Path;

/// The most combining marks that one letter may carry. Longer runs spill into the neighbouring lines.
const MARKS_MAX: usize = 3;

/// Replaces control characters, bidirectional and combining marks, and invisible characters in
/// `text` with escapes such as `\u{1b}`. The vowel signs of scripts such as Thai and Devanagari stay.
pub fn plain(text: &str) -> Cow<'_, str> {
    escape(text, |escaped, character| escaped.extend(character.escape_unicode()))
}

/// Escapes the same characters as [`plain`] in the compact JSON text `json`, using JSON escapes
/// such as `\u009b`. The result parses to the same value.
#[inline] // An export calls this for every cell, and this crate is optimized for size.
pub fn escape_json(json: &str) -> Cow<'_, str> {
    escape(json, |escaped, character| {
        escaped.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
    })
}

/// Quotes a path so that a POSIX shell passes it to `chaos` as one positional argument.
pub fn shell_argument(path: &Path) -> String {
    let text = path.display().to_string();
    shell_word(&if text.starts_with('-') { format!("./{text}") } else { text })
}

/// Quotes `text` so that a POSIX shell passes it on unchanged.
pub fn shell_word(text: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(text);
    quoted.expect("only a forbidden NUL is an error").into_owned()
}

fn escape(text: &str, write_escape: impl Fn(&mut String, char)) -> Cow<'_, str> {
    // A fold never stops early, which lets the compiler vectorize it.
    let is_printable_ascii = text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    if is_printable_ascii || text.chars().all(is_printable) {
        return Cow::Borrowed(text);
    }
    let (mut escaped, mut marks_left) = (String::new(), 0);
    for character in text.chars() {
        if is_printable(character) {
            marks_left = if character.is_alphabetic() && !character.is_ascii() { MARKS_MAX } else { 0 };
            escaped.push(character);
        } else if marks_left > 0 && is_script_mark(character) {
            marks_left -= 1;
            escaped.push(character);
        } else {
            marks_left = 0;
            write_escape(&mut escaped, character);
        }
    }
    Cow::Owned(escaped)
}

/// Whether `character` is a visible combining mark of one of the scripts from Hebrew to Khmer.
fn is_script_mark(character: char) -> bool {
    // After a letter, the standard library escapes only the characters that are not printable.
    matches!(character, '\u{591}'..='\u{17b3}' | '\u{17b6}'..='\u{17ff}')
        && String::from_iter(['a', character]).escape_debug().count() == 2
}

/// Whether `character` is printable according to the standard library's Unicode tables.
fn is_printable(character: char) -> bool {
    matches!(character, ' '..='~') || character.escape_debug().len() == 1
}

#[cfg(test)]
mod tests {
    use super::plain;

    #[test]
    fn unprintable_characters_are_escaped() {
        for harmless in ["", "sensor-1", "\"a\" 'b' \\c", "Füllstand", "温度", "🌡", "חום", "ตู้เย็น", "फ़्रीज़र"]
        {
            assert_eq!(plain(harmless), harmless);
        }
        for (text, escaped) in [
            ("a\nb\t", "a\\u{a}b\\u{9}"),
            ("\u{1b}[2J", "\\u{1b}[2J"),
            ("\u{9b}31m", "\\u{9b}31m"),
            ("\u{202e}abc", "\\u{202e}abc"),
            ("\u{200f}\u{2066}", "\\u{200f}\\u{2066}"),
            ("e\u{301}", "e\\u{301}"),
            ("\u{200b}\u{feff}\u{2028}\u{ad}", "\\u{200b}\\u{feff}\\u{2028}\\u{ad}"),
            ("a\u{e49}", "a\\u{e49}"),
            ("ต\u{e49}\u{e49}\u{e49}\u{e49}", "ต\u{e49}\u{e49}\u{e49}\\u{e49}"),
            ("ب\u{61c}", "ب\\u{61c}"),
            ("\0", "\\u{0}"),
        ] {
            assert_eq!(plain(text), escaped, "{text:?}");
        }
    }
}
