//! Feeds: the delivery state of one connection for its session's queue in each shard.

use super::queue_slice::QueueCache;
use super::window::{PacketIdRange, Window};
use crate::base::ids::{PacketId, Position, ShardId};
use crate::base::lazy_box::{Empty, LazyBox};
use crate::shard::DeliveryStep;

/// The division of the packet identifier space into ranges: one for a clean session's gateway-local
/// queue, and one for each shard.
#[derive(Clone, Copy, Debug)]
pub struct PacketIdRanges {
    shards: u16,
}

impl PacketIdRanges {
    /// Creates the division for the given number of shards.
    pub const fn of(shards: u16) -> Self {
        PacketIdRanges { shards }
    }

    /// Returns the identifier range of the gateway-local queue.
    pub(crate) const fn local(self) -> PacketIdRange {
        PacketIdRange::of(0, self.shards + 1)
    }

    /// Returns the identifier range of a shard's queue.
    pub(crate) const fn shard(self, shard: ShardId) -> PacketIdRange {
        PacketIdRange::of(shard.0 + 1, self.shards + 1)
    }
}

/// The upper bound on unacknowledged messages to one client of a standalone node, regardless of
/// `inflight_max`.
pub const INFLIGHT_MOST: u16 = PacketIdRanges::of(1).local().span_max();

/// A connection's delivery cursor into its session's queue in one shard.
#[derive(Debug)]
pub(crate) struct Feed {
    pub(crate) shard: ShardId,
    pub(crate) window: Window,
    /// Unsent messages below this position are being dropped. No later message is sent until the
    /// drop is durable.
    pub(crate) dropped: Position,
    /// Delivery progress that has not been proposed yet.
    pub(crate) progress: Vec<(Position, DeliveryStep)>,
    /// The position up to which delivery progress was last proposed as urgent.
    pub(crate) hastened: Position,
    /// The cached part of the queue that the shard leader has pushed, or `None` if the queue is
    /// read directly from the local shard state.
    pub(crate) mirror: Option<QueueCache>,
}

impl Feed {
    /// Creates a feed. Messages below `base` are complete; messages below `sent` may have been sent
    /// on an earlier connection.
    pub(crate) fn new(parts: PacketIdRanges, shard: ShardId, base: Position, sent: Position) -> Self {
        let window = Window::new(parts.shard(shard), base, sent);
        Feed { shard, window, dropped: base, progress: Vec::new(), hastened: base, mirror: None }
    }

    /// Like `new`, but for a queue that the shard leader pushes to this gateway.
    pub(crate) fn mirrored(parts: PacketIdRanges, shard: ShardId, base: Position, sent: Position) -> Self {
        Feed { mirror: Some(QueueCache::new(base, sent)), ..Feed::new(parts, shard, base, sent) }
    }
}

/// The delivery cursors of one connection, one for each shard. Many clean sessions have none.
#[derive(Debug, Default)]
pub(crate) struct Feeds(LazyBox<Held>);

#[derive(Debug, Default)]
struct Held {
    /// Ordered by shard.
    open: Vec<Feed>,
    /// Shards that have a queue for the session but have not reported its start position yet.
    awaited: Vec<ShardId>,
}

impl Empty for Held {
    const NOTHING: &'static Self = &Held { open: Vec::new(), awaited: Vec::new() };
}

impl Feeds {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.open.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Feed> {
        self.0.open.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Feed> {
        let open: &mut [Feed] = if self.is_empty() { &mut [] } else { &mut self.0.open };
        open.iter_mut()
    }

    /// Returns the number of in-flight messages over all feeds.
    pub(crate) fn open(&self) -> u16 {
        self.iter().map(|feed| feed.window.open()).sum()
    }

    /// Returns the number of in-flight QoS 2 messages over all feeds.
    pub(crate) fn open_exactly(&self) -> u16 {
        self.iter().map(|feed| feed.window.open_exactly()).sum()
    }

    pub(crate) fn get_mut(&mut self, shard: ShardId) -> Option<&mut Feed> {
        let at = self.0.open.binary_search_by_key(&shard, |feed| feed.shard).ok()?;
        Some(&mut self.0.open[at])
    }

    /// Adds a feed, unless its shard already has one.
    pub(crate) fn add(&mut self, feed: Feed) {
        let Held { open, awaited } = &mut *self.0;
        awaited.retain(|shard| *shard != feed.shard);
        if let Err(at) = open.binary_search_by_key(&feed.shard, |other| other.shard) {
            open.insert(at, feed);
        }
    }

    /// Records that a feed from `shard` is expected. Returns false if it was already expected.
    pub(crate) fn expect_feed(&mut self, shard: ShardId) -> bool {
        let new = !self.awaits(shard);
        if new {
            self.0.awaited.push(shard);
        }
        new
    }

    /// Whether a feed from `shard` is expected but not open yet.
    pub(crate) fn awaits(&self, shard: ShardId) -> bool {
        self.0.awaited.contains(&shard)
    }

    /// Whether `id` is in the packet identifier range of an expected feed.
    pub(crate) fn awaits_id(&self, parts: PacketIdRanges, id: PacketId) -> bool {
        self.0.awaited.iter().any(|shard| parts.shard(*shard).has(id))
    }

    /// Returns the feed whose packet identifier range contains `id`.
    pub(crate) fn of_id(&mut self, id: PacketId) -> Option<&mut Feed> {
        self.iter_mut().find(|feed| feed.window.owns(id))
    }
}
