//! The sealed messages of a shard: the replicated index, and the contents that this node has in memory.

use super::expiries::MessageExpiries;
use super::page_cache::PageCache;
use super::probe::BacklogProbe;
use super::segment::{BacklogSegment, PageLocation, decode_page};
use super::{MessageLookup, MessagesByOffset, StoredMessage, weight};
use crate::base::backlog_policy::BacklogPolicy;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Offset, SessionId, ShardId};
use crate::base::shared_map::SharedMap;
use crate::base::snapshot_reader::SnapshotReader;
use crate::base::time::WallTime;
use crate::message::Message;
use crate::wal::message_files::{SegmentExtent, SegmentId};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;

/// The maximum number of messages that one cache miss requests.
pub(in crate::shard) const READ_AHEAD: usize = 1_024;

/// One cache miss requests at most the size of the cache divided by this number.
const READ_AHEAD_SHARE: u64 = 4;

/// The smallest cache. It holds a useful read-ahead.
const CACHE_BYTES_MIN: u32 = 256 << 10;

/// The segments of a shard. Comparisons ignore the node-local fields.
#[derive(Clone, Default)]
pub(crate) struct BacklogSegments {
    /// `None` until a leader enables segments.
    pub(in crate::shard) policy: Option<BacklogPolicy>,
    /// The segments by their last offset. They do not overlap.
    pub(in crate::shard) by_last: SharedMap<Offset, BacklogSegment>,
    /// The number of referenced messages.
    messages: usize,
    /// The total length of the files.
    file_bytes: u64,
    /// Node-local: the memory of the descriptions in `by_last`.
    index_bytes: u64,
    /// The segments with messages that expire. See [`BacklogSegment::expiry_key`].
    expiring: BTreeSet<(WallTime, Offset)>,
    /// Node-local: the files that are not on disk yet. The node's own snapshots include them.
    pub(in crate::shard) unwritten: SharedMap<SegmentId, Bytes>,
    /// The pages read back from disk. Not replicated.
    cache: PageCache,
    /// Node-local: the cache misses, each with the session to wake. Readers borrow the state immutably.
    misses: RefCell<BTreeSet<(Offset, Option<SessionId>)>>,
    /// Node-local: whether the index is from a snapshot, and has not been compared with the disk.
    is_unchecked: bool,
}

impl BacklogSegments {
    /// Reads the segments from a snapshot of `shard`. `None` if they are inconsistent.
    pub(in crate::shard) async fn read(
        shard: ShardId,
        policy: BacklogPolicy,
        level: FeatureLevel,
        reader: &mut SnapshotReader,
    ) -> Option<Self> {
        let mut segments =
            BacklogSegments { policy: Some(policy), is_unchecked: true, ..BacklogSegments::default() };
        let mut previous = None;
        for _ in 0..reader.value::<usize>().await? {
            let segment = BacklogSegment::read(level, reader).await?;
            if segment.id.shard != shard || previous >= Some(segment.id.first) {
                return None;
            }
            previous = Some(segment.last());
            segments.insert(segment);
        }
        marker!(MessageSegmentsRestored, if !segments.is_empty());
        segments.unwritten = reader.map().await?;
        let is_intact = segments
            .unwritten
            .iter()
            .all(|(id, file)| segments.get(*id).is_some() && id.whole().matches(file));
        is_intact.then_some(segments)
    }

    pub(crate) fn policy(&self) -> Option<BacklogPolicy> {
        self.policy
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_last.is_empty()
    }

    /// Whether there is neither a segment nor a reader to wake.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_empty() && self.misses.borrow().is_empty()
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = SegmentId> {
        self.by_last.values().map(|segment| segment.id)
    }

