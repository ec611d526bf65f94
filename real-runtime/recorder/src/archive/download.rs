//! Copies a selection of an archive to a new file of schema 1, which any program can read.

use super::error::FileError;
use super::gap_union::union;
use super::readings::{KeyRange, Reading};
use super::store::{Store, SyncMode};
use super::view::ArchiveReader;
use broker_core::internal::archive::{ArchiveGap, GapReason, LATEST_MS, RowPage, RowRange};
use std::path::Path;

impl ArchiveReader {
    /// Writes the selected rows and the gaps of `range` to a new file, including staged rows. Returns these gaps.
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
        let (mut staged, keys) = (Vec::new(), KeyRange::of(range.since_ms..range.until_ms));
        let gaps_before = self.read(|tables| tables.staged(&mut staged).and_then(|()| tables.state()))?.gaps;
        staged.retain(|row| keys.contains(Reading::of(row).key) && is_selected(&row.topic));
        while is_wanted() {
            let RowPage { rows, next } = self.page(&range, is_selected)?;
            copy.insert_within(&rows, bytes_max)?;
            range.after = next;
            if range.after.is_none() {
                copy.insert_within(&staged, bytes_max)?;
                let state = self.state()?;
                let unfinished =
                    state.is_unfinished().then(|| ArchiveGap::open(0, LATEST_MS, GapReason::NoCopy));
                let mut gaps = union(gaps_before, [&state.gaps, unfinished.as_slice()].concat());
                gaps.retain(|gap| gap.overlap_ms(range.since_ms, range.until_ms) > 0);
                copy.update_state(|state| state.gaps.clone_from(&gaps))?;
                return Ok(gaps);
            }
        }
        Err(FileError::Other("the client has gone".to_owned()))
    }
}
