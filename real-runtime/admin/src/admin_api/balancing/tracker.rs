//! Paces the client moves of one node, and tracks where each moved client reconnects. A *pinned* client is
//! not moved again. Sans-IO.
//!
//! ```text
//!   in transit ─┬─ connects to the intended node ─► forgotten
//!               ├─ connects to this node ─────────► pinned while it stays, and for `PIN_TIME` after
//!               ├─ connects to a third node ──────► pinned if it is back within `PIN_TIME`
//!               └─ stays away ────────────────────► missing: suspends all moves
//! ```

use broker_core::internal::admin::browse::RECONNECT_TIME_S;
use quorate_common::admin_types::v1::balancing::PinReason;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The minimum interval between two batches of clients that this node moves to other nodes.
pub const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// A moved client that has not reconnected within this time counts as missing.
pub(super) const RECONNECT_TIME: Duration = Duration::from_secs(RECONNECT_TIME_S as u64);
/// How long a client is remembered as pinned (not to be moved) or missing (moved, but not reconnected).
pub(super) const PIN_TIME: Duration = Duration::from_secs(3_600);
/// Maximum number of batches of moved clients that have not reconnected yet. It bounds the harm if the
/// operator has wrongly declared that these clients reconnect.
const BATCHES_IN_TRANSIT_MAX: usize = 3;

/// Tracks the clients that one node has moved to other nodes, by client identifier.
#[derive(Default)]
pub(super) struct MoveTracker {
    last_batch: Option<Instant>,
    pending: BTreeMap<String, PendingMove>,
    /// The clients that must not be moved, each with the reason and the time at which the entry was last
    /// refreshed.
    pins: BTreeMap<String, (PinReason, Instant)>,
}

struct PendingMove {
    target: u32,
    since: Instant,
    is_missing: bool,
}

impl MoveTracker {
    /// Starts the next batch of client moves if one is due. Returns how many clients may be moved now.
    pub(super) fn start_batch(&mut self, now: Instant, batch_max: usize) -> usize {
        if self.last_batch.is_some_and(|last| now < last + ROUND_INTERVAL) {
            return 0;
        }
        self.last_batch = Some(now);
        batch_max.min((batch_max * BATCHES_IN_TRANSIT_MAX).saturating_sub(self.pending.len()))
    }

    pub(super) fn on_moved(&mut self, now: Instant, client: String, target: u32) {
        self.pending.insert(client, PendingMove { target, since: now, is_missing: false });
    }

    /// Records that `client` is connected to `node`.
    pub(super) fn on_seen(&mut self, now: Instant, client: &str, node: u32) {
        if self.pending.remove(client).is_some_and(|pending| pending.target != node) {
            self.pin(now, client, PinReason::Returned);
        }
    }

    pub(super) fn pin(&mut self, now: Instant, client: &str, reason: PinReason) {
        self.pins.insert(client.to_owned(), (reason, now));
    }

    /// If the connected `client` is pinned (must not be moved), returns the reason and restarts the pin's
    /// expiry.
    pub(super) fn check_pin(&mut self, now: Instant, client: &str) -> Option<PinReason> {
        let (reason, used) = self.pins.get_mut(client)?;
        *used = now;
        Some(*reason)
    }

    /// Forgets the expired records of moved and unmovable clients. Returns the moved clients whose time to
    /// reconnect has just run out.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<String> {
        self.pins.retain(|_, (_, used)| now < *used + PIN_TIME);
        self.pending.retain(|_, pending| now < pending.since + PIN_TIME);
        let mut missing = Vec::new();
        for (client, pending) in &mut self.pending {
            if !pending.is_missing && now >= pending.since + RECONNECT_TIME {
                pending.is_missing = true;
                missing.push(client.clone());
            }
        }
        missing
    }

    /// The moved clients that have not reconnected yet, including those that are overdue.
    pub(super) fn pending(&self) -> Vec<String> {
        self.pending.keys().cloned().collect()
    }

    /// The target node of each moved client that has not reconnected yet and is not overdue.
    pub(super) fn in_transit(&self) -> Vec<u32> {
        self.pending.values().filter(|pending| !pending.is_missing).map(|pending| pending.target).collect()
    }

    pub(super) fn missing(&self) -> Vec<String> {
        let missing = self.pending.iter().filter(|(_, pending)| pending.is_missing);
        missing.map(|(client, _)| client.clone()).collect()
    }
}
