//! A connection's inbound packets that are held until earlier packets are applied.

use crate::base::lazy_box::Empty;
use crate::codec::ReasonCode;
use crate::codec::packet::Disconnect;
use crate::gateway::intent::Intent;
use std::collections::VecDeque;

/// A connection's inbound packets that are held until earlier packets are applied.
#[derive(Debug, Default)]
pub(crate) struct HeldPackets {
    pub(crate) waiting: VecDeque<Intent>,
    /// Whether the last packet passed to routing is a SUBSCRIBE or UNSUBSCRIBE that may not be
    /// applied yet.
    pub(crate) is_changing: bool,
    /// Set if the connection is to close once all earlier packets are applied.
    pub(crate) end: Option<End>,
}

/// How a connection ends.
#[derive(Debug)]
pub(crate) enum End {
    /// The client sent DISCONNECT.
    Said(Box<Disconnect>),
    /// The network connection was lost.
    Lost,
    /// The client must reconnect and resend its unacknowledged publishes in order.
    Resend,
    /// A publish must be refused, and the refusal cannot be reported in an acknowledgement.
    Refuse(ReasonCode, &'static str),
}

impl Empty for HeldPackets {
    const NOTHING: &'static Self = &HeldPackets { waiting: VecDeque::new(), is_changing: false, end: None };
}

impl HeldPackets {
    /// Whether the connection is closing, so that further packets are ignored.
    pub(crate) fn has_ended(&self) -> bool {
        self.end.is_some()
    }

    /// Removes the waiting packets.
    pub(crate) fn take_waiting(&mut self) -> VecDeque<Intent> {
        std::mem::take(&mut self.waiting)
    }
}
