//! Load shedding under memory pressure. The broker sheds, in this order:
//!
//! 1. New sessions (Clean Start) and new subscriptions. Resuming clients are admitted, because
//!    draining their queues frees memory.
//! 2. Messages that it would have to store: QoS 1, QoS 2 and retained messages.
//! 3. The clients with the largest backlogs.

use crate::api::MemoryPressure;
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::codec::packet::{Publish, Version};
use crate::event::{DropReason, Event};
use crate::gateway::client::Client;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::state::Gateway;
use crate::topic::TopicName;

/// The name of the limit, for the log.
const LIMIT: &str = "memory_max_mib";

/// Clients with a smaller backlog in bytes are not disconnected, because that would free too
/// little.
const SHED_BACKLOG_BYTES_MIN: u64 = 64 << 10;

/// The maximum number of clients disconnected for each report that memory is exhausted.
const SHED_BATCH_MAX: usize = 16;

impl Gateway {
    /// Updates the memory pressure. If memory is exhausted, disconnects the clients with the
    /// largest backlogs.
    pub fn set_memory(&mut self, memory: MemoryPressure) {
        self.shared.memory = memory;
        if memory < MemoryPressure::Full {
            return;
        }
        let clients = self.conns.iter().filter(|(_, conn)| !conn.is_node);
        let mut heavy: Vec<(u64, ConnId)> = clients
            .map(|(id, conn)| (waiting_bytes(conn), *id))
            .filter(|(bytes, _)| *bytes >= SHED_BACKLOG_BYTES_MIN)
            .collect();
        heavy.sort_unstable();
        for (_, id) in heavy.into_iter().rev().take(SHED_BATCH_MAX) {
            self.limit_reached(LIMIT, id);
            self.close(id, ReasonCode::QuotaExceeded, "memory is full, and much waits for this client");
        }
    }

    /// Refuses a new client under memory pressure.
    pub(crate) fn check_memory(&self) -> Result<(), ConnRefusal> {
        match self.shared.memory {
            MemoryPressure::Ample => Ok(()),
            MemoryPressure::Short | MemoryPressure::Full => {
                Err(ConnRefusal::limit(LIMIT, ReasonCode::ServerBusy))
            }
        }
    }
}

impl Client<'_> {
    /// Refuses a subscription under memory pressure. Resumed sessions are exempt, because their
    /// clients often repeat existing subscriptions.
    pub(crate) fn check_memory(&mut self) -> Result<(), ReasonCode> {
        if self.shared.memory == MemoryPressure::Ample || self.link().is_resumed {
            return Ok(());
        }
        self.limit_reached(LIMIT);
        Err(ReasonCode::QuotaExceeded)
    }

    /// Whether a publish must be refused because it would be stored and memory is exhausted.
    pub(crate) fn has_no_memory_for(&self, publish: &Publish) -> bool {
        // A retransmission may have been accepted already.
        let is_kept = (publish.id.is_some() && !publish.dup) || publish.retain;
        self.shared.memory == MemoryPressure::Full && !self.conn.is_node && is_kept
    }

    /// Refuses a publish because memory is exhausted. An MQTT 3.1.1 publisher of QoS 1 or 2 is
    /// disconnected instead, because its acknowledgements cannot carry an error.
    pub(crate) fn refuse_for_memory(
        &mut self,
        publish: &Publish,
        topic: &TopicName,
    ) -> Result<(), ConnRefusal> {
        if publish.id.is_some() && self.link().version == Version::V3 {
            return Err(ConnRefusal::limit(LIMIT, ReasonCode::QuotaExceeded));
        }
        self.limit_reached(LIMIT);
        match publish.id {
            Some(packet) => self.answer_refused(packet, publish.qos, ReasonCode::QuotaExceeded),
            None => {
                let (topic, payload) = (topic.text().clone(), publish.payload.clone());
                self.event(Event::Dropped { client_id: None, topic, payload, reason: DropReason::NoRoom });
            }
        }
        Ok(())
    }
}

/// Returns the number of bytes buffered for one connection, inbound and outbound.
fn waiting_bytes(conn: &Conn) -> u64 {
    let queued = match &conn.state {
        ConnState::Open(link) | ConnState::Frozen(link) => link.local_queue_bytes,
        _ => 0,
    };
    queued + (conn.outbox.bytes() + conn.framer.held_bytes()) as u64
}
