//! One message segment: its file format, and the description that stays in memory.
//!
//! A file is [`HEADER`], followed by pages. A page is a sequence of postcard-encoded pairs of an
//! offset and a message. It is the unit of reading and of checksums.

use super::expiries::{ExpiryList, MessageExpiries};
use super::index::{IndexEntry, SegmentIndex};
use super::{MessagesByOffset, StoredMessage, weight};
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::ids::{COUNTER_MAX, Offset, ShardId};
use crate::base::incremental::SLOT_WORK;
use crate::base::snapshot_reader::SnapshotReader;
use crate::base::time::WallTime;
use crate::message::Message;
use crate::wal::message_files::{SegmentExtent, SegmentId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The magic number and the format version.
const HEADER: &[u8] = b"QUORAMSG\x01";

/// The number of pages in a full segment.
const PAGES: u32 = 32;

/// A segment is compacted when its live messages have shrunk by this factor.
const SPARSE_FACTOR: u64 = 4;

/// The memory of a segment beside its columns and pages: its entries in the maps of segments and of files.
const OVERHEAD_BYTES: usize = 512;

/// The replicated description of a segment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct BacklogSegment {
    pub(crate) id: SegmentId,
    pages: Rc<[PageEntry]>,
    index: SegmentIndex,
    /// The size, with overhead, of all messages in the file. `live_weight` counts only referenced messages.
    weight: u64,
    pub(crate) live_weight: u64,
    /// The messages' expiry times. They are recorded from feature level 4 on.
    pub(in crate::shard) expiries: Option<MessageExpiries>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct PageEntry {
    last: Offset,
    start: u32,
    len: u32,
    checksum: u32,
}

/// The location of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PageLocation {
    pub(crate) extent: SegmentExtent,
    /// The offset of its last message.
    pub(crate) last: Offset,
}

impl BacklogSegment {
    /// Encodes `messages`, which must not be empty, and whose offsets must span less than 2³².
    pub(super) fn encode(
        shard: ShardId,
        messages: &[(Offset, StoredMessage)],
        segment_bytes: u32,
    ) -> (Self, Bytes) {
        let narrow = |number: u64| u32::try_from(number).expect("a segment's numbers fit u32");
        let first = messages[0].0;
        let (mut file, mut pages, mut start) = (HEADER.to_vec(), Vec::new(), HEADER.len());
        for (nth, (offset, stored)) in messages.iter().enumerate() {
            format::append(&(offset, &stored.message), &mut file);
            let len = narrow((file.len() - start) as u64);
            if len >= segment_bytes / threshold!(SegmentPages, PAGES) || nth + 1 == messages.len() {
                let checksum = crc32c::crc32c(&file[start..]);
                pages.push(PageEntry { last: *offset, start: narrow(start as u64), len, checksum });
                start = file.len();
            }
        }
        let index = messages.iter().map(|(offset, stored)| IndexEntry {
            distance: narrow(offset.0 - first.0),
            size: narrow(stored.message.size()),
            references: stored.references,
        });
        let index: Vec<IndexEntry> = index.collect();
        let weight = index.iter().map(|entry| weight(entry.size.into())).sum();
        let index = SegmentIndex::new(&index);
        let id = SegmentId { shard, first, len: narrow(file.len() as u64), checksum: crc32c::crc32c(&file) };
        (
            BacklogSegment { id, pages: pages.into(), index, weight, live_weight: weight, expiries: None },
            file.into_boxed_slice().into(),
        )
    }

    /// Appends the description to a snapshot of feature level `level`.
    pub(in crate::shard) fn describe(&self, level: FeatureLevel, out: &mut Vec<u8>) {
        if level >= FeatureLevel::COMPRESSED_INDEXES {
            return format::append(self, out);
        }
        let entries: Vec<_> = self.index.iter().collect();
        format::append(&(self.id, &self.pages, entries, self.weight, self.live_weight), out);
        if level >= FeatureLevel::EAGER_EXPIRY {
            format::append(&self.expiries.as_ref().map(|expiries| expiries.to_list(self.index.len())), out);
        }
    }

