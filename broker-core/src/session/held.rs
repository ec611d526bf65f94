//! Packets of a connection that wait until earlier ones have taken effect.

use super::intent::Intent;
use crate::base::seldom::Nothing;
use crate::codec::ReasonCode;
use crate::codec::packet::Disconnect;
use std::collections::VecDeque;

/// Packets of one connection that wait for earlier ones.
#[derive(Debug, Default)]
pub(super) struct HeldPackets {
    pub(super) waiting: VecDeque<Intent>,
    /// Whether the last packet that was let through changes subscriptions, and may not have taken
    /// effect yet.
    pub(super) is_changing: bool,
    /// Set if the connection ends once all earlier packets were let through.
    pub(super) end: Option<End>,
}

/// How a connection ends.
#[derive(Debug)]
pub(super) enum End {
    /// By DISCONNECT.
    Said(Box<Disconnect>),
    /// It was lost.
    Lost,
    /// The client must reconnect, and resend its unanswered publishes in order.
    Resend,
    /// A publish cannot be accepted, and the client cannot be told so in an answer.
    Refuse(ReasonCode, &'static str),
}

impl Nothing for HeldPackets {
    const NOTHING: &'static Self = &HeldPackets { waiting: VecDeque::new(), is_changing: false, end: None };
}

impl HeldPackets {
    /// Whether further packets are ignored.
    pub(super) fn has_ended(&self) -> bool {
        self.end.is_some()
    }

    /// Removes the waiting packets.
    pub(super) fn take_waiting(&mut self) -> VecDeque<Intent> {
        std::mem::take(&mut self.waiting)
    }
}
