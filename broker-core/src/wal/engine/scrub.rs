//! Scrubbing: verifies the files that the next start would read, while the log is in use.
//!
//! A running node never reads its log, so bit rot or a deleted file would otherwise show only at a restart.
//! The scrub compares the files with the engine's own metadata. Unlike recovery, it therefore also finds a
//! missing last segment, and damage that looks like a torn tail.

use super::Wal;
use crate::base::ids::Lsn;
use crate::wal::disk::{Disk, DiskError};
use crate::wal::header::HEADER_BYTES;
use crate::wal::segment::{DATA_START, WalSegment};
use crate::wal::{SLICE_BYTES, frame, snapshot};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The progress and the findings of scrubbing one [`Wal`].
#[derive(Debug, Default)]
pub struct ScrubState {
    /// The file of the current pass that is being verified, or that was verified last.
    file: String,
    /// The next frame or chunk in `file`. `None` once that file is finished.
    position: Option<ScrubPosition>,
    /// The start of the frame or chunk at `position`, if it takes several steps to read.
    partial: Vec<u8>,
    /// The damage by file name.
    damaged: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug)]
struct ScrubPosition {
    offset: usize,
    /// The LSN of the next record, or the index of the next chunk.
    number: u64,
}

/// A file that recovery needs.
enum FileToScrub {
    Snapshot(Lsn),
    /// The records before `end` must be intact.
    Segment {
        segment: WalSegment,
        end: Lsn,
    },
}

/// The position after a step, `None` at the end of the file, or the damage.
type ScrubStepResult = Result<Option<ScrubPosition>, String>;

impl ScrubState {
    /// The damaged files, each with a description of its damage.
    pub fn damaged(&self) -> &BTreeMap<String, String> {
        &self.damaged
    }
}

impl<D: Disk> Wal<D> {
    /// Verifies the next part of the log. Returns about how many bytes it has read, or `None` at the end of a
    /// pass; the next call begins another.
    ///
    /// Writes nothing, and a failed read counts as damage instead of failing the log. `before_read` gets the
    /// name of the file, so that the caller can evict it from caches.
    pub fn scrub(&mut self, scrub: &mut ScrubState, before_read: &mut dyn FnMut(&str)) -> Option<usize> {
        let files = self.needed_files();
        // Compaction may have made a file obsolete since the last step.
        scrub.damaged.retain(|name, _| files.contains_key(name));
        let position = scrub.position.take().filter(|_| files.contains_key(&scrub.file));
        let is_next =
            |name: &String| if position.is_some() { *name == scrub.file } else { *name > scrub.file };
        let Some((name, file)) = files.into_iter().find(|(name, _)| is_next(name)) else {
            scrub.file.clear();
            return None;
        };
        before_read(&name);
        let bytes = match (&file, position) {
            (FileToScrub::Segment { segment, end }, Some(position)) if Lsn(position.number) < *end => {
                usize::try_from(segment.bytes).map_or(SLICE_BYTES, |bytes| bytes.min(SLICE_BYTES))
            }
            (FileToScrub::Snapshot(_), Some(_)) => SLICE_BYTES,
            _ => DATA_START,
        };
        let verified = match (file, position) {
            (file, None) => {
                scrub.partial = Vec::new();
                self.verify_header(&name, &file)
            }
            (FileToScrub::Snapshot(_), Some(position)) => {
                self.verify_chunks(&name, position, &mut scrub.partial)
            }
            (FileToScrub::Segment { segment, end }, Some(position)) => {
                self.verify_frames(&segment, end, position, &mut scrub.partial)
            }
        };
        match verified {
            Ok(Some(position)) => scrub.position = Some(position),
            Ok(None) => drop(scrub.damaged.remove(&name)),
            Err(damage) => drop(scrub.damaged.insert(name.clone(), damage)),
        }
        scrub.file = name;
        Some(bytes)
    }

