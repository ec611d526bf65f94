//! Reads the selected messages in the order of their arrival.
//!
//! The index orders the messages of each topic, so a k-way merge of the topics needs no sorting and reads
//! no message outside the selection. Each page of keys and each batch of messages is a short transaction,
//! which lets the recorder commit and checkpoint however slowly the output is consumed.

use super::error::ExportError;
use super::reader::DbReader;
use super::time::TimeRange;
use broker_core::internal::archive::row_checksum;
use broker_core::{TopicFilter, TopicName};
use rusqlite::{Connection, OptionalExtension as _, Row};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::Range;

/// The number of buffered keys, which the topics share.
const KEYS_MAX: usize = 65_536;
/// The fewest keys in a topic's page, however many topics there are.
const PAGE_MIN: usize = 8;
/// The most keys in a page, messages in a batch, and topics that one transaction looks up.
pub(super) const ROWS_MAX: usize = 1_024;
/// A batch ends when its messages reach this size.
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// The keys of topic ?1 after the key (?2, ?3), before the time ?4, and up to the message ?5. The union lets
/// SQLite seek among messages with the same time, and the `+` keeps it from scanning by `id`.
pub(super) const KEYS: &str = "
    SELECT arrived_ms, id FROM messages WHERE topic_id = ?1 AND arrived_ms = ?2 AND id > ?3 AND +id <= ?5
    UNION ALL
    SELECT arrived_ms, id FROM messages
    WHERE topic_id = ?1 AND arrived_ms > ?2 AND arrived_ms < ?4 AND +id <= ?5
    ORDER BY 1, 2";
/// SQLite can reuse the `id` of a deleted message, so the rest of the key must match too.
pub(super) const MESSAGE: &str = "
    SELECT qos, retain, properties, payload FROM messages
    WHERE id = ?1 AND topic_id = ?2 AND arrived_ms = ?3";
const ARCHIVED_MESSAGE: &str = "
    SELECT qos, retain, properties, payload, checksum FROM messages
    WHERE id = ?1 AND topic_id = ?2 AND arrived_ms = ?3";
const STAGED_MESSAGE: &str = "
    SELECT qos, retain, properties, payload FROM recorder_staging
    WHERE id = ?1 AND topic_id = ?2 AND arrived_ms = ?3";

/// The position of a message in the export.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    arrived_ms: i64,
    id: i64,
}

pub(super) struct Message<'a> {
    pub(super) topic: &'a str,
    /// The topic's position in the selection.
    pub(super) topic_index: usize,
    pub(super) arrived_ms: i64,
    pub(super) qos: u8,
    pub(super) retain: bool,
    pub(super) properties: Option<String>,
    pub(super) payload: Vec<u8>,
}

pub(super) struct SelectedTopic {
    pub(super) id: i64,
    pub(super) name: String,
    /// The topic's first indexed message in the time range.
    first: Option<SortKey>,
    /// The topic's messages in the recorder's staging table, which has no index but a bounded size.
    staged: Vec<SortKey>,
}

