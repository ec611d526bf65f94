//! The logical records of a backup. Their postcard encoding is part of the backup format, so a
//! change to them or to a nested type needs a new format version.

use crate::base::ids::{PacketId, QueuePos, SessionId, ShardId};
use crate::codec::packet::QoS;
use crate::message::Message;
use crate::shard::session::owner::SessionOwner;
use crate::shard::session::read_rules::ReadRules;
use crate::shard::session::subscription::Subscription;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The approximate encoded size of a record or delivery, apart from its strings and payload.
pub(crate) const ITEM_BYTES: u64 = 32;

/// One record of a backup. A message's `expires_at` is in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Record {
    /// A durable session.
    Session(Box<SessionBackup>),
    /// A will message to publish on restore, because its session is not restored or has already ended.
    Will(WillBackup),
    /// The packet identifiers of a session's QoS 2 publishes that await PUBREL.
    Inbound {
        /// The session's key.
        session: SessionId,
        /// The packet identifiers.
        ids: Vec<PacketId>,
    },
    /// A QoS 2 delivery that the client has received, and for which PUBREL is owed.
    Release {
        /// The session's key.
        session: SessionId,
        /// The shard that held the queue.
        shard: ShardId,
        /// The position in the queue, which determines the packet identifier.
        position: QueuePos,
    },
    /// A queued message, stored once for all session queues that have it as their next message.
    Queued {
        /// The message.
        message: Rc<Message>,
        /// One element for each queue.
        deliveries: Vec<DeliveryBackup>,
    },
    /// A retained message.
    Retained(Rc<Message>),
}

/// A durable session without its queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SessionBackup {
    /// Identifies the session within the backup.
    pub key: SessionId,
    /// The client identifier.
    pub client_id: ByteString,
    /// The user who owns the session. If `None`, the first user to resume the session becomes its owner.
    pub owner: Option<SessionOwner>,
    /// The session expiry interval in seconds; `u32::MAX` never expires.
    pub expiry_s: u32,
    /// The remainder of the expiry interval, if it was running.
    pub expires_in_ms: Option<u64>,
    /// The will, with the remainder of its delay in milliseconds.
    pub will: Option<(WillBackup, u64)>,
    /// The subscriptions.
    pub subscriptions: Vec<(TopicFilter, Subscription)>,
    /// The topics that the session may read through shared subscriptions. `None` allows all.
    pub read_rules: Option<Rc<ReadRules>>,
    /// The QoS 2 exchanges that an earlier restore has left to complete.
    pub exchanges: Qos2Exchanges,
}

/// A will message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WillBackup {
    /// The message, without an expiry time.
    pub message: Rc<Message>,
    /// The message expiry interval in seconds, counted from when the will is published.
    pub expiry_s: Option<u32>,
}

/// A message's place in one session's queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeliveryBackup {
    /// The session's key.
    pub session: SessionId,
    /// The position in the queue, which determines the packet identifier.
    pub position: QueuePos,
    /// Whether the message may have been sent to the client.
    pub maybe_sent: bool,
    /// The QoS to deliver with: 1 or 2.
    pub qos: QoS,
    /// The RETAIN flag to send.
    pub retain: bool,
    /// The subscription identifiers to send.
    pub subscription_ids: Vec<u32>,
    /// The shared subscription that matched, if any.
    pub group: Option<Rc<TopicFilter>>,
}

/// The QoS 2 exchanges of a restored session that no shard's queue represents. The gateway
/// completes them when the client connects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Qos2Exchanges {
    /// The client's publishes that were accepted, and await its PUBREL.
    pub inbound: BTreeSet<PacketId>,
    /// The deliveries for which the client may await PUBREL.
    pub releases: BTreeSet<PacketId>,
}

impl Qos2Exchanges {
    /// Whether no exchange is left.
    pub fn is_empty(&self) -> bool {
        self.inbound.is_empty() && self.releases.is_empty()
    }
}

impl SessionBackup {
    /// The approximate encoded size.
    pub(crate) fn bytes(&self) -> u64 {
        let will = self.will.as_ref().map_or(0, |(will, _)| will.message.size());
        let ids = 3 * (self.exchanges.inbound.len() + self.exchanges.releases.len()) as u64;
        ITEM_BYTES + self.client_id.len() as u64 + will + subscription_bytes(&self.subscriptions) + ids
    }
}

impl Record {
    /// The approximate encoded size.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Record::Session(session) => session.bytes(),
            Record::Will(WillBackup { message, .. }) | Record::Retained(message) => {
                ITEM_BYTES + message.size()
            }
            Record::Inbound { ids, .. } => ITEM_BYTES + 3 * ids.len() as u64,
            Record::Release { .. } => ITEM_BYTES,
            Record::Queued { message, deliveries } => {
                message.size() + ITEM_BYTES * (1 + deliveries.len() as u64)
            }
        }
    }

    /// Whether the record belongs to the first part of a backup, which holds sessions and wills.
    pub(crate) fn is_of_sessions(&self) -> bool {
        matches!(self, Record::Session(_) | Record::Will(_))
    }
}

pub(super) fn subscription_bytes(subscriptions: &[(TopicFilter, Subscription)]) -> u64 {
    subscriptions.iter().map(|(filter, _)| ITEM_BYTES + filter.as_str().len() as u64).sum()
}
