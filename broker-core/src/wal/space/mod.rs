//! Allocation of WAL files: segments in use, and *spares* (preallocated or recycled files).
//!
//! A file named `wal-…` always has a durable header: the header is written and synced under the
//! name `spare-…`, and then the file is renamed. Recycling renames it back and syncs the directory
//! before the old header is overwritten, so a power loss that undoes the rename leaves the old
//! segment intact.
//!
//! If the disk has no space for a full-size segment, a shorter one is created. Space must also
//! remain for a snapshot, because only a snapshot releases segments. See [`budget`].

mod budget;
mod preallocation;

pub(super) use preallocation::TEMPORARY;

use super::SLICE_BYTES;
use super::disk::{Disk, DiskError, DiskErrorKind, if_present, remove_durably};
use super::estimate::SnapshotEstimate;
use super::header::FileIdentity;
use super::segment::{DATA_START, SECTOR, WalSegment, parse_hex};
use crate::base::ids::Lsn;
use preallocation::Preallocation;
use std::collections::VecDeque;

/// Maximum number of obsolete segment files kept for reuse. Further obsolete segments are deleted.
const SPARES_MAX: usize = 2;
/// The ratio of the configured segment length to the minimum segment length.
const SEGMENT_SHRINK_FACTOR_MAX: u64 = 8;
/// How often the log size is sampled, per segment length of appended bytes, to estimate the size of
/// the next snapshot. More samples make the estimate more accurate.
const SAMPLES_PER_SEGMENT: u64 = 64;

/// Allocates and tracks the segment files of a data directory, and the spare files for future
/// segments.
#[derive(Debug)]
pub(super) struct SegmentAllocator {
    pub(super) identity: FileIdentity,
    /// The length of a new segment, unless a single record needs more or disk space is low.
    pub(super) segment_bytes: u64,
    /// Oldest first. The last one is the active segment.
    pub(super) segments: VecDeque<WalSegment>,
    /// Preallocated or recycled files that can become new segments. Their content is arbitrary.
    pub(super) spares: Vec<SpareFile>,
    /// The reserve file: a spare of last resort, used when the disk has no space for a new segment.
    reserve: Option<SpareFile>,
    /// Whether only [`SegmentAllocator::preallocate`] creates spares and the reserve file.
    pub(super) is_preallocation_sliced: bool,
    preallocation: Option<Preallocation>,
    /// The number for the next spare's file name.
    pub(super) spare_next: u64,
    /// The estimated size of the next snapshot.
    pub(super) estimate: SnapshotEstimate,
    /// Bytes written so far of the snapshot in progress.
    pub(super) temporary_bytes: u64,
    /// The disk's free space at the last query, or `None` if unknown.
    pub(super) free_bytes: Option<u64>,
    /// The last recoverable error from creating or writing a segment. While it is set, no new
    /// segment file is created; [`SegmentAllocator::prepare`] clears it and retries.
    pub(super) last_refusal: Option<DiskError>,
}

/// A file that can become a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SpareFile {
    pub(super) name: String,
    pub(super) bytes: u64,
}

impl SegmentAllocator {
    /// Creates an allocator of segment files that does not track any file yet.
    pub(super) fn new(identity: FileIdentity, segment_bytes: u64) -> Self {
        SegmentAllocator {
            identity,
            segment_bytes,
            segments: VecDeque::new(),
            spares: Vec::new(),
            reserve: None,
            is_preallocation_sliced: false,
            preallocation: None,
            spare_next: 1,
            estimate: SnapshotEstimate::new(segment_bytes / SAMPLES_PER_SEGMENT),
            temporary_bytes: 0,
            free_bytes: None,
            last_refusal: None,
        }
    }

    /// Registers a preallocated file found on disk at startup. Returns a file that is not needed,
    /// this one or the previous reserve file, for the caller to delete.
    pub(super) fn adopt(&mut self, spare: SpareFile) -> Option<SpareFile> {
        if spare.bytes == self.segment_bytes {
            self.spares.push(spare);
            return None;
        }
        // Keep a file of any other size as the reserve for a full disk, because a new reserve file
        // cannot be allocated if the disk is already full.
        let is_usable = spare.bytes > 0 && spare.bytes.is_multiple_of(budget::BLOCK_BYTES);
        if is_usable && self.reserve.as_ref().is_none_or(|current| current.bytes < spare.bytes) {
            self.reserve.replace(spare)
        } else {
            Some(spare)
        }
    }

