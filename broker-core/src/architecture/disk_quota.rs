//! Admission control while disk space is low.
//!
//! ```text
//!   free space     ├──────────── reserve ────── client floor ────── consumer floor ───── 0
//!   messages       │ accepted   │ refused ───────────────────────────────────────────────►
//!   other clients  │ admitted                  │ refused ────────────────────────────────►
//!   consumers      │ admitted                                      │ refused ────────────►
//!   acks, votes    │ written ────────────────────────────────────────────────────────────► wait
//! ```
//! The *reserve* is disk space kept for the next snapshot, connects, acknowledgements and votes. A
//! *consumer* is a client whose session may have queued messages. Once messages are refused, they
//! stay refused until there is a margin above the reserve. This hysteresis keeps the node from
//! changing its state with every message.
//!
//! Federated nodes keep durable queues for each other. If two of them were full of messages for
//! each other, neither queue could ever drain. So clients must leave some *forwarding headroom*
//! above the reserve, which only messages from other nodes may use. A forwarded message waits only
//! for local consumers, never for another node, so the headroom is freed again.

use crate::event::Event;
use crate::message::Message;
use crate::shard::ShardState;
use crate::wal::DiskSpace;

/// Upper bound on the WAL overhead of one entry, beyond its strings and payload.
pub(super) const ENTRY_BYTES: u64 = 256;
/// Upper bounds on the free space below which connects are refused: the first for clients in
/// general, the second for clients that may have queued messages. Both amounts fit in the WAL's
/// preallocated reserve file, so they are available even if another program has filled the disk.
const CLIENT_FLOOR_BYTES_MAX: u64 = 512 << 10;
const CONSUMER_FLOOR_BYTES_MAX: u64 = 32 << 10;
/// The disk space set aside for messages from federated peers is at least the WAL's reserve divided
/// by this number.
const HEADROOM_SHARE: u64 = 8;

/// The free disk space for the WAL, and whether new data is being refused.
#[derive(Debug, Default)]
pub(super) struct DiskQuota {
    space: DiskSpace,
    is_short: bool,
    /// Whether some disk space is set aside for messages forwarded by federated peers.
    keeps_headroom: bool,
    /// The size of the largest entry admitted from a client. At least this much disk space is set
    /// aside for messages from peers. This prevents a deadlock between two full nodes that have
    /// messages queued for each other: the node with the larger value can accept any message from
    /// the other.
    largest_bytes: u64,
}

impl DiskQuota {
    /// Updates the free space, which already accounts for all writes passed to the driver. Returns
    /// an event if the node starts or stops refusing data.
    pub(super) fn set(&mut self, space: DiskSpace) -> Option<Event> {
        self.space = space;
        let space = space.less(self.headroom(0));
        if self.is_short && space.has_margin() {
            self.is_short = false;
            marker!(DiskFreed);
            return Some(Event::DiskSpaceRecovered);
        }
        if space.bytes < space.reserve { self.start_refusing() } else { None }
    }

    /// Checks whether `bytes` of new data may be stored. `pending` bytes are proposed but not yet
    /// passed to the driver. The error carries an event if this call makes the node start refusing
    /// data.
    pub(super) fn admit(&mut self, bytes: u64, pending: u64) -> Result<(), Option<Event>> {
        let left = self.space.less(pending);
        if !self.is_short && left.less(self.headroom(bytes)).unreserved() >= bytes {
            self.largest_bytes = self.largest_bytes.max(bytes);
            return Ok(());
        }
        let left = left.less(self.headroom(0));
        // One oversized message must not cause smaller ones to be refused.
        Err(if left.has_margin() { None } else { self.start_refusing() })
    }

    /// From now on, sets aside some disk space for messages forwarded by federated peers.
    pub(super) fn keep_headroom(&mut self) {
        self.keeps_headroom = true;
    }

    /// Whether `bytes` forwarded by a federated peer fit on the disk. They may use the space set
    /// aside for peers, but not the WAL's reserve.
    pub(super) fn admits_forwarded(&self, bytes: u64, pending: u64) -> bool {
        self.keeps_headroom && self.space.less(pending).unreserved() >= bytes
    }

    /// The disk space that must remain free for messages from federated peers after a client has
    /// stored `bytes`.
    fn headroom(&self, bytes: u64) -> u64 {
        if !self.keeps_headroom {
            return 0;
        }
        (self.space.reserve / HEADROOM_SHARE).max(self.largest_bytes).max(bytes)
    }

    /// The disk space, in bytes, available for client requests that store no message: connects, and
    /// deletions of retained messages. `pending` bytes are proposed but not yet written.
    pub(super) fn for_clients(&self, pending: u64) -> u64 {
        let floor = (self.space.reserve / 2).min(CLIENT_FLOOR_BYTES_MAX);
        self.space.less(pending).bytes.saturating_sub(floor)
    }

