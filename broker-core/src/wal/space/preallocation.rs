//! Zeroes the next spare or the reserve file in slices, between which records are appended.
//!
//! The file grows as `spare.tmp`, because a file named `spare-…` never changes its length. If the log needs
//! a segment before the file is complete, the zeroed part becomes a short segment.

use super::budget::BLOCK_BYTES;
use super::{SegmentAllocator, SpareFile, halve};
use crate::wal::disk::{Disk, DiskError, DiskErrorKind, if_present, remove_durably};

/// The name of the file that is being zeroed.
pub(in crate::wal) const TEMPORARY: &str = "spare.tmp";

/// The data of one write. Linux can cache a larger write as one large folio, and every later append and
/// fsync then visits all blocks of that folio.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// The progress of the file that is being zeroed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Preallocation {
    is_reserve: bool,
    target_bytes: u64,
    /// The current length of the file. These bytes are synced.
    pub(super) bytes: u64,
}

impl SegmentAllocator {
    /// The allocation in progress, or else the next. `rest` bytes are left in the active segment.
    fn next_preallocation(&self, rest: u64) -> Option<Preallocation> {
        if self.last_refusal.is_some() {
            return None;
        }
        if self.preallocation.is_some() {
            return self.preallocation;
        }
        if let Some(target_bytes) = self.wanted_reserve_bytes() {
            return Some(Preallocation { is_reserve: true, target_bytes, bytes: 0 });
        }
        // A quiet log needs no spare yet, and a snapshot may still recycle a segment.
        let least = self.wanted_spare_bytes_min().filter(|_| rest < self.segment_bytes / 4 * 3)?;
        let mut target_bytes = self.segment_bytes;
        while target_bytes > least && !self.may_create(target_bytes) {
            target_bytes = halve(target_bytes, least);
        }
        self.has_free(target_bytes).then_some(Preallocation { is_reserve: false, target_bytes, bytes: 0 })
    }

    /// Whether [`SegmentAllocator::preallocate`] has work.
    pub(in crate::wal) fn needs_preallocation(&self, rest: u64) -> bool {
        self.next_preallocation(rest).is_some()
    }

    /// Zeroes and syncs about `bytes_max` further bytes. A full disk is not an error.
    pub(in crate::wal) fn preallocate<D: Disk>(
        &mut self,
        disk: &mut D,
        rest: u64,
        bytes_max: u64,
    ) -> Result<(), DiskError> {
        let Some(mut file) = self.next_preallocation(rest) else { return Ok(()) };
        if file.bytes == 0 {
            match disk.create(TEMPORARY, 0) {
                Err(error) if error.is_refusal() => {
                    self.last_refusal = Some(error);
                    return Ok(());
                }
                created => created?,
            }
        }
        let end = file.target_bytes.min(file.bytes + bytes_max.next_multiple_of(BLOCK_BYTES));
        match write_zeros(disk, file.bytes, end) {
            Ok(()) => disk.sync(TEMPORARY)?,
            // Another program has deleted the file.
            Err(error) if error.kind == DiskErrorKind::NotFound => return self.discard_preallocation(disk),
            Err(error) if error.is_refusal() => {
                self.last_refusal = Some(error);
                return self.discard_preallocation(disk);
            }
            Err(error) => return Err(error),
        }
        file.bytes = end;
        self.preallocation = Some(file);
        self.refresh_free_space(disk);
        // The log or another program may have taken the space since the allocation began.
        let may_grow = self.has_free(file.target_bytes - end) && self.can_afford(file.target_bytes);
        if end == file.target_bytes || !(file.is_reserve || may_grow) {
            self.finish_preallocation(disk)?;
        }
        Ok(())
    }

    /// Makes the unfinished spare available at its current length, if only it has `needed` bytes.
    pub(super) fn finish_spare_early<D: Disk>(&mut self, disk: &mut D, needed: u64) -> Result<(), DiskError> {
        let fits = self.preallocation.is_some_and(|file| !file.is_reserve && file.bytes >= needed);
        if fits && self.spares.iter().all(|spare| spare.bytes < needed) {
            self.finish_preallocation(disk)?;
        }
        Ok(())
    }

    /// Deletes the unfinished file.
    pub(super) fn discard_preallocation<D: Disk>(&mut self, disk: &mut D) -> Result<(), DiskError> {
        self.preallocation = None;
        if_present(remove_durably(disk, TEMPORARY))?;
        self.refresh_free_space(disk);
        Ok(())
    }

    fn finish_preallocation<D: Disk>(&mut self, disk: &mut D) -> Result<(), DiskError> {
        let Some(Preallocation { is_reserve, bytes, .. }) = self.preallocation.take() else { return Ok(()) };
        let name = self.spare_name();
        if if_present(disk.rename(TEMPORARY, &name))?.is_none() {
            return self.discard_preallocation(disk);
        }
        if is_reserve {
            return self.replace_reserve(disk, SpareFile { name, bytes });
        }
        self.spares.push(SpareFile { name, bytes });
        disk.sync_dir()
    }
}

/// A failure counts as one of creating the file, since it leaves the log intact.
fn write_zeros<D: Disk>(disk: &mut D, start: u64, end: u64) -> Result<(), DiskError> {
    for at in (start..end).step_by(ZEROS.len()) {
        let len = usize::try_from(end - at).map_or(ZEROS.len(), |rest| rest.min(ZEROS.len()));
        disk.write_at(TEMPORARY, at, &ZEROS[..len]).map_err(|error| DiskError { call: "create", ..error })?;
    }
    Ok(())
}
