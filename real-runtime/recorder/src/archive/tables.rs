//! Reads the tables that describe a whole file, and verifies them against the checksum in `state`.
//!
//! That checksum is the root of a chain, by which a reader also notices missing rows:
//!
//! ```text
//!   state ──► gaps, hours, staged rows
//!         └─► topics ──► extent of a topic ──► its unsealed rows
//!                                          └─► its last block ──► the previous block ──► ...
//! ```
//!
//! Schema 1 has only the checksums of single rows, and the digests of the hours.

use super::error::FileError;
use super::readings::Reading;
use super::schema::{PLAIN_VERSION, VERSION};
use crate::sqlite_files::{ARCHIVE_APPLICATION_ID, read_header};
use broker_core::internal::archive::{ArchiveGap, CopyState, Digest, HourDigests, Row};
use rusqlite::{Connection, OptionalExtension as _};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use xxhash_rust::xxh64::Xxh64;

/// The columns that [`verified_reading`] expects.
pub(super) const READING_COLUMNS: &str = "arrived_ms, id, qos, retain, checksum, properties, payload";

/// The tables of a file, during one transaction.
#[derive(Clone, Copy)]
pub(crate) struct Tables<'c> {
    pub(super) connection: &'c Connection,
    /// Whether the file has schema 2.
    pub(super) has_blocks: bool,
}

/// A row of the table `topics`.
#[derive(Clone, Copy)]
pub(crate) struct Topic<'a> {
    pub(crate) id: i64,
    pub(crate) name: &'a str,
}

/// The column `totals` of the table `state`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Totals {
    /// The sum of [`Topic::checksum`] over all topics.
    pub(super) topics: i64,
    /// See [`hours_checksum`].
    pub(super) hours: i64,
    pub(super) staged_rows: u64,
    pub(super) sealed_rows: u64,
    /// The space that the blocks take in the file, approximately.
    pub(super) sealed_bytes: u64,
}

impl Topic<'_> {
    /// The checksum of some `values` that belong to this topic.
    pub(super) fn checksum(self, values: &[i64]) -> i64 {
        checksum(self.id, self.name.as_bytes(), values)
    }
}

impl<'c> Tables<'c> {
    pub(crate) fn of(connection: &'c Connection) -> Result<Self, FileError> {
        let version: i32 =
            connection.prepare_cached("PRAGMA user_version")?.query_row([], |row| row.get(0))?;
        Ok(Tables { connection, has_blocks: version != PLAIN_VERSION })
    }

    /// The state, with its gaps.
    pub(crate) fn state(self) -> Result<CopyState, FileError> {
        self.state_and_totals().map(|(state, _)| state)
    }

    pub(super) fn state_and_totals(self) -> Result<(CopyState, Option<Totals>), FileError> {
        let (gaps, damaged) =
            (self.gaps()?, |error: serde_json::Error| FileError::Damaged(error.to_string()));
        let (json, totals) = if self.has_blocks {
            let sql = "SELECT json, totals, checksum FROM state";
            let row = self.connection.prepare_cached(sql)?.query_row([], |row| row.try_into()).optional()?;
            let (json, totals, _): (String, String, i64) = row
                .filter(|(json, totals, sum): &(String, String, i64)| {
                    *sum == state_checksum(json, totals, &gaps)
                })
                .ok_or_else(|| FileError::damaged("its state does not match its checksum"))?;
            (json, Some(serde_json::from_str(&totals).map_err(damaged)?))
        } else {
            let json =
                self.connection.query_row("SELECT json FROM state", [], |row| row.get(0)).optional()?;
            (json.unwrap_or_else(|| "{}".to_owned()), None)
        };
        Ok((CopyState { gaps, ..serde_json::from_str(&json).map_err(damaged)? }, totals))
    }

    fn totals(self) -> Result<Option<Totals>, FileError> {
        Ok(if self.has_blocks { self.state_and_totals()?.1 } else { None })
    }

    fn gaps(self) -> Result<Vec<ArchiveGap>, FileError> {
        let sql = "SELECT from_ms, to_ms, reason, is_final FROM periods ORDER BY id";
        let mut periods = self.connection.prepare_cached(sql)?;
        let gaps = periods.query_map([], |row| row.try_into())?.map(|row| {
            let (from_ms, to_ms, reason, is_final): (i64, i64, String, bool) = row?;
            let reason =
                serde_json::from_value(reason.into()).map_err(|it| FileError::Damaged(it.to_string()))?;
            Ok(ArchiveGap { from_ms, to_ms, reason, is_final })
        });
        gaps.collect()
    }

    /// The IDs and the names of all topics, sorted by name.
    pub(crate) fn topics(self) -> Result<Vec<(i64, String)>, FileError> {
        let mut statement = self.connection.prepare_cached("SELECT id, name FROM topics NOT INDEXED")?;
        let mut topics: Vec<(i64, String)> =
            statement.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
        topics.sort_unstable_by(|a, b| a.1.cmp(&b.1));
        // A damaged index lets the writer add a name twice.
        let is_intact = topics.is_sorted_by(|a, b| a.1 < b.1)
            && self.totals()?.is_none_or(|totals| totals.topics == topics_checksum(&topics));
        is_intact
            .then_some(topics)
            .ok_or_else(|| FileError::damaged("its topics do not match their checksum"))
    }

