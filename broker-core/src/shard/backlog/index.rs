//! The offsets, sizes and reference counts of a segment's messages.
//!
//! Applying an entry needs them, and cannot read a file. So they stay in memory, in compressed columns.

use crate::base::column::{ALLOCATION_BYTES, DeltaColumn, PackedColumn, PackedInts};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::rc::Rc;

/// One message of a segment. Below feature level 5, a snapshot has a list of these.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct IndexEntry {
    /// The distance from the segment's first offset.
    pub(super) distance: u32,
    pub(super) size: u32,
    pub(super) references: u32,
}

/// The entries of a segment, in ascending order of their offsets.
#[derive(Clone, Deserialize)]
pub(super) struct SegmentIndex {
    len: usize,
    distances: DeltaColumn,
    sizes: PackedColumn,
    references: PackedColumn,
    /// The releases that are not yet subtracted from `references`, because a column is immutable.
    #[serde(skip)]
    releases: Option<Rc<ReleaseCounts>>,
}

#[derive(Clone, Default)]
struct ReleaseCounts {
    by_position: PackedInts,
    total: usize,
}

impl SegmentIndex {
    pub(super) fn new(entries: &[IndexEntry]) -> Self {
        let values = |field: fn(&IndexEntry) -> u32| -> Vec<u64> {
            entries.iter().map(|entry| field(entry).into()).collect()
        };
        SegmentIndex {
            len: entries.len(),
            distances: DeltaColumn::new(&values(|entry| entry.distance)),
            sizes: PackedColumn::new(&values(|entry| entry.size)),
            references: PackedColumn::new(&values(|entry| entry.references)),
            releases: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The entry with this distance, and its position.
    pub(super) fn find(&self, distance: u64) -> Option<(usize, IndexEntry)> {
        let position = self.distances.position(distance, self.len)?;
        Some((position, self.entry(position, distance)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = IndexEntry> {
        self.distances.range(0, self.len).map(|(position, distance)| self.entry(position, distance))
    }

    /// Releases one reference, in amortized constant time.
    pub(super) fn release(&mut self, position: usize) {
        let releases = Rc::make_mut(self.releases.get_or_insert_default());
        releases.by_position.increment(position, self.len);
        releases.total += 1;
        if releases.total == self.len {
            (self.references, self.releases) = (self.current_references(), None);
        }
    }

    /// Whether each entry of a decoded index can be found.
    pub(super) fn is_valid(&self) -> bool {
        let distances: Vec<u64> = self.iter().map(|entry| entry.distance.into()).collect();
        distances.is_sorted_by(|one, next| one < next) && self.distances == DeltaColumn::new(&distances)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let releases =
            self.releases.as_ref().map_or(0, |it| 2 * ALLOCATION_BYTES + it.by_position.heap_bytes());
        self.distances.heap_bytes() + self.sizes.heap_bytes() + self.references.heap_bytes() + releases
    }

    fn entry(&self, position: usize, distance: u64) -> IndexEntry {
        let (size, references) = (self.sizes.get(position) as u32, self.references_at(position) as u32);
        IndexEntry { distance: distance as u32, size, references }
    }

    fn references_at(&self, position: usize) -> u64 {
        self.references.get(position) - self.releases.as_ref().map_or(0, |it| it.by_position.get(position))
    }

    fn current_references(&self) -> PackedColumn {
        if self.releases.is_none() {
            return self.references.clone();
        }
        PackedColumn::new(&(0..self.len).map(|position| self.references_at(position)).collect::<Vec<_>>())
    }
}

/// Subtracts the pending releases, which differ between replicas.
impl Serialize for SegmentIndex {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.len, &self.distances, &self.sizes, self.current_references()).serialize(serializer)
    }
}

impl PartialEq for SegmentIndex {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl fmt::Debug for SegmentIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
