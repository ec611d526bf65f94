//! Selects the topics of an export, and reads their messages in the order of their times.
//!
//! A file sorts each topic by arrival, and a reading's time precedes its arrival by at most the topic's longest delay.
//! So a scan reads each topic only that far ahead. It uses short transactions, which let the writer commit and
//! checkpoint however slowly the output is consumed.

mod archive;
mod merge;
pub(super) mod recorder;
mod run;

use super::error::ExportError;
use super::reader::DbReader;
use super::time::TimeRange;
use crate::archive::batch::Batch;
use crate::archive::readings::{KeyRange, Reading, Readings};
use broker_core::{TopicFilter, TopicName};
use quorate_samples::time::{DELAY_MS_MAX, LEAD_MS_MAX};
use std::ops::Range;

/// A message, or one part of a batch.
pub(super) struct Message<'a> {
    pub(super) topic: &'a str,
    /// The topic's position in the selection.
    pub(super) topic_index: usize,
    /// The time by which the scan selects and orders.
    pub(super) time_ms: i64,
    /// The whole message.
    pub(super) reading: Reading<'a>,
    /// The payload of the message or of the part.
    pub(super) payload: &'a [u8],
}

pub(super) type Visitor<'a> = dyn FnMut(&Message<'_>) -> Result<(), ExportError> + 'a;

/// The time of each [`Message`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanOrder {
    Arrival,
    /// The measured time. A batch has that of its latest part.
    Measurement,
    /// The measured time, with a message for each part of a batch.
    Parts,
}

/// The messages that a user has asked for.
#[derive(Clone, Copy)]
pub(super) struct ScanRequest<'a> {
    pub(super) filters: &'a [TopicFilter],
    pub(super) exceptions: &'a [TopicFilter],
    pub(super) range: TimeRange,
    pub(super) order: ScanOrder,
}

