//! Applies the packets of one connection in order, even if they go to different shards.
//!
//! Publishes are pipelined. A SUBSCRIBE or UNSUBSCRIBE is a barrier: it waits until all earlier
//! publishes are applied, and later packets wait for its response. This does not affect a client
//! that waits for SUBACK anyway.

use crate::base::ids::ConnId;
use crate::base::lazy_box::{LazyBox, StaticEmpty};
use crate::codec::ReasonCode;
use crate::codec::packet::Disconnect;
use crate::gateway::intent::ClientIntent;
use bytestring::ByteString;
use std::collections::VecDeque;

/// Reading from a client is paused once this many of its packets are waiting for earlier ones to be
/// applied.
pub(crate) const HELD_MAX: usize = 1_024;

/// The ordering state of one connection. It is allocated only while it is needed.
#[derive(Debug, Default)]
pub(crate) struct InboundOrder(LazyBox<PendingInbound>);

#[derive(Debug, Default)]
struct PendingInbound {
    /// The intents that are held until earlier intents are applied.
    held: VecDeque<ClientIntent>,
    /// Whether the last request passed to the routing layer is a SUBSCRIBE or UNSUBSCRIBE that may
    /// not be applied yet. Later packets must wait for it.
    has_barrier: bool,
    /// Set if the connection is to close once all earlier packets are applied.
    close: Option<CloseCause>,
}

impl StaticEmpty for PendingInbound {
    const NOTHING: &'static Self = &PendingInbound { held: VecDeque::new(), has_barrier: false, close: None };
}

/// Why a connection is scheduled to close.
#[derive(Debug)]
pub(crate) enum CloseCause {
    /// The client sent DISCONNECT.
    Disconnect(Box<Disconnect>),
    /// The network connection was lost.
    Lost,
    /// The client must reconnect and resend its unacknowledged publishes in order.
    Resend,
    /// A publish must be refused, and the refusal cannot be reported in an acknowledgement.
    Refuse(ReasonCode, &'static str),
    /// The client is sent to another node, with this Server Reference.
    Redirect(Option<Box<ByteString>>),
}

impl InboundOrder {
    /// Returns `intent` if it may be passed to the routing layer now; otherwise buffers it until
    /// earlier intents are applied. `is_settled` is true if all intents that this connection has
    /// passed on are applied.
    pub(super) fn admit(&mut self, intent: ClientIntent, is_settled: bool) -> Option<ClientIntent> {
        let is_barrier = matches!(intent, ClientIntent::Subscribe { .. } | ClientIntent::Unsubscribe { .. });
        let may_route = is_settled || (!is_barrier && !self.0.has_barrier);
        if !self.0.held.is_empty() || !may_route {
            self.0.held.push_back(intent);
            return None;
        }
        // Assign only if the value changes: a mutable access allocates the lazily boxed state.
        if self.0.has_barrier != is_barrier {
            self.0.has_barrier = is_barrier;
        }
        Some(intent)
    }

    /// Takes back the intent that was admitted last, and holds it until earlier intents are applied.
    pub(crate) fn hold_again(&mut self, intent: ClientIntent) {
        self.0.held.push_front(intent);
    }

    /// Holds `later` behind the intents that are already held, in time independent of its length.
    pub(super) fn hold_all(&mut self, mut later: VecDeque<ClientIntent>) {
        self.0.held.drain(..).rev().for_each(|intent| later.push_front(intent));
        self.0.held = later;
    }

    /// Takes the requests that were held back to keep the connection's packets in order. Called
    /// once all of its earlier requests are applied.
    pub(crate) fn take_held(&mut self) -> VecDeque<ClientIntent> {
        if self.is_closing() {
            self.0.has_barrier = false;
            return std::mem::take(&mut self.0.held);
        }
        self.0.take().held
    }

    /// Discards the requests that are held back until earlier ones are applied.
    pub(crate) fn discard(&mut self) {
        self.0.held = VecDeque::new();
    }

    /// Returns the number of requests that are held back until earlier ones are applied.
    pub(crate) fn len(&self) -> usize {
        self.0.held.len()
    }

    /// Whether the connection is scheduled to close and all of its packets are applied.
    /// `is_settled` is true if all intents that the connection has passed to the routing layer are
    /// applied.
    pub(super) fn is_ready_to_close(&self, is_settled: bool) -> bool {
        self.is_closing() && self.0.held.is_empty() && is_settled
    }

    /// Whether the connection is scheduled to close, so that further packets are ignored.
    pub(crate) fn is_closing(&self) -> bool {
        self.0.close.is_some()
    }

    /// Whether the client has sent a DISCONNECT that waits for its earlier packets.
    pub(crate) fn has_disconnect(&self) -> bool {
        matches!(self.0.close, Some(CloseCause::Disconnect(_)))
    }

    /// Schedules the connection to close. Returns false if it already was; the first cause stays.
    pub(crate) fn schedule_close(&mut self, cause: CloseCause) -> bool {
        let is_first = !self.is_closing();
        self.0.close.get_or_insert(cause);
        is_first
    }

    /// Takes the cause of the scheduled close.
    pub(super) fn take_close(&mut self) -> Option<CloseCause> {
        self.0.close.take()
    }
}

/// Returns the connection that sent `intent`, if this kind of intent must stay in order with the
/// connection's other packets.
pub(crate) fn ordered_conn(intent: &ClientIntent) -> Option<ConnId> {
    match intent {
        ClientIntent::Publish { conn, .. } => Some(*conn),
        ClientIntent::Answer { receipt, .. }
        | ClientIntent::Release { receipt, .. }
        | ClientIntent::Subscribe { receipt, .. }
        | ClientIntent::Unsubscribe { receipt, .. } => Some(receipt.conn()),
        ClientIntent::Attach { .. }
        | ClientIntent::Progress { .. }
        | ClientIntent::Detach { .. }
        | ClientIntent::ForgetExchanges { .. }
        | ClientIntent::Report { .. }
        | ClientIntent::Retained { .. }
        | ClientIntent::ReadRules { .. } => None,
    }
}
