//! Reads a recorder's database or an archive's file, for an import.

use crate::archive::{ArchiveError, Row, RowPage, RowRange, View};
use crate::export::{is_archive, scan_file};
use quorate_common::admin_types::archive::{ArchiveGap, LATEST_MS};
use quorate_common::error::Failure;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh64::xxh64;

/// The lowest `id` of a recorder's row.
const FIRST_FOREIGN_ID: i64 = i64::MIN / 2;

/// A file whose readings can be added to an archive.
pub struct ImportSource {
    path: PathBuf,
    /// `None` for a recorder's database.
    archive: Option<View>,
}

impl ImportSource {
    /// # Errors
    /// If the file is neither a recorder's database nor an archive.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        let archive = is_archive(path)?.then(|| View::open(path)).transpose();
        Ok(ImportSource { archive: archive.map_err(|error| failure(path, &error))?, path: path.to_owned() })
    }

    /// Passes all readings to `send`, in pages. Returns the gaps of a recorder, as warnings.
    ///
    /// # Errors
    /// If the file is unreadable, or `send` fails.
    pub fn read(
        &self,
        send: &mut dyn FnMut(Vec<Row>) -> Result<(), Failure>,
    ) -> Result<Vec<String>, Failure> {
        let Some(view) = &self.archive else { return self.read_recorded(send) };
        let mut range = RowRange::ALL;
        send(view.staged().map_err(|error| failure(&self.path, &error))?)?;
        loop {
            let RowPage { rows, next } =
                view.page(&range, &|_| true).map_err(|error| failure(&self.path, &error))?;
            send(rows)?;
            range.after = next;
            if range.after.is_none() {
                return Ok(Vec::new());
            }
        }
    }

    /// If the file is a whole copy: the ID of its data set, and the periods that it lacks.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn coverage(&self) -> Result<Option<(String, Vec<ArchiveGap>)>, Failure> {
        let Some(view) = &self.archive else { return Ok(None) };
        view.coverage().map_err(|error| failure(&self.path, &error))
    }

    fn read_recorded(
        &self,
        send: &mut dyn FnMut(Vec<Row>) -> Result<(), Failure>,
    ) -> Result<Vec<String>, Failure> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let (mut previous, mut rank) = (None, 0);
        let warnings = scan_file(&self.path, &mut |mut row| {
            let key = Some((row.topic.clone(), row.arrived_ms));
            rank = if key == previous { rank + 1 } else { 0 };
            previous = key;
            // The rank keeps the order of a millisecond's readings, and the hash tells those of two files apart.
            row.id = FIRST_FOREIGN_ID + (rank << 24 | (xxh64(&row.payload, 0) >> 40) as i64);
            row.arrived_ms = row.arrived_ms.clamp(0, LATEST_MS);
            bytes += row.bytes();
            rows.push(row);
            if bytes < RowPage::BYTES {
                return Ok(());
            }
            bytes = 0;
            send(std::mem::take(&mut rows))
        })?;
        send(rows).map(|()| warnings)
    }
}

fn failure(path: &Path, error: &ArchiveError) -> Failure {
    Failure::run(format!("cannot import {}: {error}", path.display()))
}
