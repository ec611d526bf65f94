//! The summary of a topic, and its *unsealed* rows: those in the table `messages`, which no block has yet.

use super::error::FileError;
use super::readings::{BEFORE_ALL, Key, KeyRange, Reading, Readings};
use super::tables::{READING_COLUMNS, Tables, Topic, integers, verified_reading};
use rusqlite::{OptionalExtension as _, params_from_iter};
use std::sync::LazyLock;

/// The rows of the topic ?1 after the key (?2, ?3), and up to the time ?4.
pub(super) static UNSEALED_ROWS: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {READING_COLUMNS} FROM messages
         WHERE topic_id = ?1 AND (arrived_ms, id) > (?2, ?3) AND arrived_ms <= ?4 ORDER BY arrived_ms, id"
    )
});

/// A row of the table `extents`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    /// The last key of the last block, or [`BEFORE_ALL`].
    pub(super) sealed: Key,
    /// The longest [`Reading::delay_ms`] that the topic has ever had, except in its rows from schema 1.
    pub(super) delay_ms: i64,
    /// `None` while the topic has rows from schema 1, whose number is unlimited.
    pub(super) unsealed: Option<UnsealedSummary>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct UnsealedSummary {
    pub(super) rows: i64,
    pub(super) bytes: i64,
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
    /// The wrapping sum of the rows' arrival times and IDs.
    key_sum: i64,
}

impl UnsealedSummary {
    pub(super) fn add(&mut self, reading: Reading<'_>) {
        let (time_ms, id) = reading.key;
        self.first_ms = if self.rows == 0 { time_ms } else { self.first_ms.min(time_ms) };
        self.last_ms = self.last_ms.max(time_ms);
        self.key_sum = self.key_sum.wrapping_add(time_ms).wrapping_add(id);
        self.rows += 1;
        self.bytes += reading.bytes() as i64;
    }

    pub(super) fn overlaps(self, range: KeyRange) -> bool {
        self.rows > 0 && (self.last_ms, i64::MAX) > range.after && self.first_ms <= range.last.0
    }
}

impl Extent {
    pub(super) const OF_SCHEMA_1: Extent = Extent { sealed: BEFORE_ALL, delay_ms: 0, unsealed: None };

    pub(super) fn empty() -> Self {
        Extent { sealed: BEFORE_ALL, delay_ms: 0, unsealed: Some(UnsealedSummary::default()) }
    }

    fn columns(self) -> [i64; 8] {
        let UnsealedSummary { rows, bytes, first_ms, last_ms, key_sum } =
            self.unsealed.unwrap_or(UnsealedSummary { rows: -1, ..UnsealedSummary::default() });
        [self.sealed.0, self.sealed.1, self.delay_ms, rows, bytes, first_ms, last_ms, key_sum]
    }
}

