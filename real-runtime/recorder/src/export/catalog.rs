//! Collects the fields of one topic, and decides for each whether it has numbers or states.

use quorate_samples::value::{self, Value};
use quorate_samples::{FieldRole, unit};
use std::collections::BTreeMap;

/// Limits on the fields of a topic, and on the length of a name. Some payloads use data as their keys.
pub(super) const FIELDS_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 256;
/// A field with more different words has messages, and no states.
const STATES_MAX: usize = 16;
/// The most characters of a value that a warning quotes.
const EXAMPLE_LEN_MAX: usize = 40;

#[derive(Default)]
pub(super) struct FieldCatalog {
    /// In the order of their first appearance.
    pub(super) fields: Vec<FieldProfile>,
    indexes: BTreeMap<String, usize>,
    /// The index after the last one that was found, which is usually that of the next field.
    next: usize,
    pub(super) has_omitted_fields: bool,
}

/// The values of one field.
#[derive(Default)]
pub(super) struct FieldProfile {
    pub(super) name: String,
    /// The unit of the first number other than 0, to which the others are converted.
    unit: Option<String>,
    /// A known pair of states has the indexes 0 and 1, if one of them comes first.
    pub(super) states: Vec<String>,
    numbers: ValueTally,
    words: ValueTally,
    unreadable: ValueTally,
    missing: u64,
}

#[derive(Default)]
struct ValueTally {
    count: u64,
    example: String,
    /// The times of the first and the last value.
    period: Option<(i64, i64)>,
}

/// A value that can be plotted.
#[derive(Clone, Copy)]
pub(super) enum Level {
    Number(f64),
    /// An index of [`FieldProfile::states`].
    State(usize),
}

impl FieldCatalog {
    /// The index of the field `name`, which is added unless that exceeds the limits.
    pub(super) fn insert(&mut self, name: &str) -> Option<usize> {
        let found = self.find(name);
        if found.is_some() || self.fields.len() >= FIELDS_MAX || name.len() > NAME_BYTES_MAX {
            self.has_omitted_fields |= found.is_none();
            return found;
        }
        self.indexes.insert(name.to_owned(), self.fields.len());
        self.fields.push(FieldProfile { name: name.to_owned(), ..FieldProfile::default() });
        Some(self.fields.len() - 1)
    }

    pub(super) fn find(&mut self, name: &str) -> Option<usize> {
        let is_next = self.fields.get(self.next).is_some_and(|field| field.name == name);
        let index = if is_next { self.next } else { *self.indexes.get(name)? };
        self.next = (index + 1) % self.fields.len();
        Some(index)
    }

    /// The indexes of the fields with numbers or states, each with its role, the most interesting first.
    pub(super) fn ranked(&self) -> Vec<(FieldRole, usize)> {
        let role = |field: &FieldProfile| {
            let element = |index| self.indexes.get(format!("{}.{index}", field.name).trim_start_matches('.'));
            let element_count = |index| element(index).map(|it| self.fields[*it].count());
            let lengths = Vec::from_iter((0..).map_while(element_count));
            // The elements of an array that is always short and equally long are different quantities.
            let is_vector =
                lengths.iter().all(|it| it * lengths.len() as u64 == field.count()) && !lengths.is_empty();
            let is_label = field.has_states() && field.states.len() == 1;
            if is_vector || is_label { FieldRole::Metadata } else { FieldRole::of(&field.name) }
        };
        let fields = self.fields.iter().zip(0..).filter(|(field, _)| field.count() > 0);
        let mut ranked = Vec::from_iter(fields.map(|(field, index)| (role(field), index)));
        ranked.sort_unstable();
        ranked
    }
}

