//! Divides disk space between new data, the next snapshot, and the records (connects and
//! acknowledgements) that subscribers need in order to drain their queues.
//!
//! Only a snapshot releases segments, and a snapshot is as large as the state. So the state may grow
//! only while a snapshot of it still fits. Each new byte counts twice: in the log, and in that
//! snapshot.
//!
//! ```text
//!   ├─ snapshots, segments ─┼─── growth, twice ───┼─ next snapshot + 25 % ─┼─ reserve file ─┤
//! ```
//! The reserve file is preallocated, so another program that fills the disk cannot take its space.
//! When no other segment can be created, it becomes a segment or is split into short ones.

use super::{SegmentAllocator, SpareFile};
use crate::wal::capacity::DiskSpace;
use crate::wal::disk::{Disk, DiskError, remove_durably};
use crate::wal::segment::DATA_START;

/// The minimum size of the file reserved for a full disk. If four segments are smaller than this,
/// their total size is the minimum instead.
const RESERVE_BYTES_MIN: u64 = 1 << 20;
/// File systems allocate space in blocks of this size.
pub(super) const BLOCK_BYTES: u64 = 4096;

impl SegmentAllocator {
    /// The remaining capacity of the log, given that the active segment has `rest` bytes left.
    pub(in crate::wal) fn disk_space(&self, rest: u64) -> DiskSpace {
        if self.free_bytes.is_none() && self.last_refusal.is_none() {
            return DiskSpace::AMPLE;
        }
        let unallocated = self.free().saturating_sub(self.segment_bytes_min());
        let unallocated = if unallocated < self.segment_bytes_min() { 0 } else { unallocated };
        let spares = self.all_spares().map(|spare| spare.bytes - DATA_START as u64).sum::<u64>();
        let bytes = rest + spares + unallocated;
        let reserve = u64::try_from(i128::from(bytes) - self.growth(rest)).unwrap_or(0);
        DiskSpace { bytes, reserve: reserve.max(self.segment_bytes_min()) }
    }

    /// How many bytes the node's state may still grow by while a snapshot of it fits on the disk,
    /// given `rest` bytes left in the active segment. Negative if the state is already too large.
    fn growth(&self, rest: u64) -> i128 {
        let slack = i128::from(self.pool()) - i128::from(self.headroom(0));
        // `slack` is the disk space beyond what the current state needs. While new records fit in
        // the active segment, which is already allocated, each byte of growth uses 5/4 bytes of
        // slack: one in the next snapshot, plus a 25 % margin. Beyond that segment, each byte also
        // needs one byte in a new segment, which makes 9/4.
        let (rest, for_rest) = (i128::from(rest), i128::from(with_margin(rest)));
        let growth = match slack {
            ..0 => slack * 4 / 9,
            _ if slack < for_rest => slack * 4 / 5,
            _ => rest + (slack - for_rest) * 4 / 9,
        };
        // The first segment is allocated without leaving space for a snapshot, and may take most of
        // a small disk. Let the state grow into it anyway, except for a minimum segment length.
        if self.active().seq == 1 { growth.max(rest - i128::from(self.segment_bytes_min())) } else { growth }
    }

    /// Whether a snapshot would still fit on the disk after a new segment of `bytes` is filled with
    /// records that all add to the node's state.
    pub(super) fn can_afford(&self, bytes: u64) -> bool {
        self.free_bytes.is_none() || self.pool() >= bytes + self.headroom(bytes)
    }

    /// Whether the next snapshot would no longer fit after two more segments of new data. The WAL
    /// then deletes its older snapshot and rolls over to a new segment early.
    pub(in crate::wal) fn is_low(&self) -> bool {
        !self.can_afford(2 * self.segment_bytes)
    }

    /// Preallocates the reserve file, which becomes a segment when the disk is full.
    pub(in crate::wal) fn allocate_reserve<D: Disk>(&mut self, disk: &mut D) -> Result<(), DiskError> {
        let Some(bytes) = self.wanted_reserve_bytes().filter(|_| !self.is_preallocation_sliced) else {
            return Ok(());
        };
        let name = self.spare_name();
        match disk.create(&name, bytes) {
            Err(error) if error.is_refusal() => return Ok(()),
            created => created?,
        }
        disk.sync(&name)?;
        self.replace_reserve(disk, SpareFile { name, bytes })
    }