    /// The newest snapshot and all segments. Recovery reads only the header of a segment that the snapshot
    /// covers.
    fn needed_files(&self) -> BTreeMap<String, FileToScrub> {
        let (mut files, covered) = (BTreeMap::new(), self.snapshots.last().copied());
        files.extend(covered.map(|upto| (snapshot::name(upto), FileToScrub::Snapshot(upto))));
        let segments = &self.space.segments;
        for (index, segment) in segments.iter().enumerate() {
            let end = match segments.get(index + 1) {
                Some(next) if covered.is_some_and(|upto| next.first <= upto.next()) => segment.first,
                Some(next) => next.first,
                None => self.durable.next(),
            };
            files.insert(segment.name.clone(), FileToScrub::Segment { segment: segment.clone(), end });
        }
        files
    }

    fn verify_header(&mut self, name: &str, file: &FileToScrub) -> ScrubStepResult {
        // An open handle still reads a deleted file, so look for its name.
        if !self.disk.list().map_err(unreadable)?.iter().any(|listed| listed == name) {
            return Err("the file is missing".to_owned());
        }
        let (stored, identity) =
            (self.disk.read_at(name, 0, DATA_START).map_err(unreadable)?, self.space.identity);
        let (is_intact, first) = match file {
            FileToScrub::Snapshot(upto) => {
                let bytes = self.disk.len(name).map_err(unreadable)?;
                (
                    snapshot::has_header(&stored, identity, *upto, bytes),
                    ScrubPosition { offset: HEADER_BYTES, number: 0 },
                )
            }
            FileToScrub::Segment { segment, .. } => (
                stored.len() == DATA_START && stored.starts_with(&segment.header(identity).encode()),
                ScrubPosition { offset: DATA_START, number: segment.first.0 },
            ),
        };
        if is_intact {
            Ok(Some(first))
        } else {
            Err("the header is damaged, or the length is wrong".to_owned())
        }
    }

    fn verify_frames(
        &mut self,
        segment: &WalSegment,
        end: Lsn,
        ScrubPosition { offset, number }: ScrubPosition,
        partial: &mut Vec<u8>,
    ) -> ScrubStepResult {
        if Lsn(number) >= end {
            return Ok(None);
        }
        let first_bytes = |start: &[u8]| frame::first_frame_bytes(start, segment.salt);
        let Some(bytes) = self.read_step(&segment.name, offset, partial, first_bytes)? else {
            return Ok(Some(ScrubPosition { offset, number }));
        };
        let scan = frame::scan(&bytes, 0, segment.salt, Lsn(number), Some(end));
        match scan.end {
            0 => Err(format!("record {number} at byte {offset} is damaged")),
            verified => Ok(Some(ScrubPosition { offset: offset + verified, number: scan.next.0 })
                .filter(|_| scan.next < end)),
        }
    }

    fn verify_chunks(
        &mut self,
        name: &str,
        ScrubPosition { offset, number }: ScrubPosition,
        partial: &mut Vec<u8>,
    ) -> ScrubStepResult {
        let Some(bytes) = self.read_step(name, offset, partial, snapshot::first_chunk_bytes)? else {
            return Ok(Some(ScrubPosition { offset, number }));
        };
        match snapshot::intact_chunks(&bytes, number) {
            _ if bytes.is_empty() => Ok(None),
            (0, _) => Err(format!("chunk {number} at byte {offset} is damaged")),
            (chunks, verified) => {
                Ok(Some(ScrubPosition { offset: offset + verified, number: number + chunks }))
            }
        }
    }

    /// Adds one slice to `partial`, which begins at `offset`. Returns its bytes once they include the first
    /// frame or chunk, whose size `first_bytes` tells, or reach the end of the file.
    fn read_step(
        &mut self,
        name: &str,
        offset: usize,
        partial: &mut Vec<u8>,
        first_bytes: impl Fn(&[u8]) -> Option<usize>,
    ) -> Result<Option<Bytes>, String> {
        let slice =
            self.disk.read_at(name, (offset + partial.len()) as u64, SLICE_BYTES).map_err(unreadable)?;
        partial.extend_from_slice(&slice);
        let has_more =
            slice.len() == SLICE_BYTES && first_bytes(partial).is_some_and(|len| len > partial.len());
        Ok((!has_more).then(|| std::mem::take(partial).into()))
    }
}

fn unreadable(DiskError { reason, .. }: DiskError) -> String {
    format!("the file cannot be read ({reason})")
}
