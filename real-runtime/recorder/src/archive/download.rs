//! Copies a selection of an archive to a new file.

use super::error::ArchiveError;
use super::row::{RowPage, RowRange};
use super::store::{Store, SyncMode};
use super::view::ArchiveReader;
use std::path::Path;

impl ArchiveReader {
    /// Writes the selected rows and the gaps of `range` to a new file.
    ///
    /// # Errors
    /// If a file cannot be used, the new one would exceed `bytes_max`, or `is_wanted` has become false.
    pub fn copy_to(
        &self,
        path: &Path,
        mut range: RowRange,
        is_selected: &dyn Fn(&str) -> bool,
        (bytes_max, is_wanted): (u64, &dyn Fn() -> bool),
    ) -> Result<(), ArchiveError> {
        let mut copy = Store::open(path, SyncMode::Temporary)?;
        copy.set_budget(bytes_max);
        copy.gaps = self.gaps()?;
        copy.gaps.retain(|gap| gap.overlap_ms(range.since_ms, range.until_ms) > 0);
        while is_wanted() {
            let RowPage { rows, next } = self.page(&range, is_selected)?;
            copy.insert(&rows, false)?;
            range.after = next;
            if range.after.is_none() {
                return Ok(());
            }
        }
        Err(ArchiveError::Other("the client has gone".to_owned()))
    }
}
