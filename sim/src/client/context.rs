//! The resources that a simulated client borrows, and the commands that it gives to the simulated network.

use super::store::SessionStore;
use crate::context::{BrokerTimeScheduler, SimContext};
use crate::history::EventKind;
use crate::measure::SentReading;
use crate::scenario::{FaultKind, StepId, StepProgress};
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use bytes::Bytes;

/// A client's command to the network, or a progress report that may trigger scripted steps.
#[derive(Debug)]
pub(crate) enum ClientCommand {
    Open(ConnId, NodeId),
    Write(ConnId, Bytes),
    /// Closes a connection: gracefully if the flag is true, otherwise with a reset.
    Close(ConnId, bool),
    /// A scripted operation has progressed: its packet was sent, or an acknowledgement arrived.
    Reached(StepId, StepProgress),
    /// The client has received this many PUBLISH packets in total.
    Received(u32),
}

/// The combined effect of the active faults on the behaviour of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientFaults {
    /// The client is suspended.
    pub(super) stalled: bool,
    /// The extra delay before the client sends each acknowledgement.
    pub(super) ack_delay: Duration,
    /// The client sends no acknowledgements.
    pub(super) withholds_acks: bool,
    /// The client uses enhanced authentication.
    pub(super) sends_auth: bool,
}

impl ClientFaults {
    pub(crate) fn combine<'a>(active: impl Iterator<Item = &'a FaultKind>) -> Self {
        let mut faults = ClientFaults::default();
        for kind in active {
            match kind {
                FaultKind::ClientStall { .. } => faults.stalled = true,
                FaultKind::LateAck { extra_ms, .. } => faults.ack_delay += Duration::from_millis(*extra_ms),
                FaultKind::NoAck { .. } => faults.withholds_acks = true,
                FaultKind::EnhancedAuth { .. } => faults.sends_auth = true,
                _ => {}
            }
        }
        faults
    }
}

/// Counters over all clients.
#[derive(Debug, Default)]
pub(crate) struct ClientTraffic {
    /// The number of connections that clients have opened.
    pub(crate) connections: u64,
    /// The time of the latest packet, other than pings and the nodes' `$SYS` reports.
    pub(crate) last_packet_at: Instant,
    /// The messages that the clients' applications produced. `None` unless the run measures performance.
    pub(crate) readings: Option<Vec<SentReading>>,
}

/// The resources that a client borrows while it handles an event.
pub(crate) struct ClientContext<'a> {
    pub(crate) context: &'a mut SimContext,
    pub(crate) traffic: &'a mut ClientTraffic,
    pub(crate) store: &'a mut SessionStore,
    pub(crate) commands: &'a mut Vec<ClientCommand>,
}

impl ClientContext<'_> {
    pub(super) fn now(&self) -> Instant {
        self.context.core_now()
    }

    pub(super) fn record(&mut self, kind: EventKind) {
        self.context.record(kind);
    }

    /// Allocates the number of a new connection.
    pub(super) fn new_conn(&mut self) -> ConnId {
        self.traffic.connections += 1;
        ConnId(self.traffic.connections)
    }
}
