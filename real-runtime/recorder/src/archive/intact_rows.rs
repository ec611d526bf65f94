//! Reads all rows of a file that may be damaged, and finds out which periods have lost some.

use super::block;
use super::block_index::PART_BITS;
use super::error::FileError;
use super::extent::UNSEALED_ROWS;
use super::part_scan::find_blocks;
use super::readings::{BEFORE_ALL, Key};
use super::tables::{Tables, check_schema, hours_checksum, verified_reading};
use broker_core::internal::archive::{
    ArrivalPeriod, CopyState, Digest, HOUR_MS, HourDigests, LATEST_MS, Row, RowPage,
};
use bytestring::ByteString;
use rusqlite::Connection;
use std::collections::{BTreeSet, HashSet};
use std::fs::File;

/// The table and its index each have the topics' names. With a damaged name, no row matches its checksum.
const TOPICS: [&str; 2] = [
    "SELECT id, name FROM topics NOT INDEXED",
    "SELECT id, name FROM topics INDEXED BY sqlite_autoindex_topics_1",
];

/// One snapshot of a file. A failed read only costs rows, which [`SuspectFile::lost_periods`] then reports.
pub(crate) struct SuspectFile {
    connection: Connection,
    has_blocks: bool,
}

impl SuspectFile {
    pub(crate) fn new(connection: Connection) -> Result<Self, FileError> {
        // SQLite then reads a truncated file, and skips the damaged parts of the schema.
        ignore_damage(
            connection.execute_batch("PRAGMA writable_schema = ON; BEGIN").map_err(FileError::from),
        )?;
        ignore_damage(check_schema(&connection).map(drop))?;
        let has_blocks = connection
            .query_row("SELECT totals IS NOT NULL FROM state", [], |row| row.get(0))
            .unwrap_or(false);
        Ok(SuspectFile { connection, has_blocks })
    }

