//! The log's bulk work in slices of bounded size, so that a driver can append records between them.
//!
//! Each slice syncs its own writes. A device has one queue, so unsynced bytes in any file can delay the next
//! sync of the log.

use super::Wal;
use crate::wal::disk::Disk;
use crate::wal::error::WalError;
use crate::wal::message_files::{SegmentCompletion, SegmentQueue};
use crate::wal::snapshot::SnapshotJob;

impl<D: Disk> Wal<D> {
    /// Leaves the zeroing of spares and of the reserve file to [`Wal::preallocate_slice`]. An append that
    /// finds no spare then creates a segment only as long as its records, or as one slice.
    pub fn enable_sliced_preallocation(&mut self) {
        self.space.is_preallocation_sliced = true;
    }

    /// Whether [`Wal::preallocate_slice`] has work.
    pub fn needs_preallocation(&self) -> bool {
        self.space.needs_preallocation(self.segment_bytes_left() as u64)
    }

    /// Zeroes about `bytes_max` bytes of the next spare or of the reserve file.
    ///
    /// # Errors
    /// If a disk operation fails. A full disk is not an error, and [`Wal::prepare`] allows another attempt.
    pub fn preallocate_slice(&mut self, bytes_max: usize) -> Result<(), WalError> {
        let rest = self.segment_bytes_left() as u64;
        self.guard(|wal| wal.space.preallocate(&mut wal.disk, rest, bytes_max as u64))
    }

    /// Like [`Wal::step_snapshot`], but writes at most `bytes_max` bytes, however large a chunk is.
    ///
    /// # Errors
    /// Same as [`Wal::step_snapshot`].
    pub fn write_snapshot_slice(
        &mut self,
        job: &mut SnapshotJob,
        bytes_max: usize,
    ) -> Result<bool, WalError> {
        self.advance_snapshot(job, bytes_max, bytes_max)
    }

    /// Executes the requests in `queue` until it has read or written `bytes_max` bytes. Returns the outcomes
    /// of the requests that it has finished.
    ///
    /// # Errors
    /// If a disk operation fails, which is fatal.
    pub fn execute_slice(
        &mut self,
        queue: &mut SegmentQueue,
        bytes_max: usize,
    ) -> Result<Vec<SegmentCompletion>, WalError> {
        let completions = self.guard(|wal| queue.execute(&mut wal.disk, bytes_max))?;
        self.refresh_free_space();
        Ok(completions)
    }
}
