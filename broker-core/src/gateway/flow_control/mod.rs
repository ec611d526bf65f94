//! Backpressure, rate limiting and load shedding.

pub(super) mod backpressure;
pub(super) mod memory_pressure;
pub(super) mod rate_limiter;

use self::backpressure::{EARLY_BYTES_MAX, PauseReason, UNCOMMITTED_MAX};
use self::memory_pressure::MEMORY_LIMIT;
use crate::api::{MemoryPressure, Output, RateLimits, TimerKind};
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::gateway::Gateway;
use crate::gateway::client::ClientHandle;
use crate::gateway::connection::ConnState;
use crate::shard::AttachOp;

impl Gateway {
    /// Counts a packet of connection `id` as uncommitted, and pauses reading if there are too many.
    pub(crate) fn add_uncommitted(&mut self, id: ConnId) {
        let Some(connected) = self.conns.connected_mut(id) else { return };
        connected.uncommitted += 1;
        if connected.uncommitted == threshold!(UncommittedPackets, UNCOMMITTED_MAX)
            && let Some(mut client) = self.client(id)
        {
            client.pause(PauseReason::Log, true);
            self.shared.turn.has_new_waiter = true;
        }
    }

    /// Records that an uncommitted packet of connection `id` was applied.
    pub(crate) fn remove_uncommitted(&mut self, id: ConnId) {
        let Some(mut client) = self.client(id) else { return };
        let Some(connected) = client.conn.connected_mut() else { return };
        // This cannot underflow: each packet that is reported as applied was counted by
        // `add_uncommitted` before.
        connected.uncommitted =
            connected.uncommitted.checked_sub(1).expect("each applied packet was counted as uncommitted");
        let uncommitted = connected.uncommitted;
        if uncommitted == 0 {
            client.requeue_held();
        }
        if uncommitted == threshold!(UncommittedPackets, UNCOMMITTED_MAX) / 2 {
            client.pause(PauseReason::Log, false);
        }
    }

    /// Sets the per-client rate limits. A change refills all token buckets and resumes throttled
    /// clients, whose pauses were computed from the old rates.
    pub(crate) fn limit_rates(&mut self, rates: RateLimits) {
        if std::mem::replace(&mut self.shared.rates, rates) == rates {
            return;
        }
        let now = self.shared.turn.now;
        for (id, conn) in self.conns.iter_mut() {
            let is_paused = conn.pauses.has(PauseReason::Rate);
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

    /// Processes the packets that were buffered before CONNACK or during a rate-limit pause.
    pub(super) fn resume_reading(&mut self, id: ConnId) {
        self.process(id);
        let Some(mut client) = self.client(id) else { return };
        client.apply_rate_limit();
        if client.conn.has_hung_up {
            self.on_connection_lost(id);
        }
    }

    /// Under memory pressure, refuses a client that asks to resume a session that does not exist. Returns
    /// whether it has. A CONNECT with Clean Start is refused before its authentication.
    pub(crate) fn shed_unknown_session(&mut self, id: ConnId, attach: &AttachOp) -> bool {
        let Err(refusal) = self.shared.load_shedder.check_new_session() else { return false };
        let is_shed = !attach.clean_start && self.conns.is_client(id) && self.is_attaching(id);
        if is_shed {
            self.refuse(id, refusal);
            self.abandon_attach(&attach.client_id);
        }
        is_shed
    }

    /// Updates the memory pressure. If memory is exhausted, disconnects the clients with the
    /// largest backlogs.
    pub(crate) fn set_memory(&mut self, memory: MemoryPressure) {
        self.shared.load_shedder.set_pressure(memory);
        let now = self.shared.turn.now;
        let clients = self.conns.iter().filter(|(_, conn)| !conn.is_peer);
        let selected = self
            .shared
            .load_shedder
            .select_clients(clients.map(|(id, conn)| (memory_pressure::sheddable_bytes(conn, now), id)));
        for id in selected {
            self.limit_reached(MEMORY_LIMIT, id);
            let why = "the memory limit is reached, and this client has a large backlog";
            self.close(id, ReasonCode::QuotaExceeded, why);
        }
    }
}

impl ClientHandle<'_> {
    /// Sets or clears one reason to pause reading. Reading resumes when no reason is left.
    pub(super) fn pause(&mut self, why: PauseReason, on: bool) {
        let before = self.conn.pauses;
        self.conn.pauses.set(why, on);
        if before.any() != self.conn.pauses.any() {
            self.shared.turn.output(Output::ReadClient { conn: self.id, on: before.any() });
        }
        // Restart the keep-alive interval when reading resumes: no packets arrived because the
        // broker had paused reading, not because the client was idle.
        if PauseReason::SUSPENDING_KEEP_ALIVE.contains(&why)
            && before.has(why)
            && !on
            && let Some(connected) = self.conn.connected_mut()
        {
            connected.keep_alive.restart(self.shared.turn.now);
        }
    }

    /// Pauses reading from a client that has sent too much before CONNACK.
    pub(super) fn pause_if_too_much_before_connack(&mut self) {
        let early = matches!(self.conn.state, ConnState::Authenticating(_) | ConnState::Attaching(_));
        if early && self.conn.framer.held_bytes() > threshold!(EarlyBytes, EARLY_BYTES_MAX) {
            self.pause(PauseReason::Handshake, true);
        }
    }

    /// Pauses reading from a client that sends requests but does not read the responses. Deliveries
    /// alone normally stay below this threshold, because they are queued once the send buffer fills up.
    pub(super) fn pause_if_send_buffer_full(&mut self) {
        let (bytes, max) = (self.conn.send_buffer.bytes(), self.limits.unsent_bytes_max() as usize);
        match self.conn.pauses.has(PauseReason::SendBuffer) {
            // Two peers that both paused would wait for each other forever. A peer's in-flight window
            // bounds the responses to it.
            false if bytes > 2 * max && self.conn.is_client() => {
                self.limit_reached("outbox_bytes_max");
                self.pause(PauseReason::SendBuffer, true);
            }
            true if bytes <= max => self.pause(PauseReason::SendBuffer, false),
            _ => {}
        }
    }

    /// Pauses reading from a client that exceeds its rate limits, and resumes once it is within them.
    pub(super) fn apply_rate_limit(&mut self) {
        let now = self.shared.turn.now;
        let (is_paused, is_exceeded) =
            (self.conn.pauses.has(PauseReason::Rate), self.conn.is_rate_limited(now));
        let Some(connected) = self.conn.connected_mut().filter(|_| is_paused || is_exceeded) else { return };
        if is_exceeded {
            let (at, limit) = connected.cold.rate_limiter.resume_at(now);
            if connected.cold.rate_limiter.take_first_report() {
                self.limit_reached(limit);
            }
            self.shared.turn.timers.set(TimerKind::Rate(self.id), at);
        }
        if is_paused != is_exceeded {
            self.pause(PauseReason::Rate, is_exceeded);
        }
    }
}
