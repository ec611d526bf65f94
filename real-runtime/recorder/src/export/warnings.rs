//! Explains why an export is empty, or may lack messages.

use super::error::ExportError;
use super::reader::DbReader;
use super::scan::{MessageSelection, ScanOutcome};
use super::time::{TimeRange, describe};
use crate::archive::gap_union::union;
use broker_core::internal::archive::{CopyState, HOUR_MS};
use jiff::tz::TimeZone;
use quorate_common::admin_types::archive::ArchiveGap;
use quorate_common::admin_types::to_json;
use quorate_common::escape::plain;
use rusqlite::{Connection, OptionalExtension as _};

pub(super) fn collect(
    reader: &DbReader,
    selection: &MessageSelection,
    state_before: &CopyState,
    outcome: ScanOutcome,
    zone: &TimeZone,
) -> Result<Vec<String>, ExportError> {
    let mut warnings = of_selection(reader, selection, &state_before.gaps, zone)?;
    if archive_state(reader)?.deleted != state_before.deleted {
        warnings.push(
            "`quorate archive delete` ran during the export, which may have some of its readings".to_owned(),
        );
    }
    if outcome.has_deletions {
        warnings.push(
            "some messages were deleted before the export reached them, probably by the retention".to_owned(),
        );
    }
    if !outcome.has_messages {
        warnings.push(format!("the export is empty: {}", explain_empty(reader, selection, zone)?));
    }
    Ok(warnings)
}

/// The warnings that do not depend on the format.
pub(super) fn of_selection(
    reader: &DbReader,
    selection: &MessageSelection,
    gaps_before: &[ArchiveGap],
    zone: &TimeZone,
) -> Result<Vec<String>, ExportError> {
    let mut warnings = gaps(reader, selection.arrivals(reader)?, gaps_before, zone)?;
    warnings.extend(reader.missing_log()?);
    if reader.is_archive && !reader.is_own {
        warnings.extend(of_archive_file(reader, selection.range, zone)?);
    }
    warnings.extend(selection.unmatched.iter().map(|filter| describe_unmatched(filter.as_str())));
    warnings.extend(selection.unused_exceptions.iter().map(|filter| {
        format!(
            "--except {:?} has no effect, because it matches none of the selected topics",
            filter.as_str()
        )
    }));
    Ok(warnings)
}

/// The readings that a file may lack beyond its gaps, without a node that confirms and scrubs it.
fn of_archive_file(reader: &DbReader, range: TimeRange, zone: &TimeZone) -> Result<Vec<String>, ExportError> {
    let state = archive_state(reader)?;
    let mut warnings = Vec::new();
    if state.is_unfinished() {
        warnings
            .push("this copy of the archive was never completed, so any reading may be missing".to_owned());
    } else if state.data_set.is_some() && state.synced_ms < range.until_ms {
        let time = describe(state.synced_ms, zone);
        warnings.push(format!(
            "this copy of the archive is complete up to {time}; later readings may be missing"
        ));
    }
    // In schema 1, only the counts of all topics show that some rows are missing.
    let hours = range.since_ms.max(0) / HOUR_MS..range.until_ms / HOUR_MS + 1;
    let damage = reader.read_archive(|tables| {
        Ok(if tables.has_rows_of_schema_1()? { tables.verify(hours.clone()).err() } else { None })
    })?;
    warnings.extend(damage.map(|error| format!("{error}, so readings may be missing; use another copy")));
    Ok(warnings)
}

fn describe_unmatched(filter: &str) -> String {
    let hint = if filter.contains('.') { "; if it is the output file, put -o before it" } else { "" };
    format!("no recorded topic matches the filter {filter:?}{hint}")
}

/// The state of an archive. For a recorder's database, it is empty.
pub(super) fn archive_state(reader: &DbReader) -> Result<CopyState, ExportError> {
    if reader.is_archive { reader.read_archive(|tables| tables.state()) } else { Ok(CopyState::default()) }
}

/// Describes each gap that overlaps `range`, and those that an archive had `before` its rows were read.
pub(super) fn gaps(
    reader: &DbReader,
    range: TimeRange,
    before: &[ArchiveGap],
    zone: &TimeZone,
) -> Result<Vec<String>, ExportError> {
    if reader.is_archive {
        let mut gaps = union(before.to_vec(), archive_state(reader)?.gaps);
        gaps.retain(|gap| gap.is_reported() && gap.to_ms >= range.since_ms && gap.from_ms < range.until_ms);
        return Ok(gaps.iter().map(|gap| describe_gap(gap, zone)).collect());
    }
    reader.read(|connection| {
        if !connection.table_exists(None, "gaps")? {
            return Ok(vec![
                "the table `gaps` was dropped, so missing messages cannot be reported".to_owned(),
            ]);
        }
        // A wrong clock can reverse a gap's times.
        let mut statement = connection.prepare(
            "SELECT min(from_ms, to_ms) AS first, max(from_ms, to_ms) AS last, reason FROM gaps
             WHERE last >= ?1 AND first < ?2 ORDER BY id",
        )?;
        let gaps = statement.query_map([range.since_ms, range.until_ms], |row| {
            let (from_ms, to_ms, reason): (i64, i64, String) = row.try_into()?;
            Ok(gap_warning((from_ms, to_ms), &reason, cause(&reason), zone))
        });
        gaps?.collect()
    })
}

/// The warning for a gap of the archive.
pub fn describe_gap(gap: &ArchiveGap, zone: &TimeZone) -> String {
    let reason = to_json(&gap.reason);
    gap_warning((gap.from_ms, gap.to_ms), reason.as_str().unwrap_or_default(), &gap.reason.to_string(), zone)
}

fn gap_warning((from_ms, to_ms): (i64, i64), reason: &str, cause: &str, zone: &TimeZone) -> String {
    let (from, to) = (describe(from_ms, zone), describe(to_ms, zone));
    format!("{cause}, so messages from {from} to {to} may be missing ({})", plain(reason))
}

fn cause(reason: &str) -> &'static str {
    match reason {
        "session_lost" => "the broker lost the recorder's session and its queue",
        "filter_changed" => "the recorder's topic filters were changed",
        "restored" => "an older copy of the database was put back",
        "not_authorized" => "the broker's access rules denied a filter of the recorder",
        "queue_full" => "the recorder's queue at the broker was full",
        _ => "the recorder noted a gap for a reason that this version does not know",
    }
}

fn explain_empty(
    reader: &DbReader,
    selection: &MessageSelection,
    zone: &TimeZone,
) -> Result<String, ExportError> {
    if let Some((first, last)) = selection.period() {
        let (first, last) = (describe(first, zone), describe(last, zone));
        return Ok(format!(
            "no message is in the time range; the messages of these topics arrived from {first} to {last}"
        ));
    }
    // An example could name a topic that the user may not read.
    if reader.is_archive && !reader.is_own {
        return Ok("the file has no reading of the selected topics".to_owned());
    } else if reader.is_archive {
        return Ok(
            "the archive has no reading of the selected topics, or none that you may read; `quorate archive` lists its \
             filters"
                .to_owned(),
        );
    }
    let latest_topic = "SELECT name FROM topics WHERE id = (SELECT topic_id FROM messages ORDER BY id DESC)";
    let latest = |connection: &Connection| {
        connection.query_row(latest_topic, [], |row| row.get::<_, String>(0)).optional()
    };
    Ok(match reader.read(latest)? {
        Some(example) => format!("no message has a selected topic; the latest one has the topic {example:?}"),
        None => "the database has no messages".to_owned(),
    })
}
