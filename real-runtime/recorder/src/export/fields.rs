//! Turns the fields of JSON payloads into columns.
//!
//! A field's name is its path, joined with dots. A key may contain dots itself, as in `pm2.5`. If two paths
//! in a payload have the same name, the one with the longer first key wins.

use super::cell::{self, Cell};
use super::error::ExportError;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// Limits on discovery, for payloads that use data such as timestamps as their keys.
const DISCOVERED_MAX: usize = 1_000;
const DISCOVERED_BYTES_MAX: usize = 1 << 20;

/// The JSON fields that become columns.
#[derive(Clone, Debug)]
pub enum Fields {
    /// These fields, in this order.
    Named(Vec<String>),
    /// All fields of the exported objects, sorted by name. The messages are read twice.
    All,
}

pub(super) struct FieldColumns {
    names: Vec<String>,
    positions: BTreeMap<String, usize>,
    is_found: Vec<bool>,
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

    /// The fields that no payload has had so far.
    pub(super) fn absent(&self) -> impl Iterator<Item = &String> {
        self.names.iter().zip(&self.is_found).filter(|(_, is_found)| !**is_found).map(|(name, _)| name)
    }

    /// Returns a cell for each column.
    pub(super) fn extract<'a>(&mut self, payload: &'a Cell<'_>) -> Vec<Cell<'a>> {
        let mut cells = vec![Cell::Missing; self.names.len()];
        if let Cell::Json(json) = payload
            && !cells.is_empty()
        {
            walk(json, &mut String::new(), &mut |name, value| {
                if let Some(&position) = self.positions.get(name) {
                    (cells[position], self.is_found[position]) = (Cell::from_json(value), true);
                }
                let is_below =
                    |other: &String| other.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
                value.starts_with(['{', '[']) && self.names.iter().any(is_below)
            });
        }
        cells
    }
}

/// Collects the names of all fields. An array is one field.
#[derive(Default)]
pub(super) struct Discovery {
    names: BTreeSet<String>,
    bytes: usize,
}

impl Discovery {
    pub(super) fn add(&mut self, payload: &[u8]) -> Result<(), ExportError> {
        let repaired = cell::repair(payload);
        let text = repaired.as_deref().or_else(|| cell::as_text(payload));
        if let Some(Cell::Json(json)) = text.map(Cell::from_payload)
            && json.starts_with('{')
        {
            walk(&json, &mut String::new(), &mut |name, value| {
                let is_object = value.starts_with('{');
                if !is_object && !self.is_over_limit() && !self.names.contains(name) {
                    self.bytes += name.len();
                    self.names.insert(name.to_owned());
                }
                is_object
            });
        }
        if self.is_over_limit() { Err(ExportError::TooManyFields) } else { Ok(()) }
    }

    fn is_over_limit(&self) -> bool {
        self.names.len() > DISCOVERED_MAX || self.bytes > DISCOVERED_BYTES_MAX
    }

    pub(super) fn into_columns(self) -> FieldColumns {
        FieldColumns::named(&Vec::from_iter(self.names))
    }
}

/// Calls `visit` with the name and value of each child of `json`, and descends where it returns true.
fn walk<'a>(json: &'a str, path: &mut String, visit: &mut dyn FnMut(&str, &'a str) -> bool) {
    let prefix_len = path.len();
    let mut visit_child = |key: &str, value: &'a RawValue| {
        path.truncate(prefix_len);
        path.push_str(key);
        if visit(path, value.get()) {
            path.push('.');
            walk(value.get(), path, visit);
        }
    };
    if let Ok(object) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
        object.into_iter().for_each(|(key, value)| visit_child(&key, value));
    } else if let Ok(array) = serde_json::from_str::<Vec<&RawValue>>(json) {
        array.into_iter().enumerate().for_each(|(index, value)| visit_child(&index.to_string(), value));
    }
}
