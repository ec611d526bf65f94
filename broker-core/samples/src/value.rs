//! Finds the fields of a payload, and reads each as a number or a state.
//!
//! A field's name is its path, joined with dots. The name of a payload that is one value is empty. All elements of an
//! array are samples of the array's own field. In a short array, such as three axes, each also has a field such as
//! `tilt.0`. An element with a `value` and a label, such as `{"name":"p","value":1}`, has the field of its label instead.

use crate::cell::{Cell, is_non_finite};
use crate::json::{children, unquote};
use crate::numeric_text::NumericText;
use crate::{senml, text};
use std::borrow::Cow;
use std::fmt::Write as _;

/// The longest array whose elements probably are different quantities.
const VECTOR_LEN_MAX: usize = 4;
/// The keys that name the quantity of an array's element.
const LABEL_KEYS: [&str; 6] = ["id", "key", "name", "sensor", "type", "value_type"];
/// Longer text is a message, and no state.
const STATE_LEN_MAX: usize = 32;
/// The words for a value that a sensor lacks, in any case.
const MISSING: [&str; 6] = ["", "null", "none", "n/a", "unavailable", "unknown"];
/// The states that count as 0 and as 1, in any case.
const LEVELS: [[&str; 2]; 5] =
    [["false", "true"], ["off", "on"], ["closed", "open"], ["no", "yes"], ["offline", "online"]];

/// The value of a sample.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value<'a> {
    /// A finite number, and its unit, which may be empty.
    Number(f64, &'a str),
    /// A boolean, or a few words such as `ON`.
    State(&'a str),
    /// `null`, NaN, or a word such as `unavailable`.
    Missing,
    /// Text without one plausible meaning, such as `0xFF` or `21,5`. It is empty for binary data.
    Unreadable(&'a str),
}

/// Choices that only the user can make.
#[derive(Clone, Copy, Debug, Default)]
pub struct ValueOptions {
    /// Whether text such as `21,5` is a number.
    pub reads_decimal_commas: bool,
    /// Whether the elements of long arrays also have fields of their own.
    pub has_all_indexes: bool,
}

/// The lower and the upper state of the known pair that has `state`, such as `OFF` and `ON`, in the case of `state`.
pub fn pair(state: &str) -> Option<[String; 2]> {
    let pair = LEVELS.iter().find(|pair| pair.iter().any(|word| word.eq_ignore_ascii_case(state)))?;
    let is_upper_case = |index: usize| state.as_bytes()[index.min(1)].is_ascii_uppercase();
    let in_case =
        |(index, it): (usize, char)| if is_upper_case(index) { it.to_ascii_uppercase() } else { it };
    Some(pair.map(|word| word.char_indices().map(in_case).collect()))
}

/// Calls `visit` with the name and the value of each field, in the order of the payload. It ignores all times.
pub fn values(payload: &[u8], options: ValueOptions, visit: &mut dyn FnMut(&str, Value<'_>)) {
    let Some(text) = text::readable(payload) else { return visit("", Value::Unreadable("")) };
    let (cell, mut walk) = (Cell::from_payload(&text), FieldWalk { path: String::new(), options, visit });
    match text::json(&cell) {
        Some(json) if senml::records(&json, &mut |_| {}) => walk.senml(&json),
        Some(json) => walk.json(&json, "", ArrayFields::Both),
        None => walk.cell(&cell, ""),
    }
}

/// The fields that the elements of an array belong to. Only the outermost array has both kinds, so each value is
/// visited at most twice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ArrayFields {
    Both,
    Shared,
    Indexed,
}

struct FieldWalk<'v> {
    path: String,
    options: ValueOptions,
    visit: &'v mut dyn FnMut(&str, Value<'_>),
}

