//! Load shedding under memory pressure. The broker sheds, in this order:
//!
//! 1. New sessions and new subscriptions. Clients that resume an existing session are admitted,
//!    because draining their queues frees memory.
//! 2. Messages that it would have to store: QoS 1, QoS 2 and retained messages. Deleting a retained
//!    message frees memory, and is accepted.
//! 3. The clients with the largest backlogs, except for resumed sessions that drain their queues.

use crate::api::MemoryPressure;
use crate::base::ids::ConnId;
use crate::base::time::{Duration, Instant};
use crate::codec::ReasonCode;
use crate::codec::packet::Publish;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::connection::Conn;

/// The name of the limit, for the log.
pub(crate) const MEMORY_LIMIT: &str = "memory_max_mib";

/// Clients with a smaller backlog in bytes are not disconnected, because that would free too
/// little.
const SHED_BACKLOG_BYTES_MIN: u64 = 64 << 10;

/// The maximum number of clients disconnected for each report that memory is exhausted.
const SHED_BATCH_MAX: usize = 16;

/// A resumed session counts as draining its queue for this long after each of its packets.
const DRAINING_IDLE_MAX: Duration = Duration::from_secs(10);

/// The bytes for which a client may be disconnected. The send buffer of a draining session does not count.
pub(super) fn sheddable_bytes(conn: &Conn, now: Instant) -> u64 {
    let is_draining =
        conn.connected().is_some_and(|it| it.is_resumed && it.keep_alive.idle_time(now) < DRAINING_IDLE_MAX);
    conn.buffered_bytes() - if is_draining { conn.send_buffer.bytes() as u64 } else { 0 }
}

/// Decides which load to shed at the memory pressure that the driver last reported.
#[derive(Debug, Default)]
pub(crate) struct LoadShedder {
    pressure: MemoryPressure,
}

impl LoadShedder {
    pub(super) fn set_pressure(&mut self, pressure: MemoryPressure) {
        self.pressure = pressure;
    }

    /// Whether new sessions and subscriptions are refused.
    pub(crate) fn is_under_pressure(&self) -> bool {
        self.pressure != MemoryPressure::Ample
    }

    /// Whether messages that would have to be stored are refused.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.pressure == MemoryPressure::Full
    }

    /// Refuses a new session under memory pressure.
    pub(crate) fn check_new_session(&self) -> Result<(), ConnRefusal> {
        if self.is_under_pressure() {
            Err(ConnRefusal::limit(MEMORY_LIMIT, ReasonCode::ServerBusy))
        } else {
            Ok(())
        }
    }

    /// Whether a client's publish must be refused because it would be stored and memory is exhausted.
    pub(crate) fn must_shed(&self, publish: &Publish) -> bool {
        // A retransmission (DUP) is not refused, because the original may already have been
        // accepted.
        let is_stored = (publish.id.is_some() && !publish.dup) || publish.retain;
        let is_deletion = publish.retain && publish.payload.is_empty();
        self.pressure == MemoryPressure::Full && is_stored && !is_deletion
    }

    /// Selects the clients to disconnect, largest backlog first. `backlogs` yields the bytes buffered
    /// for each client, and is read only if memory is exhausted.
    pub(super) fn select_clients(&self, backlogs: impl Iterator<Item = (u64, ConnId)>) -> Vec<ConnId> {
        if self.pressure < MemoryPressure::Full {
            return Vec::new();
        }
        let mut largest: Vec<_> = backlogs.filter(|(bytes, _)| *bytes >= SHED_BACKLOG_BYTES_MIN).collect();
        largest.sort_unstable();
        largest.into_iter().rev().take(SHED_BATCH_MAX).map(|(_, id)| id).collect()
    }
}
