//! Backpressure, rate limiting and load shedding.

pub(super) mod backpressure;
pub(super) mod memory_pressure;
pub(super) mod rate_limiter;

use self::backpressure::{EARLY_BYTES_MAX, Pause, UNCOMMITTED_MAX};
use self::memory_pressure::MEMORY_LIMIT;
use crate::api::{MemoryPressure, Output, RateLimits, TimerKind};
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::event::Event;
use crate::gateway::Gateway;
use crate::gateway::connection::ConnState;

impl Gateway {
    /// Sets or clears one reason to pause reading from a connection. Reading resumes when no reason
    /// is left.
    pub(crate) fn pause(&mut self, id: ConnId, why: Pause, on: bool) {
        let Some(conn) = self.conns.get_mut(id) else { return };
        let before = conn.pauses;
        conn.pauses.set(why, on);
        if before.any() != conn.pauses.any() {
            self.shared.turn.out.push(Output::ReadClient { conn: id, on: before.any() });
        }
        // Restart the keep-alive interval when reading resumes: no packets arrived because the
        // broker had paused reading, not because the client was idle.
        if Pause::SUSPENDING_KEEP_ALIVE.contains(&why)
            && before.has(why)
            && !on
            && let ConnState::Open(connected) = &mut conn.state
        {
            connected.keep_alive.restart(self.shared.turn.now);
        }
    }

    /// Counts a packet of connection `id` as uncommitted, and pauses reading if there are too many.
    pub fn add_uncommitted(&mut self, id: ConnId) {
        let Some(connected) = self.conns.connected_mut(id) else { return };
        connected.uncommitted += 1;
        if connected.uncommitted == UNCOMMITTED_MAX {
            self.pause(id, Pause::Log, true);
        }
    }

    /// Records that an uncommitted packet of connection `id` was applied.
    pub fn remove_uncommitted(&mut self, id: ConnId) {
        let Some(connected) = self.conns.connected_mut(id) else { return };
        // This cannot underflow: each packet that is reported as applied was counted by
        // `add_uncommitted` before.
        connected.uncommitted =
            connected.uncommitted.checked_sub(1).expect("each applied packet was counted as uncommitted");
        let uncommitted = connected.uncommitted;
        if uncommitted == 0 {
            self.requeue_held(id);
        }
        if uncommitted == UNCOMMITTED_MAX / 2 {
            self.pause(id, Pause::Log, false);
        }
    }

    /// Whether connection `id` has uncommitted packets that later packets must not overtake.
    pub fn has_uncommitted(&self, id: ConnId) -> bool {
        self.conns.connected(id).is_some_and(|connected| connected.uncommitted > 0)
    }

    /// Pauses reading from a client that has sent too much before CONNACK.
    pub(crate) fn pause_if_too_much_before_connack(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get(id) else { return };
        let early = matches!(conn.state, ConnState::Authenticating(_) | ConnState::Attaching(_));
        if early && conn.framer.held_bytes() > EARLY_BYTES_MAX {
            self.pause(id, Pause::Handshake, true);
        }
    }

    /// Pauses reading from a client that sends requests but does not read the responses. Deliveries
    /// alone normally stay below this threshold, because they are queued once the send buffer fills up.
    pub(crate) fn pause_if_send_buffer_full(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get(id) else { return };
        let (bytes, max) = (conn.send_buffer.bytes(), self.limits.unsent_bytes_max() as usize);
        match conn.pauses.has(Pause::SendBuffer) {
            // Two peers that both paused would wait for each other forever. A peer's in-flight window
            // bounds the responses to it.
            false if bytes > 2 * max && conn.is_client() => {
                let client_id = conn.client_id().cloned();
                self.event(Event::LimitReached { limit: "outbox_bytes_max", client_id });
                self.pause(id, Pause::SendBuffer, true);
            }
            true if bytes <= max => self.pause(id, Pause::SendBuffer, false),
            _ => {}
        }
    }

    /// Sets the per-client rate limits. A change refills all token buckets and resumes throttled
    /// clients, whose pauses were computed from the old rates.
    pub fn limit_rates(&mut self, rates: RateLimits) {
        if std::mem::replace(&mut self.shared.rates, rates) == rates {
            return;
        }
        let now = self.shared.turn.now;
        for (id, conn) in self.conns.iter_mut() {
            let is_paused = conn.pauses.has(Pause::Rate);
            let Some(connected) = conn.connected_mut() else { continue };
            // A mutable access would allocate the cold state of every idle client.
            if !connected.cold.rate_limiter.is_full(now) {
                connected.cold.rate_limiter.refill();
            }
            if is_paused {
                self.shared.turn.timers.set(TimerKind::Rate(id), now);
            }
        }
    }

    /// Pauses reading from a client that exceeds its rate limits, and resumes once it is within
    /// them.
    pub(crate) fn apply_rate_limit(&mut self, id: ConnId) {
        let now = self.shared.turn.now;
        let Some(conn) = self.conns.get_mut(id) else { return };
        let (is_paused, is_exceeded) = (conn.pauses.has(Pause::Rate), conn.is_rate_limited(now));
        let Some(connected) = conn.connected_mut().filter(|_| is_paused || is_exceeded) else { return };
        if is_exceeded {
            let (at, limit) = connected.cold.rate_limiter.resume_at(now);
            if connected.cold.rate_limiter.take_first_report() {
                let client_id = Some(connected.client_id.clone());
                self.event(Event::LimitReached { limit, client_id });
            }
            self.shared.turn.timers.set(TimerKind::Rate(id), at);
        }
        if is_paused != is_exceeded {
            self.pause(id, Pause::Rate, is_exceeded);
        }
    }

    /// Ends a rate-limit pause and processes the packets buffered in the meantime.
    pub(crate) fn end_rate_pause(&mut self, id: ConnId) {
        self.process(id);
        self.apply_rate_limit(id);
        if self.conns.get(id).is_some_and(|conn| conn.has_hung_up) {
            self.on_connection_lost(id);
        }
    }

    /// Updates the memory pressure. If memory is exhausted, disconnects the clients with the
    /// largest backlogs.
    pub fn set_memory(&mut self, memory: MemoryPressure) {
        self.shared.load_shedder.set_pressure(memory);
        let clients = self.conns.iter().filter(|(_, conn)| !conn.is_peer);
        let selected =
            self.shared.load_shedder.select_clients(clients.map(|(id, conn)| (conn.buffered_bytes(), id)));
        for id in selected {
            self.limit_reached(MEMORY_LIMIT, id);
            self.close(
                id,
                ReasonCode::QuotaExceeded,
                "the memory limit is reached, and this client has a large backlog",
            );
        }
    }
}
