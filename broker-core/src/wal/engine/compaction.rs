//! WAL compaction: releases disk space before and after a snapshot is stored.
//!
//! With enough space the log keeps a *fallback*: the older snapshot and the segments after it, in
//! case the newer snapshot is damaged. When space is low, the fallback is released first.

use super::Wal;
use crate::base::ids::Lsn;
use crate::wal::disk::{Disk, DiskError, if_present, remove_durably};
use crate::wal::segment::DATA_START;
use crate::wal::snapshot;
use crate::wal::snapshot::SnapshotJob;
use crate::wal::space::disk_full_error;

/// The previous snapshot and the segments after it, a fallback in case the newest snapshot is
/// damaged, are kept only while the free disk space is at least this multiple of their size.
const FREE_PER_FALLBACK: u64 = 4;

impl<D: Disk> Wal<D> {
    /// Frees space for a snapshot of `bytes` that covers the records up to `upto`. Fails if the
    /// snapshot cannot fit, because trying to write it would use up the space that appends need.
    pub(super) fn free_space_for_snapshot(&mut self, upto: Lsn, bytes: u64) -> Result<(), DiskError> {
        snapshot::discard(&mut self.disk)?;
        self.space.temporary_bytes = 0;
        // The snapshot may need the space of the preallocated reserve file. Once that file is
        // deleted, another program may take the space. Accept that risk only if the snapshot makes
        // most of the log obsolete, or if it frees enough space for a new reserve file.
        let is_mostly_garbage = self.space.estimate.bytes() >= 2 * bytes;
        if self.snapshots.last().is_none_or(|newest| *newest < upto) {
            self.space.estimate.on_snapshot(upto, bytes);
        }
        self.space.refresh_free_space(&mut self.disk);
        self.release_fallback_if_low()?;
        let may_use_reserve = is_mostly_garbage
            || (self.space.is_low() && self.obsoleted_bytes(upto)? >= bytes + self.space.reserve_bytes());
        if self.space.free_for_snapshot(&mut self.disk, bytes, may_use_reserve)? {
            Ok(())
        } else {
            Err(disk_full_error(snapshot::TEMPORARY))
        }
    }

    /// Renames a fully written snapshot into place, and releases the files that it makes obsolete.
    pub(super) fn finalize_snapshot(&mut self, job: &SnapshotJob) -> Result<(), DiskError> {
        let upto = job.upto();
        self.space.temporary_bytes = 0;
        if self.snapshots.last().is_some_and(|newest| *newest >= upto) {
            return remove_durably(&mut self.disk, snapshot::TEMPORARY);
        }
        // Sync first: recovery assumes that all records covered by a snapshot with its final file
        // name were durable.
        if self.durable < upto {
            self.sync_frames()?;
        }
        self.disk.rename(snapshot::TEMPORARY, &snapshot::name(upto))?;
        // The new name must be durable before the files that the snapshot replaces are removed.
        self.disk.sync_dir()?;
        self.snapshots.push(upto);
        marker!(SnapshotStored);
        if self.snapshots.len() > 2 {
            self.snapshots.remove(0);
        }
        self.finish_rewrite(upto)?;
        for name in self.disk.list()? {
            if snapshot::upto(&name).is_some_and(|upto| !self.snapshots.contains(&upto)) {
                self.disk.remove(&name)?;
            }
        }
        // The older snapshot is usable only with the segments after it, so those stay.
        if let [older, _] = self.snapshots[..] {
            marker!(WalCompacted);
            self.recycle(older)?;
        }
        self.disk.sync_dir()?;
        self.space.refresh_free_space(&mut self.disk);
        self.compact()
    }

    /// Releases the older snapshot and its segments if disk space is low.
    pub(super) fn release_fallback_if_low(&mut self) -> Result<(), DiskError> {
        if self.space.is_low() { self.release_fallback() } else { Ok(()) }
    }

    /// Deletes the older snapshot and the segments that the newest snapshot covers, if the disk is
    /// short of space, and allocates the reserve file.
    fn compact(&mut self) -> Result<(), DiskError> {
        let Some(free) = self.space.free_bytes else { return Ok(()) };
        if self.space.is_low() || self.fallback_bytes()? > free / FREE_PER_FALLBACK {
            self.release_fallback()?;
        }
        self.space.allocate_reserve(&mut self.disk)?;
        // Roll over early once the active segment is half full. The active segment cannot be
        // deleted, and a node with a full disk writes too little to ever fill it.
        if self.space.is_low()
            && self.end - DATA_START > self.segment_bytes_left()
            && !self.space.is_write_refused()
        {
            self.sync_frames()?;
            self.begin_segment(self.last.next(), 0, 0)?;
            self.release_fallback()?;
            self.space.allocate_reserve(&mut self.disk)?;
        }
        Ok(())
    }

    fn recycle(&mut self, upto: Lsn) -> Result<(), DiskError> {
        let may_reuse = self.may_reuse_segments();
        self.space.recycle(&mut self.disk, upto, may_reuse)
    }

    /// The size of the snapshots and segments that a snapshot up to `upto` makes obsolete.
    fn obsoleted_bytes(&mut self, upto: Lsn) -> Result<u64, DiskError> {
        let mut bytes = self.space.covered_bytes(upto);
        for older in &self.snapshots {
            bytes += if_present(self.disk.len(&snapshot::name(*older)))?.unwrap_or(0);
        }
        Ok(bytes)
    }

    fn fallback_bytes(&mut self) -> Result<u64, DiskError> {
        let Some((newest, older)) = self.snapshots.split_last() else { return Ok(0) };
        let mut bytes = self.space.covered_bytes(*newest);
        for upto in older {
            bytes += if_present(self.disk.len(&snapshot::name(*upto)))?.unwrap_or(0);
        }
        Ok(bytes)
    }

    /// Removes the older snapshot, and the segments that the newest snapshot covers.
    fn release_fallback(&mut self) -> Result<(), DiskError> {
        let Some(&newest) = self.snapshots.last() else { return Ok(()) };
        if self.snapshots.len() == 1 && self.space.covered_bytes(newest) == 0 {
            return Ok(());
        }
        marker!(WalFallbackReleased);
        for older in self.snapshots.drain(..self.snapshots.len() - 1) {
            if_present(self.disk.remove(&snapshot::name(older)))?;
        }
        self.recycle(newest)?;
        self.disk.sync_dir()?;
        self.space.refresh_free_space(&mut self.disk);
        Ok(())
    }
}
