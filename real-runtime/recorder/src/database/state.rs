//! The recorder's own state: JSON values by key, and the log of deliveries.

use super::error::DatabaseError;
use crate::redelivery::Deliveries;
use crate::session::StoredSession;
use rusqlite::{Connection, OptionalExtension as _};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(super) const NAME: &str = "name";
const CLIENT_ID: &str = "client_id";
const FILTERS: &str = "filters";
/// The last accepted filters, until the broker has accepted [`FILTERS`]. Otherwise null.
pub(super) const PREVIOUS_FILTERS: &str = "previous_filters";
pub(super) const OBSOLETE_FILTERS: &str = "obsolete_filters";
pub(super) const SUBSCRIBED_MS: &str = "subscribed_ms";
pub(super) const RETENTION_CLOCK: &str = "retention_clock";
/// The highest `id` at the last deletion, so that no `id` is reused after the table was empty.
pub(super) const LAST_ID: &str = "last_id";

pub(super) fn get<T: DeserializeOwned>(
    connection: &Connection,
    key: &str,
) -> Result<Option<T>, DatabaseError> {
    let query = "SELECT value FROM recorder_state WHERE key = ?";
    let text: Option<String> = connection.query_row(query, [key], |row| row.get(0)).optional()?;
    text.map(|text| serde_json::from_str(&text)).transpose().map_err(|error| {
        DatabaseError::Fatal(format!("`{key}` in the table recorder_state is invalid: {error}; correct it"))
    })
}

pub(super) fn set(connection: &Connection, key: &str, value: &Value) -> Result<(), DatabaseError> {
    connection.execute("REPLACE INTO recorder_state VALUES (?, ?)", (key, value.to_string()))?;
    Ok(())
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
        recorded_until_ms: last_arrival_ms(connection)?.or(get(connection, SUBSCRIBED_MS)?),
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

pub(super) fn last_arrival_ms(connection: &Connection) -> rusqlite::Result<Option<i64>> {
    connection
        .query_row("SELECT arrived_ms FROM messages ORDER BY id DESC LIMIT 1", [], |row| row.get(0))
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

fn deliveries(connection: &Connection) -> rusqlite::Result<Deliveries> {
    let mut deliveries = Deliveries::new();
    let mut query = connection.prepare("SELECT deliveries FROM recorder_deliveries ORDER BY id")?;
    for log in query.query_map([], |row| row.get::<_, Vec<u8>>(0))? {
        deliveries.replay(&log?);
    }
    Ok(deliveries)
}
