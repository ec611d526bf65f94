//! Merges the topics of a recorder's database. Each page of keys and each batch of messages is a transaction.

use super::{Message, ScanOutcome, SelectedTopic, Visitor};
use crate::export::error::ExportError;
use crate::export::reader::DbReader;
use crate::export::time::TimeRange;
use rusqlite::{Connection, OptionalExtension as _, Row};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::Range;

/// The number of buffered keys, which the topics share.
const KEYS_MAX: usize = 65_536;
/// The fewest keys in a topic's page, however many topics there are.
const PAGE_MIN: usize = 8;
/// The most keys in a page, messages in a batch, and topics that one transaction looks up.
pub(in crate::export) const ROWS_MAX: usize = 1_024;
/// A batch ends when its messages reach this size.
pub(in crate::export) const BATCH_BYTES: usize = 1 << 20;

/// The keys of topic ?1 after the key (?2, ?3), before the time ?4, and up to the message ?5. The union lets
/// SQLite seek among messages with the same time, and the `+` keeps it from scanning by `id`.
pub(in crate::export) const KEYS: &str = "
    SELECT arrived_ms, id FROM messages WHERE topic_id = ?1 AND arrived_ms = ?2 AND id > ?3 AND +id <= ?5
    UNION ALL
    SELECT arrived_ms, id FROM messages
    WHERE topic_id = ?1 AND arrived_ms > ?2 AND arrived_ms < ?4 AND +id <= ?5
    ORDER BY 1, 2";
/// SQLite can reuse the `id` of a deleted message, so the rest of the key must match too.
pub(in crate::export) const MESSAGE: &str = "
    SELECT qos, retain, properties, payload FROM messages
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

/// The start of one topic's messages in the time range.
struct TopicStart {
    /// The first indexed message.
    first: Option<SortKey>,
    /// The messages in the recorder's staging table, which has no index but a bounded size.
    staged: Vec<SortKey>,
}

/// The columns `qos`, `retain`, `properties` and `payload`.
type StoredMessage = (u8, bool, Option<String>, Vec<u8>);

pub(super) struct RecorderScan {
    /// One for each selected topic.
    starts: Vec<TopicStart>,
    until_ms: i64,
    /// The last message that was indexed when the export started. Staged messages have higher numbers.
    last_id: i64,
}

impl RecorderScan {
    pub(super) fn start(
        reader: &DbReader,
        range: TimeRange,
        select: &mut dyn FnMut(Vec<(i64, String)>) -> Vec<SelectedTopic>,
    ) -> Result<(Vec<SelectedTopic>, Self), ExportError> {
        let (last_id, mut staged, names) = reader.read(|connection| {
            let mut statement = connection.prepare("SELECT id, name FROM topics")?;
            let names = statement.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?;
            let last_id =
                connection.query_row("SELECT coalesce(max(id), 0) FROM messages", [], |row| row.get(0))?;
            Ok((last_id, staged_keys(connection, range)?, names))
        })?;
        let (topics, mut scan) =
            (select(names), RecorderScan { starts: Vec::new(), until_ms: range.until_ms, last_id });
        let start = SortKey { arrived_ms: range.since_ms, id: i64::MIN };
        for chunk in topics.chunks(ROWS_MAX) {
            let pages: Vec<_> = reader.read(|connection| {
                chunk.iter().map(|topic| scan.keys(connection, topic.id, start, 1)).collect()
            })?;
            scan.starts.extend(chunk.iter().zip(pages).map(|(topic, page)| TopicStart {
                first: page.front().copied(),
                staged: staged.remove(&topic.id).unwrap_or_default(),
            }));
        }
        Ok((topics, scan))
    }

    pub(super) fn run(
        &self,
        reader: &DbReader,
        topics: &[SelectedTopic],
        indexes: Range<usize>,
        visit: &mut Visitor<'_>,
    ) -> Result<ScanOutcome, ExportError> {
        let (mut merge, mut pending, mut outcome) =
            (TopicMerge::new(self, topics, indexes), Vec::new(), ScanOutcome::default());
        loop {
            while pending.len() < ROWS_MAX
                && let Some(next) = merge.pop(reader)?
            {
                pending.push(next);
            }
            if pending.is_empty() {
                return Ok(outcome);
            }
            let batch = reader.read(|connection| read_batch(connection, topics, &pending))?;
            outcome.has_messages |= batch.iter().any(Option::is_some);
            outcome.has_deletions |= batch.iter().any(Option::is_none);
            for ((SortKey { arrived_ms, .. }, topic_index), stored) in pending.drain(..batch.len()).zip(batch)
            {
                let Some((qos, retain, properties, payload)) = stored else { continue };
                let (topic, properties) = (&*topics[topic_index].name, properties.as_deref());
                visit(&Message {
                    topic,
                    topic_index,
                    arrived_ms,
                    qos,
                    retain,
                    properties,
                    payload: &payload,
                })?;
            }
        }
    }

