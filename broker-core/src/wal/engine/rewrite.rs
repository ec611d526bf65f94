//! Replaces the damaged files of an open log with a snapshot of the node's state.
//!
//! ```text
//!   damage ──► seal the active segment, if damaged ──► store a snapshot ──► delete all older files
//! ```
//! No file is deleted before the snapshot is durable, so a crash leaves the log no worse than it was.

use super::{ScrubState, Wal};
use crate::base::ids::Lsn;
use crate::wal::disk::{Disk, DiskError, if_present};
use crate::wal::error::WalError;

impl<D: Disk> Wal<D> {
    /// Makes the next snapshot replace the files that `scrub` has found damaged. The caller must request that
    /// snapshot, and repeat both steps while the damage remains, as it may on a full disk.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn begin_rewrite(&mut self, scrub: &ScrubState) -> Result<(), WalError> {
        self.guard(|wal| {
            wal.space.forget_missing_spares(&mut wal.disk)?;
            // Recovery reads the whole active segment, even the records that a snapshot covers.
            if scrub.damaged().contains_key(&wal.space.active().name) {
                wal.sync_frames()?;
                wal.begin_segment(wal.last.next(), 0, 0)?;
            }
            wal.rewrite_before = Some(wal.space.active().first);
            Ok(())
        })
    }

    /// Gives up all older files if the durable snapshot up to `upto` covers the damage, or ends an erasure.
    /// They are no fallback, and are not recycled, because their blocks may be bad or their content must go. The
    /// caller deletes the snapshots.
    pub(super) fn finish_rewrite(&mut self, upto: Lsn) -> Result<(), DiskError> {
        let covers_damage = self.rewrite_before.take_if(|first| *first <= upto.next()).is_some();
        if self.finish_erasure(upto) || covers_damage {
            self.snapshots.retain(|kept| *kept == upto);
            while let Some(old) = self.space.pop_covered(upto) {
                if_present(self.disk.remove(&old.name))?;
            }
        }
        Ok(())
    }
}