    /// The active segment, which receives appends.
    ///
    /// # Panics
    /// If no segment has been added yet.
    pub(super) fn active(&self) -> &WalSegment {
        self.segments.back().expect("a log has at least one segment")
    }

    /// Adds a segment that starts at record `first` and can hold a frame of `frame` bytes. Returns
    /// false after a recoverable error such as a full disk, which is stored in
    /// [`SegmentAllocator::last_refusal`].
    ///
    /// All records of the previous segment must be durable, because recovery relies on that. `batch` is the
    /// size of all frames that wait for the segment.
    pub(super) fn add_segment<D: Disk>(
        &mut self,
        disk: &mut D,
        first: Lsn,
        frame: usize,
        batch: usize,
    ) -> Result<bool, DiskError> {
        let file_bytes = |frames: usize| (DATA_START as u64 + frames as u64).next_multiple_of(SECTOR);
        let needed = file_bytes(frame);
        let zeroed_max = if self.is_preallocation_sliced {
            file_bytes(batch.max(frame).max(SLICE_BYTES))
        } else {
            u64::MAX
        };
        self.finish_spare_early(disk, needed)?;
        let Some(spare) = self.take_spare(disk, needed, zeroed_max)? else { return Ok(false) };
        let seq = self.segments.back().map_or(1, |last| last.seq + 1);
        let segment = WalSegment::new(self.identity.data, seq, first, spare.bytes);
        let mut sector = [0; DATA_START];
        let header = segment.header(self.identity).encode();
        sector[..header.len()].copy_from_slice(&header);
        match disk.write_at(&spare.name, 0, &sector) {
            Err(error) if error.is_refusal() => {
                self.last_refusal = Some(error);
                self.spares.push(spare);
                return Ok(false);
            }
            written => written?,
        }
        disk.sync(&spare.name)?;
        disk.rename(&spare.name, &segment.name)?;
        disk.sync_dir()?;
        self.segments.push_back(segment);
        self.refresh_free_space(disk);
        self.allocate_reserve(disk)?;
        Ok(true)
    }

    /// Returns a file of at least `needed` bytes for the next segment. When space is low, creating
    /// a short file is preferred to using a long preallocated one, which can still be deleted to
    /// make space for a snapshot as long as it is unused.
    fn take_spare<D: Disk>(
        &mut self,
        disk: &mut D,
        needed: u64,
        zeroed_max: u64,
    ) -> Result<Option<SpareFile>, DiskError> {
        let mut fitting = self.spares.iter().rposition(|spare| spare.bytes >= needed);
        if let Some(place) = fitting.filter(|place| self.can_afford(self.spares[*place].bytes)) {
            return Ok(Some(self.spares.remove(place)));
        }
        // No preallocated file can be used while leaving space for a snapshot. If there is no free
        // space for a short segment either, but the current state's snapshot still fits, delete a
        // long preallocated file so that a short one can be created.
        let least = needed.max(self.segment_bytes_min());
        let must_split = self.last_refusal.is_none() && !self.has_free(least) && self.can_afford(0);
        if let Some(place) = fitting
            .take_if(|place| must_split && self.spares[*place].bytes >= least + self.segment_bytes_min())
        {
            remove_durably(disk, &self.spares.remove(place).name)?;
            self.refresh_free_space(disk);
        }
        if fitting.is_none() {
            self.split_reserve(disk, least)?;
        }
        if self.last_refusal.is_none()
            && let Some(spare) = self.create_spare(disk, needed, zeroed_max)?
        {
            return Ok(Some(spare));
        }
        let spare = fitting.map(|place| self.spares.remove(place));
        Ok(spare.or_else(|| self.reserve.take_if(|reserve| reserve.bytes >= needed)))
    }

