//! Escapes untrusted text, such as client identifiers, so that it is safe to print on a terminal.

use std::borrow::Cow;

/// Replaces control characters, bidirectional and combining marks, and invisible characters in
/// `text` with escapes such as `\u{1b}`.
pub fn plain(text: &str) -> Cow<'_, str> {
    escape(text, |escaped, character| escaped.extend(character.escape_unicode()))
}

/// Escapes the same characters as [`plain`] in the compact JSON text `json`, using JSON escapes
/// such as `\u009b`. The result parses to the same value.
pub fn escape_json(json: &str) -> Cow<'_, str> {
    escape(json, |escaped, character| {
        escaped.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
    })
}

fn escape(text: &str, write_escape: impl Fn(&mut String, char)) -> Cow<'_, str> {
    match text.chars().all(is_printable) {
        true => Cow::Borrowed(text),
        false => Cow::Owned(text.chars().fold(String::new(), |mut escaped, character| {
            match is_printable(character) {
                true => escaped.push(character),
                false => write_escape(&mut escaped, character),
            }
            escaped
        })),
    }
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
        for harmless in ["", "sensor-1", "\"a\" 'b' \\c", "Füllstand", "温度", "🌡", "חום"] {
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
            ("\0", "\\u{0}"),
        ] {
            assert_eq!(plain(text), escaped, "{text:?}");
        }
    }
}