    pub(crate) fn get(&self, id: SegmentId) -> Option<&BacklogSegment> {
        self.starting_at(id.first).next().filter(|segment| segment.id == id)
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// The approximate memory of the segments' indexes.
    pub(crate) fn index_bytes(&self) -> u64 {
        self.index_bytes
    }

    /// The number of referenced messages.
    pub(in crate::shard) fn messages(&self) -> usize {
        self.messages
    }

    /// The size of the message at `offset`, if it is sealed and referenced.
    pub(in crate::shard) fn size_of(&self, offset: Offset) -> Option<u64> {
        Some(self.starting_at(offset).next()?.entry(offset)?.size.into())
    }

    /// A time by which the sealed message at `offset` has expired.
    pub(in crate::shard) fn expires_at(&self, offset: Offset) -> Option<WallTime> {
        self.starting_at(offset).next()?.expires_at(offset)
    }

    /// No sealed message is known to expire before this time.
    pub(in crate::shard) fn earliest_expiry(&self) -> Option<WallTime> {
        self.expiring.first().map(|(at, _)| *at)
    }

    /// The offset and reference count of each message, in order.
    pub(in crate::shard) fn references(&self) -> impl Iterator<Item = (Offset, u32)> {
        self.by_last.values().flat_map(BacklogSegment::live).map(|(offset, entry)| (offset, entry.references))
    }

    /// Adds a segment of `messages`.
    pub(in crate::shard) fn seal(
        &mut self,
        shard: ShardId,
        messages: &[(Offset, StoredMessage)],
        level: FeatureLevel,
    ) {
        let (mut segment, file) =
            BacklogSegment::encode(shard, messages, self.policy.map_or(0, |policy| policy.segment_bytes));
        // Snapshots of lower feature levels omit expiry times, so recording them would make replicas diverge.
        if level >= FeatureLevel::EAGER_EXPIRY {
            segment.expiries = MessageExpiries::of(messages);
        }
        probe!(backlog: BacklogProbe::Sealed {
            segment: segment.id,
            messages: messages.iter().map(|(offset, stored)| (*offset, stored.message.clone())).collect(),
        });
        self.unwritten.insert(segment.id, file);
        self.insert(segment);
    }

    /// The segment of the sealed message at `offset`.
    ///
    /// # Panics
    /// If `offset` follows all segments.
    pub(in crate::shard) fn segment_of(&self, offset: Offset) -> &BacklogSegment {
        self.starting_at(offset).next().expect("a referenced message is in the store")
    }

    /// Releases a reference, and removes the segment with its last reference.
    pub(in crate::shard) fn release(&mut self, offset: Offset) {
        let last = self.segment_of(offset).last();
        let segment = self.by_last.get_mut(&last).expect("a segment's key is its last offset");
        self.index_bytes -= segment.memory_bytes();
        self.messages -= usize::from(segment.release(offset));
        self.index_bytes += segment.memory_bytes();
        if segment.live_weight == 0 {
            self.remove(last);
        }
    }

    /// Rewrites the segment `id`. Does nothing unless `messages` includes all its referenced messages.
    pub(in crate::shard) fn compact(
        &mut self,
        id: SegmentId,
        messages: &MessagesByOffset,
        level: FeatureLevel,
    ) {
        let Some(segment) = self.get(id) else { return };
        let mut supplied = messages.iter();
        let live = segment.live().map(|(offset, entry)| {
            let (_, message) =
                supplied.find(|(at, message)| *at == offset && message.size() == u64::from(entry.size))?;
            Some((offset, StoredMessage { message: message.clone(), references: entry.references }))
        });
        let Some(live) = live.collect::<Option<Vec<_>>>() else { return };
        self.remove(segment.last());
        self.seal(id.shard, &live, level);
    }

    fn insert(&mut self, segment: BacklogSegment) {
        self.messages += segment.live().count();
        self.index_bytes += segment.memory_bytes();
        self.file_bytes += u64::from(segment.id.len);
        self.expiring.extend(segment.expiry_key());
        self.by_last.insert(segment.last(), segment);
    }

    fn remove(&mut self, last: Offset) {
        let segment = self.by_last.remove(&last).expect("a segment's key is its last offset");
        self.messages -= segment.live().count();
        self.index_bytes -= segment.memory_bytes();
        self.file_bytes -= u64::from(segment.id.len);
        if let Some(key) = segment.expiry_key() {
            self.expiring.remove(&key);
        }
        self.unwritten.remove(&segment.id);
        self.cache.remove(segment.id.first, last);
    }

    /// The segments that do not end before `offset`.
    fn starting_at(&self, offset: Offset) -> impl Iterator<Item = &BacklogSegment> {
        self.by_last.iter_from(|last| last.cmp(&offset)).map(|(_, segment)| segment)
    }
}

/// Node-local operations, which leave the replicated state unchanged.
impl BacklogSegments {
    /// Returns true once after the segments were restored from a snapshot.
    pub(crate) fn take_unchecked(&mut self) -> bool {
        std::mem::take(&mut self.is_unchecked)
    }

    pub(crate) fn unwritten(&self) -> impl Iterator<Item = (SegmentId, &Bytes)> {
        self.unwritten.iter().map(|(id, file)| (*id, file))
    }

    /// Frees the memory of a file that is durable.
    pub(crate) fn mark_written(&mut self, id: SegmentId) {
        self.unwritten.remove(&id);
    }

    /// Reads from a file that is still in memory.
    pub(crate) fn read_unwritten(&self, extent: SegmentExtent) -> Option<Bytes> {
        let start = extent.start as usize;
        Some(self.unwritten.get(&extent.segment)?.slice(start..start + extent.len as usize))
    }