    /// Deletes the reserve file, so that a short segment of `least` bytes can use part of its space. If the
    /// whole file became one segment, its unwritten part would be unavailable to the next snapshot.
    ///
    /// The log always leaves free space for a small snapshot. If that space is gone, another program is
    /// filling the disk and would take the file's space too, so the file is kept.
    fn split_reserve<D: Disk>(&mut self, disk: &mut D, least: u64) -> Result<(), DiskError> {
        let must_split = self.last_refusal.is_none() && self.has_free(0) && !self.has_free(least);
        let bytes_min = least + self.segment_bytes_min();
        if let Some(reserve) = self.reserve.take_if(|reserve| must_split && reserve.bytes >= bytes_min) {
            remove_durably(disk, &reserve.name)?;
            self.refresh_free_space(disk);
        }
        Ok(())
    }

    /// Preallocates the next segment if the disk has space, so that an append need not wait for it.
    pub(super) fn prepare<D: Disk>(&mut self, disk: &mut D) -> Result<(), DiskError> {
        self.refresh_free_space(disk);
        self.last_refusal = None;
        self.allocate_reserve(disk)?;
        if !self.is_preallocation_sliced
            && let Some(least) = self.wanted_spare_bytes_min()
            && let Some(spare) = self.create_spare(disk, least, u64::MAX)?
        {
            disk.sync(&spare.name)?;
            disk.sync_dir()?;
            self.spares.push(spare);
            self.refresh_free_space(disk);
        }
        Ok(())
    }

    /// The length of the shortest spare that is worth creating, if any is.
    fn wanted_spare_bytes_min(&self) -> Option<u64> {
        match self.spares.iter().map(|spare| spare.bytes).max() {
            None if self.can_afford(self.segment_bytes_min()) => Some(self.segment_bytes_min()),
            // A preallocated file exists but is shorter than a segment, so only a full-size file is
            // worth creating.
            Some(bytes) if bytes < self.segment_bytes && self.may_create(self.segment_bytes) => {
                Some(self.segment_bytes)
            }
            _ => None,
        }
    }

    /// Recycles or deletes the sealed segments that hold no record above `upto`. The caller must
    /// sync the directory.
    pub(super) fn recycle<D: Disk>(
        &mut self,
        disk: &mut D,
        upto: Lsn,
        may_reuse: bool,
    ) -> Result<(), DiskError> {
        while let Some(old) = self.pop_covered(upto) {
            if may_reuse && old.bytes == self.segment_bytes && self.spares.len() < SPARES_MAX {
                let name = self.spare_name();
                if if_present(disk.rename(&old.name, &name))?.is_some() {
                    self.spares.push(SpareFile { name, bytes: old.bytes });
                }
            } else {
                if_present(disk.remove(&old.name))?;
            }
        }
        Ok(())
    }

    /// Takes the oldest segment if it is sealed and holds no record above `upto`. The caller releases its
    /// file.
    pub(super) fn pop_covered(&mut self, upto: Lsn) -> Option<WalSegment> {
        self.segments.get(1).filter(|second| second.first <= upto.next())?;
        self.last_refusal = None;
        self.segments.pop_front()
    }

    /// Whether a short segment and a reserve file fit without the spares' space, which another program could
    /// take, and leave space for a snapshot.
    pub(super) fn can_replace_spares(&self) -> bool {
        let least = self.segment_bytes_min();
        self.last_refusal.is_none() && self.has_free(least + self.reserve_bytes()) && self.can_afford(least)
    }

    /// Deletes the files that may be recycled segments. That includes a reserve file of an unusual length,
    /// which [`SegmentAllocator::adopt`] may have taken from another configuration.
    pub(super) fn delete_spares<D: Disk>(&mut self, disk: &mut D) -> Result<(), DiskError> {
        let usual_bytes = self.reserve_bytes();
        for spare in self.spares.drain(..).chain(self.reserve.take_if(|it| it.bytes != usual_bytes)) {
            if_present(disk.remove(&spare.name))?;
        }
        disk.sync_dir()?;
        self.refresh_free_space(disk);
        Ok(())
    }

    /// Stops tracking the spares that another program has deleted.
    pub(super) fn forget_missing_spares<D: Disk>(&mut self, disk: &mut D) -> Result<(), DiskError> {
        let names = disk.list()?;
        let is_missing = |spare: &mut SpareFile| !names.contains(&spare.name);
        for spare in self.spares.extract_if(.., is_missing).chain(self.reserve.take_if(is_missing)) {
            // This closes the file, whose blocks stay allocated while it is open.
            if_present(disk.remove(&spare.name))?;
        }
        self.refresh_free_space(disk);
        Ok(())
    }

