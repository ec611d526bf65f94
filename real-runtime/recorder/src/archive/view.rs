//! Reads an archive's file in short transactions, while its store may be writing.

use super::batch::BATCH_BYTES;
use super::error::FileError;
use super::readings::{KeyRange, Reading};
use super::tables::{Tables, Topic, check_schema};
use crate::read_only::ReadConnection;
use broker_core::internal::archive::{CopyState, RowCursor, RowPage, RowRange, scrub_step};
use quorate_common::admin_types::archive::{ArchiveGap, ArchivedTopics};
use rusqlite::Connection;
use std::ops::{ControlFlow, Range};
use std::path::Path;

/// A topic without rows in the range counts as this many bytes of a page, which bounds the transaction.
const TOPIC_BYTES: usize = 256;
const LISTED_TOPICS_MAX: usize = 1_000;

/// A reader of an archive's file. It does not see staged rows.
pub struct ArchiveReader {
    connection: Connection,
}

impl ArchiveReader {
    /// Opens a file that this process is not writing.
    ///
    /// # Errors
    /// If the file is missing, or is not an archive of this version.
    pub fn open(path: &Path) -> Result<Self, FileError> {
        Self::checked(ReadConnection::connect(path, FileError::from)?)
    }

    /// Opens the file that this process is writing.
    ///
    /// # Errors
    /// As [`ArchiveReader::open`].
    pub fn open_own(path: &Path) -> Result<Self, FileError> {
        Self::checked(ReadConnection::connect_own(path)?)
    }

    fn checked(ReadConnection { connection, .. }: ReadConnection) -> Result<Self, FileError> {
        match check_schema(&connection)? {
            true => Ok(ArchiveReader { connection }),
            false => Err(FileError::damaged("it is empty")),
        }
    }

    /// Runs `read` in one transaction.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(Tables<'_>) -> Result<T, FileError>,
    ) -> Result<T, FileError> {
        read(Tables::of(&*self.connection.unchecked_transaction()?)?)
    }

    /// Passes the readings of `range` to `visit`, with a transaction for each batch.
    pub(super) fn scan(
        &self,
        topic: Topic<'_>,
        range: KeyRange,
        visit: &mut dyn FnMut(Reading<'_>) -> ControlFlow<()>,
    ) -> Result<(), FileError> {
        let mut rest = Some(range);
        while let Some(range) = rest {
            // The caller's transaction may be open already.
            let batch = match self.connection.is_autocommit() {
                true => self.read(|tables| tables.batch(topic, range, BATCH_BYTES))?,
                false => Tables::of(&self.connection)?.batch(topic, range, BATCH_BYTES)?,
            };
            if batch.readings.iter().try_for_each(&mut *visit).is_break() {
                break;
            }
            rest = batch.rest;
        }
        Ok(())
    }

    /// The next rows of `range`.
    pub(super) fn page(&self, range: &RowRange) -> Result<RowPage, FileError> {
        self.read(|tables| {
            let (mut page, mut bytes) = (RowPage::default(), 0);
            for (id, name) in tables.topics()? {
                let mut keys = KeyRange::of(range.since_ms..range.until_ms);
                match &range.after {
                    Some(after) if name < after.topic => continue,
                    Some(after) if name == after.topic => keys.after = (after.arrived_ms, after.id),
                    _ => {}
                }
                let mut last = keys.after;
                let topic = name.as_str().into();
                self.scan(Topic { id, name: &name }, keys, &mut |reading| {
                    let row = reading.to_row(&topic);
                    (last, bytes) = (reading.key, bytes + row.bytes());
                    page.rows.push(row);
                    if bytes < RowPage::BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })?;
                bytes += TOPIC_BYTES;
                if bytes >= RowPage::BYTES {
                    page.next = Some(RowCursor { topic: name, arrived_ms: last.0, id: last.1 });
                    break;
                }
            }
            Ok(page)
        })
    }

    /// The topics that are `is_selected`.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn topics(&self, is_selected: &dyn Fn(&str) -> bool) -> Result<ArchivedTopics, FileError> {
        let mut list = ArchivedTopics::default();
        for (_, name) in
            self.read(|tables| tables.topics())?.into_iter().filter(|(_, name)| is_selected(name))
        {
            list.total += 1;
            list.topics.extend((list.topics.len() < LISTED_TOPICS_MAX).then_some(name));
        }
        Ok(list)
    }

    /// The gaps that a reader of the period from `since_ms` to `until_ms` is told of.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn gaps_between(&self, since_ms: i64, until_ms: i64) -> Result<Vec<ArchiveGap>, FileError> {
        let mut gaps = self.state()?.gaps;
        gaps.retain(|gap| gap.is_reported() && gap.overlap_ms(since_ms, until_ms) > 0);
        Ok(gaps)
    }

    /// Verifies all rows in short transactions, and calls `on_step` between them.
    ///
    /// # Errors
    /// If the file is unreadable, or a row is damaged or missing.
    pub fn scrub(&self, on_step: &mut dyn FnMut()) -> Result<(), FileError> {
        let digests = self.read(|tables| tables.staged(&mut Vec::new()).and_then(|()| tables.all_hours()))?;
        let mut first = 0;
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

    /// The number of readings.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn readings(&self) -> Result<u64, FileError> {
        let mut staged = Vec::new();
        let hours = self.read(|tables| tables.staged(&mut staged).and_then(|()| tables.all_hours()))?;
        Ok(staged.len() as u64 + hours.values().map(|digest| digest.0.unsigned_abs()).sum::<u64>())
    }

    /// Compares the rows of the hours in `range` with their digests.
    pub(super) fn verify(&self, range: Range<i64>) -> Result<(), FileError> {
        self.read(|tables| tables.verify(range))
    }

    /// The state, with its gaps.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn state(&self) -> Result<CopyState, FileError> {
        self.read(|tables| tables.state())
    }
}
