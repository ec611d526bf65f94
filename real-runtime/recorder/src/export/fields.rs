//! Turns the fields of JSON payloads into columns.
//!
//! A field's name is its path, joined with dots. A key may contain dots itself, as in `pm2.5`. If two paths
//! in a payload have the same name, the one with the longer first key wins. Of two equal keys, the last wins.

use super::cell::Cell;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

/// The JSON fields that become columns.
#[derive(Clone, Debug)]
pub enum FieldSelection {
    /// These fields, in this order.
    Named(Vec<String>),
    /// All fields of the exported objects, sorted by name. The messages are read twice.
    All,
    /// Like `All`, and also each element of an array and each measurement of a SenML pack.
    AllWithElements,
}

pub(super) struct FieldColumns {
    names: Vec<String>,
    positions: BTreeMap<String, usize>,
    is_found: Vec<bool>,
}

/// The fields of one payload.
pub(super) struct ExtractedFields<'a> {
    /// A cell for each column.
    pub(super) cells: Vec<Cell<'a>>,
    /// The name of a field that has several different values.
    pub(super) conflict: Option<String>,
}

impl FieldColumns {
    /// A repeated name gets only one column.
    pub(super) fn named(names: &[String]) -> Self {
        let mut seen = BTreeSet::new();
        let names: Vec<String> = names.iter().filter(|name| seen.insert(*name)).cloned().collect();
        FieldColumns {
            positions: names.iter().cloned().zip(0..).collect(),
            is_found: vec![false; names.len()],
            names,
        }
    }

    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.positions.contains_key(name)
    }

    /// The fields that no payload has had so far.
    pub(super) fn absent(&self) -> impl Iterator<Item = &String> {
        self.names.iter().zip(&self.is_found).filter(|(_, is_found)| !**is_found).map(|(name, _)| name)
    }

    /// Looks up the columns in each JSON form of a payload.
    pub(super) fn extract<'a>(&mut self, forms: impl Iterator<Item = &'a str>) -> ExtractedFields<'a> {
        let mut cells = vec![Cell::Missing; self.names.len()];
        let mut conflict = None;
        for json in forms.filter(|_| !self.names.is_empty()) {
            walk(json, &mut |name, value| {
                let position = self.positions.get(name).copied();
                let descends = value.json.starts_with(['{', '[']) && has_name_below(&self.positions, name);
                let mut has_conflict = value.has_conflict && (descends || position.is_some());
                if let Some(position) = position {
                    let cell = Cell::from_json(value.json);
                    has_conflict |= cells[position] != Cell::Missing && cells[position] != cell;
                    cells[position] = cell;
                    self.is_found[position] = true;
                }
                if has_conflict {
                    conflict.get_or_insert_with(|| name.to_owned());
                }
                descends
            });
        }
        ExtractedFields { cells, conflict }
    }
}

fn has_name_below(names: &BTreeMap<String, usize>, parent: &str) -> bool {
    let prefix = format!("{parent}.");
    let mut later = names.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
    later.next().is_some_and(|(name, _)| name.starts_with(&prefix))
}

/// A value within an object or an array.
#[derive(Clone, Copy)]
pub(super) struct JsonChild<'a> {
    pub(super) json: &'a str,
    /// Whether the same key occurs earlier in the object, with another value.
    has_conflict: bool,
}

/// Calls `visit` with the name and value of each child of `json`, and descends where it returns true.
pub(super) fn walk<'a>(json: &'a str, visit: &mut dyn FnMut(&str, JsonChild<'a>) -> bool) {
    walk_below(json, &mut String::new(), visit);
}

fn walk_below<'a>(json: &'a str, path: &mut String, visit: &mut dyn FnMut(&str, JsonChild<'a>) -> bool) {
    let prefix_len = path.len();
    let mut visit_child = |key: &str, child: JsonChild<'a>| {
        path.truncate(prefix_len);
        path.push_str(key);
        if visit(path, child) {
            path.push('.');
            walk_below(child.json, path, visit);
        }
    };
    if let Ok(JsonObject(members)) = serde_json::from_str(json) {
        members.into_iter().for_each(|(key, child)| visit_child(&key, child));
    } else if let Ok(array) = serde_json::from_str::<Vec<&RawValue>>(json) {
        for (index, value) in array.into_iter().enumerate() {
            visit_child(&index.to_string(), JsonChild { json: value.get(), has_conflict: false });
        }
    }
}

/// The members of a JSON object. Unlike a plain map, this notices repeated keys.
#[derive(Default)]
struct JsonObject<'a>(BTreeMap<Cow<'a, str>, JsonChild<'a>>);

impl<'a> Deserialize<'a> for JsonObject<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(JsonObject::default())
    }
}

impl<'a> Visitor<'a> for JsonObject<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            // A key with an unpaired surrogate keeps its escapes, like such a value.
            let key = serde_json::from_str(key.get()).map_or(Cow::Borrowed(key.get()), Cow::Owned);
            let child = self.0.entry(key).or_insert(JsonChild { json: value.get(), has_conflict: false });
            child.has_conflict |= child.json != value.get();
            child.json = value.get();
        }
        Ok(self)
    }
}
