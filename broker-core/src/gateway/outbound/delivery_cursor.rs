//! Delivery cursors: the delivery state of one connection for its session's queue in each shard.

use super::queue_cache::{QueueCache, QueueSlice as _};
use super::window::{InFlightWindow, PacketIdRange};
use crate::base::ids::{PacketId, QueuePos, ShardId};
use crate::base::lazy_box::{LazyBox, StaticEmpty};
use crate::base::limits::Limits;
use crate::shard::queue::QueuedMessage;
use crate::shard::session_state::send_span;
use crate::shard::{DeliveryStep, window_share};
use std::ops::Range;

/// The division of a connection's packet identifiers into ranges: one for the queue that the
/// gateway holds for a clean session, and one for the session's queue in each shard. Each queue can
/// then derive identifiers from its own positions without collisions.
#[derive(Clone, Copy, Debug, Default)]
pub struct PacketIdRanges {
    shards: u16,
}

impl PacketIdRanges {
    /// Divides the packet identifiers into one range for each of `shards` shards, plus one for a
    /// clean session's local queue.
    pub(crate) const fn of(shards: u16) -> Self {
        PacketIdRanges { shards }
    }

    /// Returns the packet identifier range of the queue that the gateway holds for a clean session.
    pub(crate) const fn local(self) -> PacketIdRange {
        PacketIdRange::of(0, self.shards + 1)
    }

    /// The fewest shared messages that a shard assigns to a client with this in-flight `window`.
    pub(super) fn window_share(self, window: u16) -> u64 {
        window_share(send_span(window, self.shards), self.shards)
    }

    /// The most positions beyond its committed progress that a shard pushes to a client with this `window`.
    pub(super) fn send_span(self, window: u16) -> u64 {
        send_span(window, self.shards)
    }

    /// Returns the identifier range of a shard's queue.
    pub(crate) const fn shard(self, shard: ShardId) -> PacketIdRange {
        PacketIdRange::of(shard.0 + 1, self.shards + 1)
    }
}

/// The upper bound on unacknowledged messages to one client of a standalone node, regardless of
/// `inflight_max`.
pub const INFLIGHT_CEILING: u16 = PacketIdRanges::of(1).local().span_max();

/// A connection's delivery cursor into its session's queue in one shard.
#[derive(Debug)]
pub(crate) struct DeliveryCursor {
    pub(crate) shard: ShardId,
    pub(crate) window: InFlightWindow,
    /// The end of the range of undeliverable messages that the gateway has proposed to drop from
    /// the queue. No later message is sent until that proposal is committed.
    pub(crate) dropped: QueuePos,
    /// The delivery step that each queue position has reached, for the steps that are not proposed
    /// to the log yet.
    pub(crate) progress: Vec<(QueuePos, DeliveryStep)>,
    /// The queue position up to which the client's acknowledgements were last proposed with a
    /// request for an immediate write.
    pub(crate) urgent_upto: QueuePos,
    /// Whether the queue has had a message of a shared subscription on this connection.
    pub(super) has_shared: bool,
    pub(super) lock: LockState,
    /// The positions whose messages the shard has been asked to queue again, behind the unlocked ones.
    pub(super) requeued: Range<QueuePos>,
    /// The cached part of the queue that the shard leader has pushed, or `None` if the queue is
    /// read directly from the local shard state.
    pub(crate) cache: Option<QueueCache>,
}

/// Whether a connection has locked messages of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LockState {
    Unlocked,
    Locked,
    /// The client's permissions have changed since, so the messages must be unlocked before any other is sent.
    Outdated,
}

impl DeliveryCursor {
    /// Creates a cursor. Messages below `base` are complete; messages below `sent` may have been sent
    /// on an earlier connection.
    pub(crate) fn new(id_ranges: PacketIdRanges, shard: ShardId, base: QueuePos, sent: QueuePos) -> Self {
        let window = InFlightWindow::new(id_ranges.shard(shard), base, sent);
        DeliveryCursor {
            shard,
            window,
            dropped: base,
            progress: Vec::new(),
            urgent_upto: base,
            has_shared: false,
            lock: LockState::Unlocked,
            requeued: base..base,
            cache: None,
        }
    }

    /// Like `new`, but for a queue that the shard leader pushes to this gateway.
    pub(crate) fn cached(id_ranges: PacketIdRanges, shard: ShardId, base: QueuePos, sent: QueuePos) -> Self {
        DeliveryCursor {
            cache: Some(QueueCache::new(base, sent)),
            ..DeliveryCursor::new(id_ranges, shard, base, sent)
        }
    }

    pub(crate) fn on_read_rules_changed(&mut self) {
        if self.lock == LockState::Locked {
            self.lock = LockState::Outdated;
        }
    }

    /// Whether the shard queues this message again at a later position.
    pub(super) fn is_requeued(&self, position: QueuePos, queued: &QueuedMessage) -> bool {
        self.requeued.contains(&position) && queued.group.is_none()
    }

    /// Whether a pushed queue has an item to send or to evict, has reached its send limit, or must be unlocked.
    pub(super) fn needs_pump(&self) -> bool {
        let has_work = |cache: &QueueCache| !cache.is_empty() || self.window.next() >= cache.send_end();
        self.lock == LockState::Outdated || self.cache.as_ref().is_some_and(has_work)
    }

