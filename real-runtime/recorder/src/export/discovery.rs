//! Finds the names of all JSON fields, within a limit on the number of columns.
//!
//! Some payloads are large tables, and some use data such as timestamps as their keys. If there are too many
//! fields, those lose their columns first, so that ordinary sensors keep theirs.

use super::fields::{FieldColumns, walk};
use super::senml;
use std::collections::{BTreeMap, BTreeSet};

/// Limits on the number of discovered fields, and on the total length of their names.
pub(super) const FIELDS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;

/// The priority of a message's fields. The highest rank is evicted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FieldEvictionRank {
    /// The number of fields in the message, plus the number of times that its topic has added fields.
    cost: usize,
    sequence: u64,
}

pub(super) struct ColumnDiscovery {
    has_elements: bool,
    /// Each name, with the lowest rank of the messages that have it.
    names: BTreeMap<String, FieldEvictionRank>,
    bytes: usize,
    /// The last evicted rank. Messages from this rank on are ignored.
    cutoff: Option<FieldEvictionRank>,
    /// How often each topic has added fields.
    additions: Vec<usize>,
    sequence: u64,
    is_complete: bool,
}

impl ColumnDiscovery {
    pub(super) fn new(topics: usize, has_elements: bool) -> Self {
        ColumnDiscovery {
            has_elements,
            names: BTreeMap::new(),
            bytes: 0,
            cutoff: None,
            additions: vec![0; topics],
            sequence: 0,
            is_complete: true,
        }
    }

    pub(super) fn add(&mut self, topic_index: usize, json: &str) {
        // The elements are ranked separately, so that a long array does not displace the fields beside it.
        self.add_names(topic_index, field_names(json, false));
        if self.has_elements && json.contains('[') {
            self.add_names(topic_index, field_names(json, true));
        }
    }

    fn add_names(&mut self, topic_index: usize, names: Option<BTreeSet<String>>) {
        let Some(names) = names else {
            self.is_complete = false;
            return;
        };
        let bytes: usize = names.iter().map(String::len).sum();
        let size = names.len().max(bytes / (BYTES_MAX / FIELDS_MAX));
        self.sequence += 1;
        let rank = FieldEvictionRank { cost: size + self.additions[topic_index], sequence: self.sequence };
        if self.cutoff.is_some_and(|cutoff| rank >= cutoff) {
            return;
        }
        let known = self.names.len();
        for name in names {
            let len = name.len();
            self.names.entry(name).and_modify(|lowest| *lowest = rank.min(*lowest)).or_insert_with(|| {
                self.bytes += len;
                rank
            });
        }
        self.additions[topic_index] += usize::from(self.names.len() > known);
        while self.names.len() > FIELDS_MAX || self.bytes > BYTES_MAX {
            self.cutoff = self.names.values().copied().max();
            self.names.retain(|_, rank| Some(*rank) != self.cutoff);
            self.bytes = self.names.keys().map(String::len).sum();
            self.is_complete = false;
        }
    }

    /// Whether every field has a column.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(super) fn into_columns(self) -> FieldColumns {
        let mut names = Vec::from_iter(self.names.into_keys());
        if self.has_elements {
            // This puts `a.2` before `a.10`.
            names.sort_by_cached_key(|name| {
                Vec::from_iter(name.split('.').map(|key| (key.parse::<u64>().ok(), key.to_owned())))
            });
        }
        FieldColumns::named(&names)
    }
}

/// The names of the fields in `json`, or `None` if they exceed the limits. An array is one field, and with
/// `has_elements` its elements are further fields.
pub(super) fn field_names(json: &str, has_elements: bool) -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    if !has_elements && json.starts_with('[') {
        return Some(names);
    }
    let pack = senml::resolve(json);
    let mut bytes = 0;
    let mut fits = true;
    walk(pack.as_ref().map_or(json, |pack| &pack.json), &mut |name, value| {
        let is_object = value.json.starts_with('{');
        if fits && !is_object && names.insert(name.to_owned()) {
            bytes += name.len();
            fits = names.len() <= FIELDS_MAX && bytes <= BYTES_MAX;
        }
        fits && (is_object || has_elements && value.json.starts_with('['))
    });
    fits.then_some(names)
}
