//! Reads an archive's file in short transactions, while its store may be writing.

use super::error::FileError;
use super::schema::{self, COLUMNS};
use broker_core::internal::archive::{
    CopyState, Digest, HOUR_MS, HourDigests, Row, RowCursor, RowPage, RowRange, scrub_step,
};
use bytestring::ByteString;
use quorate_common::admin_types::archive::{ArchiveGap, ArchivedTopics};
use rusqlite::{Connection, OpenFlags, OptionalExtension as _};
use std::ops::{ControlFlow, Range};
use std::path::Path;

/// A topic without rows in the range counts as this many bytes of a page, which bounds the transaction.
const TOPIC_BYTES: usize = 256;
/// A scan yields the processor after this many rows. Despite its low priority, it would otherwise keep a core for
/// its whole time slice, while the broker's thread waits.
const YIELD_ROWS: u32 = 64;
const LISTED_TOPICS_MAX: usize = 1_000;

/// The rows of topic ?1 after the key (?2, ?3), and before the time ?4.
const ROWS: &str = "
    SELECT topic_id, arrived_ms, id, qos, retain, is_text, checksum, properties, payload FROM messages
    WHERE topic_id = ?1 AND (arrived_ms, id) > (?2, ?3) AND arrived_ms < ?4 ORDER BY arrived_ms, id";

/// A scan's handling of a row that does not match its checksum.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CorruptRowPolicy {
    Fail,
    SkipRow,
}

/// A reader of an archive's file. It does not see staged rows.
pub struct ArchiveReader {
    pub(crate) connection: Connection,
}

impl ArchiveReader {
    /// # Errors
    /// If the file is missing, or is not an archive of this version.
    pub fn open(path: &Path) -> Result<Self, FileError> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(path, flags)?;
        match schema::check(&connection)? {
            true => Ok(ArchiveReader { connection }),
            false => Err(FileError::Damaged("it is empty".to_owned())),
        }
    }

    /// The next rows of `range` whose topic `is_selected`.
    pub(super) fn page(
        &self,
        range: &RowRange,
        is_selected: &dyn Fn(&str) -> bool,
    ) -> Result<RowPage, FileError> {
        let transaction = self.connection.unchecked_transaction()?;
        let (mut page, mut bytes) = (RowPage::default(), 0);
        let mut topics =
            transaction.prepare_cached("SELECT id, name FROM topics WHERE name >= ? ORDER BY name")?;
        let mut topics = topics.query([range.after.as_ref().map_or("", |after| &after.topic)])?;
        while let Some(topic) = topics.next()? {
            let (id, name): (i64, String) = topic.try_into()?;
            let after = range.after.as_ref().filter(|after| after.topic == name);
            let after = after.map_or((range.since_ms, i64::MIN), |after| (after.arrived_ms, after.id));
            let mut last = after;
            if is_selected(&name) {
                self.scan((id, &name.as_str().into()), after, range.until_ms, &mut |row| {
                    (last, bytes) = ((row.arrived_ms, row.id), bytes + row.bytes());
                    page.rows.push(row);
                    if bytes < RowPage::BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })?;
            }
            bytes += TOPIC_BYTES;
            if bytes >= RowPage::BYTES {
                page.next = Some(RowCursor { topic: name, arrived_ms: last.0, id: last.1 });
                break;
            }
        }
        Ok(page)
    }

    /// Passes the verified rows of one topic to `visit`, from the key `after` to the time `until_ms`.
    pub(crate) fn scan(
        &self,
        topic: (i64, &ByteString),
        after: (i64, i64),
        until_ms: i64,
        visit: &mut dyn FnMut(Row) -> ControlFlow<()>,
    ) -> Result<(), FileError> {
        self.scan_with(CorruptRowPolicy::Fail, topic, after, until_ms, visit)
    }

    pub(super) fn scan_with(
        &self,
        on_damage: CorruptRowPolicy,
        (topic_id, topic): (i64, &ByteString),
        after: (i64, i64),
        until_ms: i64,
        visit: &mut dyn FnMut(Row) -> ControlFlow<()>,
    ) -> Result<(), FileError> {
        let mut statement = self.connection.prepare_cached(ROWS)?;
        let (mut rows, mut last) = (statement.query([topic_id, after.0, after.1, until_ms])?, after);
        let mut count = 0_u32;
        while let Some(columns) = rows.next()? {
            count = count.wrapping_add(1);
            if count.is_multiple_of(YIELD_ROWS) {
                std::thread::yield_now();
            }
            let row = match read_row(topic, columns) {
                Err(_) if on_damage == CorruptRowPolicy::SkipRow => continue,
                row => row?,
            };
            // A damaged tree could otherwise repeat the same page for ever.
            if std::mem::replace(&mut last, (row.arrived_ms, row.id)) >= (row.arrived_ms, row.id) {
                return Err(FileError::Damaged("its readings are out of order".to_owned()));
            }
            if visit(row).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// The topics that are `is_selected`.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn topics(&self, is_selected: &dyn Fn(&str) -> bool) -> Result<ArchivedTopics, FileError> {
        let mut list = ArchivedTopics::default();
        let mut names = self.connection.prepare("SELECT name FROM topics ORDER BY name")?;
        for name in names.query_map([], |row| row.get::<_, String>(0))? {
            if let Some(name) = Some(name?).filter(|name| is_selected(name)) {
                list.total += 1;
                list.topics.extend((list.topics.len() < LISTED_TOPICS_MAX).then_some(name));
            }
        }
        Ok(list)
    }

    /// All gaps.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub(crate) fn gaps(&self) -> Result<Vec<ArchiveGap>, FileError> {
        gaps(&self.connection)
    }

    /// The gaps that a reader of the period from `since_ms` to `until_ms` is told of.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn gaps_between(&self, since_ms: i64, until_ms: i64) -> Result<Vec<ArchiveGap>, FileError> {
        let mut gaps = self.gaps()?;
        gaps.retain(|gap| gap.is_reported() && gap.overlap_ms(since_ms, until_ms) > 0);
        Ok(gaps)
    }

    /// Verifies all rows in short transactions, and calls `on_step` between them.
    ///
    /// # Errors
    /// If the file is unreadable, or a row is damaged or missing.
    pub fn scrub(&self, on_step: &mut dyn FnMut()) -> Result<(), FileError> {
        let (digests, mut first) = (hours(&self.connection, 0..i64::MAX)?, 0);
        loop {
            let step = scrub_step(&digests, first);
            first = step.end;
            self.verify(step)?;
            if first == i64::MAX {
                return Ok(());
            }
            on_step();
        }
    }

    /// Compares the rows of the hours in `range` with their digests.
    pub(super) fn verify(&self, range: Range<i64>) -> Result<(), FileError> {
        let transaction = self.connection.unchecked_transaction()?;
        let [since_ms, until_ms] = [range.start, range.end].map(|hour| hour.saturating_mul(HOUR_MS));
        let (mut expected, mut found) = (Digest::default(), Digest::default());
        hours(&transaction, range)?.into_values().for_each(|digest| expected.add(digest));
        let mut topics = transaction.prepare("SELECT id, name FROM topics ORDER BY name")?;
        for topic in topics.query_map([], |row| row.try_into())? {
            let (id, name): (i64, String) = topic?;
            self.scan((id, &name.into()), (since_ms, i64::MIN), until_ms, &mut |row| {
                found.add(Digest::of(&row));
                ControlFlow::Continue(())
            })?;
        }
        match found == expected {
            true => Ok(()),
            false => Err(FileError::Damaged("its readings do not match their counts".to_owned())),
        }
    }

    /// The state, with its gaps.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn state(&self) -> Result<CopyState, FileError> {
        state_with_gaps(&self.connection)
    }
}