    /// The length of the reserve file to create, which is shortened if necessary to leave space for a
    /// snapshot. `None` if the current file suffices, or the disk does not report its free space.
    pub(super) fn wanted_reserve_bytes(&self) -> Option<u64> {
        let free = self.free_bytes?;
        let available = free.saturating_sub(with_margin(self.estimate.bytes()) + 2 * BLOCK_BYTES);
        let bytes = self.reserve_bytes().min(available / BLOCK_BYTES * BLOCK_BYTES);
        // Replace an undersized reserve file only if the new file would have the full size.
        let is_better = |current: &SpareFile| current.bytes < bytes && bytes == self.reserve_bytes();
        (bytes > 0 && self.reserve.as_ref().is_none_or(is_better)).then_some(bytes)
    }

    /// Makes the synced `file` the reserve file.
    pub(super) fn replace_reserve<D: Disk>(
        &mut self,
        disk: &mut D,
        file: SpareFile,
    ) -> Result<(), DiskError> {
        if let Some(short) = self.reserve.replace(file) {
            disk.remove(&short.name)?;
        }
        disk.sync_dir()?;
        self.refresh_free_space(disk);
        Ok(())
    }

    /// Removes spares until a snapshot of `bytes` fits. Returns false, and removes no spare, if it
    /// cannot fit. The reserve file is removed only if `may_use_reserve`.
    pub(in crate::wal) fn free_for_snapshot<D: Disk>(
        &mut self,
        disk: &mut D,
        bytes: u64,
        may_use_reserve: bool,
    ) -> Result<bool, DiskError> {
        if self.preallocation.is_some() && self.free_bytes.is_some_and(|free| free < bytes) {
            self.discard_preallocation(disk)?;
        }
        let Some(mut free) = self.free_bytes else { return Ok(true) };
        let removable = self.spares.iter().chain(self.reserve.iter().filter(|_| may_use_reserve));
        if free + removable.map(|spare| spare.bytes).sum::<u64>() < bytes {
            return Ok(false);
        }
        while free < bytes
            && let Some(spare) = self.spares.pop().or_else(|| self.reserve.take())
        {
            remove_durably(disk, &spare.name)?;
            free += spare.bytes;
        }
        self.free_bytes = Some(free);
        Ok(true)
    }

    /// The disk space available to the next snapshot: free space, preallocated files that can be
    /// deleted, and the bytes of that snapshot already written.
    fn pool(&self) -> u64 {
        self.free() + self.all_spares().map(|spare| spare.bytes).sum::<u64>() + self.temporary_bytes
    }

    /// The disk space, out of [`SegmentAllocator::pool`], that must stay available after the node's state has
    /// grown by `growth` bytes: enough for the next snapshot, the reserve file and a minimum-size
    /// segment.
    fn headroom(&self, growth: u64) -> u64 {
        with_margin(self.estimate.bytes() + growth) + self.reserve_bytes() + self.segment_bytes_min()
    }

    /// The free space, including that of the file that is being zeroed.
    fn free(&self) -> u64 {
        let unfinished = self.preallocation.map_or(0, |file| file.bytes);
        self.free_bytes.filter(|_| self.last_refusal.is_none()).unwrap_or(0) + unfinished
    }

    fn all_spares(&self) -> impl Iterator<Item = &SpareFile> {
        self.spares.iter().chain(&self.reserve)
    }

    /// The target size of the reserve file, which is preallocated to become a segment when the disk
    /// is full.
    pub(in crate::wal) fn reserve_bytes(&self) -> u64 {
        self.segment_bytes_min()
            .max(RESERVE_BYTES_MIN.min(4 * self.segment_bytes))
            .next_multiple_of(BLOCK_BYTES)
    }
}

/// The snapshot size `bytes` plus 25 %, for the records that are logged until the snapshot is
/// stored.
fn with_margin(bytes: u64) -> u64 {
    bytes + bytes / 4
}