    fn tables(&self) -> Tables<'_> {
        Tables { connection: &self.connection, has_blocks: self.has_blocks }
    }

    pub(super) fn has_blocks(&self) -> bool {
        self.has_blocks
    }

    pub(crate) fn state(&self) -> Result<CopyState, FileError> {
        self.tables().state()
    }

    /// The intact staged rows, and whether those are all.
    pub(super) fn staged(&self) -> (Vec<Row>, bool) {
        let mut rows = Vec::new();
        let is_whole = self.tables().staged(&mut rows).is_ok();
        (rows, is_whole)
    }

    /// Passes each intact row to `send`, in pages. `file` has the same content. Returns the periods of the other rows.
    pub(crate) fn read_intact<E>(
        &self,
        file: &File,
        send: &mut dyn FnMut(Vec<Row>) -> Result<(), E>,
    ) -> Result<Vec<ArrivalPeriod>, E> {
        let (staged, has_all_staged) = self.staged();
        let mut pages = CountedPages { send, rows: Vec::new(), bytes: 0, hours: HourDigests::new() };
        let mut numbers = HashSet::new();
        self.read_unsealed(&mut |rows| pages.add(rows))?;
        self.read_parts(&mut |number, bytes| {
            let rows = block_rows(bytes).inspect(|_| _ = numbers.insert(number));
            pages.add(rows.unwrap_or_default())
        })?;
        if !self.lost_periods(&pages.hours, true).is_empty() {
            for block in
                find_blocks(file).into_iter().flatten().filter(|block| !numbers.contains(&block.number))
            {
                pages.add(block_rows(&block.bytes).unwrap_or_default())?;
            }
        }
        let CountedPages { send, rows, hours, .. } = pages;
        send(rows).and_then(|()| send(staged))?;
        Ok(self.lost_periods(&hours, has_all_staged))
    }

    /// The periods that may lack rows, if the merged rows that were `found` have these digests.
    pub(super) fn lost_periods(&self, found: &HourDigests, has_all_staged: bool) -> Vec<ArrivalPeriod> {
        let period = |from_ms: i64, to_ms: i64| ArrivalPeriod {
            from_ms: from_ms.clamp(0, LATEST_MS),
            to_ms: to_ms.clamp(0, LATEST_MS),
        };
        let (state, totals) = self.tables().state_and_totals().unwrap_or_default();
        let mut lost = Vec::new();
        if totals.is_none_or(|totals| totals.hours != hours_checksum(found)) {
            // If the state is damaged, it cannot verify the hours.
            let tables = Tables { has_blocks: totals.is_some(), ..self.tables() };
            let Ok(hours) = tables.all_hours() else { return vec![period(0, LATEST_MS)] };
            let incomplete = hours.into_iter().filter(|(hour, digest)| found.get(hour) != Some(digest));
            let starts_ms = incomplete.map(|(hour, _)| hour.saturating_mul(HOUR_MS));
            lost.extend(starts_ms.map(|from_ms| period(from_ms, from_ms.saturating_add(HOUR_MS - 1))));
        }
        lost.extend((!has_all_staged).then(|| period(state.synced_ms - HOUR_MS, LATEST_MS)));
        lost
    }

    /// Passes the number and the bytes of each block to `visit`, up to the first damaged page.
    fn read_parts<E>(&self, visit: &mut impl FnMut(i64, &[u8]) -> Result<(), E>) -> Result<(), E> {
        let Ok(mut statement) = self.connection.prepare("SELECT id, bytes FROM parts ORDER BY id") else {
            return Ok(());
        };
        let parts = statement.query_map([], |row| <(i64, Vec<u8>)>::try_from(row)).into_iter().flatten();
        let (mut parts, mut previous) = (parts.map_while(Result::ok).peekable(), 0);
        while let Some((id, mut bytes)) = parts.next_if(|(id, _)| id >> PART_BITS > previous) {
            previous = id >> PART_BITS;
            while let Some((_, part)) = parts.next_if(|(id, _)| id >> PART_BITS == previous) {
                bytes.extend(part);
            }
            visit(previous, &bytes)?;
        }
        Ok(())
    }

    /// Passes the intact unsealed rows to `store`, in pages.
    pub(super) fn read_unsealed<E>(&self, store: &mut dyn FnMut(Vec<Row>) -> Result<(), E>) -> Result<(), E> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for (id, name) in self.intact_topics() {
            let mut next = Some(BEFORE_ALL);
            while let Some(mut last) = next {
                let result = self.scan((id, &name), &mut last, &mut |row| {
                    bytes += row.bytes();
                    rows.push(row);
                    bytes < RowPage::BYTES
                });
                next = match result {
                    Ok(()) => (bytes >= RowPage::BYTES).then_some(last),
                    Err(_) => {
                        self.end_of_damage((id, &name), last.0.max(0)).map(|time_ms| (time_ms, i64::MIN))
                    }
                };
                if bytes >= RowPage::BYTES {
                    bytes = 0;
                    store(std::mem::take(&mut rows))?;
                }
            }
        }
        store(rows)
    }

    fn intact_topics(&self) -> BTreeSet<(i64, ByteString)> {
        let mut topics = BTreeSet::new();
        for mut statement in TOPICS.into_iter().flat_map(|sql| self.connection.prepare(sql)) {
            let rows = statement.query_map([], |row| <(i64, String)>::try_from(row)).into_iter().flatten();
            topics.extend(rows.flatten().map(|(id, name)| (id, name.into())));
        }
        topics
    }

    /// Passes the intact rows that follow the key `last` to `visit` until that returns false, and advances `last`.
    fn scan(
        &self,
        (id, name): (i64, &ByteString),
        last: &mut Key,
        visit: &mut dyn FnMut(Row) -> bool,
    ) -> Result<(), FileError> {
        let mut statement = self.connection.prepare_cached(&UNSEALED_ROWS)?;
        let mut rows = statement.query([id, last.0, last.1, i64::MAX])?;
        while let Some(columns) = rows.next()? {
            let Ok(reading) = verified_reading(name, columns) else { continue };
            // A damaged tree could otherwise repeat the same page for ever.
            if reading.key <= *last {
                return Err(FileError::damaged("its readings are out of order"));
            }
            *last = reading.key;
            if !visit(reading.to_row(name)) {
                break;
            }
        }
        Ok(())
    }

    /// The first time after `failed_ms` from which a scan succeeds, by exponential and then binary search.
    fn end_of_damage(&self, topic: (i64, &ByteString), mut failed_ms: i64) -> Option<i64> {
        let succeeds = |time_ms| self.scan(topic, &mut (time_ms, i64::MIN), &mut |_| false).is_ok();
        let mut later = (0..62).filter_map(|exponent| failed_ms.checked_add(1 << exponent));
        let mut succeeded_ms = later.find(|time_ms| succeeds(*time_ms))?;
        while succeeded_ms - failed_ms > 1 {
            let middle_ms = failed_ms.midpoint(succeeded_ms);
            *(if succeeds(middle_ms) { &mut succeeded_ms } else { &mut failed_ms }) = middle_ms;
        }
        Some(succeeded_ms)
    }
}

/// Collects rows into pages, and counts them.
struct CountedPages<'a, E> {
    send: &'a mut dyn FnMut(Vec<Row>) -> Result<(), E>,
    rows: Vec<Row>,
    bytes: usize,
    hours: HourDigests,
}

impl<E> CountedPages<'_, E> {
    fn add(&mut self, rows: Vec<Row>) -> Result<(), E> {
        for row in rows {
            self.hours.entry(row.arrived_ms / HOUR_MS).or_default().add(Digest::of(&row));
            self.bytes += row.bytes();
            self.rows.push(row);
            if self.bytes >= RowPage::BYTES {
                self.bytes = 0;
                (self.send)(std::mem::take(&mut self.rows))?;
            }
        }
        Ok(())
    }
}

/// Whether `file` has an intact block, and so is an archive whatever its header says.
pub(crate) fn has_block(file: &File) -> bool {
    find_blocks(file).into_iter().flatten().any(|found| block::decode(&found.bytes).is_some())
}

/// The rows of an encoded block, unless it is damaged.
pub(super) fn block_rows(bytes: &[u8]) -> Option<Vec<Row>> {
    let (topic, readings) = block::decode(bytes)?;
    let topic = topic.into();
    Some(readings.iter().map(|reading| reading.to_row(&topic)).collect())
}

/// The comparison of the counts reports the rows that damage has cost.
pub(super) fn ignore_damage(result: Result<(), FileError>) -> Result<(), FileError> {
    match result {
        Err(FileError::Damaged(_)) => Ok(()),
        result => result,
    }
}