pub(super) fn state_with_gaps(connection: &Connection) -> Result<CopyState, FileError> {
    // A writer may commit between the two reads. In this order, no gap before `synced_ms` is missed.
    let state = state(connection)?;
    Ok(CopyState { gaps: gaps(connection)?, ..state })
}

/// The state without its gaps.
pub(super) fn state(connection: &Connection) -> Result<CopyState, FileError> {
    let json =
        connection.query_row("SELECT json FROM state", [], |row| row.get::<_, String>(0)).optional()?;
    serde_json::from_slice(json.as_deref().unwrap_or("{}").as_bytes())
        .map_err(|it| FileError::Damaged(it.to_string()))
}

fn gaps(connection: &Connection) -> Result<Vec<ArchiveGap>, FileError> {
    let mut periods =
        connection.prepare("SELECT from_ms, to_ms, reason, is_final FROM periods ORDER BY id")?;
    let gaps = periods.query_map([], |row| row.try_into())?.map(|row| {
        let (from_ms, to_ms, reason, is_final): (i64, i64, String, bool) = row?;
        let reason =
            serde_json::from_value(reason.into()).map_err(|it| FileError::Damaged(it.to_string()))?;
        Ok(ArchiveGap { from_ms, to_ms, reason, is_final })
    });
    gaps.collect()
}

pub(super) fn hours(connection: &Connection, range: Range<i64>) -> rusqlite::Result<HourDigests> {
    let mut hours =
        connection.prepare_cached("SELECT hour, count, checksum FROM hours WHERE hour >= ? AND hour < ?")?;
    hours
        .query_map([range.start, range.end], |row| Ok((row.get(0)?, Digest(row.get(1)?, row.get(2)?))))?
        .collect()
}

/// Appends the staged rows to `rows`, up to the first damaged one.
pub(super) fn read_staged(connection: &Connection, rows: &mut Vec<Row>) -> Result<(), FileError> {
    let name = "(SELECT name FROM topics WHERE topics.id = topic_id)";
    let mut staged = connection.prepare(&format!("SELECT {COLUMNS}, {name} FROM staging"))?;
    let mut staged = staged.query([])?;
    while let Some(columns) = staged.next()? {
        rows.push(read_row(&columns.get::<_, String>(9)?.into(), columns)?);
    }
    Ok(())
}

/// Reads a row whose statement selects the columns of `messages` in order, and verifies its checksum.
fn read_row(topic: &ByteString, columns: &rusqlite::Row<'_>) -> Result<Row, FileError> {
    let row = Row {
        topic: topic.clone(),
        arrived_ms: columns.get(1)?,
        id: columns.get(2)?,
        qos: columns.get(3)?,
        retain: columns.get(4)?,
        properties: columns.get(7)?,
        payload: columns.get::<_, Vec<u8>>(8)?.into(),
    };
    match row.checksum() == columns.get::<_, i32>(6)? {
        true => Ok(row),
        false => Err(FileError::Damaged("a reading does not match its checksum".to_owned())),
    }
}
