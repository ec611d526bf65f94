//! Explains why an export is empty, or may lack messages.

use super::error::ExportError;
use super::fields::FieldColumns;
use super::reader::DbReader;
use super::scan::{MessageSelection, ScanOutcome, period};
use super::time::{TimeRange, describe};
use crate::archive;
use jiff::tz::TimeZone;
use quorate_common::admin_types::archive::ArchiveGap;
use quorate_common::admin_types::to_json;
use quorate_common::escape::plain;
use rusqlite::{Connection, OptionalExtension as _};

pub(super) fn collect(
    reader: &DbReader,
    selection: &MessageSelection,
    outcome: ScanOutcome,
    columns: &FieldColumns,
    zone: &TimeZone,
) -> Result<Vec<String>, ExportError> {
    let mut warnings = of_selection(reader, selection, zone)?;
    if outcome.has_deletions {
        warnings.push(
            "some messages were deleted before the export reached them, probably by the retention".to_owned(),
        );
    }
    if outcome.has_messages {
        warnings.extend(columns.absent().map(|name| {
            format!("no exported message has the JSON field {name:?}; --all-fields shows the existing fields")
        }));
    } else {
        warnings.push(format!("the export is empty: {}", explain_empty(reader, selection, zone)?));
    }
    Ok(warnings)
}

/// The warnings that do not depend on the format.
pub(super) fn of_selection(
    reader: &DbReader,
    selection: &MessageSelection,
    zone: &TimeZone,
) -> Result<Vec<String>, ExportError> {
    let mut warnings = gaps(reader, selection.range, zone)?;
    warnings.extend(reader.missing_log()?);
    warnings.extend(selection.unmatched.iter().map(|filter| describe_unmatched(filter.as_str())));
    warnings.extend(selection.unused_exceptions.iter().map(|filter| {
        format!(
            "--except {:?} has no effect, because it matches none of the selected topics",
            filter.as_str()
        )
    }));
    Ok(warnings)
}

/// The warning for a node's own file, whose latest messages only the node can export.
pub(super) fn staged(reader: &DbReader) -> Result<Option<String>, ExportError> {
    let has_staged =
        reader.is_archive && reader.read(|it| it.prepare("SELECT 1 FROM staging")?.exists([]))?;
    Ok(has_staged
        .then(|| "the last minutes are missing; omit the file, to export through its node".to_owned()))
}

fn describe_unmatched(filter: &str) -> String {
    let hint = if filter.contains('.') { "; if it is the output file, put -o before it" } else { "" };
    format!("no recorded topic matches the filter {filter:?}{hint}")
}

/// Describes each of the recorder's gaps that overlaps `range`. A wrong clock can reverse a gap's times.
pub(super) fn gaps(reader: &DbReader, range: TimeRange, zone: &TimeZone) -> Result<Vec<String>, ExportError> {
    reader.read(|connection| read_gaps(connection, reader.is_archive, range, zone))
}

fn read_gaps(
    connection: &Connection,
    is_archive: bool,
    range: TimeRange,
    zone: &TimeZone,
) -> rusqlite::Result<Vec<String>> {
    if !is_archive && !connection.table_exists(None, "gaps")? {
        return Ok(vec!["the table `gaps` was dropped, so missing messages cannot be reported".to_owned()]);
    }
    let mut statement = connection.prepare(
        "SELECT min(from_ms, to_ms) AS first, max(from_ms, to_ms) AS last, reason FROM gaps
         WHERE last >= ?1 AND first < ?2 ORDER BY id",
    )?;
    let gaps = statement.query_map([range.since_ms, range.until_ms], |row| {
        Ok(gap_warning((row.get(0)?, row.get(1)?), &row.get::<_, String>(2)?, is_archive, zone))
    })?;
    gaps.collect()
}

/// The warning for a gap of the archive.
pub fn describe_gap(gap: &ArchiveGap, zone: &TimeZone) -> String {
    gap_warning((gap.from_ms, gap.to_ms), to_json(&gap.reason).as_str().unwrap_or_default(), true, zone)
}

fn gap_warning((from_ms, to_ms): (i64, i64), reason: &str, is_archive: bool, zone: &TimeZone) -> String {
    let (from, to) = (describe(from_ms, zone), describe(to_ms, zone));
    let of_archive = serde_json::from_value(reason.into()).ok().filter(|_| is_archive);
    let cause = of_archive.map_or_else(|| cause(reason), archive::cause);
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
    if let Some((first, last)) = period(reader, &selection.topics)? {
        let (first, last) = (describe(first, zone), describe(last, zone));
        return Ok(format!(
            "no message arrived in the time range; these topics have messages from {first} to {last}"
        ));
    }
    // An example could name a topic that the user may not read.
    if reader.is_archive {
        return Ok(
            "the archive has no selected topic that you may read; `quorate archive` lists its filters"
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
