//! Removes the content of all earlier records and snapshots from the files of an open log.
//!
//! ```text
//!   Requested ──delete the spares, seal the active segment──► AwaitingSnapshot ──delete all older files──► done
//! ```
//! An erasure ends like a [rewrite](super::rewrite), so a crash loses no record. The log does not store its
//! progress: after a restart, it must be requested again.

use super::Wal;
use crate::base::ids::Lsn;
use crate::wal::disk::Disk;
use crate::wal::error::WalError;

/// The progress of an erasure.
#[derive(Clone, Copy, Debug)]
pub(super) enum Erasure {
    Requested,
    /// The segments from the record `first` on have no earlier content.
    AwaitingSnapshot {
        first: Lsn,
        is_snapshot_requested: bool,
    },
}

impl<D: Disk> Wal<D> {
    /// Requests an erasure, which [`Wal::poll_erasure`] carries out. It replaces an unfinished one.
    pub fn request_erasure(&mut self) {
        self.erasure = Some(Erasure::Requested);
    }

    /// Advances a requested erasure, and returns true if the caller must request a snapshot. Call this after
    /// appends and snapshots, but only once the writes from before the request are appended. The erasure waits
    /// while the disk has no space for a new segment and the snapshot.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn poll_erasure(&mut self) -> Result<bool, WalError> {
        if matches!(self.erasure, Some(Erasure::Requested)) && self.space.can_replace_spares() {
            self.guard(|wal| {
                let first = wal.last.next();
                wal.erasure = Some(Erasure::AwaitingSnapshot { first, is_snapshot_requested: false });
                // Delete the spares first, or the new segment would have old records behind its end.
                wal.space.delete_spares(&mut wal.disk)?;
                wal.sync_frames()?;
                if !wal.begin_segment(first, 0, 0)? {
                    wal.request_erasure();
                }
                Ok(())
            })?;
        }
        let Some(Erasure::AwaitingSnapshot { is_snapshot_requested, .. }) = &mut self.erasure else {
            return Ok(false);
        };
        Ok(!std::mem::replace(is_snapshot_requested, true))
    }

    /// Whether an obsolete segment may become a spare, and so keep its content.
    pub(super) fn may_reuse_segments(&self) -> bool {
        !matches!(self.erasure, Some(Erasure::AwaitingSnapshot { .. }))
    }

    /// Returns true if the snapshot up to `upto` ends an erasure, so that all older files must be deleted.
    pub(super) fn finish_erasure(&mut self, upto: Lsn) -> bool {
        let Some(Erasure::AwaitingSnapshot { first, is_snapshot_requested }) = &mut self.erasure else {
            return false;
        };
        // A replica applies entries without writing a record. So only a new record proves that the snapshot
        // was taken after the request.
        if upto < *first {
            *is_snapshot_requested = false;
            return false;
        }
        self.erasure = None;
        true
    }
}
