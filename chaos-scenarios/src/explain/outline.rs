//! Reformats `Debug` output as a readable, indented outline.
//!
//! The outline keeps every field and value. It drops `Some` and type names that repeat the name of their
//! field, and puts short values on one line.

use std::fmt::Write as _;

/// The width up to which a value stays on the line of its name.
const LINE_MAX: usize = 100;
/// Deeper nesting is left as it is, which bounds the recursion.
const DEPTH_MAX: usize = 64;

/// A parsed value: a name or a literal, and the items in the brackets that follow it.
struct DebugValue<'a> {
    name: &'a str,
    /// The opening bracket, if there is one.
    bracket: Option<char>,
    /// Each item has a key if it is a field or an entry of a map.
    items: Vec<(Option<DebugValue<'a>>, DebugValue<'a>)>,
}

/// The fields of a value on indented lines. Text that is no `Debug` text is returned as it is.
pub(crate) fn outline(debug: &str) -> String {
    let Some(value) = parse(debug).filter(|value| !value.items.is_empty()) else {
        return format!("{debug}\n");
    };
    let mut text = String::new();
    value.write_items(&mut text, 1);
    text
}

/// A variant with fields on one line, as in `Connected: conn 1, protocol 5`.
pub(crate) fn one_line(debug: &str) -> String {
    match parse(debug) {
        Some(value) if value.bracket == Some('{') && !value.items.is_empty() => {
            format!("{}: {}", value.name, value.inline_items(" "))
        }
        _ => debug.to_owned(),
    }
}

fn parse(mut text: &str) -> Option<DebugValue<'_>> {
    parse_value(&mut text, 0).filter(|_| text.trim().is_empty())
}

fn parse_value<'a>(rest: &mut &'a str, depth: usize) -> Option<DebugValue<'a>> {
    let (name, after) = rest.split_at(name_len(rest));
    let mut value = DebugValue { name: name.trim(), bracket: None, items: Vec::new() };
    *rest = after;
    let close = match rest.chars().next() {
        Some('(') => ')',
        Some('[') => ']',
        Some('{') => '}',
        _ => return (!value.name.is_empty()).then_some(value),
    };
    (value.bracket, *rest) = (rest.chars().next(), &rest[1..]);
    while !take(rest, close) {
        if depth == DEPTH_MAX {
            return None;
        }
        let first = parse_value(rest, depth + 1)?;
        let second = if take(rest, ':') { Some(parse_value(rest, depth + 1)?) } else { None };
        value.items.push(match second {
            Some(second) => (Some(first), second),
            None => (None, first),
        });
        take(rest, ',');
    }
    Some(value)
}

/// The length of the text before the next bracket or separator outside of a string.
fn name_len(text: &str) -> usize {
    let (mut quoted, mut escaped) = (false, false);
    let end = text.char_indices().find(|&(index, c)| {
        let is_end = "()[]{},".contains(c) || c == ':' && text[index + 1..].starts_with(' ');
        (quoted, escaped) = (quoted ^ (c == '"' && !escaped), quoted && c == '\\' && !escaped);
        is_end && !quoted
    });
    end.map_or(text.len(), |(index, _)| index)
}

fn take(rest: &mut &str, c: char) -> bool {
    rest.trim_start().strip_prefix(c).map(|after| *rest = after).is_some()
}

impl DebugValue<'_> {
    /// The value inside `Some`.
    fn unwrapped(&self) -> &Self {
        match (self.name, &self.items[..]) {
            ("Some", [(None, inner)]) => inner.unwrapped(),
            _ => self,
        }
    }

    /// The value on one line. `field` is the name of the field that holds it.
    fn inline(&self, field: &str) -> String {
        let value = self.unwrapped();
        match (value.bracket, &value.items[..]) {
            (None, _) if value.name == "None" => "none".to_owned(),
            (None, _) => value.name.to_owned(),
            (Some(_), []) if value.name.is_empty() => "empty".to_owned(),
            (Some('('), [(None, inner)]) if !value.name.is_empty() => {
                // Omit a wrapper that repeats its field's name, as in `epoch: SessionEpoch(1)`. Keep others:
                // they may be enum variants.
                let is_redundant = value.name.ends_with("Id") || field.ends_with(&value.name.to_lowercase());
                let inner = inner.inline(field);
                if is_redundant { inner } else { format!("{} {inner}", value.name) }
            }
            (Some('['), _) => format!("{}[{}]", value.name, value.inline_items(": ")),
            (Some('('), _) => format!("{}({})", value.name, value.inline_items(": ")),
            (Some(_), _) => format!("{}{{{}}}", value.label(field), value.inline_items(": ")),
        }
    }

    /// The name of a struct with a trailing space, unless the field's name repeats it.
    fn label(&self, field: &str) -> String {
        let (name, field) = (self.name.to_lowercase(), field.replace('_', ""));
        let is_redundant = name.is_empty() || !field.is_empty() && name.contains(field.trim_end_matches('s'));
        if is_redundant { String::new() } else { format!("{} ", self.name) }
    }

    fn inline_items(&self, separator: &str) -> String {
        let items = self.items.iter().map(|(key, value)| match key.as_ref().map(|key| key.inline("")) {
            Some(key) => format!("{key}{separator}{}", value.inline(&key)),
            None => value.inline(""),
        });
        items.collect::<Vec<_>>().join(", ")
    }

    fn write_items(&self, text: &mut String, depth: usize) {
        for (key, value) in &self.items {
            let (key, value) = (key.as_ref().map(|key| key.inline("")), value.unwrapped());
            let field = key.as_deref().unwrap_or_default();
            let head =
                "  ".repeat(depth) + &key.as_ref().map_or_else(|| "-".to_owned(), |key| format!("{key}:"));
            let inline = value.inline(field);
            // Writing to a string cannot fail.
            if value.items.is_empty() || head.len() + inline.len() < LINE_MAX {
                let _ = writeln!(text, "{head} {inline}");
            } else {
                let _ = writeln!(text, "{}", format!("{head} {}", value.label(field)).trim_end());
                value.write_items(text, depth + 1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{one_line, outline};

    #[test]
    fn an_event_becomes_a_phrase() {
        let event =
            r#"Connected { conn: ConnId(1), client_id: "a, {b}: \"c\\", user: None, epoch: Some(Epoch(2)) }"#;
        assert_eq!(one_line(event), r#"Connected: conn 1, client_id "a, {b}: \"c\\", user none, epoch 2"#);
    }

    #[test]
    fn only_long_values_get_several_lines() {
        let long = "x".repeat(80);
        let state = format!(
            "State {{\n    level: Level(\n        3,\n    ),\n    wills: {{}},\n    peer: 127.0.0.1:1,\n    \
             sessions: {{ Incarnation(1): Record {{ id: {long:?}, owner: User(\"u\"), slots: [Sent, Lost] }} }},\n}}"
        );
        let expected = format!(
            "  level: 3\n  wills: empty\n  peer: 127.0.0.1:1\n  sessions:\n    Incarnation 1: Record\n      \
             id: {long:?}\n      owner: User \"u\"\n      slots: [Sent, Lost]\n"
        );
        assert_eq!(outline(&state), expected);
    }

    #[test]
    fn other_text_is_left_as_it_is() {
        for text in ["", "Stopped", "A { b: (1, }", "A { b } c", "A { \"open }", &"(".repeat(100_000)] {
            assert_eq!(one_line(text), text);
            assert_eq!(outline(text), format!("{text}\n"));
        }
    }
}