    pub(super) fn all_hours(self) -> Result<HourDigests, FileError> {
        let hours = self.hours(0..i64::MAX)?;
        let is_intact = self.totals()?.is_none_or(|totals| totals.hours == hours_checksum(&hours));
        is_intact.then_some(hours).ok_or_else(|| FileError::damaged("its counts do not match their checksum"))
    }

    pub(super) fn hours(self, range: Range<i64>) -> rusqlite::Result<HourDigests> {
        let sql = "SELECT hour, count, checksum FROM hours WHERE hour >= ? AND hour < ?";
        let digest = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, Digest(row.get(1)?, row.get(2)?)));
        self.connection.prepare_cached(sql)?.query_map([range.start, range.end], digest)?.collect()
    }

    /// Appends the staged rows to `rows`. After an error, `rows` has the intact ones that could be found.
    pub(crate) fn staged(self, rows: &mut Vec<Row>) -> Result<(), FileError> {
        let name = "(SELECT name FROM topics WHERE topics.id = topic_id)";
        let mut statement =
            self.connection.prepare_cached(&format!("SELECT {READING_COLUMNS}, {name} FROM staging"))?;
        let (mut found, mut result) = (statement.query([])?, Ok(()));
        while let Some(columns) = found.next()? {
            let row = || {
                let topic: String = columns.get(7)?;
                Ok(verified_reading(&topic, columns)?.to_row(&topic.into()))
            };
            result = result.and(row().map(|row| rows.push(row)));
        }
        match self.totals()?.is_none_or(|totals| totals.staged_rows == rows.len() as u64) {
            true => result,
            false => Err(FileError::damaged("some of its latest readings are missing")),
        }
    }
}

/// Returns whether the file has the tables, or else is empty.
pub(crate) fn check_schema(connection: &Connection) -> Result<bool, FileError> {
    match read_header(connection)? {
        (0, 0, 0) => Ok(false),
        (ARCHIVE_APPLICATION_ID, PLAIN_VERSION | VERSION, _) => Ok(true),
        _ if (Tables { connection, has_blocks: true }).state().is_ok() => {
            Err(FileError::damaged("its header is wrong"))
        }
        (ARCHIVE_APPLICATION_ID, version, _) if version > VERSION => Err(FileError::Other(format!(
            "the archive has schema version {version}, but this program supports {VERSION}; upgrade Quorate"
        ))),
        _ => Err(FileError::damaged("it is not an archive")),
    }
}

/// Reads a row whose statement begins with the [`READING_COLUMNS`], and verifies its checksum.
pub(super) fn verified_reading<'r>(
    topic: &str,
    columns: &'r rusqlite::Row<'_>,
) -> Result<Reading<'r>, FileError> {
    let damaged = || FileError::damaged("a reading does not match its checksum");
    let reading = Reading {
        key: (columns.get(0)?, columns.get(1)?),
        qos: columns.get(2)?,
        retain: columns.get(3)?,
        properties: columns.get_ref(5)?.as_str_or_null().map_err(|_| damaged())?,
        payload: columns.get_ref(6)?.as_bytes().map_err(|_| damaged())?,
        stored_time: None,
    };
    (reading.checksum(topic) == columns.get::<_, i32>(4)?).then_some(reading).ok_or_else(damaged)
}

/// The first `N` columns of `row`.
pub(super) fn integers<const N: usize>(row: &rusqlite::Row<'_>) -> rusqlite::Result<[i64; N]> {
    let mut values = [0; N];
    for (index, value) in values.iter_mut().enumerate() {
        *value = row.get(index)?;
    }
    Ok(values)
}

/// The checksum in the table `state`. It depends on the schema's version, and so reveals a damaged version number.
pub(super) fn state_checksum(json: &str, totals: &str, gaps: &[ArchiveGap]) -> i64 {
    let bytes = postcard::to_allocvec(&(json, totals, gaps)).expect("encoding into memory does not fail");
    checksum(VERSION.into(), &bytes, &[])
}

pub(super) fn topics_checksum(topics: &[(i64, String)]) -> i64 {
    topics.iter().map(|(id, name)| Topic { id: *id, name }.checksum(&[])).sum()
}

pub(super) fn hours_checksum(hours: &HourDigests) -> i64 {
    hours.iter().map(|(hour, digest)| hour_checksum(*hour, *digest)).sum()
}

/// The share of one hour in [`hours_checksum`].
pub(super) fn hour_checksum(hour: i64, Digest(count, sum): Digest) -> i64 {
    if count == 0 { 0 } else { checksum(hour, &[], &[count, sum]) }
}

/// A hash of 32 bits, so that its column is short and sums do not overflow. Files depend on it.
fn checksum(seed: i64, bytes: &[u8], values: &[i64]) -> i64 {
    let mut hash = Xxh64::new(seed as u64);
    hash.update(bytes);
    values.iter().for_each(|value| hash.update(&value.to_le_bytes()));
    (hash.digest() as i32).into()
}
