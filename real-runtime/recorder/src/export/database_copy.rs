//! Copies a selection of an archive to a new file of schema 1, which any program can read.

use super::error::ExportError;
use super::reader::DbReader;
use super::request::ExportRequest;
use super::scan::MessageSelection;
use super::warnings::{self, archive_state};
use crate::archive::gap_union::union;
use crate::archive::{Store, SyncMode};
use broker_core::internal::archive::{ArchiveGap, GapReason, LATEST_MS, RowPage};
use bytestring::ByteString;
use quorate_common::error::Failure;
use std::path::Path;

/// Writes the selected readings and gaps to the new SQLite file `target`. Returns warnings. The archive `is_own` if
/// this process is writing it.
///
/// # Errors
/// If a file cannot be used, the new one would exceed `bytes_max`, or `is_wanted` has become false.
pub fn copy_archive(
    request: &ExportRequest,
    (is_own, is_visible): (bool, &dyn Fn(&str) -> bool),
    target: &Path,
    (bytes_max, is_wanted): (u64, &dyn Fn() -> bool),
) -> Result<Vec<String>, Failure> {
    let path = &request.database;
    let copy = || {
        let reader = if is_own { DbReader::open_own(path) } else { DbReader::open(path) }?;
        if !reader.is_archive {
            return Err(ExportError::NotArchive);
        }
        let (mut copy, gaps_before) =
            (Store::open(target, SyncMode::Temporary)?, archive_state(&reader)?.gaps);
        copy.add_time_column()?;
        let selection = MessageSelection::find(&reader, request.scan(false), is_visible)?;
        let topics = Vec::from_iter(selection.topics.iter().map(|topic| ByteString::from(&*topic.name)));
        let (mut rows, mut bytes) = (Vec::new(), 0);
        selection.scan_unordered(&reader, &mut |message| {
            rows.push(message.reading.to_row(&topics[message.topic_index]));
            bytes += rows[rows.len() - 1].bytes();
            if bytes >= RowPage::BYTES {
                bytes = 0;
                copy.insert_within(&std::mem::take(&mut rows), bytes_max)?;
            }
            is_wanted().then_some(()).ok_or(ExportError::Cancelled)
        })?;
        copy.insert_within(&rows, bytes_max)?;
        let (state, arrivals) = (archive_state(&reader)?, selection.arrivals(&reader)?);
        let unfinished = state.is_unfinished().then(|| ArchiveGap::open(0, LATEST_MS, GapReason::NoCopy));
        let mut gaps = union(gaps_before, [&state.gaps, unfinished.as_slice()].concat());
        gaps.retain(|gap| gap.overlap_ms(arrivals.since_ms, arrivals.until_ms) > 0);
        copy.update_state(|state| state.gaps.clone_from(&gaps))?;
        warnings::of_selection(&reader, &selection, &gaps, &request.layout.zone)
    };
    copy().map_err(|error| {
        if is_own { error.into_node_failure() } else { error.into_failure(path, &target.display()) }
    })
}