    /// The page of the message at `offset`, if that message is sealed and referenced.
    pub(crate) fn page_of(&self, offset: Offset) -> Option<PageLocation> {
        self.starting_at(offset).next().filter(|segment| segment.entry(offset).is_some())?.page(offset)
    }

    pub(in crate::shard) fn cached(&self, offset: Offset) -> Option<&Rc<Message>> {
        self.cache.get(offset)
    }

    /// Looks up a message. A cache miss requests it and the messages behind it.
    pub(crate) fn lookup(&self, offset: Offset) -> MessageLookup {
        if let Some(message) = self.cached(offset) {
            return MessageLookup::Found(message.clone());
        }
        if self.size_of(offset).is_none() {
            return MessageLookup::Gone;
        }
        let live = self.starting_at(offset).flat_map(BacklogSegment::live).map(|(at, _)| at);
        self.request(live.skip_while(|at| *at < offset), None);
        MessageLookup::Loading
    }

    /// The referenced messages of a segment, or `None` while some of them are being read.
    pub(crate) fn collect(&self, segment: &BacklogSegment) -> Option<MessagesByOffset> {
        let offsets = || segment.live().map(|(offset, _)| offset);
        self.request(offsets().filter(|offset| self.cached(*offset).is_none()), None);
        offsets().map(|offset| Some((offset, self.cached(offset)?.clone()))).collect()
    }

    /// Requests disk reads for the first `offsets`, up to the read-ahead limit. `session` is woken when the
    /// first page is loaded.
    pub(in crate::shard) fn request(
        &self,
        offsets: impl Iterator<Item = Offset>,
        mut session: Option<SessionId>,
    ) {
        let (mut bytes, mut covered) = (0, None);
        for offset in offsets.take(threshold!(ReadAheadMessages, READ_AHEAD)) {
            if Some(offset) <= covered {
                continue;
            }
            let Some(page) = self.page_of(offset) else { continue };
            bytes += weight(page.extent.len.into());
            if covered.is_some() && bytes > self.cache_bytes_max() / READ_AHEAD_SHARE {
                return;
            }
            covered = Some(page.last);
            if self.cached(offset).is_none() {
                self.misses.borrow_mut().insert((offset, session.take()));
            }
        }
    }

    /// The lowest requested offset from `from` on.
    pub(crate) fn next_miss(&self, from: Offset) -> Option<Offset> {
        self.misses.borrow().range((from, None)..).next().map(|(offset, _)| *offset)
    }

    /// Ends the requests for the offsets `first..=last`, and adds their sessions to `woken`.
    pub(crate) fn resolve(&mut self, first: Offset, last: Offset, woken: &mut Vec<SessionId>) {
        let resolved = self.misses.get_mut().extract_if((first, None)..(last.next(), None), |_| true);
        woken.extend(resolved.filter_map(|(_, session)| session));
    }

    /// Caches a page, unless its segment has been removed. Returns false if the page is malformed.
    pub(crate) fn load(&mut self, extent: SegmentExtent, bytes: &[u8], woken: &mut Vec<SessionId>) -> bool {
        let Some(segment) = self.get(extent.segment) else { return true };
        let Some(mut page) = decode_page(bytes).filter(|page| !page.is_empty()) else { return false };
        let (first, last) = (page[0].0, page[page.len() - 1].0);
        if first > last || segment.page(last) != Some(PageLocation { extent, last }) {
            return false;
        }
        page.retain(|(offset, _)| segment.entry(*offset).is_some());
        self.cache.insert(last, page);
        self.resolve(first, last, woken);
        true
    }

    /// Evicts pages beyond the cache size. Call this only after the sessions woken for loaded pages have read
    /// them.
    pub(crate) fn trim_cache(&mut self) {
        self.cache.trim(if buggify!(EvictPages) { 0 } else { self.cache_bytes_max() });
    }

    pub(crate) fn cache_bytes_max(&self) -> u64 {
        self.policy
            .map_or(0, |policy| policy.memory_bytes.max(threshold!(PageCacheBytes, CACHE_BYTES_MIN)).into())
    }
}

impl PartialEq for BacklogSegments {
    fn eq(&self, other: &Self) -> bool {
        (self.policy, self.messages, self.file_bytes) == (other.policy, other.messages, other.file_bytes)
            && (&self.by_last, &self.expiring) == (&other.by_last, &other.expiring)
    }
}

impl fmt::Debug for BacklogSegments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Segments")
            .field("policy", &self.policy)
            .field("by_last", &self.by_last)
            .finish_non_exhaustive()
    }
}
