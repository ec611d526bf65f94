//! Copies a selection of an archive to a new file.

use super::error::FileError;
use super::gap_union::union;
use super::store::{Store, SyncMode};
use super::view::ArchiveReader;
use broker_core::internal::archive::{ArchiveGap, RowPage, RowRange};
use std::path::Path;

impl ArchiveReader {
    /// Writes the selected rows and the gaps of `range` to a new file. Returns these gaps.
    ///
    /// # Errors
    /// If a file cannot be used, the new one would exceed `bytes_max`, or `is_wanted` has become false.
    pub fn copy_to(
        &self,
        path: &Path,
        mut range: RowRange,
        is_selected: &dyn Fn(&str) -> bool,
        (bytes_max, is_wanted): (u64, &dyn Fn() -> bool),
    ) -> Result<Vec<ArchiveGap>, FileError> {
        let mut copy = Store::open(path, SyncMode::Temporary)?;
        let gaps_before = self.gaps()?;
        while is_wanted() {
            let RowPage { rows, next } = self.page(&range, is_selected)?;
            copy.insert_within(&rows, bytes_max)?;
            range.after = next;
            if range.after.is_none() {
                let mut gaps = union(gaps_before, self.gaps()?);
                gaps.retain(|gap| gap.overlap_ms(range.since_ms, range.until_ms) > 0);
                copy.update_state(|state| state.gaps.clone_from(&gaps))?;
                return Ok(gaps);
            }
        }
        Err(FileError::Other("the client has gone".to_owned()))
    }
}
