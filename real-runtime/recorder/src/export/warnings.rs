//! Explains why an export is empty, or may lack messages or values.

use super::fields::FieldColumns;
use super::scan::{Outcome, Selection};
use super::table::Base64Counts;
use super::time::{TimeRange, describe};
use jiff::tz::TimeZone;
use quorate_common::escape::plain;
use rusqlite::{Connection, OptionalExtension as _};

/// The most gaps that are listed individually.
const GAPS_MAX: usize = 5;

pub(super) fn collect(
    connection: &Connection,
    selection: &Selection,
    outcome: Outcome,
    counts: Base64Counts,
    columns: &FieldColumns,
    zone: &TimeZone,
) -> rusqlite::Result<Vec<String>> {
    let mut warnings = gaps(connection, selection.range, zone)?;
    warnings.extend(selection.unmatched.iter().map(|filter| describe_unmatched(filter.as_str())));
    if counts.repaired > 0 {
        warnings.push(format!(
            "a byte order mark, trailing NUL bytes or Latin-1 text had to be repaired in {} of the payloads; \
             payload_base64 has the exact bytes",
            counts.repaired
        ));
    }
    if counts.normalized > 0 {
        warnings.push(format!(
            "white space, a plus sign or leading zeros were normalized in {} of the payloads; payload_base64 \
             has the exact bytes",
            counts.normalized
        ));
    }
    if counts.binary > 0 {
        warnings.push(format!(
            "the column payload is empty in {} of the rows, because the payload is not UTF-8 or has a control \
             character such as NUL; payload_base64 has the exact bytes",
            counts.binary
        ));
    }
    if outcome.has_deletions {
        warnings.push(
            "some messages were deleted before the export reached them, probably by the recorder's retention"
                .to_owned(),
        );
    }
    if outcome.has_messages {
        warnings.extend(columns.absent().map(|name| {
            format!("no exported message has the JSON field {name:?}; --all-fields shows the existing fields")
        }));
    } else {
        warnings.push(format!("the export is empty: {}", explain_empty(connection, selection, zone)?));
    }
    Ok(warnings)
}

fn describe_unmatched(filter: &str) -> String {
    let hint = if filter.contains('.') { "; if it is the output file, put -o before it" } else { "" };
    format!("no recorded topic matches the filter {filter:?}{hint}")
}

/// Describes the recorder's gaps that overlap `range`.
fn gaps(connection: &Connection, range: TimeRange, zone: &TimeZone) -> rusqlite::Result<Vec<String>> {
    let mut statement = connection
        .prepare("SELECT from_ms, to_ms, reason FROM gaps WHERE to_ms >= ?1 AND from_ms < ?2 ORDER BY id")?;
    let gaps = statement.query_map([range.since_ms, range.until_ms], |row| {
        let (from, to) = (describe(row.get(0)?, zone), describe(row.get(1)?, zone));
        Ok(format!("messages from {from} to {to} may be missing ({})", plain(&row.get::<_, String>(2)?)))
    })?;
    let mut gaps = gaps.take(GAPS_MAX + 1).collect::<rusqlite::Result<Vec<_>>>()?;
    if let Some(last) = gaps.get_mut(GAPS_MAX) {
        *last = "the table `gaps` of the database lists further gaps".to_owned();
    }
    Ok(gaps)
}

fn explain_empty(
    connection: &Connection,
    selection: &Selection,
    zone: &TimeZone,
) -> rusqlite::Result<String> {
    let latest_topic = "SELECT name FROM topics WHERE id = (SELECT topic_id FROM messages ORDER BY id DESC)";
    let Some(example) = connection.query_row(latest_topic, [], |row| row.get::<_, String>(0)).optional()?
    else {
        return Ok("the database has no messages".to_owned());
    };
    // SQLite answers `min` or `max` with one seek only if it is the query's only aggregate.
    let mut statement = connection.prepare(
        "SELECT (SELECT min(arrived_ms) FROM messages WHERE topic_id = ?1),
                (SELECT max(arrived_ms) FROM messages WHERE topic_id = ?1)",
    )?;
    let (mut first, mut last) = (i64::MAX, i64::MIN);
    for topic in &selection.topics {
        if let (Some(min), Some(max)) =
            statement.query_row([topic.id], |row| Ok((row.get(0)?, row.get(1)?)))?
        {
            (first, last) = (first.min(min), last.max(max));
        }
    }
    if first > last {
        return Ok(format!("no message matches the filter; the latest one has the topic {example:?}"));
    }
    let (first, last) = (describe(first, zone), describe(last, zone));
    Ok(format!("no message arrived in the time range; these topics have messages from {first} to {last}"))
}
