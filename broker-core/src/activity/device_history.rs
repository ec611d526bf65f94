//! A device's recent connections and errors. Like the rest of its record, this is a state-based CRDT.

use serde::{Deserialize, Serialize};

/// The number of closed connections that a record keeps.
pub const CONNECTIONS_MAX: usize = 5;
/// An error after a longer pause begins a new [`ErrorStreak`].
const STREAK_PAUSE_MAX_MS: u64 = 600_000;

/// The part of a record that members of feature level 4 neither write nor read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceHistory {
    /// The last closed connections, newest first.
    pub connections: Vec<ClosedConnection>,
    /// The closed connection with the most publishes.
    pub busiest: ConnectionTraffic,
    /// The address of the last connection that was taken over, after the time of the takeover.
    pub taken_over: Option<(u64, Box<str>)>,
    /// The last refused login.
    pub refused: Option<Box<LoginAttempt>>,
    /// The last refusals, denials and closes for an error.
    pub errors: ErrorStreak,
    /// When an operator last cleared the record; 0 if never.
    pub forgotten_ms: u64,
}

/// A connection attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LoginAttempt {
    /// Sorts first, so that an unauthenticated client cannot replace the address and user of a device.
    pub is_accepted: bool,
    /// The time.
    pub time_ms: u64,
    /// The member that the device has dialled.
    pub node: u32,
    /// The address of the device.
    pub address: Box<str>,
    /// The user name that the device has sent.
    pub user: Option<Box<str>>,
}

/// A connection that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClosedConnection {
    /// The time of the close.
    pub time_ms: u64,
    /// The MQTT 5.0 reason code of the close.
    pub code: u8,
    /// The CRC-32C of the client's IP address.
    pub host_hash: u32,
    /// The traffic.
    pub usage: ConnectionTraffic,
}

/// The traffic of one connection. The numbers saturate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectionTraffic {
    /// PUBLISH packets from the client.
    pub publishes: u32,
    /// The time from the start of the connection to the client's last packet.
    pub active_ms: u32,
    /// The time from the client's last packet to the close.
    pub idle_ms: u32,
    /// Whether the client has subscribed, or has a durable session, which may have subscriptions.
    pub may_receive: bool,
}

/// The cadence of repeated errors. All zero if there was none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ErrorStreak {
    /// The time of the last error.
    pub last_ms: u64,
    /// The time of the first error.
    pub first_ms: u64,
    /// The longest recent pause between two errors.
    pub interval_ms: u64,
}

impl DeviceHistory {
    pub(super) const EMPTY: &DeviceHistory = &DeviceHistory {
        connections: Vec::new(),
        busiest: ConnectionTraffic { publishes: 0, active_ms: 0, idle_ms: 0, may_receive: false },
        taken_over: None,
        refused: None,
        errors: ErrorStreak { last_ms: 0, first_ms: 0, interval_ms: 0 },
        forgotten_ms: 0,
    };

    pub(super) fn merge(&mut self, other: DeviceHistory) {
        other.connections.into_iter().for_each(|closed| self.add_connection(closed));
        (self.forgotten_ms, self.busiest) =
            (self.forgotten_ms, self.busiest).max((other.forgotten_ms, other.busiest));
        keep_greater(&mut self.taken_over, other.taken_over);
        keep_greater(&mut self.refused, other.refused);
        keep_greater(&mut self.errors, other.errors);
        self.connections.retain(|closed| closed.time_ms > self.forgotten_ms);
    }

    pub(super) fn add_connection(&mut self, closed: ClosedConnection) {
        if let Err(index) = self.connections.binary_search_by(|other| closed.cmp(other))
            && index < CONNECTIONS_MAX
        {
            self.connections.truncate(CONNECTIONS_MAX - 1);
            self.connections.reserve_exact(1);
            self.connections.insert(index, closed);
        }
    }

    /// Visits all times but those of the connections, which a step of the clock removes.
    pub(super) fn for_each_time(&mut self, visit: &mut dyn FnMut(&mut u64)) {
        let optional = [
            self.taken_over.as_mut().map(|(time_ms, _)| time_ms),
            self.refused.as_mut().map(|login| &mut login.time_ms),
        ];
        let others = [&mut self.errors.first_ms, &mut self.errors.last_ms, &mut self.forgotten_ms];
        optional.into_iter().flatten().chain(others).for_each(visit);
    }

    /// The memory of the history, including its box.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.connections.capacity() * size_of::<ClosedConnection>()
            + self.taken_over.as_ref().map_or(0, |(_, address)| address.len())
            + self.refused.as_ref().map_or(0, |login| size_of::<LoginAttempt>() + login.heap_bytes())
    }
}

impl LoginAttempt {
    pub(super) fn heap_bytes(&self) -> usize {
        self.address.len() + self.user.as_deref().map_or(0, str::len)
    }
}

impl ErrorStreak {
    pub(super) fn advance(&mut self, now_ms: u64) {
        let Some(pause_ms) = now_ms.checked_sub(self.last_ms) else { return };
        if self.last_ms == 0 || pause_ms > STREAK_PAUSE_MAX_MS {
            (self.first_ms, self.interval_ms) = (now_ms, 0);
        } else {
            self.interval_ms = pause_ms.max(self.interval_ms.saturating_sub(pause_ms.div_ceil(2)));
        }
        self.last_ms = now_ms;
    }
}

pub(super) fn keep_greater<T: Ord>(own: &mut T, other: T) {
    if other > *own {
        *own = other;
    }
}
