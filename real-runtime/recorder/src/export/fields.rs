//! Turns the fields of JSON payloads into columns.
//!
//! A field's name is its path, joined with dots. A key may contain dots itself, as in `pm2.5`. If two paths
//! in a payload have the same name, the one with the longer first key wins. Of two equal keys, the last wins.

use quorate_samples::cell::Cell;
use quorate_samples::json::{scan_json, unquote};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Initial capacities, which suffice for most objects and field names.
const MEMBERS_TYPICAL: usize = 16;
const NAME_BYTES_TYPICAL: usize = 64;

/// The JSON fields that become columns.
#[derive(Clone, Debug)]
pub enum FieldSelection {
    /// These fields, in this order.
    Named(Vec<String>),
    /// All fields of the exported objects, sorted by name. The messages are read twice.
    All,
    /// Like `All`, and also each element of an array. A batch stays one row.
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
        let mut cells = Vec::from_iter(self.names.iter().map(|_| Cell::Missing));
        let (mut conflict, mut next) = (None, 0);
        for json in forms.filter(|_| !self.names.is_empty()) {
            walk(json, &mut |name, value| {
                // The walk and the discovered columns are both sorted, so the next column usually matches.
                let is_next = self.names.get(next).is_some_and(|next| next == name);
                let position = if is_next { Some(next) } else { self.positions.get(name).copied() };
                let descends = value.json.starts_with(['{', '[']) && has_name_below(&self.positions, name);
                let mut has_conflict = value.has_conflict && (descends || position.is_some());
                if let Some(position) = position {
                    let cell = Cell::from_json(value.json);
                    has_conflict |= cells[position] != Cell::Missing && cells[position] != cell;
                    cells[position] = cell;
                    self.is_found[position] = true;
                    next = position + 1;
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
    let later = names.range::<str, _>((Bound::Excluded(parent), Bound::Unbounded));
    let mut suffixes = later.map_while(|(name, _)| name.strip_prefix(parent));
    suffixes.find(|suffix| *suffix >= ".").is_some_and(|suffix| suffix.starts_with('.'))
}

/// A value within an object or an array.
#[derive(Clone, Copy)]
pub(super) struct JsonChild<'a> {
    pub(super) json: &'a str,
    /// Whether the same key occurs earlier in the object, with another value.
    has_conflict: bool,
}

/// Calls `visit` with the name and value of each child of `json`, and descends where it returns true. An
/// object's members are visited in the order of their keys.
pub(super) fn walk<'a>(json: &'a str, visit: &mut impl FnMut(&str, JsonChild<'a>) -> bool) {
    walk_below(json, &mut String::with_capacity(NAME_BYTES_TYPICAL), visit);
}

fn walk_below<'a>(json: &'a str, path: &mut String, visit: &mut impl FnMut(&str, JsonChild<'a>) -> bool) {
    let prefix_len = path.len();
    let mut visit_child = |key: &str, child: JsonChild<'a>| {
        path.truncate(prefix_len);
        path.push_str(key);
        if visit(path, child) {
            path.push('.');
            walk_below(child.json, path, visit);
        }
    };
    let mut members = Vec::with_capacity(MEMBERS_TYPICAL);
    let mut index = 0_usize;
    scan_json(json, |depth, key, value| {
        if depth == 1 && key.is_empty() {
            visit_child(&index.to_string(), JsonChild { json: &json[value], has_conflict: false });
            index += 1;
        } else if depth == 1 {
            members.push((unquote(&json[key]), &json[value]));
        }
    });
    // Keys tend to differ early, so comparing their bytes is faster than a call of `memcmp`.
    members.sort_by(|(left, _), (right, _)| left.bytes().cmp(right.bytes()));
    for repeats in members.chunk_by(|(left, _), (right, _)| left == right) {
        let ((key, last), earlier) = repeats.split_last().expect("a chunk is not empty");
        visit_child(
            key,
            JsonChild { json: last, has_conflict: earlier.iter().any(|(_, json)| json != last) },
        );
    }
}
