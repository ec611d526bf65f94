//! Merges the topics of an archive. The topics share a fixed amount of memory, so with many topics a block is
//! decompressed several times.

use super::{Message, ScanOutcome, SelectedTopic, Visitor};
use crate::archive::batch::{BATCH_BYTES, Batch};
use crate::archive::readings::{Key, KeyRange, Reading, Readings};
use crate::archive::tables::Topic;
use crate::export::error::ExportError;
use crate::export::reader::DbReader;
use crate::export::time::TimeRange;
use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;

/// The memory for the batches of all topics.
const BUFFER_BYTES: usize = 48 << 20;
/// The smallest batch, however many topics there are.
const BATCH_BYTES_MIN: usize = 1 << 10;
/// The most topics that one transaction looks up.
const TOPICS_MAX: usize = 1_024;

pub(super) struct ArchiveScan {
    /// The first and the last arrival time of each selected topic, when the export started.
    pub(super) periods: Vec<Option<(i64, i64)>>,
    /// The range of the export. It ends with the newest reading that the selected topics had at the start.
    range: Range<i64>,
    /// The staged readings in that range, by the index of their topic. A node has merged the necessary ones.
    staged: BTreeMap<usize, Readings>,
}

/// The position in one topic.
#[derive(Default)]
struct Cursor {
    batch: Batch,
    index: usize,
}

impl ArchiveScan {
    /// The topics are sorted by name, because their IDs differ among the copies.
    pub(super) fn start(
        reader: &DbReader,
        range: TimeRange,
        select: &mut dyn FnMut(Vec<(i64, String)>) -> Vec<SelectedTopic>,
    ) -> Result<(Vec<SelectedTopic>, Self), ExportError> {
        let (names, mut rows) = reader.read_archive(|tables| {
            let mut rows = Vec::new();
            if !reader.is_own {
                tables.staged(&mut rows)?;
            }
            Ok((tables.topics()?, rows))
        })?;
        let (topics, mut periods) = (select(names), Vec::new());
        for chunk in topics.chunks(TOPICS_MAX) {
            let found: Vec<_> =
                reader.read_archive(|tables| chunk.iter().map(|it| tables.period(topic(it))).collect())?;
            periods.extend(found);
        }
        let mut staged = BTreeMap::<usize, Readings>::new();
        rows.retain(|row| (range.since_ms..range.until_ms).contains(&row.arrived_ms));
        rows.sort_by_key(|row| Reading::of(row).key);
        for row in &rows {
            if let Ok(index) = topics.binary_search_by(|topic| (*topic.name).cmp(&row.topic)) {
                staged.entry(index).or_default().push(Reading::of(row));
            }
        }
        let end_ms =
            periods.iter().flatten().map(|(_, last_ms)| last_ms.saturating_add(1)).max().unwrap_or(0);
        Ok((topics, ArchiveScan { periods, range: range.since_ms..range.until_ms.min(end_ms), staged }))
    }

    pub(super) fn run(
        &self,
        reader: &DbReader,
        topics: &[SelectedTopic],
        indexes: Range<usize>,
        visit: &mut Visitor<'_>,
    ) -> Result<ScanOutcome, ExportError> {
        // An entry has a lower bound of a cursor's next key, the topic's index, and the cursor's index.
        let (mut heads, mut cursors) = (BinaryHeap::<Reverse<(Key, usize, usize)>>::new(), Vec::new());
        let mut add = |index: usize, batch: Batch, first_ms: i64| {
            heads.push(Reverse(((first_ms, i64::MIN), index, cursors.len())));
            cursors.push(Cursor { batch, index: 0 });
        };
        for index in indexes {
            let overlaps =
                |(first_ms, last_ms): &(i64, i64)| *first_ms < self.range.end && *last_ms >= self.range.start;
            if let Some((first_ms, _)) = self.periods[index].filter(overlaps) {
                add(
                    index,
                    Batch { rest: Some(KeyRange::of(self.range.clone())), ..Batch::default() },
                    first_ms,
                );
            }
            if let Some(staged) = self.staged.get(&index) {
                let mut readings = Readings::default();
                staged.iter().for_each(|reading| readings.push(reading));
                add(index, Batch { readings, rest: None }, i64::MIN);
            }
        }
        let batch_bytes = (BUFFER_BYTES / cursors.len().max(1)).clamp(BATCH_BYTES_MIN, BATCH_BYTES);
        let mut previous = None;
        while let Some(mut head) = heads.peek_mut() {
            let Reverse((bound, topic_index, cursor)) = *head;
            let (cursor, selected) = (&mut cursors[cursor], &topics[topic_index]);
            if let Some(rest) = cursor.batch.rest.filter(|_| cursor.index == cursor.batch.readings.len()) {
                *cursor = Cursor::default();
                let mut batch =
                    reader.read_archive(|tables| tables.batch(topic(selected), rest, batch_bytes))?;
                // A reading that exceeds its topic's share is read again when its turn has come.
                if let Some(large) =
                    batch.readings.get(0).filter(|it| it.key > bound && batch.readings.bytes() > batch_bytes)
                {
                    (head.0.0, cursor.batch.rest) = (large.key, Some(rest));
                    continue;
                }
                batch.readings.shrink_to_fit();
                cursor.batch = batch;
            }
            let readings = &cursor.batch.readings;
            if let Some(Reading { key, qos, retain, properties, payload }) =
                readings.get(cursor.index).filter(|it| it.key <= bound)
            {
                cursor.index += 1;
                // A staged reading may also have been merged.
                if previous.replace((key, topic_index)) != Some((key, topic_index)) {
                    let (topic, arrived_ms) = (&*selected.name, key.0);
                    visit(&Message { topic, topic_index, arrived_ms, qos, retain, properties, payload })?;
                }
            }
            match readings.get(cursor.index) {
                Some(next) => head.0.0 = next.key,
                None if cursor.batch.rest.is_some() => {}
                None => {
                    *cursor = Cursor::default();
                    PeekMut::pop(head);
                }
            }
        }
        Ok(ScanOutcome { has_messages: previous.is_some(), has_deletions: false })
    }
}

fn topic(selected: &SelectedTopic) -> Topic<'_> {
    Topic { id: selected.id, name: &selected.name }
}