    /// Whether acknowledgements must be reported to the shard now, because the acknowledged messages fill a
    /// quarter of the queue's limits, or half of a group member's `share`. The shard counts them as queued
    /// until they are reported.
    pub(super) fn is_progress_due(&self, limits: &Limits, share: impl FnOnce() -> u64) -> bool {
        let acknowledged = self.progress.len() as u64;
        let Some(cache) = self.cache.as_ref().filter(|_| acknowledged > 0) else { return false };
        acknowledged >= u64::from(limits.queue_messages_max / 4)
            || cache.unreported_bytes >= limits.queue_bytes_max / 4
            || (self.has_shared && acknowledged >= share() / 2)
    }

    /// Like [`DeliveryCursor::is_progress_due`], for a caller that then reports the acknowledgements.
    pub(super) fn take_due_progress(&mut self, limits: &Limits, share: impl FnOnce() -> u64) -> bool {
        let (acknowledged, in_flight) = (self.progress.len() as u64, u64::from(self.window.in_flight()));
        let is_due = self.is_progress_due(limits, share);
        if let Some(cache) = self.cache.as_mut().filter(|_| is_due) {
            cache.unreported_bytes = cache.unreported_bytes / (acknowledged + in_flight) * in_flight;
        }
        is_due
    }
}

/// The delivery cursors of one connection, one for each shard. Many clean sessions have none.
#[derive(Debug, Default)]
pub(crate) struct DeliveryCursors(LazyBox<CursorList>);

#[derive(Debug, Default)]
struct CursorList {
    /// The cursors that have a start position, sorted by shard.
    open: Vec<DeliveryCursor>,
    /// Shards that have a queue for the session but have not reported its start position yet.
    awaited: Vec<ShardId>,
}

impl StaticEmpty for CursorList {
    const NOTHING: &'static Self = &CursorList { open: Vec::new(), awaited: Vec::new() };
}

impl DeliveryCursors {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.open.is_empty()
    }

    /// Whether any shard has a queue for the session, even if its start position is not known yet.
    pub(crate) fn has_queues(&self) -> bool {
        !self.is_empty() || !self.0.awaited.is_empty()
    }

    /// Like [`DeliveryCursors::has_queues`], but false on a standalone node, whose durable sessions all have a cursor.
    pub(crate) fn has_pushed_queues(&self) -> bool {
        self.iter().any(|cursor| cursor.cache.is_some()) || !self.0.awaited.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &DeliveryCursor> {
        self.0.open.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut DeliveryCursor> {
        let open: &mut [DeliveryCursor] = if self.is_empty() { &mut [] } else { &mut self.0.open };
        open.iter_mut()
    }

    /// Returns the number of in-flight messages over all cursors.
    pub(crate) fn in_flight(&self) -> u16 {
        self.iter().map(|cursor| cursor.window.in_flight()).sum()
    }

    /// Returns the number of in-flight QoS 2 messages over all cursors.
    pub(crate) fn in_flight_qos2(&self) -> u16 {
        self.iter().map(|cursor| cursor.window.in_flight_qos2()).sum()
    }

    pub(crate) fn get_mut(&mut self, shard: ShardId) -> Option<&mut DeliveryCursor> {
        let at = self.0.open.binary_search_by_key(&shard, |cursor| cursor.shard).ok()?;
        Some(&mut self.0.open[at])
    }

    /// Adds a cursor, unless its shard already has one.
    pub(crate) fn add(&mut self, cursor: DeliveryCursor) {
        let CursorList { open, awaited } = &mut *self.0;
        awaited.retain(|shard| *shard != cursor.shard);
        if let Err(at) = open.binary_search_by_key(&cursor.shard, |other| other.shard) {
            open.insert(at, cursor);
        }
    }

    /// Records that `shard` has a queue for the session and has yet to report its start position.
    /// Returns false if that was already recorded.
    pub(crate) fn expect_cursor(&mut self, shard: ShardId) -> bool {
        let new = !self.awaits(shard);
        if new {
            self.0.awaited.push(shard);
        }
        new
    }

    /// Whether `shard` has a queue for the session but has not reported its start position yet.
    pub(crate) fn awaits(&self, shard: ShardId) -> bool {
        self.0.awaited.contains(&shard)
    }

    /// Whether delivery from `shard` must wait. Retransmission starts once all shards have reported their
    /// queue positions, and proceeds one shard at a time.
    pub(crate) fn awaits_retransmissions(&self, shard: ShardId) -> bool {
        let first = self.iter().find(|cursor| cursor.window.has_retransmissions());
        !self.0.awaited.is_empty() || first.is_some_and(|cursor| cursor.shard != shard)
    }

    /// Whether `id` is in the packet identifier range of a shard that has not yet reported where
    /// the session's queue starts.
    pub(crate) fn awaits_id(&self, id_ranges: PacketIdRanges, id: PacketId) -> bool {
        self.0.awaited.iter().any(|shard| id_ranges.shard(*shard).has(id))
    }

    /// Returns the cursor whose packet identifier range contains `id`.
    pub(crate) fn of_id(&mut self, id: PacketId) -> Option<&mut DeliveryCursor> {
        self.iter_mut().find(|cursor| cursor.window.owns(id))
    }
}
