//! Generalises topics: to a shape for clustering, and to a template such as `floor-{n/50}/sensor-{n}`.

use quorate_common::escape::plain;
use std::collections::BTreeSet;

/// Deeper levels count as part of the last one.
const LEVELS_MAX: usize = 12;
/// From this length on, a hexadecimal word is a serial number.
const SERIAL_CHARS_MIN: usize = 6;

/// A level of `topic` with `+` in place of its numbers, or `None` if the topic has no such level.
pub(super) fn shape(topic: &str, level: usize) -> Option<String> {
    let name = topic.splitn(LEVELS_MAX, '/').nth(level)?;
    let is_serial = |text: &str| {
        text.len() >= SERIAL_CHARS_MIN && text.chars().all(|c| c.is_ascii_hexdigit() || "-:".contains(c))
    };
    // A serial number is the whole level, as in a UUID, or its last word.
    let last_word = if is_serial(name) { name } else { name.rsplit(['-', '_']).next().unwrap_or(name) };
    let serial = if is_serial(last_word) { last_word } else { "" };
    let characters = name[..name.len() - serial.len()].chars().chain(serial.chars().map(|_| '0'));
    let mut shape = String::new();
    for character in characters {
        match character.is_ascii_digit() {
            true if shape.ends_with('+') => {}
            true => shape.push('+'),
            false => shape.push(character),
        }
    }
    Some(shape)
}

/// A template that gives as many distinct topics as `topics` has. It keeps the text that they all share.
pub(super) fn template(topics: &[&str]) -> String {
    let depth = topics.iter().map(|topic| topic.splitn(LEVELS_MAX, '/').count()).min().unwrap_or(0);
    let names = |level| topics.iter().filter_map(|topic| topic.splitn(depth, '/').nth(level)).collect();
    let levels: Vec<BTreeSet<&str>> = (0..depth).map(names).collect();
    let widest = (0..depth).max_by_key(|level| levels[*level].len()).unwrap_or(0);
    let mut parts = Vec::new();
    for (level, names) in levels.iter().enumerate() {
        let (prefix, suffix) = shared_text(names);
        let placeholder = match names.len() {
            1 => String::new(),
            _ if level == widest => "{n}".to_owned(),
            distinct if level < widest => format!("{{n/{}}}", topics.len().div_ceil(distinct)),
            distinct => format!("{{n%{distinct}}}"),
        };
        parts.push(literal(prefix) + &placeholder + &literal(suffix));
    }
    // Clients may not publish to `$SYS`, and `#` matches no topic that begins with `$`.
    let template = parts.join("/");
    template.strip_prefix('$').map_or_else(|| template.clone(), |rest| format!("_{rest}"))
}

/// The prefix and suffix that all `names` share, without adjacent digits. A single name is its own prefix.
fn shared_text<'a>(names: &BTreeSet<&'a str>) -> (&'a str, &'a str) {
    let first = names.first().copied().unwrap_or_default();
    if names.len() == 1 {
        return (first, "");
    }
    let mut prefix = first;
    for name in names {
        while !name.starts_with(prefix) {
            prefix = &prefix[..prefix.floor_char_boundary(prefix.len() - 1)];
        }
    }
    let mut suffix = &first[prefix.len()..];
    for name in names {
        while !name[prefix.len()..].ends_with(suffix) {
            suffix = &suffix[suffix.ceil_char_boundary(1)..];
        }
    }
    // Letters that the names share at their end by chance are no suffix.
    (prefix.trim_end_matches(|c: char| c.is_ascii_digit()), suffix.trim_start_matches(char::is_alphanumeric))
}

/// Makes text printable, and replaces braces, which a template cannot escape.
fn literal(text: &str) -> String {
    plain(text).replace('{', "(").replace('}', ")")
}
