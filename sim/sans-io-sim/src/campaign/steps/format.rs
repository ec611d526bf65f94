//! Formats times, long values and changes of state for reports.

use crate::machine::StateFields;
use crate::time::{Duration, Instant};

/// The maximum number of characters of a message, a request or an answer.
pub(in crate::campaign) const TEXT_MAX: usize = 100;
/// The maximum number of characters of a field's value.
const VALUE_MAX: usize = 60;
/// The placeholder that is printed for a field that is absent from a node's state.
const MISSING: &str = "-";

/// Formats a time in seconds. Rounds up, so that passing an event's printed time to `SIM_AT` shows the state
/// after that event.
pub(in crate::campaign) fn seconds(at: Instant) -> String {
    let ticks = at.as_nanos().div_ceil(100_000);
    format!("{}.{:04} s", ticks / 10_000, ticks % 10_000)
}

pub(in crate::campaign) fn duration(duration: Duration) -> String {
    match duration.as_micros() {
        micros @ 0..10_000 => format!("{:.1} ms", micros as f64 / 1e3),
        _ => format!("{} ms", duration.as_millis()),
    }
}

/// Formats a count with its noun, as in `1 fault` or `2 faults`.
pub(in crate::campaign) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Puts `text` on one line, and cuts out its middle if it has more than `max` characters.
pub(in crate::campaign) fn shorten(text: &str, max: usize) -> String {
    let chars: Vec<char> = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    if chars.len() <= max {
        return chars.into_iter().collect();
    }
    let half = (max - 3) / 2;
    chars[..half].iter().chain(&['.'; 3]).chain(&chars[chars.len() - half..]).collect()
}

/// Formats a node's fields, as in `term: 2; leader: node 1`.
pub(in crate::campaign) fn fields<'a>(
    fields: impl IntoIterator<Item = &'a (&'static str, String)>,
) -> String {
    let fields = fields.into_iter().map(|(name, value)| format!("{name}: {}", shorten(value, VALUE_MAX)));
    fields.collect::<Vec<_>>().join("; ")
}

/// The fields that differ, each with its old and its new value. A missing field has the value `-`.
pub(in crate::campaign) fn differences<'a>(
    old: &'a StateFields,
    new: &'a StateFields,
) -> Vec<(&'static str, &'a str, &'a str)> {
    let value =
        |fields: &'a StateFields, name| fields.iter().find(|field| field.0 == name).map(|field| &*field.1);
    let removed = old.iter().filter(|(name, _)| value(new, *name).is_none());
    let names = new.iter().chain(removed).map(|(name, _)| *name);
    let all =
        names.map(|name| (name, value(old, name).unwrap_or(MISSING), value(new, name).unwrap_or(MISSING)));
    all.filter(|(_, old, new)| old != new).collect()
}

/// Formats a field's change, as in `term: 1 -> 2`. Long lists are shown without their common prefix.
pub(in crate::campaign) fn change(name: &str, old: &str, new: &str) -> String {
    if old == MISSING {
        return format!("{name}: {}", shorten(new, VALUE_MAX));
    }
    let (mut depth, mut cut) = (0, None);
    for ((index, c), _) in old.char_indices().zip(new.chars()).take_while(|((_, a), b)| a == b) {
        match c {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            ',' if depth == 1 => cut = Some(index),
            _ => {}
        }
    }
    let cut = cut.filter(|_| old.starts_with(['[', '{']) && old.len().max(new.len()) > VALUE_MAX);
    let [old, new] = [old, new].map(|value| match cut {
        Some(cut) => shorten(&format!("{}...{}", &value[..1], &value[cut..]), VALUE_MAX),
        None => shorten(value, VALUE_MAX),
    });
    format!("{name}: {old} -> {new}")
}

#[cfg(test)]
mod tests {
    use super::{Instant, change, differences, seconds, shorten};

    #[test]
    fn a_time_is_rounded_up() {
        assert_eq!(seconds(Instant::from_nanos(1_250_000_001)), "1.2501 s");
        assert_eq!(seconds(Instant::from_millis(20)), "0.0200 s");
    }

    #[test]
    fn a_long_text_keeps_both_ends_on_one_line() {
        assert_eq!(shorten("äb\ncdefghijklö", 9), "äb ...klö");
    }

    #[test]
    fn a_change_of_a_long_list_shows_the_items_that_differ() {
        let [old, new] = [30, 28].map(|len| format!("{:?}", (0..len).collect::<Vec<u32>>()));
        assert_eq!(change("log", &old, &new), "log: [..., 27, 28, 29] -> [..., 27]");
        assert_eq!(change("log", "[1, 2]", "[1, 3]"), "log: [1, 2] -> [1, 3]");
    }

    #[test]
    fn fields_may_appear_and_disappear() {
        let old = vec![("a", "1".to_owned()), ("b", "2".to_owned())];
        let new = vec![("b", "2".to_owned()), ("c", "3".to_owned())];
        assert_eq!(differences(&old, &new), [("c", "-", "3"), ("a", "1", "-")]);
    }
}
