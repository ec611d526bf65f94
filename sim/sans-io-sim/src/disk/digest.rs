//! Hashes the visible state of a disk, or the part that a process has read.

use super::Disk;
use super::directory::FileId;
use crate::rng::mix;
use std::ops::Range;

/// One read during a recording.
#[derive(Clone, Debug)]
pub(crate) struct RecordedRead {
    pub(crate) file: FileId,
    pub(crate) bytes: Range<usize>,
    /// The number of recorded calls before the read.
    pub(crate) calls: usize,
}

/// Byte ranges of files, sorted and disjoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReadSet(Vec<(String, Range<usize>)>);

impl Disk {
    /// All bytes of all files.
    pub(crate) fn all_bytes(&self) -> ReadSet {
        ReadSet(self.lock().names.list().map(|(name, _)| (name.clone(), 0..usize::MAX)).collect())
    }

    /// Ends the recording of reads. `None` if any byte may have been read.
    pub(crate) fn take_reads(&self) -> Option<Vec<RecordedRead>> {
        self.lock().reads.take()
    }

    /// The parts of this disk's files that `reads` from a copy of it cover.
    pub(crate) fn read_set(&self, reads: Option<&[RecordedRead]>) -> ReadSet {
        let Some(reads) = reads else { return self.all_bytes() };
        let mut reads: Vec<_> = reads.iter().map(|read| (read.file, read.bytes.clone())).collect();
        reads.sort_by_key(|(id, range)| (*id, range.start));
        let mut set: Vec<(String, Range<usize>)> = Vec::new();
        for (name, id) in self.lock().names.list() {
            for (_, range) in reads.iter().filter(|(file, _)| *file == id) {
                match set.last_mut().filter(|(last, known)| last == name && known.end >= range.start) {
                    Some((_, known)) => known.end = known.end.max(range.end),
                    None => set.push((name.clone(), range.clone())),
                }
            }
        }
        ReadSet(set)
    }

    /// A hash of the names and lengths of all files.
    pub(crate) fn hash_metadata(&self) -> u64 {
        let state = self.lock();
        let files = state.names.list().map(|(name, id)| (name, state.files[&id].len() as u64));
        files.fold(0, |hash, (name, len)| mix(hash_bytes(hash, name.as_bytes()) ^ len))
    }

    /// A hash of the bytes in `reads`.
    pub(crate) fn hash_contents(&self, reads: &ReadSet) -> u64 {
        let state = &mut *self.lock();
        reads.0.iter().fold(0, |hash, (name, range)| {
            let stored = state.names.get(name).map_or(&[][..], |id| state.files[&id].stored());
            hash_bytes(hash, &stored[range.start.min(stored.len())..range.end.min(stored.len())])
        })
    }
}

/// Hashes eight bytes at a time. Zero words cost little, so sparse files are cheap.
fn hash_bytes(mut hash: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    for (index, word) in words.iter().chain([&last]).enumerate() {
        let word = u64::from_le_bytes(*word);
        if word != 0 {
            hash = mix(mix(hash ^ !(index as u64)) ^ word);
        }
    }
    mix(hash.wrapping_add(1))
}
