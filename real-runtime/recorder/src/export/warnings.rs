//! Explains why an export is empty, or may lack messages.

use super::error::ExportError;
use super::fields::FieldColumns;
use super::reader::DbReader;
use super::scan::{MessageSelection, ScanOutcome, period};
use super::time::{TimeRange, describe};
use crate::archive::gap_union::union_by_key;
use jiff::tz::TimeZone;
use quorate_common::admin_types::archive::{ArchiveGap, GapReason};
use quorate_common::admin_types::to_json;
use quorate_common::escape::plain;
use rusqlite::{Connection, OptionalExtension as _};

/// A row of `gaps`: its start, its end and its reason.
pub(super) type StoredGap = (i64, i64, String);

pub(super) fn collect(
    reader: &DbReader,
    selection: &MessageSelection,
    gaps_before: &[StoredGap],
    outcome: ScanOutcome,
    columns: &FieldColumns,
    zone: &TimeZone,
) -> Result<Vec<String>, ExportError> {
    let mut warnings = of_selection(reader, selection, gaps_before, zone)?;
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
    gaps_before: &[StoredGap],
    zone: &TimeZone,
) -> Result<Vec<String>, ExportError> {
    let mut warnings = gaps(reader, selection.range, gaps_before, zone)?;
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

/// The gaps in `range` that can disappear during an export. Only an archive fills its gaps.
pub(super) fn gaps_before(reader: &DbReader, range: TimeRange) -> Result<Vec<StoredGap>, ExportError> {
    if reader.is_archive { reader.read(|connection| read_gaps(connection, range)) } else { Ok(Vec::new()) }
}

/// Describes each gap that overlaps `range`, and those that an archive had `before` its rows were read.
pub(super) fn gaps(
    reader: &DbReader,
    range: TimeRange,
    before: &[StoredGap],
    zone: &TimeZone,
) -> Result<Vec<String>, ExportError> {
    reader.read(|connection| {
        if !reader.is_archive && !connection.table_exists(None, "gaps")? {
            return Ok(vec![
                "the table `gaps` was dropped, so missing messages cannot be reported".to_owned(),
            ]);
        }
        let mut gaps = read_gaps(connection, range)?;
        if reader.is_archive {
            gaps = union_by_key(before.to_vec(), gaps, StoredGap::clone);
        }
        Ok(gaps.iter().map(|gap| gap_warning(gap, reader.is_archive, zone)).collect())
    })
}

/// A wrong clock can reverse a gap's times.
fn read_gaps(connection: &Connection, range: TimeRange) -> rusqlite::Result<Vec<StoredGap>> {
    let mut statement = connection.prepare(
        "SELECT min(from_ms, to_ms) AS first, max(from_ms, to_ms) AS last, reason FROM gaps
         WHERE last >= ?1 AND first < ?2 ORDER BY id",
    )?;
    let gaps = statement.query_map([range.since_ms, range.until_ms], |row| StoredGap::try_from(row))?;
    gaps.collect()
}

pub(super) fn stored_gap(gap: &ArchiveGap) -> StoredGap {
    (gap.from_ms, gap.to_ms, to_json(&gap.reason).as_str().unwrap_or_default().to_owned())
}

/// The warning for a gap of the archive.
pub fn describe_gap(gap: &ArchiveGap, zone: &TimeZone) -> String {
    gap_warning(&stored_gap(gap), true, zone)
}

fn gap_warning((from_ms, to_ms, reason): &StoredGap, is_archive: bool, zone: &TimeZone) -> String {
    let (from, to) = (describe(*from_ms, zone), describe(*to_ms, zone));
    let of_archive = serde_json::from_value::<GapReason>(reason.as_str().into()).ok().filter(|_| is_archive);
    let cause = of_archive.map_or_else(|| cause(reason).to_owned(), |it| it.to_string());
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
