//! Reads the latest rows of topics.

use super::error::FileError;
use super::readings::{BEFORE_ALL, Key, KeyRange, key_before};
use super::tables::{Tables, Topic};
use super::view::ArchiveReader;
use broker_core::internal::archive::{Row, TailLength, TailPage, TailRequest};
use rusqlite::OptionalExtension as _;
use std::collections::VecDeque;
use std::ops::ControlFlow;

impl ArchiveReader {
    /// The next page of `request`.
    pub(super) fn tails(&self, request: &TailRequest) -> Result<TailPage, FileError> {
        self.read(|tables| {
            let topics = tables.topics()?;
            let names = Vec::from_iter(topics.iter().map(|(_, name)| name.as_str()));
            request.page(&names, &mut |index, length| {
                self.tail(tables, Topic { id: topics[index].0, name: names[index] }, length)
            })
        })
    }

    /// Passes the last row of each topic that `is_selected` to `visit`, sorted by topic, until that breaks. Returns the
    /// number of all selected topics.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn last_rows(
        &self,
        is_selected: &dyn Fn(&str) -> bool,
        visit: &mut dyn FnMut(Row) -> ControlFlow<()>,
    ) -> Result<u64, FileError> {
        let mut topics = self.read(|tables| tables.topics())?;
        topics.retain(|(_, name)| is_selected(name));
        let length = TailLength { rows: 1, since_ms: i64::MAX, bytes_max: 0 };
        for (id, name) in &topics {
            let last = self.read(|tables| self.tail(tables, Topic { id: *id, name }, length))?.pop();
            if last.is_some_and(|row| visit(row).is_break()) {
                break;
            }
        }
        Ok(topics.len() as u64)
    }

    fn tail(&self, tables: Tables<'_>, topic: Topic<'_>, length: TailLength) -> Result<Vec<Row>, FileError> {
        let after = tables.key_before_last(topic, length.rows)?.min(key_before((length.since_ms, i64::MIN)));
        let (name, mut rows, mut bytes) = (topic.name.into(), VecDeque::<Row>::new(), 0);
        self.scan(topic, KeyRange { after, ..KeyRange::ALL }, &mut |reading| {
            let row = reading.to_row(&name);
            bytes += row.bytes();
            while let Some(first) = rows.front()
                && (bytes > length.bytes_max
                    || (rows.len() >= length.rows && first.arrived_ms < length.since_ms))
            {
                bytes -= first.bytes();
                rows.pop_front();
            }
            rows.push_back(row);
            ControlFlow::Continue(())
        })?;
        Ok(rows.into())
    }
}

impl Tables<'_> {
    /// A key that at least `rows` rows of `topic` follow, or else all of them.
    fn key_before_last(self, topic: Topic<'_>, rows: usize) -> Result<Key, FileError> {
        let sql = "SELECT arrived_ms, id FROM messages WHERE topic_id = ? ORDER BY arrived_ms DESC, id DESC
                   LIMIT 1 OFFSET ?";
        let mut statement = self.connection.prepare_cached(sql)?;
        if let Some(key) =
            statement.query_row([topic.id, rows as i64 - 1], |row| row.try_into()).optional()?
        {
            return Ok(key_before(key));
        }
        let extent = self.extent(topic)?;
        let (mut after, mut missing) = (extent.sealed, rows as i64);
        while missing > 0
            && after != BEFORE_ALL
            && let Some(block) = self.block_after(topic, extent, key_before(after))?
        {
            after = block.after;
            missing -= block.rows;
        }
        Ok(after)
    }
}
