//! The Unicode code points that an MQTT string should not contain (MQTT 5.0, section 1.5.4).
//!
//! A receiver may treat them as a malformed packet, and libmosquitto does. So one queued message with such a
//! topic blocks every subscriber that is built on that library.

/// Whether `character` is a control character or a noncharacter.
pub(crate) fn is_disallowed(character: char) -> bool {
    let code = u32::from(character);
    character.is_control() || (0xFDD0..=0xFDEF).contains(&code) || code & 0xFFFE == 0xFFFE
}

/// The first disallowed character of `text`.
pub fn find_disallowed(text: &str) -> Option<char> {
    if !any_byte(text, |byte| !matches!(byte, b' '..=b'~')) {
        return None;
    }
    text.chars().find(|character| is_disallowed(*character))
}

/// Whether `is_match` accepts a byte of `text`. A block has no branches, so that its bytes are compared at once.
#[inline]
pub(super) fn any_byte(text: &str, is_match: impl Fn(u8) -> bool) -> bool {
    let has_match = |block: &[u8; 16]| block.iter().fold(false, |found, byte| found | is_match(*byte));
    match text.as_bytes().last_chunk() {
        Some(last) => text.as_bytes().as_chunks().0.iter().any(has_match) || has_match(last),
        None => text.bytes().any(&is_match),
    }
}

/// Percent-encodes a client identifier as one topic level that every subscriber accepts.
pub(crate) fn encode_level(text: &str) -> String {
    let mut level = String::with_capacity(text.len());
    for character in text.chars() {
        if matches!(character, '%' | '/' | '+' | '#') || is_disallowed(character) {
            level.extend(character.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("%{byte:02X}")));
        } else {
            level.push(character);
        }
    }
    level
}

#[cfg(test)]
mod tests {
    use super::find_disallowed;

    #[test]
    fn a_character_is_found_at_any_position() {
        for (before, after) in (0..40).flat_map(|before| (0..40).map(move |after| (before, after))) {
            let text = |middle: char| format!("{}{middle}{}", "a".repeat(before), "~".repeat(after));
            for disallowed in ['\u{1f}', '\u{7f}', '\u{85}', '\u{fffe}'] {
                assert_eq!(find_disallowed(&text(disallowed)), Some(disallowed));
            }
            assert_eq!([' ', 'é'].map(|allowed| find_disallowed(&text(allowed))), [None; 2]);
        }
    }
}
