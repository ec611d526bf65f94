//! Selects the topics of an export, and reads their messages in the order of arrival.
//!
//! The messages of each topic are sorted already, so a k-way merge needs no sorting and reads no message outside the
//! selection. It uses short transactions, which let the writer commit and checkpoint however slowly the output is
//! consumed.

mod archive;
pub(super) mod recorder;

use super::error::ExportError;
use super::reader::DbReader;
use super::time::TimeRange;
use archive::ArchiveScan;
use broker_core::{TopicFilter, TopicName};
use recorder::RecorderScan;
use std::ops::Range;

pub(super) struct Message<'a> {
    pub(super) topic: &'a str,
    /// The topic's position in the selection.
    pub(super) topic_index: usize,
    pub(super) arrived_ms: i64,
    pub(super) qos: u8,
    pub(super) retain: bool,
    pub(super) properties: Option<&'a str>,
    pub(super) payload: &'a [u8],
}

pub(super) type Visitor<'a> = dyn FnMut(&Message<'_>) -> Result<(), ExportError> + 'a;

pub(super) struct SelectedTopic {
    pub(super) id: i64,
    pub(super) name: String,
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
    source: MessageSource,
}

enum MessageSource {
    Archive(ArchiveScan),
    Recorder(RecorderScan),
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
            Vec::from_iter(names.into_iter().map(|(id, name)| SelectedTopic { id, name }))
        };
        let (topics, source) = if reader.is_archive {
            let (topics, scan) = ArchiveScan::start(reader, range, &mut select)?;
            (topics, MessageSource::Archive(scan))
        } else {
            let (topics, scan) = RecorderScan::start(reader, range, &mut select)?;
            (topics, MessageSource::Recorder(scan))
        };
        Ok(MessageSelection { topics, unmatched, unused_exceptions, range, source })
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
        match self.source {
            MessageSource::Archive(_) => (0..self.topics.len())
                .try_for_each(|index| self.scan_topics(reader, index..index + 1, visit).map(drop)),
            MessageSource::Recorder(_) => self.scan(reader, visit).map(drop),
        }
    }

    /// Like [`MessageSelection::scan`], for the topics with these indexes.
    pub(super) fn scan_topics(
        &self,
        reader: &DbReader,
        indexes: Range<usize>,
        visit: &mut Visitor<'_>,
    ) -> Result<ScanOutcome, ExportError> {
        match &self.source {
            MessageSource::Archive(scan) => scan.run(reader, &self.topics, indexes, visit),
            MessageSource::Recorder(scan) => scan.run(reader, &self.topics, indexes, visit),
        }
    }

    /// The first and the last arrival time of the selected topics, also outside the range.
    pub(super) fn period(&self, reader: &DbReader) -> Result<Option<(i64, i64)>, ExportError> {
        let periods = match &self.source {
            MessageSource::Archive(scan) => scan.periods.clone(),
            MessageSource::Recorder(_) => RecorderScan::periods(reader, &self.topics)?,
        };
        Ok(periods.into_iter().flatten().reduce(|one, other| (one.0.min(other.0), one.1.max(other.1))))
    }
}
