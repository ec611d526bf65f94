//! One message segment: its file format, and the index that stays in memory.
//!
//! A file is [`HEADER`], followed by pages. A page is a sequence of postcard-encoded pairs of an
//! offset and a message. It is the unit of reading and of checksums.

use super::expiries::Expiries;
use super::{Messages, StoredMessage, weight};
use crate::base::format;
use crate::base::ids::{COUNTER_MAX, Offset, ShardId};
use crate::base::time::WallTime;
use crate::message::Message;
use crate::wal::message_files::{Extent, SegmentId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The magic number and the format version.
const HEADER: &[u8] = b"QUORAMSG\x01";

/// The number of pages in a full segment.
const PAGES: u32 = 32;

/// A segment is compacted when its live messages have shrunk by this factor.
const SPARSE_FACTOR: u64 = 4;

/// The replicated description of a segment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) id: SegmentId,
    pages: Rc<[PageEntry]>,
    index: Rc<[IndexEntry]>,
    /// The size, with overhead, of all messages in the file. `live_weight` counts only referenced messages.
    weight: u64,
    pub(crate) live_weight: u64,
    /// The messages' expiry times. Snapshots encode them separately, from feature level 4 on.
    #[serde(skip)]
    pub(in crate::shard) expiries: Option<Expiries>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct PageEntry {
    last: Offset,
    start: u32,
    len: u32,
    checksum: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct IndexEntry {
    /// The distance from the segment's first offset.
    distance: u32,
    pub(super) size: u32,
    pub(super) references: u32,
}

/// The location of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) extent: Extent,
    /// The offset of its last message.
    pub(crate) last: Offset,
}

impl Segment {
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
        let index: Rc<[IndexEntry]> = index.collect();
        let weight = index.iter().map(|entry| weight(entry.size.into())).sum();
        let id = SegmentId { shard, first, len: narrow(file.len() as u64), checksum: crc32c::crc32c(&file) };
        (
            Segment { id, pages: pages.into(), index, weight, live_weight: weight, expiries: None },
            file.into_boxed_slice().into(),
        )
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
        Some(self.index[self.position(offset)?]).filter(|entry| entry.references > 0)
    }

    /// A time by which the message at `offset` has expired.
    pub(super) fn expires_at(&self, offset: Offset) -> Option<WallTime> {
        self.expiries.as_ref()?.get(self.position(offset)?)
    }

    /// The earliest expiry of any message in the file, with the segment's key.
    pub(super) fn expiry_key(&self) -> Option<(WallTime, Offset)> {
        Some((self.expiries.as_ref()?.earliest, self.last()))
    }

    /// The messages that are still referenced.
    pub(super) fn live(&self) -> impl Iterator<Item = (Offset, IndexEntry)> {
        let live = self.index.iter().filter(|entry| entry.references > 0);
        live.map(|entry| (Offset(self.id.first.0 + u64::from(entry.distance)), *entry))
    }

    /// Releases a reference, and returns whether it was the last.
    pub(super) fn release(&mut self, offset: Offset) -> bool {
        let position = self.position(offset).expect("a referenced message is in the store");
        let entry = &mut Rc::make_mut(&mut self.index)[position];
        entry.references -= 1;
        if entry.references == 0 {
            self.live_weight -= weight(entry.size.into());
        }
        entry.references == 0
    }

    /// The first page that does not end before `offset`.
    pub(super) fn page(&self, offset: Offset) -> Option<Page> {
        let PageEntry { last, start, len, checksum } =
            *self.pages.get(self.pages.partition_point(|page| page.last < offset))?;
        Some(Page { extent: Extent { segment: self.id, start, len, checksum }, last })
    }

    /// Whether a decoded description is consistent.
    pub(super) fn is_valid(&self) -> bool {
        let fits = |page: &PageEntry| page.start.checked_add(page.len).is_some_and(|end| end <= self.id.len);
        self.id.first.0 <= COUNTER_MAX
            && !self.pages.is_empty()
            && self.pages.iter().all(fits)
            && self.pages.is_sorted_by(|one, next| one.last < next.last)
            && self.index.is_sorted_by(|one, next| one.distance < next.distance)
            && self.live().last().is_some_and(|(offset, _)| offset <= self.last())
            && self.live().map(|(_, entry)| weight(entry.size.into())).sum::<u64>() == self.live_weight
    }

    fn position(&self, offset: Offset) -> Option<usize> {
        let distance = u32::try_from(offset.0.checked_sub(self.id.first.0)?).ok()?;
        self.index.binary_search_by_key(&distance, |entry| entry.distance).ok()
    }
}

/// Decodes a page. `None` if it is malformed.
pub(crate) fn decode_page(mut bytes: &[u8]) -> Option<Messages> {
    let mut messages = Vec::new();
    while !bytes.is_empty() {
        let ((offset, message), rest): ((Offset, Message), _) = postcard::take_from_bytes(bytes).ok()?;
        messages.push((offset, Rc::new(message)));
        bytes = rest;
    }
    Some(messages)
}
