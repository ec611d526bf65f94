//! The content of an archive's file, in memory: its rows, their digests, and its state.

use crate::history::{ArchivedReading, MessageId, RowChange};
use broker_core::internal::archive::{
    ArrivalPeriod, CopyState, Digest, HOUR_MS, HourDigests, ReadingCount, Row, RowCursor, RowExclusions,
    RowPage, RowRange, StoreError, TailPage, TailRequest,
};
use bytestring::ByteString;
use sans_io_sim::rng::RngStream;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;

/// A page or a step of a purge has this many rows, unless the file then needs more than `STEPS_MAX` of them.
const STEP_ROWS: usize = 4;
const STEPS_MAX: usize = 12;

/// The topic, the arrival time and the ID.
type RowKey = (ByteString, i64, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowCondition {
    Intact,
    /// The row does not match its checksum.
    Damaged,
    /// Only the digest of its hour still counts the row.
    Hidden,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ArchiveFile {
    pub(super) data_set: String,
    pub(super) state: CopyState,
    pub(super) staged: BTreeMap<RowKey, Row>,
    merged: BTreeMap<RowKey, (Row, RowCondition)>,
    pub(super) hours: Arc<HourDigests>,
    pub(super) bytes: u64,
}

impl ArchiveFile {
    pub(super) fn new(data_set: String) -> Self {
        ArchiveFile { data_set, ..ArchiveFile::default() }
    }

    /// The merged rows that a read meets, in the order of their keys.
    pub(super) fn rows(&self) -> impl Iterator<Item = &(Row, RowCondition)> {
        self.merged.values().filter(|(_, condition)| *condition != RowCondition::Hidden)
    }

    /// Stages the rows whose keys are new, and returns them.
    pub(super) fn stage(&mut self, rows: Vec<Row>) -> Vec<ArchivedReading> {
        let mut added = Vec::new();
        for row in rows {
            let key = key(&row);
            let is_merged = self.merged.get(&key).is_some_and(|(_, it)| *it != RowCondition::Hidden);
            if !is_merged && !self.staged.contains_key(&key) {
                added.push(reading(&row));
                self.bytes += row_bytes(&row);
                self.staged.insert(key, row);
            }
        }
        added
    }

    pub(super) fn merge(&mut self) {
        for (key, row) in std::mem::take(&mut self.staged) {
            Arc::make_mut(&mut self.hours).entry(hour(&row)).or_default().add(Digest::of(&row));
            self.merged.insert(key, (row, RowCondition::Intact));
        }
    }

    /// Adds and merges the new ones among `rows`, and returns them.
    pub(super) fn insert(&mut self, mut rows: Vec<Row>, skips_recorded: bool) -> Vec<ArchivedReading> {
        self.merge();
        rows.retain(|row| !(skips_recorded && row.id < 0 && self.has_recorded(row)));
        let added = self.stage(rows);
        self.merge();
        added
    }

    /// Deletes some excluded rows from the position `from` on. Returns them, and the next position.
    pub(super) fn purge(
        &mut self,
        exclusions: &RowExclusions,
        from: u64,
    ) -> (Vec<ArchivedReading>, Option<u64>) {
        self.merge();
        let mut is_excluded = matcher(exclusions);
        let mut found = (0_u64..).zip(self.merged.values()).filter(|(position, (row, condition))| {
            *position >= from && *condition != RowCondition::Hidden && is_excluded(row)
        });
        let rows = Vec::from_iter(found.by_ref().take(self.step_rows()).map(|(_, (row, _))| row.clone()));
        let next = found.next().map(|(position, _)| position - rows.len() as u64);
        for row in &rows {
            self.merged.remove(&key(row));
            self.bytes -= row_bytes(row);
            let hours = Arc::make_mut(&mut self.hours);
            let digest = hours.entry(hour(row)).or_default();
            digest.add(Digest(-1, -Digest::of(row).1));
            if digest.0 == 0 {
                hours.remove(&hour(row));
            }
        }
        (rows.iter().map(reading).collect(), next)
    }

    pub(super) fn page(&self, range: &RowRange) -> Result<RowPage, StoreError> {
        let after = |it: &RowCursor| Bound::Excluded((ByteString::from(&*it.topic), it.arrived_ms, it.id));
        let start: Bound<RowKey> = range.after.as_ref().map_or(Bound::Unbounded, after);
        let mut found = self.merged.range((start, Bound::Unbounded)).map(|(_, it)| it).filter(|(row, it)| {
            *it != RowCondition::Hidden && (range.since_ms..range.until_ms).contains(&row.arrived_ms)
        });
        let mut rows = Vec::new();
        for (row, condition) in found.by_ref().take(self.step_rows()) {
            if *condition == RowCondition::Damaged {
                return Err(StoreError::Damaged("a row has a wrong checksum".to_owned()));
            }
            rows.push(row.clone());
        }
        let cursor =
            |row: &Row| RowCursor { topic: row.topic.to_string(), arrived_ms: row.arrived_ms, id: row.id };
        let next = found.next().and(rows.last()).map(cursor);
        Ok(RowPage { rows, next })
    }

    pub(super) fn tails(&self, request: &TailRequest) -> Result<TailPage, StoreError> {
        let rows = Vec::from_iter(self.rows());
        let topics = Vec::from_iter(rows.chunk_by(|a, b| a.0.topic == b.0.topic));
        request.page(&Vec::from_iter(topics.iter().map(|rows| &*rows[0].0.topic)), &mut |index, length| {
            let (mut tail, mut bytes) = (Vec::new(), 0);
            for (row, condition) in topics[index].iter().rev() {
                bytes += row.bytes();
                let is_wanted = tail.len() < length.rows || row.arrived_ms >= length.since_ms;
                if !is_wanted || (bytes > length.bytes_max && !tail.is_empty()) {
                    break;
                }
                if *condition == RowCondition::Damaged {
                    return Err(StoreError::Damaged("a row has a wrong checksum".to_owned()));
                }
                tail.push(row.clone());
            }
            tail.reverse();
            Ok(tail)
        })
    }

    pub(super) fn verify(&self, hours: &Range<i64>) -> Result<(), StoreError> {
        let counted = self.hours.iter().filter(|(hour, _)| hours.contains(*hour)).map(|(_, digest)| digest.0);
        let intact = self.intact_rows().filter(|row| hours.contains(&hour(row)));
        match counted.sum::<i64>() == intact.count() as i64 {
            true => Ok(()),
            false => Err(StoreError::Damaged("the rows of an hour do not match their digest".to_owned())),
        }
    }

    pub(super) fn count(&self, excluded: &RowExclusions, except: &RowExclusions) -> ReadingCount {
        let (mut is_excluded, mut is_excepted) = (matcher(excluded), matcher(except));
        let rows = self.rows().filter(|(row, _)| is_excluded(row) && !is_excepted(row));
        let topics: Vec<&str> = rows.map(|(row, _)| &*row.topic).collect();
        let readings = topics.len() as u64;
        ReadingCount { readings, topics: BTreeSet::from_iter(topics).len() as u64, is_lower_bound: false }
    }

    /// A file with the intact rows, and a gap for each hour that lacks a row.
    pub(super) fn salvage(&self, now_ms: i64) -> ArchiveFile {
        let mut file = ArchiveFile::new(self.data_set.clone());
        file.insert(self.intact_rows().cloned().collect(), false);
        let period = |hour: i64| ArrivalPeriod { from_ms: hour * HOUR_MS, to_ms: (hour + 1) * HOUR_MS - 1 };
        let lost = Vec::from_iter(file.short_hours(&self.hours).map(period));
        file.stage(self.staged.values().cloned().collect());
        file.state = CopyState::salvaged(Some(self.state.clone()), &lost, now_ms);
        file
    }

    /// The hours in which the file has fewer rows than `expected`.
    pub(super) fn short_hours(&self, expected: &HourDigests) -> impl Iterator<Item = i64> {
        let short = expected.iter().filter(|(hour, it)| self.hours.get(*hour).map_or(0, |own| own.0) < it.0);
        short.map(|(hour, _)| *hour)
    }

    /// Gives `condition` to a random intact row among those that are `eligible`, and returns that row.
    pub(super) fn corrupt(
        &mut self,
        condition: RowCondition,
        eligible: impl Fn(&Row) -> bool,
        rng: &mut RngStream,
    ) -> Option<ArchivedReading> {
        let rows = self.merged.values_mut().filter(|(row, it)| *it == RowCondition::Intact && eligible(row));
        let mut rows = Vec::from_iter(rows);
        let index = rng.index(rows.len().max(1));
        let entry = rows.get_mut(index)?;
        entry.1 = condition;
        Some(reading(&entry.0))
    }

    /// The changes of rows if `new` replaces this file.
    pub(super) fn changes_to(&self, new: &ArchiveFile) -> [(RowChange, Vec<ArchivedReading>); 4] {
        let (old, new) = (self.conditions(), new.conditions());
        let lost = old.iter().filter(|(key, _)| !new.contains_key(*key)).map(|(_, (row, _))| reading(row));
        let became = |condition: RowCondition| -> Vec<ArchivedReading> {
            let changed = new
                .iter()
                .filter(|(key, it)| it.1 == condition && old.get(*key).is_none_or(|old| old.1 != condition));
            changed.map(|(_, (row, _))| reading(row)).collect()
        };
        [
            (RowChange::Lost, lost.collect()),
            (RowChange::Returned, became(RowCondition::Intact)),
            (RowChange::Damaged, became(RowCondition::Damaged)),
            (RowChange::Hidden, became(RowCondition::Hidden)),
        ]
    }

    fn conditions(&self) -> BTreeMap<&RowKey, (&Row, RowCondition)> {
        let mut rows = BTreeMap::from_iter(self.merged.iter().map(|(key, (row, it))| (key, (row, *it))));
        rows.extend(self.staged.iter().map(|(key, row)| (key, (row, RowCondition::Intact))));
        rows
    }

    fn intact_rows(&self) -> impl Iterator<Item = &Row> {
        self.rows().filter(|(_, condition)| *condition == RowCondition::Intact).map(|(row, _)| row)
    }

    /// Whether the queue has delivered a reading with the topic, the time and the payload of `row`.
    fn has_recorded(&self, row: &Row) -> bool {
        let key = |id: i64| (row.topic.clone(), row.arrived_ms, id);
        let mut twins = self.merged.range(key(0)..=key(i64::MAX));
        twins.any(|(_, (twin, condition))| *condition == RowCondition::Intact && twin.payload == row.payload)
    }

    fn step_rows(&self) -> usize {
        STEP_ROWS.max(self.merged.len() / STEPS_MAX)
    }
}

/// The row as the history shows it.
pub(super) fn reading(row: &Row) -> ArchivedReading {
    let message = MessageId::parse(&row.payload);
    ArchivedReading { arrived_ms: row.arrived_ms, id: row.id, topic: row.topic.to_string(), message }
}

/// The space that `row` takes in a file.
pub(super) fn row_bytes(row: &Row) -> u64 {
    (32 + row.topic.len() + row.payload.len() + row.properties.as_ref().map_or(0, String::len)) as u64
}

fn key(row: &Row) -> RowKey {
    (row.topic.clone(), row.arrived_ms, row.id)
}

fn hour(row: &Row) -> i64 {
    row.arrived_ms / HOUR_MS
}

/// A test for excluded rows, which evaluates the rules once for each topic.
fn matcher(exclusions: &RowExclusions) -> impl FnMut(&Row) -> bool {
    let mut topics = BTreeMap::new();
    move |row| {
        let periods = topics.entry(row.topic.clone()).or_insert_with(|| exclusions.of(&row.topic));
        periods.iter().any(|period| period.has(row.raw()))
    }
}