impl FieldProfile {
    /// Notes a value, and returns it unless it is missing or unreadable.
    pub(super) fn add(&mut self, time_ms: i64, value: Value<'_>) -> Option<Level> {
        match value {
            Value::Number(number, unit) if number != 0.0 || !unit.is_empty() => {
                self.unit.get_or_insert_with(|| excerpt(unit));
            }
            Value::State(state) if self.states.len() < STATES_MAX && self.state(state).is_none() => {
                let pair = value::pair(state).filter(|_| self.states.is_empty());
                self.states.extend(pair.map_or_else(|| vec![state.to_owned()], Vec::from));
            }
            _ => {}
        }
        let level = self.level(value);
        let tally = match (value, level) {
            (Value::Missing, _) => {
                self.missing += 1;
                return None;
            }
            (_, Some(Level::Number(_))) => &mut self.numbers,
            (_, Some(Level::State(_))) => &mut self.words,
            (_, None) => &mut self.unreadable,
        };
        if tally.count == 0 {
            tally.example = match value {
                Value::Number(number, unit) => excerpt(format!("{number} {unit}").trim_end()),
                Value::State(text) | Value::Unreadable(text) => excerpt(text),
                Value::Missing => String::new(),
            };
        }
        tally.count += 1;
        tally.period = Some((tally.period.map_or(time_ms, |(first_ms, _)| first_ms), time_ms));
        level
    }

    /// A number in this field's unit, or one of its states.
    pub(super) fn level(&self, value: Value<'_>) -> Option<Level> {
        match value {
            // Devices often omit the unit of a zero.
            Value::Number(0.0, "") => Some(Level::Number(0.0)),
            Value::Number(number, unit) => unit::convert(number, unit, self.unit()).map(Level::Number),
            Value::State(state) => self.state(state).map(Level::State),
            Value::Missing | Value::Unreadable(_) => None,
        }
    }

    fn state(&self, state: &str) -> Option<usize> {
        self.states.iter().position(|known| known.eq_ignore_ascii_case(state))
    }

    pub(super) fn unit(&self) -> &str {
        self.unit.as_deref().unwrap_or_default()
    }

    /// A field with numbers can have many words, such as `error` while its probe fails. So only a pair of states can
    /// outvote the numbers.
    pub(super) fn has_states(&self) -> bool {
        self.words.count > self.numbers.count && (self.numbers.count == 0 || self.is_switch())
    }

    /// Whether the only states are a known pair, whose mean is the share of the time in the upper one.
    pub(super) fn is_switch(&self) -> bool {
        self.states.len() == 2 && value::pair(&self.states[0]).is_some()
    }

    fn used(&self) -> &ValueTally {
        if self.has_states() { &self.words } else { &self.numbers }
    }

    fn count(&self) -> u64 {
        self.used().count
    }

    /// The times of the first and the last value that counts.
    pub(super) fn period(&self) -> Option<(i64, i64)> {
        self.used().period
    }

    /// Describes the values that do not count, as clauses.
    pub(super) fn omissions(&self) -> impl Iterator<Item = String> {
        let (other, expected) = match (self.has_states(), self.unit()) {
            (true, _) => (&self.numbers, format!("one of up to {STATES_MAX} states")),
            (false, "") => (&self.words, "a plain number".to_owned()),
            (false, unit) => (&self.words, format!("a number in {unit}")),
        };
        let values = |count| if count == 1 { "1 value is".to_owned() } else { format!("{count} values are") };
        let first =
            [&self.unreadable, other].into_iter().filter(|it| it.count > 0).min_by_key(|it| it.period);
        let unreadable = first.map(|it| {
            let example =
                if it.example.is_empty() { "binary".to_owned() } else { format!("`{}`", it.example) };
            format!(
                "{} left out for not being {expected} (the first is {example})",
                values(self.unreadable.count + other.count)
            )
        });
        let missing =
            (self.missing > 0).then(|| format!("{} null, NaN or unavailable", values(self.missing)));
        unreadable.into_iter().chain(missing)
    }
}

fn excerpt(text: &str) -> String {
    quorate_common::escape::plain(&String::from_iter(text.chars().take(EXAMPLE_LEN_MAX))).into_owned()
}
