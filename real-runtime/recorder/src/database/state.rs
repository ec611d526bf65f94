//! The recorder's own state: JSON values by key, and the log of deliveries.

use super::error::DatabaseError;
use crate::record::GapRow;
use crate::redelivery::RedeliveryFilter;
use crate::session::StoredSession;
use rusqlite::{Connection, OptionalExtension as _};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const NAME: &str = "name";
const CLIENT_ID: &str = "client_id";
const FILTERS: &str = "filters";
/// The last accepted filters, until the broker has accepted [`FILTERS`]. Otherwise null.
const PREVIOUS_FILTERS: &str = "previous_filters";
pub(super) const OBSOLETE_FILTERS: &str = "obsolete_filters";
/// For each filter that is no longer recorded, the time of its removal.
const REMOVED_FILTERS: &str = "removed_filters";
pub(super) const SESSION_VERSION: &str = "session_version";
pub(super) const LATE_ROWS: &str = "late_rows";
/// The time of the first subscription, or of the last reading that a rotation has moved.
pub(super) const SUBSCRIBED_MS: &str = "subscribed_ms";
pub(super) const RETENTION_CLOCK: &str = "retention_clock";
/// The highest `id` at the last deletion, so that no `id` is reused after the table was empty.
pub(super) const LAST_ID: &str = "last_id";

pub(super) fn get<T: DeserializeOwned>(
    connection: &Connection,
    key: &str,
) -> Result<Option<T>, DatabaseError> {
    let query = "SELECT value FROM recorder_state WHERE key = ?";
    let text: Option<String> =
        connection.prepare_cached(query)?.query_row([key], |row| row.get(0)).optional()?;
    text.map(|text| serde_json::from_str(&text)).transpose().map_err(|error| {
        DatabaseError::Fatal(format!("`{key}` in the table recorder_state is invalid: {error}; correct it"))
    })
}

pub(super) fn set(connection: &Connection, key: &str, value: &Value) -> Result<(), DatabaseError> {
    set_text(connection, key, &value.to_string())
}

pub(super) fn set_text(connection: &Connection, key: &str, json: &str) -> Result<(), DatabaseError> {
    connection
        .prepare_cached("REPLACE INTO recorder_state (key, value) VALUES (?, ?)")?
        .execute((key, json))?;
    Ok(())
}

/// Runs a query for one integer. NULL counts as 0.
pub(super) fn number(connection: &Connection, query: &str) -> rusqlite::Result<i64> {
    let number: Option<i64> = connection.prepare_cached(query)?.query_row([], |row| row.get(0))?;
    Ok(number.unwrap_or(0))
}

/// Adds a row to `gaps`. A full queue and a refused filter are reported repeatedly, so such a gap extends the last
/// row if that is for the same reason and at most a minute away.
pub(super) fn insert_gap(connection: &Connection, gap: GapRow) -> Result<(), DatabaseError> {
    let extend = "UPDATE gaps SET from_ms = min(from_ms, ?1), to_ms = max(to_ms, ?2)
                  WHERE id = (SELECT max(id) FROM gaps) AND reason = ?3
                      AND from_ms <= ?2 + 60000 AND ?1 <= to_ms + 60000";
    if [GapRow::QUEUE_FULL, GapRow::NOT_AUTHORIZED].contains(&gap.reason)
        && connection.execute(extend, (gap.from_ms, gap.to_ms, gap.reason))? > 0
    {
        return Ok(());
    }
    let insert = "INSERT INTO gaps (from_ms, to_ms, reason) VALUES (?, ?, ?)";
    connection.execute(insert, (gap.from_ms, gap.to_ms, gap.reason))?;
    Ok(())
}

/// Records that the broker has accepted the filters at `now_ms`, with a gap if they have changed.
///
/// The gap marks the moment of the change. If topics return that were removed earlier, it begins then.
pub(super) fn accept_filters(connection: &Connection, now_ms: i64) -> Result<(), DatabaseError> {
    let (previous, filters) = (accepted_filters(connection)?, filters_at(connection, FILTERS)?);
    if !previous.is_empty() && previous != filters {
        let mut removed: BTreeMap<String, i64> = get(connection, REMOVED_FILTERS)?.unwrap_or_default();
        let returns = |old: &str| filters.difference(&previous).any(|new| may_overlap(old, new));
        let since = removed.iter().filter(|(old, _)| returns(old)).map(|(_, at_ms)| *at_ms);
        let from_ms = since.fold(now_ms, i64::min);
        insert_gap(connection, GapRow { from_ms, to_ms: now_ms, reason: GapRow::FILTER_CHANGED })?;
        removed.retain(|old, _| !filters.contains(old));
        removed.extend(previous.difference(&filters).map(|old| (old.clone(), now_ms)));
        set(connection, REMOVED_FILTERS, &json!(removed))?;
    }
    set(connection, PREVIOUS_FILTERS, &json!(null))
}