impl Tables<'_> {
    /// The extent of `topic`. One that has been deleted since it was listed is empty.
    pub(super) fn extent(self, topic: Topic<'_>) -> Result<Extent, FileError> {
        if !self.has_blocks {
            return Ok(Extent::OF_SCHEMA_1);
        }
        let sql =
            "SELECT sealed_ms, sealed_id, delay_ms, rows, bytes, first_ms, last_ms, key_sum, checksum FROM extents
                   WHERE topic_id = ?";
        match self.connection.prepare_cached(sql)?.query_row([topic.id], integers::<9>).optional()? {
            Some([columns @ .., checksum]) if checksum == topic.checksum(&columns) => {
                let [sealed_ms, sealed_id, delay_ms, rows, bytes, first_ms, last_ms, key_sum] = columns;
                let unsealed =
                    (rows >= 0).then_some(UnsealedSummary { rows, bytes, first_ms, last_ms, key_sum });
                Ok(Extent { sealed: (sealed_ms, sealed_id), delay_ms, unsealed })
            }
            None if self.topics()?.iter().all(|(id, _)| *id != topic.id) => Ok(Extent::empty()),
            _ => Err(FileError::damaged("a topic does not match its checksum")),
        }
    }

    /// Whether some topic is not migrated yet.
    pub(crate) fn has_rows_of_schema_1(self) -> rusqlite::Result<bool> {
        Ok(!self.has_blocks || self.connection.prepare("SELECT 1 FROM extents WHERE rows < 0")?.exists([])?)
    }

    pub(super) fn save_extent(self, topic: Topic<'_>, extent: Extent) -> rusqlite::Result<()> {
        if self.has_blocks {
            let columns = extent.columns();
            let values = [topic.id].into_iter().chain(columns).chain([topic.checksum(&columns)]);
            let sql = "INSERT OR REPLACE INTO extents VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)";
            self.connection.prepare_cached(sql)?.execute(params_from_iter(values))?;
        }
        Ok(())
    }

    /// The first unsealed rows of `range` that fit into `bytes_max`, and whether those are all.
    pub(super) fn unsealed(
        self,
        topic: Topic<'_>,
        extent: Extent,
        range: KeyRange,
        bytes_max: usize,
    ) -> Result<(Readings, bool), FileError> {
        let (mut readings, mut is_whole) = (Readings::default(), true);
        if extent.unsealed.is_some_and(|summary| !summary.overlaps(range)) {
            return Ok((readings, is_whole));
        }
        // Only the keys of all rows show that none is missing.
        let scanned = if extent.unsealed.is_some() { KeyRange::ALL } else { range };
        let mut statement = self.connection.prepare_cached(&UNSEALED_ROWS)?;
        let mut rows = statement.query([topic.id, scanned.after.0, scanned.after.1, scanned.last.0])?;
        let (mut previous, mut count, mut key_sum) = (scanned.after, 0, 0_i64);
        while (is_whole || extent.unsealed.is_some())
            && let Some(columns) = rows.next()?
        {
            let key = (columns.get(0)?, columns.get(1)?);
            // A damaged tree could otherwise repeat the same page for ever.
            if std::mem::replace(&mut previous, key) >= key {
                return Err(FileError::damaged("its readings are out of order"));
            }
            (count, key_sum) = (count + 1, key_sum.wrapping_add(key.0).wrapping_add(key.1));
            if is_whole && range.contains(key) {
                is_whole = readings.push_within(verified_reading(topic.name, columns)?, bytes_max);
            }
        }
        match extent.unsealed.is_none_or(|summary| (summary.rows, summary.key_sum) == (count, key_sum)) {
            true => Ok((readings, is_whole)),
            false => Err(FileError::damaged("some readings of a topic are missing")),
        }
    }

    /// Deletes the unsealed rows of `range`, and returns them. A topic from schema 1 gives up only `bytes_max`.
    pub(super) fn take_unsealed(
        self,
        topic: Topic<'_>,
        extent: &mut Extent,
        range: KeyRange,
        bytes_max: usize,
    ) -> Result<Readings, FileError> {
        let mut taken = Readings::default();
        match extent.unsealed {
            None => taken = self.unsealed(topic, *extent, range, bytes_max)?.0,
            Some(summary) if summary.overlaps(range) => {
                let mut kept = UnsealedSummary::default();
                for reading in self.unsealed(topic, *extent, KeyRange::ALL, usize::MAX)?.0.iter() {
                    if range.contains(reading.key) { taken.push(reading) } else { kept.add(reading) }
                }
                extent.unsealed = Some(kept);
            }
            Some(_) => {}
        }
        let Some(last) = taken.last_key() else { return Ok(taken) };
        let sql = "DELETE FROM messages WHERE topic_id = ? AND (arrived_ms, id) > (?, ?) AND (arrived_ms, id) <= (?, ?)";
        let parameters = [topic.id, range.after.0, range.after.1, last.0, last.1];
        match self.connection.prepare_cached(sql)?.execute(parameters)? == taken.len() {
            true => Ok(taken),
            false => Err(FileError::damaged("its readings are out of order")),
        }
    }

    /// The first and the last arrival time among the unsealed rows.
    pub(super) fn unsealed_period(
        self,
        topic: Topic<'_>,
        extent: Extent,
    ) -> rusqlite::Result<Option<(i64, i64)>> {
        if let Some(summary) = extent.unsealed {
            return Ok((summary.rows > 0).then_some((summary.first_ms, summary.last_ms)));
        }
        // SQLite answers `min` or `max` with one seek only if it is the query's only aggregate.
        let sql = "SELECT (SELECT min(arrived_ms) FROM messages WHERE topic_id = ?1),
                          (SELECT max(arrived_ms) FROM messages WHERE topic_id = ?1)";
        let (first_ms, last_ms): (Option<i64>, _) =
            self.connection.prepare_cached(sql)?.query_row([topic.id], |row| row.try_into())?;
        Ok(first_ms.zip(last_ms))
    }
}
