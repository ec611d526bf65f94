//! The results of applying an entry.

use super::admin::AdminOpResult;
use super::clean_batch::CleanSubscribed;
use super::entry::FencingToken;
use super::request_id::GatewayId;
use super::session::owner::SessionOwner;
use super::shard_set::ShardSet;
use crate::base::ids::{Offset, QueuePos, SessionId, ShardId};
use crate::codec::ReasonCode;
use crate::codec::packet::QoS;
use crate::event::{DropReason, SessionEnd};
use crate::message::Message;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The result of applying an entry, returned to its proposer. Results are cached for retries, so
/// the variant order is part of the on-disk format: add new variants at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ApplyResult {
    /// The session was taken over by another connection, or has ended. Nothing changed.
    Fenced,
    /// The client was attached to its session.
    Attached {
        /// The session and the epoch of the new connection.
        session: FencingToken,
        /// Whether the session existed. \[MQTT-3.2.2-2\]
        present: bool,
        /// Whether the session outlives its connection.
        durable: bool,
        /// Shards that may have a queue for the session.
        consuming: ShardSet,
        /// Shards that may hold packet identifiers of the session's QoS 2 publishes.
        touched: ShardSet,
    },
    /// The attach was rejected because `sessions_max` is reached.
    SessionsFull,
    /// The message was accepted.
    Accepted {
        /// Whether the message matched a session on this shard, or was queued for a gateway's clean
        /// sessions.
        matched: bool,
    },
    /// The packet identifier is in use, so the publish is a retransmission and has no effect.
    /// \[MQTT-4.3.3-10\]
    Duplicate,
    /// A limit on retained messages is reached. The message was refused.
    RetainedFull,
    /// The result of `Op::Release` (PUBREL) or `Op::AskTaken`.
    Released {
        /// Whether the packet identifier was in use.
        known: bool,
    },
    /// The result for each filter of a SUBSCRIBE, in order.
    Subscribed(Vec<Result<QoS, ReasonCode>>),
    /// For each filter of an UNSUBSCRIBE, whether the subscription existed.
    Unsubscribed(Vec<bool>),
    /// The entry was applied and has no further result.
    Applied,
    /// The request's sequence number is not the next one expected from its sender. Nothing changed.
    OutOfTurn {
        /// The next sequence number that the shard expects.
        expected: u64,
    },
    /// The request was rejected because of its sender: the shard has dropped the sender, or does
    /// not know it although it has received responses, or the sender may not request this operation.
    /// Nothing changed.
    UnknownProducer,
    /// The request is a duplicate, and its response is no longer cached because the sender has
    /// already confirmed receiving it.
    AnsweredBefore,
    /// The session's home shard has recorded that the shard named in `Op::Touch` may hold the
    /// session's QoS 2 packet identifiers. The session may now publish QoS 2 messages there.
    Touched,
    /// The gateway is now subscribed to the filter.
    Hearing {
        /// The position in the gateway's queue of clean-session messages at which the subscription
        /// takes effect. Any requested retained messages precede it, and carry the ID of the
        /// SUBSCRIBE request.
        from: QueuePos,
    },
    /// The connection was not attached to the session, typically because another connection has
    /// attached since the gateway last read the session. Nothing changed, and the gateway must
    /// retry.
    AttachedSince {
        /// The session ID and epoch of the client's latest connection; `None` if there is no
        /// session.
        last: Option<FencingToken>,
    },
    /// The session belongs to another user. Nothing changed.
    NotOwner {
        /// The session's owner.
        owner: SessionOwner,
    },
    /// The result of an administrator's operation.
    Admin(AdminOpResult),
    /// A subscriber's queue is full. The message was refused.
    QueueFull,
    /// An `Op::ProgressBatch` was applied, except for these connections, which are fenced.
    PartlyFenced(Vec<FencingToken>),
    /// The gateway's subscription was counted, but its clean-session queue has no capacity for the retained
    /// messages. The gateway must repeat the request once it has consumed the queue.
    CleanBusy {
        /// The end of the clean-session queue.
        tail: QueuePos,
        /// The number of retained messages that match the filter.
        retained: u64,
    },
    /// Like [`ApplyResult::Hearing`], but the gateway must fetch further retained messages from a cursor.
    CursorOpened {
        /// The position in the clean-session queue at which the subscription takes effect.
        from: QueuePos,
    },
    /// The result of `Op::Retained`.
    RetainedBatch {
        /// The position after the batch, in the session's queue or the clean-session queue.
        end: QueuePos,
        /// Whether the gateway needs no further request.
        is_last: bool,
    },
    /// The message was refused, because it could overtake an earlier one that a full queue has refused.
    BehindRefusal,
    /// The result of each subscription of an `Op::CleanBatch`, in order.
    CleanBatch(Vec<CleanSubscribed>),
}

