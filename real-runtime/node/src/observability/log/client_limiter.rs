//! Rate-limits log lines about refused, denied and forcibly disconnected clients. The first
//! occurrence for a client is logged immediately, but floods are suppressed.
//!
//! Each client gets one line per minute for each cause. Clients can choose arbitrary names, so each
//! IP address also has a limit per minute. That limit is counted separately for accepted and
//! refused clients, so that password guessing cannot suppress the lines of devices behind the same
//! address.

use broker_core::event::IncidentKind;
use broker_core::time::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet};

/// The period over which log lines about clients are counted for rate limiting.
const PERIOD: Duration = Duration::from_secs(60);
/// Maximum lines per IP address and period, counted separately for accepted and refused clients.
const LINES_PER_ADDRESS_MAX: u32 = 60;
/// Maximum total number of lines per period.
const LINES_TOTAL_MAX: u32 = 1_200;

/// The rate limiter's counters for the current period.
#[derive(Debug, Default)]
pub(super) struct ClientLogLimiter {
    since: Instant,
    written: BTreeSet<(String, String, String)>,
    addresses: BTreeMap<(String, bool), u32>,
    lines: u32,
    suppressed: u64,
}

impl ClientLogLimiter {
    /// Returns `None` if the line must be suppressed. Otherwise returns the number of lines
    /// suppressed since the last one.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        kind: IncidentKind,
        peer: &str,
        client: &str,
        user: &str,
        reason: &str,
    ) -> Option<u64> {
        if now.saturating_since(self.since) >= PERIOD {
            *self =
                ClientLogLimiter { since: now, suppressed: self.suppressed, ..ClientLogLimiter::default() };
        }
        let address = peer.rsplit_once(':').map_or(peer, |(address, _)| address);
        let subject = if client.is_empty() && user.is_empty() { address } else { client };
        // Ignore the reason of an access denial when looking for repeated log lines. A client can
        // trigger denials for arbitrarily many topics, and each would otherwise get a line.
        let cause = if kind == IncidentKind::Denied { "" } else { reason };
        let key = (subject.to_owned(), user.to_owned(), cause.to_owned());
        let was_accepted = kind != IncidentKind::Refused;
        let address_lines = self.addresses.get(&(address.to_owned(), was_accepted)).copied().unwrap_or(0);
        if self.written.contains(&key)
            || address_lines >= LINES_PER_ADDRESS_MAX
            || self.lines >= LINES_TOTAL_MAX
        {
            self.suppressed += 1;
            return None;
        }
        self.written.insert(key);
        self.addresses.insert((address.to_owned(), was_accepted), address_lines + 1);
        self.lines += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientLogLimiter, IncidentKind, Instant, LINES_PER_ADDRESS_MAX};

    #[test]
    fn flood_is_limited_without_suppressing_other_clients() {
        let mut limiter = ClientLogLimiter::default();
        let at = Instant::from_millis;
        let mut written = 0;
        for guess in 0..10_000 {
            let (peer, user) = (format!("10.0.0.1:{guess}"), format!("user {guess}"));
            let line =
                limiter.admit(at(guess), IncidentKind::Refused, &peer, "guesser", &user, "a wrong password");
            written += u32::from(line.is_some());
        }
        assert_eq!(written, LINES_PER_ADDRESS_MAX);
        let lamp = |limiter: &mut ClientLogLimiter, ms, reason| {
            limiter.admit(at(ms), IncidentKind::CutOff, "10.0.0.1:7", "lamp", "home", reason)
        };
        assert_eq!(lamp(&mut limiter, 10_000, "silent"), Some(9_940), "behind the same address");
        assert_eq!(lamp(&mut limiter, 11_000, "silent"), None, "a repeated cause is suppressed");
        assert_eq!(lamp(&mut limiter, 12_000, "taken over"), Some(1), "a new cause is logged");
        assert_eq!(lamp(&mut limiter, 70_000, "silent"), Some(0), "a minute later");
        let other =
            limiter.admit(at(71_000), IncidentKind::Refused, "10.0.0.2:7", "door", "", "a wrong password");
        assert_eq!(other, Some(0));
    }
}
