//! The QoS 0 backlog of a slow subscriber. A client that keeps reading receives all messages,
//! subject to the queue limits.

use super::delivery_queues::Delivery;
use crate::base::lazy_box::StaticEmpty;
use crate::base::time::{Duration, Instant};
use std::collections::VecDeque;

/// A client whose socket accepts no bytes for this long is considered stalled, and its backlog is
/// dropped.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection's backlog of QoS 0 messages that wait for space in the send buffer.
#[derive(Debug, Default)]
pub(crate) struct Qos0Backlog {
    queue: VecDeque<Delivery>,
    /// When the backlog became non-empty or the socket last accepted bytes, whichever is later.
    since: Instant,
}

impl StaticEmpty for Qos0Backlog {
    const NOTHING: &'static Self = &Qos0Backlog { queue: VecDeque::new(), since: Instant::ZERO };
}

impl Qos0Backlog {
    /// Whether the backlog is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the number of messages in the backlog.
    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Iterates over the messages, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Delivery> {
        self.queue.iter()
    }

    /// Restarts the stall timeout, because the backlog begins or the socket has accepted bytes.
    pub(super) fn restart_stall_timeout(&mut self, now: Instant) {
        self.since = now;
    }

    /// Whether the socket has accepted no bytes for the stall timeout.
    pub(super) fn is_stalled(&self, now: Instant) -> bool {
        now.saturating_since(self.since) > STALL_TIMEOUT
    }

    pub(super) fn push_back(&mut self, delivery: Delivery) {
        self.queue.push_back(delivery);
    }

    pub(super) fn pop_front(&mut self) -> Option<Delivery> {
        self.queue.pop_front()
    }
}