/// The messages of an export.
pub(super) struct MessageSelection {
    /// The topics that match a filter, and no exception.
    pub(super) topics: Vec<SelectedTopic>,
    /// The filters that match no topic.
    pub(super) unmatched: Vec<TopicFilter>,
    /// The exceptions that exclude no topic.
    pub(super) unused_exceptions: Vec<TopicFilter>,
    pub(super) range: TimeRange,
    /// The end of the scan. In an archive, that is just after the newest message when the export started.
    end_ms: i64,
    /// The last message that was indexed when the export started. Staged messages have higher numbers.
    last_id: i64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct ScanOutcome {
    pub(super) has_messages: bool,
    /// Whether a selected message was deleted before the scan reached it.
    pub(super) has_deletions: bool,
}

impl MessageSelection {
    pub(super) fn find(
        reader: &DbReader,
        filters: &[TopicFilter],
        exceptions: &[TopicFilter],
        range: TimeRange,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> Result<Self, ExportError> {
        let (last_id, mut staged, mut names) = reader.read(|connection| {
            let mut statement = connection.prepare("SELECT id, name FROM topics")?;
            let names = statement.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
            let names = names.collect::<Result<Vec<(i64, String)>, _>>()?;
            if reader.is_archive {
                return Ok((i64::MAX, BTreeMap::new(), names));
            }
            let last_id =
                connection.query_row("SELECT coalesce(max(id), 0) FROM messages", [], |row| row.get(0))?;
            Ok((last_id, staged_keys(connection, range)?, names))
        })?;
        names.retain(|(_, name)| is_visible(name));
        // Equal keys keep the order of their topics, whose IDs differ among the copies of an archive.
        if reader.is_archive {
            names.sort_by(|a, b| a.1.cmp(&b.1));
        }
        let (mut unmatched, mut unused_exceptions) = (filters.to_vec(), exceptions.to_vec());
        let mut topics = Vec::new();
        for (id, name) in names {
            let topic = TopicName::parse(name.as_str().into()).ok();
            let matches = |filter: &TopicFilter| topic.as_ref().is_some_and(|topic| filter.matches(topic));
            if filters.is_empty() || filters.iter().any(matches) {
                unmatched.retain(|filter| !matches(filter));
                unused_exceptions.retain(|filter| !matches(filter));
                if !exceptions.iter().any(matches) {
                    topics.push(SelectedTopic {
                        id,
                        name,
                        first: None,
                        staged: staged.remove(&id).unwrap_or_default(),
                    });
                }
            }
        }
        let newest_ms = if reader.is_archive { period(reader, &topics)?.map(|(_, last)| last) } else { None };
        let end_ms =
            newest_ms.map_or(range.until_ms, |newest_ms| range.until_ms.min(newest_ms.saturating_add(1)));
        let selection =
            MessageSelection { topics: Vec::new(), unmatched, unused_exceptions, range, end_ms, last_id };
        let start = SortKey { arrived_ms: range.since_ms, id: i64::MIN };
        for chunk in topics.chunks_mut(ROWS_MAX) {
            let pages: Vec<_> = reader.read(|connection| {
                chunk.iter().map(|topic| selection.keys(connection, topic.id, start, 1)).collect()
            })?;
            for (topic, page) in chunk.iter_mut().zip(pages) {
                topic.first = page.front().copied();
            }
        }
        Ok(MessageSelection { topics, ..selection })
    }

    /// Calls `visit` for each message, outside any transaction.
    pub(super) fn scan(
        &self,
        reader: &DbReader,
        visit: &mut dyn FnMut(&Message<'_>) -> Result<(), ExportError>,
    ) -> Result<ScanOutcome, ExportError> {
        self.scan_topics(reader, 0..self.topics.len(), visit)
    }

    /// Like [`MessageSelection::scan`], for the topics with these indexes.
    pub(super) fn scan_topics(
        &self,
        reader: &DbReader,
        topics: Range<usize>,
        visit: &mut dyn FnMut(&Message<'_>) -> Result<(), ExportError>,
    ) -> Result<ScanOutcome, ExportError> {
        let (mut merge, mut pending, mut outcome) =
            (TopicMerge::new(self, topics), Vec::new(), ScanOutcome::default());
        loop {
            while pending.len() < ROWS_MAX
                && let Some(next) = merge.pop(reader)?
            {
                pending.push(next);
            }
            if pending.is_empty() {
                return Ok(outcome);
            }
            let batch = reader
                .read(|connection| read_batch(connection, &self.topics, &pending, reader.is_archive))?
                .ok_or(ExportError::WrongChecksum)?;
            pending.drain(..batch.len());
            outcome.has_messages |= batch.iter().any(Option::is_some);
            outcome.has_deletions |= batch.iter().any(Option::is_none);
            batch.iter().flatten().try_for_each(&mut *visit)?;
        }
    }

    fn keys(
        &self,
        connection: &Connection,
        topic_id: i64,
        after: SortKey,
        count: usize,
    ) -> rusqlite::Result<VecDeque<SortKey>> {
        let parameters = [topic_id, after.arrived_ms, after.id, self.end_ms, self.last_id];
        let mut statement = connection.prepare_cached(KEYS)?;
        let keys = statement
            .query_map(parameters, |row| Ok(SortKey { arrived_ms: row.get(0)?, id: row.get(1)? }))?;
        keys.take(count).collect()
    }
}

/// The first and the last arrival time of the indexed messages of `topics`.
pub(super) fn period(reader: &DbReader, topics: &[SelectedTopic]) -> Result<Option<(i64, i64)>, ExportError> {
    let (mut first, mut last) = (i64::MAX, i64::MIN);
    for topics in topics.chunks(ROWS_MAX) {
        let periods: Vec<(Option<i64>, Option<i64>)> = reader.read(|connection| {
            // SQLite answers `min` or `max` with one seek only if it is the query's only aggregate.
            let mut statement = connection.prepare(
                "SELECT (SELECT min(arrived_ms) FROM messages WHERE topic_id = ?1),
                        (SELECT max(arrived_ms) FROM messages WHERE topic_id = ?1)",
            )?;
            topics.iter().map(|topic| statement.query_row([topic.id], |row| row.try_into())).collect()
        })?;
        for (min, max) in periods.into_iter().filter_map(|(min, max)| min.zip(max)) {
            first = first.min(min);
            last = last.max(max);
        }
    }
    Ok((first <= last).then_some((first, last)))
}

/// The keys of the staged messages in `range`, by topic.
fn staged_keys(connection: &Connection, range: TimeRange) -> rusqlite::Result<BTreeMap<i64, Vec<SortKey>>> {
    let mut statement = connection.prepare(
        "SELECT topic_id, arrived_ms, id FROM recorder_staging WHERE arrived_ms >= ? AND arrived_ms < ?",
    )?;
    let mut rows = statement.query([range.since_ms, range.until_ms])?;
    let mut keys = BTreeMap::<i64, Vec<SortKey>>::new();
    while let Some(row) = rows.next()? {
        keys.entry(row.get(0)?).or_default().push(SortKey { arrived_ms: row.get(1)?, id: row.get(2)? });
    }
    Ok(keys)
}

/// Merges the keys of the selected topics.
struct TopicMerge<'a> {
    selection: &'a MessageSelection,
    /// The staged keys and the next indexed key of each topic, with the topic's index.
    heads: BinaryHeap<Reverse<(SortKey, usize)>>,
    /// The index of the first merged topic.
    first_index: usize,
    /// The keys that follow each merged topic's head.
    pages: Vec<VecDeque<SortKey>>,
    page_len: usize,
}

impl<'a> TopicMerge<'a> {
    fn new(selection: &'a MessageSelection, indexes: Range<usize>) -> Self {
        let topics = indexes.clone().map(|index| (index, &selection.topics[index]));
        let mut heads: BinaryHeap<_> =
            topics.clone().filter_map(|(index, topic)| Some(Reverse((topic.first?, index)))).collect();
        let page_len = (KEYS_MAX / heads.len().max(1)).clamp(PAGE_MIN, ROWS_MAX);
        heads.extend(
            topics.flat_map(|(index, topic)| topic.staged.iter().map(move |key| Reverse((*key, index)))),
        );
        let pages = vec![VecDeque::new(); indexes.len()];
        TopicMerge { selection, heads, first_index: indexes.start, pages, page_len }
    }

    fn pop(&mut self, reader: &DbReader) -> Result<Option<(SortKey, usize)>, ExportError> {
        let Some(Reverse((key, index))) = self.heads.pop() else { return Ok(None) };
        let (topic, page) = (&self.selection.topics[index], &mut self.pages[index - self.first_index]);
        if key.id > self.selection.last_id {
            return Ok(Some((key, index)));
        }
        if page.is_empty() {
            *page =
                reader.read(|connection| self.selection.keys(connection, topic.id, key, self.page_len))?;
        }
        if let Some(next) = page.pop_front() {
            // A damaged index could otherwise repeat the same page forever.
            if next <= key {
                return Err(ExportError::UnorderedIndex);
            }
            self.heads.push(Reverse((next, index)));
        }
        Ok(Some((key, index)))
    }
}

/// Reads the messages of a prefix of `keys`. A deleted message is `None`. Returns `None` if a message of an archive
/// does not match its checksum.
fn read_batch<'a>(
    connection: &Connection,
    topics: &'a [SelectedTopic],
    keys: &[(SortKey, usize)],
    is_archive: bool,
) -> rusqlite::Result<Option<Vec<Option<Message<'a>>>>> {
    let mut statement = connection.prepare_cached(if is_archive { ARCHIVED_MESSAGE } else { MESSAGE })?;
    let (mut batch, mut bytes, mut is_intact) = (Vec::with_capacity(keys.len()), 0, true);
    for &(key, topic_index) in keys {
        let topic = &topics[topic_index];
        let parameters = [key.id, topic.id, key.arrived_ms];
        let mut read = |row: &Row<'_>| {
            let (properties, payload): (Option<String>, _) =
                (row.get(2)?, row.get_ref(3)?.as_bytes()?.to_vec());
            bytes += payload.len() + properties.as_ref().map_or(0, String::len);
            let (qos, retain) = (row.get(0)?, row.get(1)?);
            if is_archive {
                let key = (&*topic.name, key.arrived_ms, key.id);
                is_intact &= row.get::<_, i32>(4)?
                    == row_checksum(key, (qos, retain), properties.as_deref(), &payload);
            }
            Ok(Message {
                topic: &topic.name,
                topic_index,
                arrived_ms: key.arrived_ms,
                qos,
                retain,
                properties,
                payload,
            })
        };
        // A staged message keeps its `id` when the recorder moves it.
        batch.push(match statement.query_row(parameters, &mut read).optional()? {
            None if !is_archive => {
                connection.prepare_cached(STAGED_MESSAGE)?.query_row(parameters, read).optional()?
            }
            indexed => indexed,
        });
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    Ok(is_intact.then_some(batch))
}
