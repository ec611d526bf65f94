//! Reads queued messages from message segment files, using any data directory that has an intact copy.

use crate::base::ids::Offset;
use crate::shard::backlog::segment::decode_page;
use crate::shard::backlog::segments::BacklogSegments;
use crate::shard::backlog::{MessageLookup, MessagesByOffset};
use crate::wal::disk::Disk;
use crate::wal::message_files::{SegmentExtent, SegmentId};
use std::collections::BTreeSet;

pub(super) struct SegmentReader<'a, D> {
    disks: &'a mut [D],
    /// The last page that was read. It has no messages if it is unreadable.
    page: Option<(SegmentExtent, MessagesByOffset)>,
    lost_messages: u64,
    damaged: BTreeSet<SegmentId>,
}

impl<'a, D: Disk> SegmentReader<'a, D> {
    pub(super) fn new(disks: &'a mut [D]) -> Self {
        SegmentReader { disks, page: None, lost_messages: 0, damaged: BTreeSet::new() }
    }

    pub(super) fn lookup(&mut self, segments: &BacklogSegments, offset: Offset) -> MessageLookup {
        let Some(extent) = segments.page_of(offset).map(|page| page.extent) else {
            return MessageLookup::Gone;
        };
        self.page.take_if(|(cached, _)| *cached != extent);
        let (_, messages) = self.page.get_or_insert_with(|| {
            let bytes = segments
                .read_unwritten(extent)
                .or_else(|| self.disks.iter_mut().find_map(|disk| extent.read(disk).ok()));
            (extent, bytes.and_then(|bytes| decode_page(&bytes)).unwrap_or_default())
        });
        if let Ok(position) = messages.binary_search_by_key(&offset, |(offset, _)| *offset) {
            return MessageLookup::Found(messages[position].1.clone());
        }
        self.lost_messages += 1;
        self.damaged.insert(extent.segment);
        MessageLookup::Gone
    }

    /// Describes the messages that could not be read, if any.
    pub(super) fn warning(&self) -> Option<String> {
        let (first, files, messages) =
            (self.damaged.first()?.file_name(), self.damaged.len(), self.lost_messages);
        Some(format!(
            "MISSING: {messages} queued messages are in {files} damaged or deleted files, such as {first}."
        ))
    }
}
