//! Per-client rate limiting. A client that exceeds a limit is throttled by pausing reads, so no
//! packets are lost and other clients are not delayed.

use super::pause_reasons::Pause;
use crate::api::{RateLimits, TimerKind};
use crate::base::ids::ConnId;
use crate::base::time::{Duration, Instant};
use crate::event::Event;
use crate::gateway::connection::Conn;
use crate::gateway::state::Gateway;

/// The burst allowance: a client may send this much time's worth of its rate at once.
const BURST: Duration = Duration::from_secs(1);

impl Gateway {
    /// Sets the per-client rate limits.
    pub fn limit_rates(&mut self, rates: RateLimits) {
        self.shared.rates = rates;
    }

    /// Pauses reading from a client that exceeds its rate limits, and resumes once it is within
    /// them.
    pub(crate) fn pace(&mut self, id: ConnId) {
        let now = self.shared.now;
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let (is_paused, is_ahead) = (conn.pauses.has(Pause::Rate), conn.is_rate_limited(now));
        let Some(link) = conn.link_mut().filter(|_| is_paused || is_ahead) else { return };
        if is_ahead {
            let (until, limit) = link.rare.spent.until();
            // Resume when half of the burst allowance is free, or the client would be paused again
            // immediately.
            let at = now + (until.saturating_since(now) - BURST / 2);
            if link.rare.spent.take_first_report() {
                let client_id = Some(link.client_id.clone());
                self.event(Event::LimitReached { limit, client_id });
            }
            self.shared.timers.set(TimerKind::Rate(id), at);
        }
        if is_paused != is_ahead {
            self.pause(id, Pause::Rate, is_ahead);
        }
    }

    /// Ends a rate-limit pause and processes the packets buffered in the meantime.
    pub(crate) fn end_rate_pause(&mut self, id: ConnId) {
        self.process(id);
        self.pace(id);
        if self.conns.get(&id).is_some_and(|conn| conn.has_hung_up) {
            self.lost(id);
        }
    }
}

impl Conn {
    /// Whether the client has used up its burst allowance, so that further packets must wait.
    pub(crate) fn is_rate_limited(&self, now: Instant) -> bool {
        let link = self.link().filter(|_| !self.is_node);
        link.is_some_and(|link| link.rare.spent.until().0.saturating_since(now) > BURST)
    }
}