    /// The total size of the segments that hold no record above `upto`, excluding the active
    /// segment. [`SegmentAllocator::recycle`] would release these segments.
    pub(super) fn covered_bytes(&self, upto: Lsn) -> u64 {
        let pairs = self.segments.iter().zip(self.segments.iter().skip(1));
        pairs.take_while(|(_, next)| next.first <= upto.next()).map(|(segment, _)| segment.bytes).sum()
    }

    /// Refreshes the cached free space of the disk.
    pub(super) fn refresh_free_space<D: Disk>(&mut self, disk: &mut D) {
        self.free_bytes = disk.free_bytes();
    }

    /// Whether a write to an existing file failed because the disk is full.
    pub(super) fn is_write_refused(&self) -> bool {
        self.last_refusal.as_ref().is_some_and(|refused| refused.call == "write_at")
    }

    /// Whether a full-size segment cannot be allocated, because of a disk error or the space
    /// budget.
    pub(super) fn is_low_on_space(&self) -> bool {
        self.last_refusal.is_some() || !self.can_afford(self.segment_bytes)
    }

    /// The minimum length of a newly created segment.
    pub(super) fn segment_bytes_min(&self) -> u64 {
        (self.segment_bytes / SEGMENT_SHRINK_FACTOR_MAX).next_multiple_of(SECTOR)
    }

    /// Creates a file for a full-size segment or, if space is low, for a shorter one of at least
    /// `least` bytes. The file is cut to `zeroed_max`, unless the disk is full:
    /// [`SegmentAllocator::disk_space`] then counts on a file of the minimum length.
    fn create_spare<D: Disk>(
        &mut self,
        disk: &mut D,
        least: u64,
        zeroed_max: u64,
    ) -> Result<Option<SpareFile>, DiskError> {
        let least = least.max(self.segment_bytes_min());
        let mut bytes = self.segment_bytes.max(least);
        loop {
            let name = self.spare_name();
            // A minimum-size file may use the space that is budgeted for the snapshot, so that
            // acknowledgements can still be logged and subscribers can drain their queues.
            let refused = if self.may_create(bytes) || (bytes == least && self.has_free(bytes)) {
                let bytes = if self.may_create(bytes) { bytes.min(zeroed_max) } else { bytes };
                match disk.create(&name, bytes) {
                    Ok(()) => return Ok(Some(SpareFile { name, bytes })),
                    Err(error) if error.is_refusal() => error,
                    Err(error) => return Err(error),
                }
            } else {
                disk_full_error(&name)
            };
            // A record larger than a normal segment needs its own large file. If creating that file
            // failed for a reason other than a full disk, a retry may never succeed. Report the
            // error, because waiting would block all later records forever.
            if bytes > self.segment_bytes && refused.kind != DiskErrorKind::Full {
                return Err(refused);
            }
            if bytes == least {
                self.last_refusal = Some(refused);
                return Ok(None);
            }
            bytes = halve(bytes, least);
        }
    }

    /// Whether a segment of `bytes` fits in the disk's free space and leaves space for the next
    /// snapshot.
    fn may_create(&self, bytes: u64) -> bool {
        self.has_free(bytes) && self.can_afford(bytes)
    }

    /// Whether the disk has space for a segment of `bytes` and a small snapshot. True if its free
    /// space is unknown.
    fn has_free(&self, bytes: u64) -> bool {
        self.free_bytes.is_none_or(|free| free >= bytes + self.segment_bytes_min())
    }

    fn spare_name(&mut self) -> String {
        let number = self.spare_next;
        self.spare_next += 1;
        format!("spare-{number:016x}")
    }
}

/// The next shorter segment length to try after `bytes`.
fn halve(bytes: u64, least: u64) -> u64 {
    (bytes / 2).next_multiple_of(SECTOR).max(least)
}

/// Builds a disk-full error for the creation of the file `name`.
pub(super) fn disk_full_error(name: &str) -> DiskError {
    let (file, reason) = (name.to_owned(), "no space left on device".to_owned());
    DiskError { call: "create", file, kind: DiskErrorKind::Full, reason }
}

/// Parses the number from a spare's file name. `None` for other names.
pub(super) fn spare_number(name: &str) -> Option<u64> {
    parse_hex(name.strip_prefix("spare-")?)
}
