//! Recognises disks on which the recovery would repeat a run that has passed.
//!
//! Many crashes differ only in bytes that the recovery never reads, such as the pages of an uncommitted
//! transaction. With the same names, lengths, acknowledged operations and bytes read, it does the same.

use crate::disk::{Disk, ReadSet};
use crate::rng::mix;
use std::collections::{BTreeMap, BTreeSet};

/// The number of read sets that are kept for each combination of names, lengths and acknowledged operations.
const READ_SETS_MAX: usize = 32;

/// The inputs of the recoveries that have passed.
#[derive(Default)]
pub(super) struct PassedRecoveries {
    /// For each [`metadata_hash`], the most recently used read sets, each with the hashes of its contents.
    inputs: BTreeMap<u64, Vec<(ReadSet, BTreeSet<u64>)>>,
}

impl PassedRecoveries {
    pub(super) fn insert(&mut self, metadata: u64, disk: &Disk, reads: &ReadSet) {
        let sets = self.inputs.entry(metadata).or_default();
        let known = sets.iter().position(|(known, _)| known == reads).map(|index| sets.remove(index));
        let mut set = known.unwrap_or_else(|| (reads.clone(), BTreeSet::new()));
        set.1.insert(disk.hash_contents(reads));
        sets.truncate(READ_SETS_MAX - 1);
        sets.insert(0, set);
    }

    pub(super) fn contains(&mut self, metadata: u64, disk: &Disk) -> bool {
        let Some(sets) = self.inputs.get_mut(&metadata) else { return false };
        let found = sets.iter().position(|(reads, hashes)| hashes.contains(&disk.hash_contents(reads)));
        found.inspect(|index| sets[..=*index].rotate_right(1)).is_some()
    }
}

/// A hash of everything that a recovery can learn without reading a file.
pub(super) fn metadata_hash(disk: &Disk, acknowledged: &[u64]) -> u64 {
    acknowledged.iter().fold(disk.hash_metadata(), |hash, operation| mix(mix(!hash) ^ operation))
}
