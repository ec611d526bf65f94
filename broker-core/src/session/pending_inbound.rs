//! A connection's inbound packets that are held until earlier packets are applied.

use super::intent::Intent;
use crate::base::seldom::Nothing;
use crate::codec::ReasonCode;
use crate::codec::packet::Disconnect;
use std::collections::VecDeque;

/// A connection's inbound packets that are held until earlier packets are applied.
#[derive(Debug, Default)]
pub(super) struct HeldPackets {
    pub(super) waiting: VecDeque<Intent>,
    /// Whether the last packet passed to routing is a SUBSCRIBE or UNSUBSCRIBE that may not be
    /// applied yet.
    pub(super) is_changing: bool,
    /// Set if the connection is to close once all earlier packets are applied.
    pub(super) end: Option<End>,
}

/// How a connection ends.
#[derive(Debug)]
pub(super) enum End {
    /// The client sent DISCONNECT.
    Said(Box<Disconnect>),
    /// The network connection was lost.
    Lost,
    /// The client must reconnect and resend its unacknowledged publishes in order.
    Resend,
    /// A publish must be refused, and the refusal cannot be reported in an acknowledgement.
    Refuse(ReasonCode, &'static str),
}

impl Nothing for HeldPackets {
    const NOTHING: &'static Self = &HeldPackets { waiting: VecDeque::new(), is_changing: false, end: None };
}

impl HeldPackets {
    /// Whether the connection is closing, so that further packets are ignored.
    pub(super) fn has_ended(&self) -> bool {
        self.end.is_some()
    }

    /// Removes the waiting packets.
    pub(super) fn take_waiting(&mut self) -> VecDeque<Intent> {
        std::mem::take(&mut self.waiting)
    }
}
