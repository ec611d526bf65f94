//! Intents: validated client requests that the gateway passes to the routing layer.

use crate::auth::Permissions;
use crate::base::ids::{ConnId, PacketId, QueuePos, SessionId, ShardId};
use crate::codec::ReasonCode;
use crate::codec::packet::SubscriptionOptions;
use crate::message::Message;
use crate::replication::Receipt;
use crate::shard::connection_op::ConnectionOp;
use crate::shard::retained_op::RetainedOp;
use crate::shard::{AttachOp, DeliveryStep, DetachOp, FencingToken, OwnerClaim};
use crate::topic::TopicFilter;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

/// A client request for the routing layer. A connection's intents are in the order of its packets.
#[derive(Debug)]
pub enum ClientIntent {
    /// A valid CONNECT: attach the connection to its session.
    Attach {
        /// The pending CONNACK.
        receipt: Receipt,
        /// The user who requests the session, which is checked against the session's owner.
        claim: OwnerClaim,
        /// The parameters of the log entry that binds the connection to its session.
        attach: Box<AttachOp>,
    },
    /// PUBLISH.
    Publish {
        /// The connection.
        conn: ConnId,
        /// The publisher's session.
        session: FencingToken,
        /// Whether the publisher's session outlives its connection.
        durable: bool,
        /// The pending PUBACK or PUBREC; `None` for QoS 0.
        receipt: Option<Receipt>,
        /// The packet identifier of a QoS 2 publish.
        inbound: Option<PacketId>,
        /// The message.
        message: Rc<Message>,
    },
    /// A response that changes no state but must stay in order with the connection's other
    /// responses: a refusal, or the acknowledgement of a duplicate.
    Answer {
        /// The pending response.
        receipt: Receipt,
        /// The reason code to send.
        reason: ReasonCode,
        /// For a QoS 2 publish that is to be refused, its session and packet identifier. If the
        /// session still holds that identifier, the publish is a retransmission of one that was
        /// accepted before the client lost a permission, and it is acknowledged as a duplicate
        /// instead. Refusing it would let the client reuse the identifier, and its next message
        /// would then be mistaken for a duplicate.
        unless_taken: Option<(SessionId, PacketId)>,
    },
    /// PUBREL of a durable session.
    Release {
        /// The session.
        session: FencingToken,
        /// The pending PUBCOMP.
        receipt: Receipt,
        /// The packet identifier.
        id: PacketId,
    },
    /// SUBSCRIBE.
    Subscribe {
        /// The session.
        session: FencingToken,
        /// Whether the session outlives its connection.
        durable: bool,
        /// The pending SUBACK.
        receipt: Receipt,
        /// The subscription identifier.
        subscription_id: Option<u32>,
        /// For each filter, the subscription or the reason for refusing it.
        filters: Vec<Result<(TopicFilter, SubscriptionOptions), ReasonCode>>,
    },
    /// UNSUBSCRIBE.
    Unsubscribe {
        /// The session.
        session: FencingToken,
        /// Whether the session outlives its connection.
        durable: bool,
        /// The pending UNSUBACK.
        receipt: Receipt,
        /// Each filter, or the reason for refusing it.
        filters: Vec<Result<TopicFilter, ReasonCode>>,
    },
    /// Progress of delivery from a shard's queue.
    Progress {
        /// The session.
        session: FencingToken,
        /// The shard.
        shard: ShardId,
        /// The action that waits for this entry to commit, if any: sending PUBREL, or resuming
        /// delivery.
        receipt: Option<Receipt>,
        /// The delivery step that each queue position has reached.
        steps: Vec<(QueuePos, DeliveryStep)>,
    },
    /// The end of a connection.
    Detach {
        /// Identifies the socket to close once the end of the connection is committed to the log.
        /// `Some` only if the client sent DISCONNECT.
        receipt: Option<Receipt>,
        /// The parameters of the log entry that marks the session as disconnected.
        detach: DetachOp,
    },
    /// Reports the read permissions of a session that may belong to shared subscriptions.
    ReadRules {
        /// The connection.
        conn: ConnId,
        /// The session.
        session: FencingToken,
        /// The client's permissions.
        permissions: Arc<Permissions>,
        /// Whether this connection has asked for a shared subscription.
        is_joining: bool,
    },
    /// Removes the record of a restored session's open QoS 2 exchanges from its shard.
    ForgetExchanges {
        /// The session.
        session: FencingToken,
        /// Whether to remove the outbound exchanges as well as the inbound ones, because the client has
        /// answered all PUBRELs.
        releases_too: bool,
    },
    /// Reports the start or the end of a connection to a shard. Nothing waits for the entry.
    Report {
        /// The shard.
        shard: ShardId,
        /// The report.
        op: Box<ConnectionOp>,
    },
    /// Asks for the next batch of a subscription's retained messages, or gives them up.
    Retained {
        /// The subscriber's connection.
        conn: ConnId,
        /// The shard of the messages.
        shard: ShardId,
        /// The request.
        op: RetainedOp,
    },
}

/// The intents that wait for the routing layer, and the connections that close once theirs are applied.
#[derive(Debug, Default)]
pub(super) struct IntentQueue {
    new: VecDeque<ClientIntent>,
    /// Batches of intents that a connection had held back. They precede `new`, the last batch first.
    requeued: Vec<VecDeque<ClientIntent>>,
    /// Connections that are scheduled to close, and may have no pending packets left.
    closing: VecDeque<ConnId>,
}

impl IntentQueue {
    pub(super) fn push(&mut self, intent: ClientIntent) {
        self.new.push_back(intent);
    }

    pub(super) fn extend(&mut self, intents: impl Iterator<Item = ClientIntent>) {
        self.new.extend(intents);
    }

    /// Puts held intents at the front, because they are older than their connection's queued ones.
    pub(super) fn requeue(&mut self, held: VecDeque<ClientIntent>) {
        if !held.is_empty() {
            self.requeued.push(held);
        }
    }

    /// Takes the oldest intent. An emptied batch stays in `requeued` until the next call, for
    /// `pop_rest_of_batch`.
    #[inline]
    pub(super) fn pop(&mut self) -> Option<ClientIntent> {
        while self.requeued.pop_if(|batch| batch.is_empty()).is_some() {}
        self.requeued.last_mut().unwrap_or(&mut self.new).pop_front()
    }

    /// Takes the remaining intents of the requeued batch that `pop` last took from, if there is one.
    pub(super) fn pop_rest_of_batch(&mut self) -> Option<VecDeque<ClientIntent>> {
        self.requeued.pop()
    }

    /// Drops the intents that `keeps` does not select. Those that a connection had held back stay.
    pub(super) fn retain_new(&mut self, keeps: impl FnMut(&ClientIntent) -> bool) {
        self.new.retain(keeps);
    }

    pub(super) fn push_closing(&mut self, id: ConnId) {
        self.closing.push_back(id);
    }

    pub(super) fn pop_closing(&mut self) -> Option<ConnId> {
        self.closing.pop_front()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.new.is_empty() && self.requeued.iter().all(VecDeque::is_empty) && self.closing.is_empty()
    }
}
