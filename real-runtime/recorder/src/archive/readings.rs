//! The readings of one topic in memory, without an allocation for each.

use broker_core::internal::archive::{Digest, Row, row_checksum};
use bytes::Bytes;
use bytestring::ByteString;
use quorate_samples::RawReading;
use std::ops::Range;

/// The arrival time and the ID, which order the readings of a topic.
pub(crate) type Key = (i64, i64);

/// Precedes the key of every reading.
pub(super) const BEFORE_ALL: Key = (i64::MIN, i64::MIN);

/// The keys that follow `after`, up to and including `last`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRange {
    pub(crate) after: Key,
    pub(crate) last: Key,
}

impl KeyRange {
    pub(crate) const ALL: KeyRange = KeyRange { after: BEFORE_ALL, last: (i64::MAX, i64::MAX) };

    /// The keys of these arrival times.
    pub(crate) fn of(period: Range<i64>) -> Self {
        let [after, last] = [period.start, period.end].map(|time_ms| key_before((time_ms, i64::MIN)));
        KeyRange { after, last }
    }

    pub(crate) fn contains(self, key: Key) -> bool {
        self.after < key && key <= self.last
    }
}

pub(super) fn key_before((time_ms, id): Key) -> Key {
    id.checked_sub(1).map_or((time_ms.saturating_sub(1), i64::MAX), |id| (time_ms, id))
}

/// A [`Row`] without its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reading<'a> {
    pub(crate) key: Key,
    pub(crate) qos: u8,
    pub(crate) retain: bool,
    pub(crate) properties: Option<&'a str>,
    pub(crate) payload: &'a [u8],
    /// The measured time, if a block has stored it.
    pub(crate) stored_time: Option<MeasuredTime>,
}

/// See [`quorate_samples::time::ReadingTimes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MeasuredTime {
    pub(crate) time_ms: i64,
    pub(crate) is_batch: bool,
}

impl<'a> Reading<'a> {
    pub(crate) fn of(row: &'a Row) -> Self {
        let Row { arrived_ms, id, qos, retain, .. } = *row;
        Reading {
            key: (arrived_ms, id),
            qos,
            retain,
            properties: row.properties.as_deref(),
            payload: &row.payload,
            stored_time: None,
        }
    }

    pub(crate) fn raw(self) -> RawReading<'a> {
        RawReading { arrived_ms: self.key.0, properties: self.properties, payload: self.payload }
    }

    pub(crate) fn measured(self) -> MeasuredTime {
        self.stored_time.unwrap_or_else(|| {
            let times = self.raw().times();
            MeasuredTime { time_ms: times.time_ms, is_batch: times.batch_from_ms.is_some() }
        })
    }

    /// The time from its earliest sample to its arrival. It is at least 1 if any sample has another time.
    pub(crate) fn delay_ms(self) -> i64 {
        let first_ms = match self.stored_time {
            Some(MeasuredTime { time_ms, is_batch: false }) => time_ms,
            _ => self.raw().times().first_ms(),
        };
        (self.key.0 - first_ms).max((self.key.0 != first_ms).into())
    }

    pub(crate) fn to_row(self, topic: &ByteString) -> Row {
        let Reading { key: (arrived_ms, id), qos, retain, .. } = self;
        let (properties, payload) =
            (self.properties.map(str::to_owned), Bytes::copy_from_slice(self.payload));
        Row { topic: topic.clone(), arrived_ms, id, qos, retain, properties, payload }
    }

    pub(super) fn checksum(self, topic: &str) -> i32 {
        row_checksum((topic, self.key.0, self.key.1), (self.qos, self.retain), self.properties, self.payload)
    }

    pub(super) fn digest(self, topic: &str) -> Digest {
        Digest(1, self.checksum(topic).into())
    }

    /// The size in [`Readings`].
    pub(super) fn bytes(self) -> usize {
        ENTRY_BYTES + self.payload.len() + self.properties.map_or(0, str::len)
    }
}

/// Readings in the order of their keys.
#[derive(Debug, Default)]
pub(crate) struct Readings {
    entries: Vec<Entry>,
    properties: String,
    payloads: Vec<u8>,
}

#[derive(Debug)]
struct Entry {
    key: Key,
    qos: u8,
    retain: bool,
    has_properties: bool,
    /// The fields of the stored time. They are apart, which saves eight bytes.
    time_ms: i64,
    is_batch: Option<bool>,
    properties_end: u32,
    payload_end: u32,
}

const ENTRY_BYTES: usize = 40;

impl Readings {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries.len() * ENTRY_BYTES + self.properties.len() + self.payloads.len()
    }

    pub(crate) fn get(&self, index: usize) -> Option<Reading<'_>> {
        let Entry { key, qos, retain, has_properties, time_ms, is_batch, properties_end, payload_end } =
            *self.entries.get(index)?;
        let previous = index.checked_sub(1).map(|previous| &self.entries[previous]);
        let (properties_start, payload_start) =
            previous.map_or((0, 0), |it| (it.properties_end, it.payload_end));
        let properties =
            has_properties.then(|| &self.properties[properties_start as usize..properties_end as usize]);
        let payload = &self.payloads[payload_start as usize..payload_end as usize];
        let stored_time = is_batch.map(|is_batch| MeasuredTime { time_ms, is_batch });
        Some(Reading { key, qos, retain, properties, payload, stored_time })
    }

    pub(crate) fn last_key(&self) -> Option<Key> {
        self.entries.last().map(|entry| entry.key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Reading<'_>> {
        self.within(KeyRange::ALL)
    }

    pub(super) fn within(&self, range: KeyRange) -> impl Iterator<Item = Reading<'_>> {
        let [start, end] =
            [range.after, range.last].map(|key| self.entries.partition_point(|it| it.key <= key));
        (start..end).filter_map(|index| self.get(index))
    }

    pub(crate) fn push(
        &mut self,
        Reading { key, qos, retain, properties, payload, stored_time }: Reading<'_>,
    ) {
        self.properties.push_str(properties.unwrap_or_default());
        self.payloads.extend_from_slice(payload);
        let [properties_end, payload_end] = [self.properties.len(), self.payloads.len()]
            .map(|len| u32::try_from(len).expect("a batch is smaller than 4 GiB"));
        let has_properties = properties.is_some();
        let (time_ms, is_batch) = (stored_time.map_or(0, |it| it.time_ms), stored_time.map(|it| it.is_batch));
        self.entries.push(Entry {
            key,
            qos,
            retain,
            has_properties,
            time_ms,
            is_batch,
            properties_end,
            payload_end,
        });
    }

    /// Appends `reading` if it fits into `bytes_max`, or is the first. Returns whether it does.
    pub(crate) fn push_within(&mut self, reading: Reading<'_>, bytes_max: usize) -> bool {
        let fits = self.is_empty() || self.bytes() + reading.bytes() <= bytes_max;
        if fits {
            self.push(reading);
        }
        fits
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.entries.shrink_to_fit();
        self.properties.shrink_to_fit();
        self.payloads.shrink_to_fit();
    }
}

/// Merges two sequences that are sorted by key.
pub(super) fn merged<'a>(
    one: impl IntoIterator<Item = Reading<'a>>,
    other: impl IntoIterator<Item = Reading<'a>>,
) -> impl Iterator<Item = Reading<'a>> {
    let (mut one, mut other) = (one.into_iter().peekable(), other.into_iter().peekable());
    std::iter::from_fn(move || {
        let other_key = other.peek().map(|reading| reading.key);
        one.next_if(|reading| other_key.is_none_or(|key| reading.key <= key)).or_else(|| other.next())
    })
}
