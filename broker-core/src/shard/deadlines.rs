//! Deadlines in shard time: delayed wills, and the expiry of sessions, retained messages and
//! tombstones.

use crate::base::ids::{Offset, SessionId};
use crate::base::time::{Duration, WallTime};
use crate::topic::TopicName;
use std::collections::BTreeSet;

/// The maximum time between two log entries while a connected session has an expiry or will delay
/// that starts at its disconnect. A crash disconnects the session without an entry, so recovery
/// assumes that the crash happened at most this long after the last entry.
pub(crate) const ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// How long a shard keeps a tombstone, which rejects late requests for an ended session whose home
/// is another shard. This is longer than any gateway lease: a request that arrives even later comes
/// from a gateway that the shard has already dropped, and is rejected for that reason.
pub(crate) const TOMBSTONE_TTL: Duration = Duration::from_secs(60);

/// An action scheduled for a deadline. Actions with equal deadlines run in variant order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimeoutAction {
    /// Publish a will. Precedes the expiry of its session.
    Will(SessionId),
    /// Expire a session.
    Session(SessionId),
    /// Expire a retained message.
    Retained(TopicName, Offset),
    /// Remove the tombstone of an ended session whose home is another shard.
    Tombstone(SessionId),
}

/// The pending timeouts of a shard, ordered by deadline. Rebuilt when a snapshot is restored.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Deadlines(BTreeSet<(WallTime, TimeoutAction)>);

impl Deadlines {
    /// Schedules `timeout` if it has a deadline.
    pub(super) fn schedule(&mut self, deadline: Option<WallTime>, timeout: impl FnOnce() -> TimeoutAction) {
        if let Some(at) = deadline {
            self.0.insert((at, timeout()));
        }
    }

    /// Reverses [`Deadlines::schedule`].
    pub(super) fn cancel(&mut self, deadline: Option<WallTime>, timeout: impl FnOnce() -> TimeoutAction) {
        if let Some(at) = deadline {
            self.0.remove(&(at, timeout()));
        }
    }

    /// The earliest deadline.
    pub(super) fn earliest(&self) -> Option<WallTime> {
        self.0.first().map(|(at, _)| *at)
    }

    /// Removes the earliest timeout if its deadline is not after `now`.
    pub(super) fn pop_expired(&mut self, now: WallTime) -> Option<TimeoutAction> {
        if self.earliest()? > now {
            return None;
        }
        self.0.pop_first().map(|(_, timeout)| timeout)
    }

    /// All timeouts, earliest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &(WallTime, TimeoutAction)> {
        self.0.iter()
    }
}
