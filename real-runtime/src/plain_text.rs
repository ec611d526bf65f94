//! Text that others chose, such as client identifiers, made safe to print on a terminal.

use std::borrow::Cow;

/// `text` with every character that could do more than stand in its place written as an escape,
/// such as `\u{1b}`: control characters, marks that change the direction of writing or join with
/// their neighbours, and characters that cannot be seen.
pub(crate) fn plain(text: &str) -> Cow<'_, str> {
    escape(text, |shown, character| shown.extend(character.escape_unicode()))
}

/// The compact JSON text `json` with the same characters as in [`plain`] written as JSON escapes, such
/// as `\u009b`. It parses to the same value.
pub(crate) fn plain_json(json: &str) -> Cow<'_, str> {
    escape(json, |shown, character| {
        shown.extend(character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
    })
}

fn escape(text: &str, write_escape: impl Fn(&mut String, char)) -> Cow<'_, str> {
    match text.chars().all(is_plain) {
        true => Cow::Borrowed(text),
        false => Cow::Owned(text.chars().fold(String::new(), |mut shown, character| {
            match is_plain(character) {
                true => shown.push(character),
                false => write_escape(&mut shown, character),
            }
            shown
        })),
    }
}

/// Whether `character` is printed as itself, by the tables of the standard library.
fn is_plain(character: char) -> bool {
    matches!(character, ' '..='~') || character.escape_debug().len() == 1
}

#[cfg(test)]
mod tests {
    use super::plain;

    #[test]
    fn what_could_disturb_a_terminal_is_escaped() {
        for harmless in ["", "sensor-1", "\"a\" 'b' \\c", "Füllstand", "温度", "🌡", "חום"] {
            assert_eq!(plain(harmless), harmless);
        }
        for (text, shown) in [
            ("a\nb\t", "a\\u{a}b\\u{9}"),
            ("\u{1b}[2J", "\\u{1b}[2J"),
            ("\u{9b}31m", "\\u{9b}31m"),
            ("\u{202e}abc", "\\u{202e}abc"),
            ("\u{200f}\u{2066}", "\\u{200f}\\u{2066}"),
            ("e\u{301}", "e\\u{301}"),
            ("\u{200b}\u{feff}\u{2028}\u{ad}", "\\u{200b}\\u{feff}\\u{2028}\\u{ad}"),
            ("\0", "\\u{0}"),
        ] {
            assert_eq!(plain(text), shown, "{text:?}");
        }
    }
}