pub(super) struct SelectedTopic {
    id: i64,
    pub(super) name: String,
    /// The first and the last arrival time when the export started, without the staged readings.
    period: Option<(i64, i64)>,
    /// No selected reading has a longer [`Reading::delay_ms`]. It is `None` if the file does not record that.
    delay_ms: Option<i64>,
    /// The readings that the writer has not indexed yet. Their size is bounded.
    staged: Readings,
    /// The number of the readings that arrived in the range, if they were counted at the start.
    count: Option<u64>,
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
    order: ScanOrder,
    /// For a recorder's database, the last message that was indexed when the export started.
    last_id: Option<i64>,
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
        ScanRequest { filters, exceptions, range, order }: ScanRequest<'_>,
        is_visible: &dyn Fn(&str) -> bool,
    ) -> Result<Self, ExportError> {
        let (mut unmatched, mut unused_exceptions) = (filters.to_vec(), exceptions.to_vec());
        let mut select = |mut names: Vec<(i64, String)>| {
            names.retain(|(_, name)| {
                let topic = TopicName::parse(name.as_str().into()).ok();
                let matches =
                    |filter: &TopicFilter| topic.as_ref().is_some_and(|topic| filter.matches(topic));
                let is_included = is_visible(name) && (filters.is_empty() || filters.iter().any(matches));
                if is_included {
                    unmatched.retain(|filter| !matches(filter));
                    unused_exceptions.retain(|filter| !matches(filter));
                }
                is_included && !exceptions.iter().any(matches)
            });
            let staged = Readings::default;
            let topic = |(id, name)| SelectedTopic {
                id,
                name,
                period: None,
                delay_ms: None,
                staged: staged(),
                count: None,
            };
            Vec::from_iter(names.into_iter().map(topic))
        };
        let (topics, last_id) = match reader.is_archive {
            true => (archive::start(reader, &mut select)?, None),
            false => recorder::start(reader, &mut select).map(|(topics, last_id)| (topics, Some(last_id)))?,
        };
        let mut selection = MessageSelection { topics, unmatched, unused_exceptions, range, order, last_id };
        selection.survey(reader)?;
        Ok(selection)
    }

    /// Reads the topics once whose delay the file does not record, and counts their readings.
    fn survey(&mut self, reader: &DbReader) -> Result<(), ExportError> {
        let (range, order) = (self.range, std::mem::replace(&mut self.order, ScanOrder::Arrival));
        if order != ScanOrder::Arrival {
            self.range.since_ms = range.since_ms.saturating_sub(LEAD_MS_MAX);
            self.range.until_ms = range.until_ms.saturating_add(DELAY_MS_MAX);
        }
        let mut figures = vec![(0, 0); self.topics.len()];
        for indexes in self.groups().filter(|indexes| self.topics[indexes.start].delay_ms.is_none()) {
            self.scan_topics(reader, indexes, &mut |&Message { topic_index, reading, .. }| {
                let (delay_ms, count) = &mut figures[topic_index];
                let own_delay_ms = if order == ScanOrder::Arrival { 0 } else { reading.delay_ms() };
                if reading.key.0.saturating_sub(own_delay_ms) < range.until_ms {
                    *delay_ms = own_delay_ms.max(*delay_ms);
                }
                *count += u64::from(range.contains(reading.key.0));
                Ok(())
            })?;
        }
        (self.range, self.order) = (range, order);
        for (topic, (delay_ms, count)) in
            self.topics.iter_mut().zip(figures).filter(|(it, _)| it.delay_ms.is_none())
        {
            (topic.delay_ms, topic.count) = (Some(delay_ms), Some(count));
        }
        Ok(())
    }

    /// The topics that share their pages: all of a recorder's database, but only one of an archive.
    fn groups(&self) -> impl Iterator<Item = Range<usize>> {
        let len = if self.last_id.is_some() { self.topics.len().max(1) } else { 1 };
        (0..self.topics.len()).step_by(len).map(move |start| start..start + len)
    }

    /// The memory for one run of each topic. A recorder's pages must stay in SQLite's cache until all topics have
    /// been read from them.
    fn buffer_bytes(&self) -> usize {
        if self.last_id.is_some() { 1 << 20 } else { 48 << 20 }
    }

    fn delay_ms(&self, topic: &SelectedTopic) -> i64 {
        if self.order == ScanOrder::Arrival { 0 } else { topic.delay_ms.unwrap_or(DELAY_MS_MAX) }
    }

    /// The keys that the selected readings of `topic` can have, except the staged ones.
    fn keys(&self, topic: &SelectedTopic) -> Option<KeyRange> {
        let ((first_ms, last_ms), delay_ms) = (topic.period?, self.delay_ms(topic));
        let lead_ms = if delay_ms == 0 { 0 } else { LEAD_MS_MAX };
        let since_ms = first_ms.max(self.range.since_ms.saturating_sub(lead_ms));
        let until_ms = last_ms.saturating_add(1).min(self.range.until_ms.saturating_add(delay_ms));
        (since_ms < until_ms).then(|| KeyRange::of(since_ms..until_ms))
    }

    /// The first readings of `keys` that fit into `bytes_max`. It may omit some that are later than the range.
    fn read(
        &self,
        reader: &DbReader,
        topic: &SelectedTopic,
        keys: KeyRange,
        bytes_max: usize,
    ) -> Result<Batch, ExportError> {
        match self.last_id {
            Some(last_id) => recorder::batch(reader, (topic.id, last_id), keys, bytes_max),
            None => archive::batch(reader, topic, (keys, self.range.until_ms), bytes_max),
        }
    }

    /// Calls `visit` for each message, outside any transaction.
    pub(super) fn scan(
        &self,
        reader: &DbReader,
        visit: &mut Visitor<'_>,
    ) -> Result<ScanOutcome, ExportError> {
        self.scan_topics(reader, 0..self.topics.len(), visit)
    }

    /// Like [`MessageSelection::scan`], in the order that is quickest to read.
    pub(super) fn scan_unordered(
        &self,
        reader: &DbReader,
        visit: &mut Visitor<'_>,
    ) -> Result<(), ExportError> {
        self.groups().try_for_each(|indexes| self.scan_topics(reader, indexes, visit).map(drop))
    }

    /// Like [`MessageSelection::scan`], for the topics with these indexes.
    pub(super) fn scan_topics(
        &self,
        reader: &DbReader,
        indexes: Range<usize>,
        visit: &mut Visitor<'_>,
    ) -> Result<ScanOutcome, ExportError> {
        merge::scan(self, reader, indexes, visit)
    }

    /// The first and the last arrival time of the selected topics, also outside the range.
    pub(super) fn period(&self) -> Option<(i64, i64)> {
        let periods = self.topics.iter().filter_map(|topic| topic.period);
        periods.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))
    }

    /// The arrival times at which a gap can have cost selected readings.
    ///
    /// A sensor that dates its readings may have buffered them until its first message after the range.
    pub(super) fn arrivals(&self, reader: &DbReader) -> Result<TimeRange, ExportError> {
        let (until_ms, mut end_ms) = (self.range.until_ms, self.range.until_ms);
        let latest_ms = until_ms.saturating_add(DELAY_MS_MAX);
        for topic in self.topics.iter().filter(|topic| until_ms < latest_ms && self.delay_ms(topic) > 0) {
            let (keys, delayed_ms) = (KeyRange::of(until_ms..latest_ms), until_ms + self.delay_ms(topic));
            let next = match self.last_id {
                Some(_) => self.read(reader, topic, keys, 0)?,
                None => archive::batch(reader, topic, (keys, i64::MAX), 0)?,
            };
            end_ms = end_ms.max(delayed_ms).max(next.readings.last_key().map_or(latest_ms, |key| key.0));
        }
        Ok(TimeRange { until_ms: end_ms, ..self.range })
    }
}