/// The response to a sequenced request, cached until the producer confirms receiving it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CachedResponse {
    /// The result of the request.
    pub verdict: ApplyResult,
    /// The response may be sent only after each of these shards has confirmed that it has applied
    /// this shard's outbox operations up to the given sequence number.
    pub awaits: Vec<(ShardId, u64)>,
}

/// A side effect of applying an entry, for the caller to act on.
#[derive(Clone, Debug, PartialEq)]
pub enum SideEffect {
    /// A message was published, and must be delivered to the matching connected clean sessions.
    Live {
        /// The message.
        message: Rc<Message>,
        /// For QoS 0, the gateways with matching clean sessions when the message was applied. Empty
        /// for QoS 1 and 2, because those messages are queued for each gateway instead.
        subscriber_gateways: Vec<GatewayId>,
    },
    /// A session's queue has new messages.
    Ready(SessionId),
    /// A QoS 0 delivery to a session subscribed on this shard. It is lost if the session is not
    /// connected.
    Qos0Publish {
        /// The session.
        session: SessionId,
        /// The message.
        message: Rc<Message>,
        /// The RETAIN flag to send.
        retain: bool,
        /// Subscription identifiers to send.
        subscription_ids: Vec<u32>,
    },
    /// Another connection has taken the session over.
    Evicted {
        /// The session ID and epoch of the connection that was taken over.
        session: FencingToken,
        /// The gateway of the old connection.
        gateway: GatewayId,
    },
    /// A session ended.
    Ended {
        /// The session.
        session: SessionId,
        /// The client identifier.
        client_id: ByteString,
        /// The reason.
        why: SessionEnd,
    },
    /// A will was published.
    WillSent {
        /// The client identifier.
        client_id: ByteString,
    },
    /// A message was dropped.
    Dropped {
        /// The subscriber that misses the message. `None` if the drop is not specific to one
        /// session.
        client_id: Option<ByteString>,
        /// The message.
        message: Rc<Message>,
        /// The reason.
        reason: DropReason,
    },
    /// This connection may now read its session's queue.
    Bound(FencingToken),
    /// This connection may no longer read its session's queue.
    Unbound {
        /// The session and the connection.
        session: FencingToken,
        /// The connection's gateway.
        gateway: GatewayId,
    },
    /// The queue of messages for a gateway's clean sessions has new entries.
    CleanReady(GatewayId),
    /// The outbox for another shard has new operations.
    Forward {
        /// The receiving shard.
        to: ShardId,
    },
    /// Messages that were queued on disk were dropped without being read.
    BacklogDropped {
        /// The subscriber that misses the messages.
        client_id: ByteString,
        /// The number of messages.
        count: u64,
        /// The reason.
        reason: DropReason,
    },
    /// A late will message was not published, because another client had written its topic since it was due.
    WillSuperseded(Rc<Message>),
    /// A connection must fetch its session's remaining retained messages, and hold back QoS 0 meanwhile.
    RetainedPending {
        /// The session and the connection.
        session: FencingToken,
        /// The connection's gateway.
        gateway: GatewayId,
        /// The position after the retained messages that are already in the session's queue.
        end: QueuePos,
    },
    /// A retained message was replaced or deleted, or has expired.
    RetainedRemoved {
        /// The offset at which the message was stored.
        offset: Offset,
        /// The message.
        message: Rc<Message>,
    },
    /// A full queue has refused a publish.
    Refused {
        /// The client identifier or the shared subscription that owns the queue.
        queue: ByteString,
    },
}
