//! Merges the sorted runs of all topics.
//!
//! The topics share a fixed amount of memory. So with many topics, a block is decompressed several times, and a run
//! that was read far ahead is read again when its turn has come.

use super::run::{Position, SortedRun};
use super::{Message, MessageSelection, ScanOutcome, Visitor};
use crate::archive::batch::BATCH_BYTES;
use crate::archive::readings::{KeyRange, Readings};
use crate::export::error::ExportError;
use crate::export::reader::DbReader;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;

/// The smallest run, however many topics there are.
const RUN_BYTES_MIN: usize = 1 << 10;
/// The runs that a topic keeps in memory, such as one of its backlog and one of its current readings.
const LOADED_RUNS_MAX: usize = 2;

/// A source of messages of one topic.
enum Cursor {
    /// The readings that have not been read yet.
    Unread(KeyRange),
    /// A run that has been read once, and then dropped.
    Dropped(KeyRange),
    /// A run with its keys, unless it has the staged readings, which cannot be read again.
    Loaded(Option<KeyRange>, Box<SortedRun>),
}

struct Merge<'a> {
    selection: &'a MessageSelection,
    reader: &'a DbReader,
    run_bytes: usize,
    /// A lower bound of each cursor's next position, with the cursor's index.
    heads: BinaryHeap<Reverse<(Position, usize)>>,
    cursors: Vec<Cursor>,
    free_cursors: Vec<usize>,
    /// The index of the first topic, and the cursors of each topic's runs that can be dropped.
    loaded: (usize, Vec<Vec<usize>>),
    /// The readings in the range that were counted at the start, and have not been found since.
    missing: i64,
}

pub(super) fn scan(
    selection: &MessageSelection,
    reader: &DbReader,
    indexes: Range<usize>,
    visit: &mut Visitor<'_>,
) -> Result<ScanOutcome, ExportError> {
    let mut merge = Merge::new(selection, reader, indexes);
    let mut previous = None;
    loop {
        let Some(mut head) = merge.heads.peek_mut() else {
            return Ok(ScanOutcome { has_messages: previous.is_some(), has_deletions: merge.missing > 0 });
        };
        let Reverse((bound, index)) = *head;
        let run = match &mut merge.cursors[index] {
            Cursor::Loaded(_, run) => run,
            &mut (Cursor::Unread(keys) | Cursor::Dropped(keys)) => {
                PeekMut::pop(head);
                merge.load(index, keys, bound)?;
                continue;
            }
        };
        // A staged reading may also have been merged, and one that was imported during the scan may be too early.
        if let Some((position, reading, payload)) = run.peek().filter(|(it, ..)| Some(*it) > previous) {
            previous = Some(position);
            let (topic_index, time_ms) = (position.topic_index as usize, position.time_ms);
            visit(&Message {
                topic: &selection.topics[topic_index].name,
                topic_index,
                time_ms,
                reading,
                payload,
            })?;
        }
        run.advance();
        if let Some((next, ..)) = run.peek() {
            head.0.0 = next;
        } else {
            PeekMut::pop(head);
            merge.loaded.1[bound.topic_index as usize - merge.loaded.0].retain(|it| *it != index);
            merge.free(index);
        }
    }
}

impl<'a> Merge<'a> {
    fn new(selection: &'a MessageSelection, reader: &'a DbReader, indexes: Range<usize>) -> Self {
        let (loaded, run_bytes) = ((indexes.start, vec![Vec::new(); indexes.len()]), 0);
        let (heads, cursors, free_cursors) = Default::default();
        let mut merge =
            Merge { selection, reader, run_bytes, heads, cursors, free_cursors, loaded, missing: 0 };
        for index in indexes {
            let (topic, mut staged) = (&selection.topics[index], Readings::default());
            let staged_count = topic.staged.iter().filter(|it| selection.range.contains(it.key.0)).count();
            merge.missing += topic.count.map_or(0, |count| count as i64 - staged_count as i64);
            merge.add_unread(index as u32, selection.keys(topic));
            topic.staged.iter().for_each(|reading| staged.push(reading));
            let run = SortedRun::new(staged, index as u32, selection.range, selection.order);
            if let Some((first, ..)) = run.peek() {
                merge.add(first, Cursor::Loaded(None, Box::new(run)));
            }
        }
        merge.run_bytes =
            (selection.buffer_bytes() / merge.cursors.len().max(1)).clamp(RUN_BYTES_MIN, BATCH_BYTES);
        merge
    }

    fn add(&mut self, bound: Position, cursor: Cursor) -> usize {
        let index = self.free_cursors.pop().unwrap_or(self.cursors.len());
        match self.cursors.get_mut(index) {
            Some(free) => *free = cursor,
            None => self.cursors.push(cursor),
        }
        self.heads.push(Reverse((bound, index)));
        index
    }

    fn free(&mut self, index: usize) {
        self.cursors[index] = Cursor::Dropped(KeyRange::ALL);
        self.free_cursors.push(index);
    }

    fn add_unread(&mut self, topic_index: u32, keys: Option<KeyRange>) {
        let Some(keys) = keys else { return };
        let delay_ms = self.selection.delay_ms(&self.selection.topics[topic_index as usize]);
        let time_ms = keys.after.0.saturating_sub(delay_ms);
        self.add(Position { time_ms, key: keys.after, topic_index, part: u32::MAX }, Cursor::Unread(keys));
    }

    /// Replaces the cursor `index`, whose turn has come, by a run of its first `keys`.
    fn load(&mut self, index: usize, mut keys: KeyRange, bound: Position) -> Result<(), ExportError> {
        let (selection, is_unread) = (self.selection, matches!(self.cursors[index], Cursor::Unread(_)));
        let topic = &selection.topics[bound.topic_index as usize];
        self.free(index);
        let mut batch =
            selection.read(self.reader, topic, keys, if is_unread { self.run_bytes } else { usize::MAX })?;
        if is_unread {
            let found = batch
                .readings
                .iter()
                .filter(|it| topic.count.is_some() && selection.range.contains(it.key.0));
            self.missing -= found.count() as i64;
            self.add_unread(bound.topic_index, batch.rest);
            let Some(last) = batch.readings.last_key() else { return Ok(()) };
            keys.last = last;
        }
        batch.readings.shrink_to_fit();
        let is_large = batch.readings.bytes() > self.run_bytes;
        let mut run = SortedRun::new(batch.readings, bound.topic_index, selection.range, selection.order);
        while !is_unread && run.peek().is_some_and(|(position, ..)| position < bound) {
            run.advance();
        }
        let Some((first, ..)) = run.peek() else { return Ok(()) };
        // A reading that exceeds its topic's share stays in memory only if its turn has come.
        if is_large && is_unread && self.heads.peek().is_some_and(|Reverse((other, _))| *other < first) {
            self.add(first, Cursor::Dropped(keys));
            return Ok(());
        }
        let index = self.add(first, Cursor::Loaded(Some(keys), Box::new(run)));
        let (loaded, cursors) =
            (&mut self.loaded.1[bound.topic_index as usize - self.loaded.0], &mut self.cursors);
        loaded.push(index);
        if loaded.len() > LOADED_RUNS_MAX {
            loaded.sort_by_key(|index| match &cursors[*index] {
                Cursor::Loaded(_, run) => run.peek().map(|(position, ..)| position),
                Cursor::Unread(_) | Cursor::Dropped(_) => None,
            });
            let latest = &mut cursors[loaded.remove(LOADED_RUNS_MAX)];
            if let Cursor::Loaded(Some(keys), _) = *latest {
                *latest = Cursor::Dropped(keys);
            }
        }
        Ok(())
    }
}