    /// Whether there is disk space for `bytes` of work that frees space or is already in progress:
    /// the CONNECT of a client with queued messages, or Raft entries that other members have
    /// accepted.
    pub(super) fn has_space_to_continue(&self, bytes: u64, pending: u64) -> bool {
        let floor = (self.space.reserve / 16).min(CONSUMER_FLOOR_BYTES_MAX);
        self.space.less(pending).bytes.saturating_sub(bytes) >= floor
    }

    /// Whether a connect that writes `bytes` is admitted. A client whose session may have queued
    /// messages is refused last, so that reconnecting publishers cannot lock it out.
    pub(super) fn may_connect(&self, state: &ShardState, client_id: &str, bytes: u64, pending: u64) -> bool {
        let is_consumer = || {
            let session = state.session_of(client_id);
            session.is_some_and(|session| !session.consuming.is_empty() || !session.subscriptions.is_empty())
        };
        self.for_clients(pending) >= bytes || (self.has_space_to_continue(bytes, pending) && is_consumer())
    }

    /// Whether new data is being refused for lack of disk space.
    pub(super) fn is_short(&self) -> bool {
        self.is_short
    }

    /// Returns the free space that the driver last reported.
    pub(super) fn space(&self) -> DiskSpace {
        self.space
    }

    fn start_refusing(&mut self) -> Option<Event> {
        marker!(DiskFilled, if !self.is_short);
        (!std::mem::replace(&mut self.is_short, true)).then_some(Event::DiskFull)
    }
}

/// Whether a publish deletes a retained message. That frees space, so a full node accepts it.
pub(super) fn deletes_retained(message: &Message) -> bool {
    message.retain && message.payload.is_empty()
}

#[cfg(test)]
mod tests {
    use super::{DiskQuota, DiskSpace, Event, ShardState};

    fn space(bytes: u64) -> DiskSpace {
        DiskSpace { bytes, reserve: 100 }
    }

    #[test]
    fn everything_is_admitted_before_the_first_space_report() {
        let mut disk_quota = DiskQuota::default();
        assert_eq!(disk_quota.admit(1 << 40, 1 << 40), Ok(()));
        assert!(disk_quota.has_space_to_continue(1 << 40, 1 << 40) && !disk_quota.is_short());
    }

    #[test]
    fn low_space_and_recovery_are_each_reported_once() {
        let mut disk_quota = DiskQuota::default();
        assert_eq!(disk_quota.set(space(150)), None);
        assert_eq!(disk_quota.admit(50, 0), Ok(()));
        assert_eq!(disk_quota.admit(50, 50), Err(Some(Event::DiskFull)), "pending bytes count as used");
        assert_eq!(disk_quota.admit(0, 0), Err(None), "now everything is refused");
        assert_eq!((disk_quota.set(space(399)), disk_quota.is_short()), (None, true));
        assert_eq!(
            (disk_quota.set(space(400)), disk_quota.is_short()),
            (Some(Event::DiskSpaceRecovered), false)
        );
        assert_eq!(disk_quota.set(space(99)), Some(Event::DiskFull));
        assert_eq!(disk_quota.set(DiskSpace::AMPLE), Some(Event::DiskSpaceRecovered));
    }

    #[test]
    fn oversized_message_does_not_block_small_ones() {
        let mut disk_quota = DiskQuota::default();
        disk_quota.set(space(1_000));
        assert_eq!(disk_quota.admit(950, 0), Err(None));
        assert_eq!(disk_quota.admit(900, 0), Ok(()));
    }

    #[test]
    fn clients_leave_headroom_for_a_forwarded_message_as_large_as_their_own() {
        let mut disk_quota = DiskQuota::default();
        disk_quota.keep_headroom();
        disk_quota.set(space(1_100));
        assert_eq!(disk_quota.admit(501, 0), Err(None));
        assert_eq!(disk_quota.admit(400, 0), Ok(()));
        assert_eq!(disk_quota.admit(200, 400), Ok(()));
        assert_eq!(disk_quota.admit(1, 600), Err(Some(Event::DiskFull)));
        assert!(disk_quota.admits_forwarded(400, 600) && !disk_quota.admits_forwarded(401, 600));
        assert_eq!(disk_quota.set(space(799)), None);
        assert_eq!(disk_quota.set(space(800)), Some(Event::DiskSpaceRecovered));
    }

    #[test]
    fn work_in_progress_may_use_more_of_the_reserve_than_new_clients() {
        let mut disk_quota = DiskQuota::default();
        disk_quota.set(space(90));
        let connects = |bytes| disk_quota.may_connect(&ShardState::standalone(), "new", bytes, 10);
        assert!(disk_quota.is_short() && connects(30) && !connects(31));
        assert!(disk_quota.has_space_to_continue(74, 10) && !disk_quota.has_space_to_continue(75, 10));
    }

    #[test]
    fn a_large_state_does_not_raise_the_floors_above_the_reserve_file() {
        let mut disk_quota = DiskQuota::default();
        disk_quota.set(DiskSpace { bytes: 1 << 20, reserve: 1 << 40 });
        assert!(
            disk_quota.may_connect(&ShardState::standalone(), "new", 1_000, 0)
                && disk_quota.has_space_to_continue(900_000, 0)
        );
    }
}
