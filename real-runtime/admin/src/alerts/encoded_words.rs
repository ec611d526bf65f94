//! Encodes text for a header that its receiver decodes as in RFC 2047: a mail's subject, or ntfy's title.

use std::fmt::Write as _;

/// With its delimiters and the header's name, a word of this length fits into a line of 76 characters.
const ENCODED_BYTES_MAX: usize = 54;

/// Whether a receiver could take a part of `text` for an encoded word, and would then show other characters.
pub(super) fn looks_encoded(text: &str) -> bool {
    text.contains("=?")
}

/// Encodes all of `text`. The receiver ignores the white space between the returned words.
pub(super) fn encode(text: &str) -> Vec<String> {
    let mut words = Vec::<String>::new();
    for character in text.chars() {
        let mut encoded = String::new();
        if character.is_ascii_alphanumeric() {
            encoded.push(character);
        } else {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                write!(encoded, "={byte:02X}").expect("writing to a String cannot fail");
            }
        }
        // A word holds only whole characters.
        match words.last_mut() {
            Some(word) if word.len() + encoded.len() <= ENCODED_BYTES_MAX => word.push_str(&encoded),
            _ => words.push(encoded),
        }
    }
    words.iter().map(|word| format!("=?UTF-8?Q?{word}?=")).collect()
}

#[cfg(test)]
mod tests {
    use super::encode;

    #[test]
    fn long_text_is_split_between_characters() {
        let words = encode(&format!("a{}", "冷".repeat(6)));
        assert_eq!(
            words,
            [format!("=?UTF-8?Q?a{}?=", "=E5=86=B7".repeat(5)), "=?UTF-8?Q?=E5=86=B7?=".to_owned()]
        );
    }
}
