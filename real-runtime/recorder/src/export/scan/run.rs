//! Sorts some consecutive readings of one topic by their times.

use super::ScanOrder;
use crate::archive::readings::{Key, Reading, Readings};
use crate::export::time::TimeRange;
use std::ops::Range;

/// The place of a message in the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) time_ms: i64,
    pub(super) key: Key,
    pub(super) topic_index: u32,
    /// The number of the part within its batch.
    pub(super) part: u32,
}

/// The selected messages among some readings.
#[derive(Default)]
pub(super) struct SortedRun {
    readings: Readings,
    /// The payloads of the parts of batches.
    parts: String,
    /// Each with the part's number within its batch.
    part_ranges: Vec<(Range<usize>, u32)>,
    /// The messages that remain, the earliest last.
    entries: Vec<RunEntry>,
    topic_index: u32,
}

struct RunEntry {
    time_ms: i64,
    reading: u32,
    /// One more than the index in `part_ranges`, or 0 for a whole message.
    part: u32,
}

impl SortedRun {
    pub(super) fn new(readings: Readings, topic_index: u32, range: TimeRange, order: ScanOrder) -> Self {
        let mut run =
            SortedRun { entries: Vec::with_capacity(readings.len()), topic_index, ..SortedRun::default() };
        for (reading, index) in readings.iter().zip(0..) {
            let measured = (order != ScanOrder::Arrival).then(|| reading.measured());
            let time_ms = measured.map_or(reading.key.0, |it| it.time_ms);
            if order == ScanOrder::Parts && measured.is_some_and(|it| it.is_batch) {
                let mut number = 0;
                reading.raw().split(&mut |time_ms, part| {
                    number += 1;
                    if range.contains(time_ms) {
                        run.part_ranges.push((run.parts.len()..run.parts.len() + part.len(), number));
                        run.parts.push_str(part);
                        run.entries.push(RunEntry {
                            time_ms,
                            reading: index,
                            part: run.part_ranges.len() as u32,
                        });
                    }
                });
            } else if range.contains(time_ms) {
                run.entries.push(RunEntry { time_ms, reading: index, part: 0 });
            }
        }
        run.entries.sort_by_key(|entry| entry.time_ms);
        run.entries.reverse();
        SortedRun { readings, ..run }
    }

    /// The next message, and its payload.
    pub(super) fn peek(&self) -> Option<(Position, Reading<'_>, &[u8])> {
        let &RunEntry { time_ms, reading, part } = self.entries.last()?;
        let reading = self.readings.get(reading as usize)?;
        let (payload, part) = match part.checked_sub(1).map(|index| &self.part_ranges[index as usize]) {
            Some((range, number)) => (self.parts[range.clone()].as_bytes(), *number),
            None => (reading.payload, 0),
        };
        Some((Position { time_ms, key: reading.key, topic_index: self.topic_index, part }, reading, payload))
    }

    pub(super) fn advance(&mut self) {
        self.entries.pop();
    }
}
