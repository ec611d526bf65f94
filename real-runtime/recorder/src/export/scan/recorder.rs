//! Reads the topics of a recorder's database.

use super::SelectedTopic;
use crate::archive::batch::Batch;
use crate::archive::readings::{KeyRange, Reading, Readings};
use crate::export::error::ExportError;
use crate::export::reader::DbReader;
use rusqlite::Row;
use std::collections::BTreeMap;

/// The most topics that one transaction looks up.
const TOPICS_MAX: usize = 1_024;

/// The messages of topic ?1 after the key (?2, ?3), up to the time ?4, and up to the message ?5. The union lets
/// SQLite seek among messages with the same time, and the `+` keeps it from scanning by `id`.
pub(in crate::export) const MESSAGES: &str = "
    SELECT arrived_ms, id, qos, retain, properties, payload FROM messages
    WHERE topic_id = ?1 AND arrived_ms = ?2 AND id > ?3 AND +id <= ?5
    UNION ALL
    SELECT arrived_ms, id, qos, retain, properties, payload FROM messages
    WHERE topic_id = ?1 AND arrived_ms > ?2 AND arrived_ms <= ?4 AND +id <= ?5
    ORDER BY 1, 2";
const STAGED_MESSAGES: &str = "
    SELECT arrived_ms, id, qos, retain, properties, payload, topic_id FROM recorder_staging ORDER BY 1, 2";
/// SQLite answers `min` or `max` with one seek only if it is the query's only aggregate.
const PERIOD: &str = "
    SELECT (SELECT min(arrived_ms) FROM messages WHERE topic_id = ?1),
        (SELECT max(arrived_ms) FROM messages WHERE topic_id = ?1)";

/// Also returns the last message that is indexed. Staged messages have higher numbers, which they keep.
pub(super) fn start(
    reader: &DbReader,
    select: &mut dyn FnMut(Vec<(i64, String)>) -> Vec<SelectedTopic>,
) -> Result<(Vec<SelectedTopic>, i64), ExportError> {
    let (last_id, mut staged, names) = reader.read(|connection| {
        let mut statement = connection.prepare("SELECT id, name FROM topics")?;
        let names = statement.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
        let last_id =
            connection.query_row("SELECT coalesce(max(id), 0) FROM messages", [], |row| row.get(0))?;
        let (mut statement, mut staged) =
            (connection.prepare(STAGED_MESSAGES)?, BTreeMap::<i64, Readings>::new());
        let mut rows = statement.query([])?;
        while let Some(row) = rows.next()? {
            staged.entry(row.get(6)?).or_default().push(reading(row)?);
        }
        Ok((last_id, staged, names))
    })?;
    let mut topics = select(names);
    for chunk in topics.chunks_mut(TOPICS_MAX) {
        let periods: Vec<(Option<i64>, Option<i64>)> = reader.read(|connection| {
            let mut statement = connection.prepare(PERIOD)?;
            chunk.iter().map(|topic| statement.query_row([topic.id], |row| row.try_into())).collect()
        })?;
        for (topic, (first_ms, last_ms)) in chunk.iter_mut().zip(periods) {
            (topic.period, topic.staged) =
                (first_ms.zip(last_ms), staged.remove(&topic.id).unwrap_or_default());
        }
    }
    Ok((topics, last_id))
}

/// The first readings of `keys` that fit into `bytes_max`. A larger reading is a batch by itself.
pub(super) fn batch(
    reader: &DbReader,
    (topic_id, last_id): (i64, i64),
    keys: KeyRange,
    bytes_max: usize,
) -> Result<Batch, ExportError> {
    let batch = reader.read(|connection| {
        let mut statement = connection.prepare_cached(MESSAGES)?;
        let mut rows = statement.query([topic_id, keys.after.0, keys.after.1, keys.last.0, last_id])?;
        let (mut batch, mut after) = (Batch::default(), keys.after);
        while let Some(reading) = rows.next()?.map(reading).transpose()?.filter(|it| it.key <= keys.last) {
            // A damaged index could otherwise repeat the same page forever.
            if reading.key <= after {
                return Ok(None);
            } else if !batch.readings.push_within(reading, bytes_max) {
                batch.rest = Some(KeyRange { after, ..keys });
                break;
            }
            after = reading.key;
        }
        Ok(Some(batch))
    })?;
    batch.ok_or(ExportError::UnorderedIndex)
}

fn reading<'r>(row: &'r Row<'_>) -> rusqlite::Result<Reading<'r>> {
    Ok(Reading {
        key: (row.get(0)?, row.get(1)?),
        qos: row.get(2)?,
        retain: row.get(3)?,
        properties: row.get_ref(4)?.as_str_or_null()?,
        payload: row.get_ref(5)?.as_bytes()?,
        stored_time: None,
    })
}