/// False only if no topic matches both filters.
fn may_overlap(one: &str, other: &str) -> bool {
    let levels = one.split('/').zip(other.split('/'));
    levels.take_while(|(a, b)| *a != "#" && *b != "#").all(|(a, b)| a == b || a == "+" || b == "+")
}

/// The values that must be stored before the recorder connects with these options.
pub(super) fn changes(
    connection: &Connection,
    filters: &BTreeSet<String>,
    client_id: Option<&str>,
) -> Result<Vec<(&'static str, Value)>, DatabaseError> {
    let mut changes = Vec::new();
    if client_id.is_some() && get::<String>(connection, CLIENT_ID)?.as_deref() != client_id {
        changes.push((CLIENT_ID, json!(client_id)));
    }
    let previous = filters_at(connection, FILTERS)?;
    if previous != *filters {
        changes.push((PREVIOUS_FILTERS, json!(accepted_filters(connection)?)));
        let obsolete = &(&previous | &filters_at(connection, OBSOLETE_FILTERS)?) - filters;
        changes.extend([(FILTERS, json!(filters)), (OBSOLETE_FILTERS, json!(obsolete))]);
    }
    Ok(changes)
}

pub(super) fn client_id(connection: &Connection) -> Result<Option<String>, DatabaseError> {
    get(connection, CLIENT_ID)
}

pub(super) fn session(connection: &Connection, name: &str) -> Result<StoredSession, DatabaseError> {
    Ok(StoredSession {
        client_id: client_id(connection)?.unwrap_or_else(|| name.to_owned()),
        filters: filters_at(connection, FILTERS)?,
        has_new_filters: previous_filters(connection)?.is_some(),
        obsolete_filters: filters_at(connection, OBSOLETE_FILTERS)?,
        recorded_until_ms: recorded_until_ms(connection)?,
        version: get(connection, SESSION_VERSION)?,
        deliveries: deliveries(connection)?,
    })
}

/// The last filters that the broker has accepted in full.
pub(super) fn accepted_filters(connection: &Connection) -> Result<BTreeSet<String>, DatabaseError> {
    previous_filters(connection)?.map_or_else(|| filters_at(connection, FILTERS), Ok)
}

fn previous_filters(connection: &Connection) -> Result<Option<BTreeSet<String>>, DatabaseError> {
    Ok(get::<Option<BTreeSet<String>>>(connection, PREVIOUS_FILTERS)?.flatten())
}

fn filters_at(connection: &Connection, key: &str) -> Result<BTreeSet<String>, DatabaseError> {
    get(connection, key).map(Option::unwrap_or_default)
}

/// The time of the last reading, or else of the first subscription.
fn recorded_until_ms(connection: &Connection) -> Result<Option<i64>, DatabaseError> {
    Ok(last_arrival_ms(connection)?.or(get(connection, SUBSCRIBED_MS)?))
}

/// The time from which this state of the database can lack readings. An adopted queue can be of any age.
pub(super) fn complete_until_ms(connection: &Connection) -> Result<Option<i64>, DatabaseError> {
    let is_unused = last_arrival_ms(connection)?.is_none() && get(connection, LAST_ID)?.unwrap_or(0_i64) == 0;
    if is_unused && client_id(connection)?.is_some() { Ok(Some(0)) } else { recorded_until_ms(connection) }
}

pub(super) fn last_arrival_ms(connection: &Connection) -> rusqlite::Result<Option<i64>> {
    connection
        .query_row("SELECT CAST(arrived_ms AS INTEGER) FROM messages ORDER BY id DESC LIMIT 1", [], |row| {
            row.get(0)
        })
        .optional()
}

/// Appends encoded deliveries. Unlike a row for each packet identifier, this changes few pages.
pub(super) fn append_deliveries(connection: &Connection, log: &[u8]) -> rusqlite::Result<()> {
    if !log.is_empty() {
        connection
            .prepare_cached("INSERT INTO recorder_deliveries (deliveries) VALUES (?)")?
            .execute([log])?;
    }
    Ok(())
}

/// Replaces the log with a snapshot, and returns its size.
pub(super) fn compact_deliveries(connection: &Connection) -> Result<usize, DatabaseError> {
    let snapshot = deliveries(connection)?.snapshot();
    connection.execute("DELETE FROM recorder_deliveries", [])?;
    append_deliveries(connection, &snapshot)?;
    Ok(snapshot.len())
}

fn deliveries(connection: &Connection) -> rusqlite::Result<RedeliveryFilter> {
    let mut deliveries = RedeliveryFilter::new();
    let mut query = connection.prepare("SELECT deliveries FROM recorder_deliveries ORDER BY id")?;
    for log in query.query_map([], |row| row.get::<_, Vec<u8>>(0))? {
        deliveries.replay(&log?);
    }
    Ok(deliveries)
}
