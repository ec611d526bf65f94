//! The keep-alive timeout: a client that sends no packet for 1.5 times its keep alive is
//! disconnected. \[MQTT-3.1.2-22\]
//!
//! A packet only updates a timestamp. When the connection's timer expires, [`KeepAlive::check`]
//! decides whether the client has timed out or the timer must be re-armed.

use crate::base::time::{Duration, Instant};

/// The keep-alive state of one connection. Packed, because padding would add 8 bytes to each
/// connection.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(2))]
pub(crate) struct KeepAlive {
    /// The negotiated keep alive in seconds; 0 disables the timeout.
    interval_s: u16,
    last_activity: Instant,
}

/// The result of a keep-alive check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum KeepAliveStatus {
    /// The connection has no keep alive.
    Disabled,
    /// The connection must be checked again at this time.
    AliveUntil(Instant),
    /// The connection must be closed.
    TimedOut,
}

impl KeepAlive {
    pub(crate) fn new(interval_s: u16, now: Instant) -> Self {
        KeepAlive { interval_s, last_activity: now }
    }

    pub(crate) fn interval_s(self) -> u16 {
        self.interval_s
    }

    /// Returns 1.5 times the keep alive, or `None` if keep alive is disabled.
    pub(crate) fn timeout(self) -> Option<Duration> {
        let interval = Duration::from_secs(u64::from(self.interval_s));
        (self.interval_s > 0).then(|| interval * 3 / 2)
    }

    /// The time since the client's last packet.
    pub(crate) fn idle_time(self, now: Instant) -> Duration {
        now.saturating_since(self.last_activity)
    }

    /// Restarts the timeout, because a packet has arrived or reading has resumed.
    pub(crate) fn restart(&mut self, now: Instant) {
        self.last_activity = now;
    }

    /// Postpones the timeout by the time for which the process was suspended.
    pub(crate) fn extend(&mut self, time: Duration) {
        self.last_activity = self.last_activity + time;
    }

    /// Checks the timeout. A client does not count as idle while reading from it is paused.
    pub(crate) fn check(self, now: Instant, is_paused: bool) -> KeepAliveStatus {
        let Some(timeout) = self.timeout() else { return KeepAliveStatus::Disabled };
        let last_activity = if is_paused { now } else { self.last_activity };
        let deadline = last_activity + timeout;
        if deadline > now { KeepAliveStatus::AliveUntil(deadline) } else { KeepAliveStatus::TimedOut }
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, KeepAlive, KeepAliveStatus};

    #[test]
    fn times_out_after_one_and_a_half_intervals_unless_paused_or_disabled() {
        let (keep_alive, at) = (KeepAlive::new(10, Instant::ZERO), Instant::from_millis);
        assert_eq!(keep_alive.check(at(14_999), false), KeepAliveStatus::AliveUntil(at(15_000)));
        assert_eq!(keep_alive.check(at(15_000), false), KeepAliveStatus::TimedOut);
        assert_eq!(keep_alive.check(at(15_000), true), KeepAliveStatus::AliveUntil(at(30_000)));
        assert_eq!(KeepAlive::new(0, Instant::ZERO).check(at(15_000), false), KeepAliveStatus::Disabled);
    }
}
