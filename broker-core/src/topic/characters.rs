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
    text.chars().find(|character| is_disallowed(*character))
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