    fn keys(
        &self,
        connection: &Connection,
        topic_id: i64,
        after: SortKey,
        count: usize,
    ) -> rusqlite::Result<VecDeque<SortKey>> {
        let parameters = [topic_id, after.arrived_ms, after.id, self.until_ms, self.last_id];
        let mut statement = connection.prepare_cached(KEYS)?;
        let keys = statement
            .query_map(parameters, |row| Ok(SortKey { arrived_ms: row.get(0)?, id: row.get(1)? }))?;
        keys.take(count).collect()
    }

    /// The first and the last arrival time of the indexed messages of each topic.
    pub(super) fn periods(
        reader: &DbReader,
        topics: &[SelectedTopic],
    ) -> Result<Vec<Option<(i64, i64)>>, ExportError> {
        let mut periods = Vec::new();
        for topics in topics.chunks(ROWS_MAX) {
            let found: Vec<(Option<i64>, Option<i64>)> = reader.read(|connection| {
                // SQLite answers `min` or `max` with one seek only if it is the query's only aggregate.
                let mut statement = connection.prepare(
                    "SELECT (SELECT min(arrived_ms) FROM messages WHERE topic_id = ?1),
                        (SELECT max(arrived_ms) FROM messages WHERE topic_id = ?1)",
                )?;
                topics.iter().map(|topic| statement.query_row([topic.id], |row| row.try_into())).collect()
            })?;
            periods.extend(found.into_iter().map(|(min, max)| min.zip(max)));
        }
        Ok(periods)
    }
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
    scan: &'a RecorderScan,
    topics: &'a [SelectedTopic],
    /// The staged keys and the next indexed key of each topic, with the topic's index.
    heads: BinaryHeap<Reverse<(SortKey, usize)>>,
    /// The index of the first merged topic.
    first_index: usize,
    /// The keys that follow each merged topic's head.
    pages: Vec<VecDeque<SortKey>>,
    page_len: usize,
}

impl<'a> TopicMerge<'a> {
    fn new(scan: &'a RecorderScan, topics: &'a [SelectedTopic], indexes: Range<usize>) -> Self {
        let starts = indexes.clone().map(|index| (index, &scan.starts[index]));
        let mut heads: BinaryHeap<_> =
            starts.clone().filter_map(|(index, start)| Some(Reverse((start.first?, index)))).collect();
        let page_len = (KEYS_MAX / heads.len().max(1)).clamp(PAGE_MIN, ROWS_MAX);
        heads.extend(
            starts.flat_map(|(index, start)| start.staged.iter().map(move |key| Reverse((*key, index)))),
        );
        let pages = vec![VecDeque::new(); indexes.len()];
        TopicMerge { scan, topics, heads, first_index: indexes.start, pages, page_len }
    }

    fn pop(&mut self, reader: &DbReader) -> Result<Option<(SortKey, usize)>, ExportError> {
        let Some(Reverse((key, index))) = self.heads.pop() else { return Ok(None) };
        let (topic, page) = (&self.topics[index], &mut self.pages[index - self.first_index]);
        if key.id > self.scan.last_id {
            return Ok(Some((key, index)));
        }
        if page.is_empty() {
            *page = reader.read(|connection| self.scan.keys(connection, topic.id, key, self.page_len))?;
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

/// Reads the messages of a prefix of `keys`. A deleted message is `None`.
fn read_batch(
    connection: &Connection,
    topics: &[SelectedTopic],
    keys: &[(SortKey, usize)],
) -> rusqlite::Result<Vec<Option<StoredMessage>>> {
    let mut statement = connection.prepare_cached(MESSAGE)?;
    let (mut batch, mut bytes) = (Vec::with_capacity(keys.len()), 0);
    for &(key, topic_index) in keys {
        let parameters = [key.id, topics[topic_index].id, key.arrived_ms];
        let mut read = |row: &Row<'_>| {
            let (properties, payload): (Option<String>, _) =
                (row.get(2)?, row.get_ref(3)?.as_bytes()?.to_vec());
            bytes += payload.len() + properties.as_ref().map_or(0, String::len);
            Ok((row.get(0)?, row.get(1)?, properties, payload))
        };
        // A staged message keeps its `id` when the recorder moves it.
        batch.push(match statement.query_row(parameters, &mut read).optional()? {
            None => connection.prepare_cached(STAGED_MESSAGE)?.query_row(parameters, read).optional()?,
            indexed => indexed,
        });
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    Ok(batch)
}
