//! Tickets: the actions to perform when proposed entries commit.

use crate::base::ids::{ConnId, Incarnation, PacketId};
use crate::codec::ReasonCode;
use crate::codec::packet::SubscriptionOptions;
use crate::message::Message;
use crate::replication::Receipt;
use crate::topic::TopicFilter;
use std::rc::Rc;

/// One filter of a SUBSCRIBE, classified by the component that handles it.
#[derive(Debug)]
pub(super) enum SubscribeTarget {
    /// Refused without a log entry.
    Refused(ReasonCode),
    /// A durable session's subscription or a shared subscription, added through the shard's log.
    Shard,
    /// A clean session's subscription, handled by the gateway.
    Hub(TopicFilter, SubscriptionOptions),
}

/// One filter of an UNSUBSCRIBE, classified by the component that handles it.
#[derive(Debug)]
pub(super) enum UnsubscribeTarget {
    /// Refused without a log entry.
    Refused(ReasonCode),
    /// A durable session's subscription or a shared subscription, removed through the shard's log.
    Shard,
    /// A clean session's subscription, handled by the gateway.
    Hub(TopicFilter),
}

/// The action to perform when a proposed entry commits.
#[derive(Debug)]
pub(super) enum Ticket {
    /// No action.
    Silent,
    /// Allow the next `Op::Tick`, the entry that advances the shard's clock, to be proposed.
    Tick,
    /// Count one `$SYS` report message as committed.
    Report,
    /// Respond to an administrator's request.
    Admin { number: u64 },
    /// Close the connection, if the client is waiting for that after DISCONNECT.
    Close { receipt: Option<Receipt> },
    /// Send PUBREL if `receipt` is set, and resume delivering the session's queued messages.
    Progress { session: Incarnation, receipt: Option<Receipt> },
    /// Deliver and acknowledge a logged publish.
    Publish { conn: ConnId, receipt: Option<Receipt> },
    /// Deliver and acknowledge an unlogged publish, in order with the connection's other packets.
    Volatile { conn: ConnId, receipt: Option<Receipt>, message: Rc<Message> },
    /// Send a response that has no log entry, in order with the connection's other responses.
    Answer { receipt: Receipt, reason: ReasonCode, unless_taken: Option<(Incarnation, PacketId)> },
    /// Send CONNACK.
    Attach { receipt: Receipt },
    /// Send PUBCOMP.
    Release { receipt: Receipt },
    /// Send SUBACK.
    Subscribe { receipt: Receipt, subscription_id: Option<u32>, filters: Vec<SubscribeTarget> },
    /// Send UNSUBACK.
    Unsubscribe { receipt: Receipt, filters: Vec<UnsubscribeTarget> },
}

impl Ticket {
    /// Returns the connection whose later packets must wait for this entry to commit, if any.
    pub(super) fn ordered_connection(&self) -> Option<ConnId> {
        match self {
            Ticket::Publish { conn, .. } | Ticket::Volatile { conn, .. } => Some(*conn),
            Ticket::Answer { receipt, .. }
            | Ticket::Release { receipt }
            | Ticket::Subscribe { receipt, .. }
            | Ticket::Unsubscribe { receipt, .. } => Some(receipt.conn()),
            Ticket::Silent | Ticket::Tick | Ticket::Report | Ticket::Close { .. } => None,
            Ticket::Progress { .. } | Ticket::Attach { .. } | Ticket::Admin { .. } => None,
        }
    }
}