    /// Reverses [`BacklogSegment::describe`]. `None` if the description is malformed or inconsistent.
    pub(super) async fn read(level: FeatureLevel, reader: &mut SnapshotReader) -> Option<Self> {
        if level >= FeatureLevel::COMPRESSED_INDEXES {
            let segment = reader.value().await.filter(BacklogSegment::is_valid)?;
            reader.budget.spend(segment.index.len() * SLOT_WORK).await;
            return Some(segment);
        }
        let (id, pages, entries, weight, live_weight): (_, _, Vec<_>, _, _) = reader.value().await?;
        let expiries: Option<ExpiryList> =
            if level >= FeatureLevel::EAGER_EXPIRY { reader.value().await? } else { None };
        let (index, expiries) = (SegmentIndex::new(&entries), expiries.map(MessageExpiries::from_list));
        Some(BacklogSegment { id, pages, index, weight, live_weight, expiries })
            .filter(BacklogSegment::is_valid)
    }

    /// The approximate memory of the description.
    pub(super) fn memory_bytes(&self) -> u64 {
        let columns = self.index.heap_bytes() + self.expiries.as_ref().map_or(0, MessageExpiries::heap_bytes);
        (OVERHEAD_BYTES + size_of_val(&*self.pages) + columns) as u64
    }

    /// The offset of the last message in the file.
    pub(super) fn last(&self) -> Offset {
        self.pages.last().map_or(self.id.first, |page| page.last)
    }

    pub(crate) fn is_sparse(&self) -> bool {
        self.live_weight <= self.weight / threshold!(SparseFactor, SPARSE_FACTOR)
    }

    /// The entry of the message at `offset`, if it is still referenced.
    pub(super) fn entry(&self, offset: Offset) -> Option<IndexEntry> {
        Some(self.find(offset)?.1).filter(|entry| entry.references > 0)
    }

    /// A time by which the message at `offset` has expired.
    pub(super) fn expires_at(&self, offset: Offset) -> Option<WallTime> {
        self.expiries.as_ref()?.get(self.find(offset)?.0)
    }

    /// The earliest expiry of any message in the file, with the segment's key.
    pub(super) fn expiry_key(&self) -> Option<(WallTime, Offset)> {
        Some((self.expiries.as_ref()?.earliest, self.last()))
    }

    /// The messages that are still referenced.
    pub(super) fn live(&self) -> impl Iterator<Item = (Offset, IndexEntry)> {
        let live = self.index.iter().filter(|entry| entry.references > 0);
        live.map(|entry| (Offset(self.id.first.0 + u64::from(entry.distance)), entry))
    }

    /// Releases a reference, and returns whether it was the last.
    pub(super) fn release(&mut self, offset: Offset) -> bool {
        let live = self.find(offset).filter(|(_, entry)| entry.references > 0);
        let (position, entry) = live.expect("a referenced message is in the store");
        self.index.release(position);
        if entry.references == 1 {
            self.live_weight -= weight(entry.size.into());
        }
        entry.references == 1
    }

    /// The first page that does not end before `offset`.
    pub(super) fn page(&self, offset: Offset) -> Option<PageLocation> {
        let PageEntry { last, start, len, checksum } =
            *self.pages.get(self.pages.partition_point(|page| page.last < offset))?;
        Some(PageLocation { extent: SegmentExtent { segment: self.id, start, len, checksum }, last })
    }

    /// Whether a decoded description is consistent.
    fn is_valid(&self) -> bool {
        let fits = |page: &PageEntry| page.start.checked_add(page.len).is_some_and(|end| end <= self.id.len);
        self.id.first.0 <= COUNTER_MAX
            && !self.pages.is_empty()
            && self.pages.iter().all(fits)
            && self.pages.is_sorted_by(|one, next| one.last < next.last)
            && self.index.len() <= self.id.len as usize
            && self.index.is_valid()
            && self.live().last().is_some_and(|(offset, _)| offset <= self.last())
            && self.live().map(|(_, entry)| weight(entry.size.into())).sum::<u64>() == self.live_weight
    }

    fn find(&self, offset: Offset) -> Option<(usize, IndexEntry)> {
        self.index.find(offset.0.checked_sub(self.id.first.0)?)
    }
}

/// Decodes a page. `None` if it is malformed.
pub(crate) fn decode_page(mut bytes: &[u8]) -> Option<MessagesByOffset> {
    let mut messages = Vec::new();
    while !bytes.is_empty() {
        let ((offset, message), rest): ((Offset, Message), _) = postcard::take_from_bytes(bytes).ok()?;
        messages.push((offset, Rc::new(message)));
        bytes = rest;
    }
    Some(messages)
}
