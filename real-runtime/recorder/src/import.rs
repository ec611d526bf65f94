//! Reads a recorder's database, an archive's file or a CSV file, for an import.

pub(crate) mod csv_file;

use crate::archive::FileError;
use crate::archive::intact_rows::{SuspectFile, has_block};
use crate::export::{check_importable, describe_utc, scan_file};
use crate::read_only::{ReadConnection, is_archive};
use broker_core::internal::archive::{ArchiveGap, CopyCoverage, GapReason, LATEST_MS, Row, RowPage};
use quorate_common::error::Failure;
use std::fs::File;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh64::xxh64;

/// The lowest `id` of a row from a recorder or a CSV file.
const FIRST_FOREIGN_ID: i64 = i64::MIN / 2;

/// A file whose readings can be added to an archive.
pub struct ImportSource {
    path: PathBuf,
    /// `None` for a recorder's database.
    archive: Option<(SuspectFile, File)>,
}

/// The result of reading an [`ImportSource`].
pub struct ImportedFile {
    /// The gaps of a recorder, or the damage of an archive's file.
    pub warnings: Vec<String>,
    /// If the file is a whole copy: the ID of its data set, and its extent.
    pub coverage: Option<(String, CopyCoverage)>,
}

impl ImportSource {
    /// # Errors
    /// If the file is neither a recorder's database nor an archive.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        if !(path.is_file() && is_archive(path).is_ok_and(|is_archive| is_archive)) {
            match check_importable(path) {
                Err(_) if path.is_file() && File::open(path).is_ok_and(|file| has_block(&file)) => {}
                checked => return checked.map(|()| ImportSource { archive: None, path: path.to_owned() }),
            }
        }
        let open = || {
            Ok((
                SuspectFile::new(ReadConnection::connect(path, FileError::from)?.connection)?,
                File::open(path)?,
            ))
        };
        Ok(ImportSource {
            archive: Some(open().map_err(|error| failure(path, &error))?),
            path: path.to_owned(),
        })
    }

    /// Passes all intact readings to `send`, in pages.
    ///
    /// # Errors
    /// If the file is unreadable, or `send` fails.
    pub fn read(
        &self,
        send: &mut dyn FnMut(Vec<Row>) -> Result<(), Failure>,
    ) -> Result<ImportedFile, Failure> {
        let Some((archive, file)) = &self.archive else {
            let warnings = send_foreign_rows(|visit| scan_file(&self.path, visit), send)?;
            return Ok(ImportedFile { warnings, coverage: None });
        };
        let (state, lost) = (archive.state(), archive.read_intact(file, send)?);
        let path = self.path.display();
        let mut warnings = Vec::from_iter(lost.first().map(|first| {
            let from = if first.from_ms == 0 { "the beginning".to_owned() } else { describe_utc(first.from_ms) };
            format!("{path} is damaged, so some of its readings from {from} on may be left out; import another copy")
        }));
        let mut coverage = match state {
            Ok(state) => {
                warnings.extend(
                    state
                        .is_unfinished()
                        .then(|| format!("{path} was never completed, so it lacks readings")),
                );
                state.coverage()
            }
            // Without its state, the file counts as one of another data set.
            Err(_) => Some((String::new(), CopyCoverage { gaps: Vec::new(), imports: Vec::new() })),
        };
        if let Some((_, CopyCoverage { gaps, .. })) = &mut coverage {
            let lost = lost.iter().map(|it| ArchiveGap::open(it.from_ms, it.to_ms, GapReason::Damaged));
            gaps.extend(lost.map(|gap| ArchiveGap { is_final: true, ..gap }));
        }
        Ok(ImportedFile { warnings, coverage })
    }
}

/// Gives IDs to the rows that `scan` visits by topic and time, and passes them to `send` in pages.
fn send_foreign_rows<T>(
    scan: impl FnOnce(&mut dyn FnMut(Row) -> Result<(), Failure>) -> Result<T, Failure>,
    send: &mut dyn FnMut(Vec<Row>) -> Result<(), Failure>,
) -> Result<T, Failure> {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    let (mut previous, mut rank) = (None, 0);
    let scanned = scan(&mut |mut row| {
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
    send(rows).map(|()| scanned)
}

fn failure(path: &Path, error: &FileError) -> Failure {
    Failure::run(format!("cannot import {}: {error}", path.display()))
}