impl FieldWalk<'_> {
    fn senml(&mut self, json: &str) {
        senml::records(json, &mut |record| {
            let unit = record.get("u").map_or(Cell::Missing, Cell::from_json);
            for (suffix, value) in [("", record.value()), (".sum", record.get("s"))] {
                self.path = [&record.name, suffix].concat();
                value
                    .into_iter()
                    .for_each(|it| self.cell(&Cell::from_json(it), unit.text().unwrap_or_default()));
            }
        });
    }

    fn json(&mut self, json: &str, unit: &str, arrays: ArrayFields) {
        match json.as_bytes()[0] {
            b'{' => self.object(json, arrays),
            b'[' => self.array(json, unit, arrays),
            _ => self.cell(&Cell::from_json(json), unit),
        }
    }

    fn object(&mut self, json: &str, arrays: ArrayFields) {
        let mut unit = None;
        children(json, |key, value| {
            let parent_len = self.descend(&unquote(key));
            let unit = (key == "\"value\"").then(|| unit.get_or_insert_with(|| unit_member(json)).text());
            self.json(value, unit.flatten().unwrap_or_default(), arrays);
            self.path.truncate(parent_len);
        });
    }

    fn array(&mut self, json: &str, unit: &str, arrays: ArrayFields) {
        let (mut len, mut is_labelled) = (0, true);
        children(json, |_, element| {
            (len, is_labelled) = (len + 1, is_labelled && labelled(element).is_some());
        });
        if is_labelled {
            return children(json, |_, element| {
                let Some((label, value)) = labelled(element) else { return };
                let parent_len = self.descend(&label);
                self.json(value, unit_member(element).text().unwrap_or_default(), arrays);
                self.path.truncate(parent_len);
            });
        }
        // Within an array, short arrays are the rows of a table.
        let is_row = arrays == ArrayFields::Shared && len <= VECTOR_LEN_MAX;
        if is_row || arrays != ArrayFields::Shared && (len <= VECTOR_LEN_MAX || self.options.has_all_indexes)
        {
            let mut index = 0;
            children(json, |_, element| {
                let parent_len = self.descend(&index);
                self.json(element, unit, ArrayFields::Indexed);
                self.path.truncate(parent_len);
                index += 1;
            });
        }
        if arrays != ArrayFields::Indexed && !is_row {
            children(json, |_, element| self.json(element, unit, ArrayFields::Shared));
        }
    }

    /// Appends `key` to the path, and returns the length before.
    fn descend(&mut self, key: &dyn std::fmt::Display) -> usize {
        let parent_len = self.path.len();
        let separator = if parent_len > 0 { "." } else { "" };
        write!(self.path, "{separator}{key}").expect("a string accepts any text");
        parent_len
    }

    fn cell(&mut self, cell: &Cell<'_>, unit: &str) {
        let number = |digits: &str, unit| {
            digits.parse().ok().filter(|number: &f64| number.is_finite()).map(|it| Value::Number(it, unit))
        };
        let text = cell.text().unwrap_or_default().trim();
        let value = match cell {
            Cell::Number(_) => number(text, unit),
            _ => match NumericText::parse(text) {
                Some(NumericText::Number(digits)) => number(&digits, unit),
                Some(NumericText::Comma(digits)) if self.options.reads_decimal_commas => {
                    number(&digits, unit)
                }
                Some(NumericText::WithUnit(digits, unit)) => number(&digits, unit),
                Some(NumericText::Comma(_) | NumericText::Padded) => None,
                None => word(text.trim_matches('"')),
            },
        };
        (self.visit)(&self.path, value.unwrap_or(Value::Unreadable(text)));
    }
}

/// The label and the value of an object such as `{"name":"pressure","value":1013}`.
fn labelled(element: &str) -> Option<(Cow<'_, str>, &str)> {
    let (mut label, mut value) = (None, None);
    children(element.starts_with('{').then_some(element)?, |key, member| match key {
        "\"value\"" => value = Some(member),
        _ if member.starts_with('"') && LABEL_KEYS.contains(&key.trim_matches('"')) => {
            label = label.or(Some(member));
        }
        _ => {}
    });
    Some((unquote(label?), value?))
}

/// The member `unit` of an object, which applies to its member `value`.
fn unit_member(json: &str) -> Cell<'_> {
    let mut unit = Cell::Missing;
    children(json, |key, value| {
        if key == "\"unit\"" {
            unit = Cell::from_json(value);
        }
    });
    unit
}

fn word(text: &str) -> Option<Value<'_>> {
    if is_non_finite(text) || MISSING.iter().any(|word| word.eq_ignore_ascii_case(text)) {
        return Some(Value::Missing);
    }
    (text.starts_with(char::is_alphabetic) && text.len() <= STATE_LEN_MAX).then_some(Value::State(text))
}
