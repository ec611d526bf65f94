//! Finds the names of all JSON fields, within a limit on the number of columns.
//!
//! Some payloads are large tables, and some use data such as timestamps as their keys. If there are too many
//! fields, those lose their columns first, so that ordinary sensors keep theirs.

use super::fields::{FieldColumns, walk};
use super::payload::DecodedPayload;
use quorate_samples::json::scan_json;
use quorate_samples::{senml, text};
use std::collections::{BTreeMap, BTreeSet};

/// Limits on the number of discovered fields, and on the total length of their names.
pub(super) const FIELDS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;
/// Limits on the number of remembered shapes, and on the length of each.
const SHAPES_MAX: usize = 64;
const SHAPE_BYTES_MAX: usize = 16 << 10;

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
    /// The keys and the nesting of the current payload. Payloads with the same shape have the same fields.
    shape: Vec<u8>,
    /// Recent shapes, each with the `additions` of its topic after it was ranked.
    ranked_shapes: BTreeMap<Vec<u8>, usize>,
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
            shape: Vec::new(),
            ranked_shapes: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, topic_index: usize, payload: &DecodedPayload<'_>) {
        // Reading the shape validates the text, so an ordinary payload is parsed only once.
        if let Some(json) = payload.readable().filter(|text| self.read_shape(text)) {
            self.add_json(topic_index, json);
        } else if let Some(json) = text::json(&payload.cell()).filter(|json| self.read_shape(json)) {
            self.add_json(topic_index, &json);
        }
    }

    /// Sets `shape`, and returns whether `text` is a JSON object or array on one line.
    fn read_shape(&mut self, text: &str) -> bool {
        let bytes = text.as_bytes();
        self.shape.clear();
        text.starts_with(['{', '['])
            && scan_json(text, |depth, key, value| {
                let container =
                    if matches!(bytes[value.start], b'{' | b'[') { bytes[value.start] } else { 0 };
                self.shape.extend_from_slice(&[depth.to_le_bytes()[0], container]);
                self.shape.extend_from_slice(&bytes[key]);
            })
    }

    fn add_json(&mut self, topic_index: usize, json: &str) {
        // The same fields at the same or a higher cost get a higher rank, which changes nothing.
        if self.ranked_shapes.get(&self.shape).is_some_and(|ranked| *ranked <= self.additions[topic_index]) {
            return;
        }
        // The elements are ranked separately, so that a long array does not displace the fields beside it.
        self.add_names(topic_index, field_names(json, false));
        if self.has_elements && json.contains('[') {
            self.add_names(topic_index, field_names(json, true));
        }
        // An array may be a SenML pack, whose names are values.
        let may_be_pack = json.starts_with('[') && json.contains('{');
        if !may_be_pack && self.shape.len() <= SHAPE_BYTES_MAX {
            if self.ranked_shapes.len() == SHAPES_MAX {
                self.ranked_shapes.clear();
            }
            self.ranked_shapes.insert(self.shape.clone(), self.additions[topic_index]);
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
    let pack = senml::resolve(json);
    if !has_elements && pack.is_none() && json.starts_with('[') {
        return Some(names);
    }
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
