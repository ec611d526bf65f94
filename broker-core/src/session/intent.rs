//! What a client asks for. Routing decides about it.

use crate::auth::Permissions;
use crate::base::ids::{ConnId, Incarnation, PacketId, Position, ShardId};
use crate::codec::ReasonCode;
use crate::codec::packet::SubscriptionOptions;
use crate::message::Message;
use crate::replication::Receipt;
use crate::shard::{Attach, Attachment, Claim, Detach, Step};
use crate::topic::TopicFilter;
use std::rc::Rc;
use std::sync::Arc;

/// A request of a client. Intents of a connection have the order of its packets.
#[derive(Debug)]
pub enum Intent {
    /// CONNECT, if it is valid.
    Attach {
        /// Owed: CONNACK.
        receipt: Receipt,
        /// The user who asks.
        claim: Claim,
        /// What to attach.
        attach: Box<Attach>,
    },
    /// PUBLISH.
    Publish {
        /// The connection.
        conn: ConnId,
        /// The publisher's session.
        session: Attachment,
        /// Whether that session outlives its connection.
        durable: bool,
        /// Owed: PUBACK or PUBREC; nothing for QoS 0.
        receipt: Option<Receipt>,
        /// The packet identifier of a QoS 2 publish.
        inbound: Option<PacketId>,
        /// The message.
        message: Rc<Message>,
    },
    /// An answer without effect, in order with the other answers of the connection: a refusal, or
    /// the answer to a duplicate.
    Answer {
        /// Owed.
        receipt: Receipt,
        /// What to answer.
        reason: ReasonCode,
        /// A refused QoS 2 publish may be the resend of one that was accepted before its client
        /// lost a right. Then it is answered as a duplicate. Otherwise the client would use the
        /// identifier again while it is still remembered.
        unless_taken: Option<(Incarnation, PacketId)>,
    },
    /// PUBREL of a durable session.
    Release {
        /// The session.
        session: Attachment,
        /// Owed: PUBCOMP.
        receipt: Receipt,
        /// The packet identifier.
        id: PacketId,
    },
    /// SUBSCRIBE.
    Subscribe {
        /// The session.
        session: Attachment,
        /// Whether it outlives its connection.
        durable: bool,
        /// Owed: SUBACK.
        receipt: Receipt,
        /// The subscription identifier.
        subscription_id: Option<u32>,
        /// The filters, or why each is refused.
        filters: Vec<Result<(TopicFilter, SubscriptionOptions), ReasonCode>>,
    },
    /// UNSUBSCRIBE.
    Unsubscribe {
        /// The session.
        session: Attachment,
        /// Whether it outlives its connection.
        durable: bool,
        /// Owed: UNSUBACK.
        receipt: Receipt,
        /// The filters, or why each is refused.
        filters: Vec<Result<TopicFilter, ReasonCode>>,
    },
    /// Progress of delivery from a shard's queue.
    Progress {
        /// The session.
        session: Attachment,
        /// The shard.
        shard: ShardId,
        /// Owed: PUBREL, or more of the queue, if that waits for this entry.
        receipt: Option<Receipt>,
        /// The steps.
        steps: Vec<(Position, Step)>,
    },
    /// The end of a connection.
    Detach {
        /// Owed: closing the socket, if the client has said DISCONNECT.
        receipt: Option<Receipt>,
        /// What becomes of the session.
        detach: Detach,
    },
    /// The rights of a session that may be a member of shared subscriptions.
    #[non_exhaustive]
    ReadRules {
        /// The connection.
        conn: ConnId,
        /// The session.
        session: Attachment,
        /// Its rights.
        permissions: Arc<Permissions>,
        /// Whether this connection has asked for a shared subscription.
        is_joining: bool,
    },
}
