//! The entries of a shard's log.

use super::admin::AdminOp;
use super::backlog::BacklogOp;
use super::clean_batch::CleanChange;
use super::connection_op::ConnectionOp;
use super::cross_shard::CrossShardOp;
use super::downtime::DowntimeOp;
use super::late_wills::WillOp;
use super::queue::QueuedMessage;
pub use super::request_id::FencingToken;
use super::request_id::{GatewayId, SequenceStamp, UnloggedPublishId};
use super::retained_op::RetainedOp;
use super::session::migration::MigrationChunk;
use super::session::owner::{OwnerClaim, SessionOwner};
use super::session::read_rules::ReadRules;
use super::suspension_op::SuspensionOp;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{PacketId, QueuePos, ShardId};
use crate::base::limits::Limits;
use crate::base::time::{ClockOffset, WallTime};
use crate::codec::packet::{QoS, SubscriptionOptions};
use crate::event::DropReason;
use crate::message::Message;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// One entry of a shard's log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ShardEntry {
    /// The shard time, the clock for expiry, at which the entry was proposed. Shard time never goes
    /// backwards: a value earlier than that of the previous entry is treated as equal to it.
    pub at: WallTime,
    /// The sender and sequence number of the request, used for deduplication. `None` for an entry
    /// that the shard's leader or a standalone node creates itself: such an entry is either
    /// idempotent or never proposed twice.
    pub stamp: Option<SequenceStamp>,
    /// The operation to apply.
    pub op: Op,
}

/// An operation on the shard state. The variant order is part of the on-disk format: add new
/// variants at the end, and assign them a feature level ([`Op::level`]).
///
/// [`Op::Publish`], [`Op::Release`], [`Op::Progress`] and the operations on clean-session queues go to the
/// topic's shard. Other gateway requests go to the session's shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    /// A standalone node has started. Closes the connections of the previous process and sets the
    /// limits for subsequent entries. Limits are logged because they affect the outcome of an
    /// entry: a replay with different limits could drop acknowledged messages.
    Boot(QueueLimits),
    /// Advances shard time and processes expired deadlines.
    Tick,
    /// Attaches a connecting client to its session.
    Attach(Box<AttachOp>),
    /// Detaches a closed connection from its session.
    Detach(DetachOp),
    /// Publishes a message.
    Publish(PublishOp),
    /// PUBREL: releases the packet identifier of a QoS 2 publish.
    Release {
        /// The publisher's session.
        session: FencingToken,
        /// The packet identifier.
        id: PacketId,
    },
    /// SUBSCRIBE. A shard other than the session's accepts only subscriptions that it already has.
    Subscribe {
        /// The subscriber's session and connection.
        session: FencingToken,
        /// The subscription identifier, which applies to all the filters.
        subscription_id: Option<u32>,
        /// The topic filters with their options.
        filters: Vec<(TopicFilter, SubscriptionOptions)>,
    },
    /// UNSUBSCRIBE.
    Unsubscribe {
        /// The subscriber's session and connection.
        session: FencingToken,
        /// The topic filters to remove.
        filters: Vec<TopicFilter>,
    },
    /// Records the progress of delivery to a session.
    Progress {
        /// The subscriber's session and connection.
        session: FencingToken,
        /// The queue positions, each with its delivery outcome.
        steps: Vec<(QueuePos, DeliveryStep)>,
    },
    /// The first entry of a new leader. Sets the limits for subsequent entries, so that a replay
    /// has the same outcome. Unlike [`Op::Boot`], it closes no connections.
    Lead(QueueLimits),
    /// A gateway's lease has expired, so it has either crashed or closed its clients. Removes the
    /// state held for this gateway ID and for the IDs that its node used earlier.
    GatewayLost(GatewayId),
    /// Registers, at the session's home shard, that `shard` may hold packet identifiers of the
    /// session's QoS 2 publishes from now on. The home shard then tells `shard` when the session
    /// reconnects or ends.
    Touch {
        /// The publisher's session and connection.
        session: FencingToken,
        /// The shard that the session is about to publish to.
        shard: ShardId,
    },
    /// Subscribes the gateway to a filter on behalf of one clean session. These subscriptions are
    /// reference-counted, and each is undone by one [`Op::UnsubscribeClean`].
    SubscribeClean {
        /// The filter, without a share name.
        filter: TopicFilter,
        /// Whether to queue the matching retained messages.
        retained: bool,
        /// An ID of the SUBSCRIBE request. The queued retained messages carry this ID, so that the
        /// gateway delivers them only to the requesting session.
        tag: u64,
    },
    /// Unsubscribes the gateway from a filter on behalf of one clean session.
    UnsubscribeClean {
        /// The topic filter.
        filter: TopicFilter,
    },
    /// Acknowledges that the gateway has received a prefix of its clean-session queue (the messages for its
    /// clean sessions), so that the shard can discard that prefix.
    CleanProgress {
        /// The first position that the gateway still needs.
        upto: QueuePos,
    },
    /// Another shard has applied this shard's outbox operations up to a sequence number, so they
    /// can be discarded. Proposed by this shard's own leader.
    StreamConfirmed {
        /// The receiving shard.
        shard: ShardId,
        /// The last sequence number that the receiver has applied.
        upto: u64,
    },
    /// An operation from the outbox of another shard.
    Peer(CrossShardOp),
    /// A `$SYS` message that a node publishes about itself.
    Report(Rc<Message>),
    /// Raises the feature level of the state machine. Proposed only once every node that will apply
    /// this log supports that level.
    Level(FeatureLevel),
    /// Like `AttachOp`, but fails with `ApplyResult::NotOwner` if the session belongs to another user.
    AttachAs {
        /// The connecting user.
        claim: OwnerClaim,
        /// The connection parameters.
        attach: Box<AttachOp>,
    },
    /// Makes the connected user the owner of a session that has none, because it was created before
    /// the cluster enabled session ownership.
    Own {
        /// The session and its current connection.
        session: FencingToken,
        /// The connected user.
        user: SessionOwner,
    },
    /// Records the offset between a standalone node's wall clock and the shard's expiry clock, from
    /// which the node computes its downtime after a restart. A cluster member writes the offset to
    /// a node-local WAL record instead. A leader logs its own offset only to timestamp will messages.
    Clock(ClockOffset),
    /// Imports all or part of a session that is migrating from another node. Creates the session if
    /// necessary, and is not tied to any connection.
    Adopt {
        /// The client identifier.
        client_id: ByteString,
        /// The user to whom the session belongs.
        user: SessionOwner,
        /// The session expiry interval, in seconds.
        expiry_s: u32,
        /// The migrated session state.
        moved: Box<MigrationChunk>,
    },
    /// Logs a publish that was first tried as an unlogged publish (delivered without a log entry),
    /// so that some subscribers may already have received it.
    RetryUnlogged {
        /// The message.
        publish: PublishOp,
        /// The ID of the earlier attempt to deliver this message without a log entry. Gateways use
        /// the ID to avoid delivering the message twice.
        unlogged_id: UnloggedPublishId,
    },
    /// Queries whether the shard holds an unreleased QoS 2 publish with this packet identifier.
    AskTaken {
        /// The publisher's session.
        session: FencingToken,
        /// The packet identifier.
        id: PacketId,
    },
    /// Sets the topics that a session may read. The shard stores these rules only if the session has a shared
    /// subscription or a durable one, or is about to get one.
    SetReadRules {
        /// The session and its current connection.
        session: FencingToken,
        /// The rules. `None` allows every topic.
        rules: Option<Rc<ReadRules>>,
        /// Whether the connection has requested such a subscription. If so, the rules are stored
        /// even though the entry that adds the subscription may not be applied yet.
        is_joining: bool,
    },
    /// An administrator's operation.
    Admin(Box<AdminOp>),
    /// Maintains the message segments.
    Backlog(Box<BacklogOp>),
    /// [`Op::Progress`] for several sessions of one gateway.
    ProgressBatch(Vec<(FencingToken, Vec<(QueuePos, DeliveryStep)>)>),
    /// Records when connections with a retained will message ended, to detect late will messages.
    Will(WillOp),
    /// Publishes a presence event, or records or skips the message on which a session is stuck.
    Connection(Box<ConnectionOp>),
    /// Suspends or resumes the delivery to the connections of gateways that may have failed.
    Suspension(Box<SuspensionOp>),
    /// Records the end of an outage, or corrects its length.
    Downtime(DowntimeOp),
    /// Advances or closes a cursor through the retained messages of a subscription.
    Retained(RetainedOp),
    /// Several changes of the gateway's subscriptions, which apply in order.
    CleanBatch(Vec<CleanChange>),
}

impl Op {
    /// The client's publish, if this operation is one.
    pub fn publish(&self) -> Option<&PublishOp> {
        match self {
            Op::Publish(publish) | Op::RetryUnlogged { publish, .. } => Some(publish),
            _ => None,
        }
    }

    /// The delivery progress that this operation reports, by session.
    pub fn progress(&self) -> impl Iterator<Item = (FencingToken, &[(QueuePos, DeliveryStep)])> {
        let (one, batch) = match self {
            Op::Progress { session, steps } => (Some((*session, &steps[..])), &[][..]),
            Op::ProgressBatch(batch) => (None, &batch[..]),
            _ => (None, &[][..]),
        };
        one.into_iter().chain(batch.iter().map(|(session, steps)| (*session, &steps[..])))
    }

    /// Whether this operation subscribes its gateway to a filter.
    pub(crate) fn subscribes_clean(&self) -> bool {
        match self {
            Op::SubscribeClean { .. } => true,
            Op::CleanBatch(changes) => changes.iter().any(|it| matches!(it, CleanChange::Subscribe { .. })),
            _ => false,
        }
    }

    /// The feature level required to apply this operation.
    pub fn level(&self) -> FeatureLevel {
        match self {
            Op::Level(level) => *level,
            Op::Peer(op) => op.level(),
            Op::Will(_) => FeatureLevel::LATE_WILLS,
            Op::Suspension(_) => FeatureLevel::SUSPENSIONS,
            Op::Retained(_) => FeatureLevel::RETAINED_CURSORS,
            Op::CleanBatch(_) => FeatureLevel::CLEAN_BATCHES,
            Op::Progress { .. } | Op::ProgressBatch(_)
                if self.progress().flat_map(|(_, steps)| steps).any(|(_, step)| step.is_lock_step()) =>
            {
                FeatureLevel::LOCKED_QUEUES
            }
            Op::Progress { steps, .. } if steps.iter().any(|(_, step)| *step == DeliveryStep::Declined) => {
                FeatureLevel::READ_RULES
            }
            Op::Backlog(op) => op.level(),
            Op::SetReadRules { .. } => FeatureLevel::READ_RULES,
            Op::Admin(op) if matches!(**op, AdminOp::MarkArchive { .. }) => FeatureLevel::ARCHIVE,
            Op::Admin(op) if matches!(**op, AdminOp::DeleteOwnedSession { .. }) => {
                FeatureLevel::LOCKED_QUEUES
            }
            Op::Admin(_) => FeatureLevel::ADMINISTRATION,
            Op::Connection(_) => FeatureLevel::CONNECTION_REPORTS,
            Op::ProgressBatch(_) => FeatureLevel::PROGRESS_BATCHES,
            Op::AttachAs { .. } | Op::Own { .. } | Op::Adopt { .. } => FeatureLevel::OWNED_SESSIONS,
            Op::Downtime(_) => FeatureLevel::CLOCK_AGREEMENT,
            Op::Clock(_) => FeatureLevel::CLOCK_OFFSETS,
            Op::RetryUnlogged { .. } => FeatureLevel::UNLOGGED_PUBLISHES,
            Op::AskTaken { .. } => FeatureLevel::PACKET_ID_QUERIES,
            Op::Boot(_)
            | Op::Tick
            | Op::Attach(_)
            | Op::Detach(_)
            | Op::Publish(_)
            | Op::Release { .. }
            | Op::Subscribe { .. }
            | Op::Unsubscribe { .. }
            | Op::Progress { .. }
            | Op::Lead(_)
            | Op::GatewayLost(_)
            | Op::Touch { .. }
            | Op::SubscribeClean { .. }
            | Op::UnsubscribeClean { .. }
            | Op::CleanProgress { .. }
            | Op::StreamConfirmed { .. }
            | Op::Report(_) => FeatureLevel::FIRST,
        }
    }
}

/// The limits that affect the outcome of an entry. The fields mirror those of [`Limits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of `Limits`")]
pub struct QueueLimits {
    pub queue_messages_max: u32,
    pub queue_bytes_max: u64,
    pub subscriptions_max: u32,
    pub sessions_max: u32,
    pub retained_messages_max: u32,
    pub retained_bytes_max: u64,
}

impl From<&Limits> for QueueLimits {
    fn from(limits: &Limits) -> Self {
        QueueLimits {
            queue_messages_max: limits.queue_messages_max,
            queue_bytes_max: limits.queue_bytes_max,
            subscriptions_max: limits.subscriptions_max,
            sessions_max: limits.sessions_max,
            retained_messages_max: limits.retained_messages_max,
            retained_bytes_max: limits.retained_bytes_max,
        }
    }
}

/// A request to connect a client to its session (MQTT CONNECT). The client's gateway is the sender
/// recorded in the log entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AttachOp {
    /// The client identifier.
    pub client_id: ByteString,
    /// Whether an existing session is discarded. \[MQTT-3.1.2-4\]
    pub clean_start: bool,
    /// The session expiry interval, in seconds; `u32::MAX` never expires.
    pub expiry_s: u32,
    /// The maximum number of unacknowledged messages in flight to the client.
    pub window: u16,
    /// The will message, if any.
    pub will: Option<StoredWill>,
    /// The delivery state of the connection being taken over, as far as the proposer knows it.
    pub old: TakeoverDeliveryState,
    /// The condition on the session's latest connection that must hold for this connection to be
    /// accepted.
    pub expected: AttachPrecondition,
}

/// The compare-and-set precondition for connecting a client to its session. It fails if another
/// connection has been accepted in the meantime, possibly because this client gave up and connected
/// elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttachPrecondition {
    /// No precondition. Used where attaches are always applied in the order in which the clients
    /// connected, as on a standalone node.
    Anything,
    /// The session's latest connection must have this session ID and epoch. `None` requires that no
    /// session exists.
    Last(Option<FencingToken>),
}

/// The delivery state of a connection that is being taken over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TakeoverDeliveryState {
    /// The delivery state is unknown, for example because the old connection is on another node or
    /// does not exist.
    Unknown,
    /// No message was sent on the connection.
    Silent,
    /// Messages may have been sent. Holds the old connection's session and epoch, and the first
    /// unsent position of each shard's queue.
    Sent(FencingToken, SendPositions),
}

/// The first unsent position of each shard's queue on a connection. Nothing was sent from shards
/// that are not listed.
pub type SendPositions = Vec<(ShardId, QueuePos)>;

/// A will message with its delay and expiry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredWill {
    /// The will delay interval, in seconds.
    pub delay_s: u32,
    /// The message expiry interval in seconds, counted from when the will is published.
    pub expiry_s: Option<u32>,
    /// The message, without its expiry.
    pub message: Message,
}

/// The end of a connection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DetachOp {
    /// The session and the connection that ended.
    pub session: FencingToken,
    /// A new session expiry, from DISCONNECT.
    pub expiry_s: Option<u32>,
    /// Whether the will is deleted without being sent: DISCONNECT with 0x00. \[MQTT-3.14.4-3\]
    pub discard_will: bool,
    /// For each shard's queue of the session, the first position that was not sent on this
    /// connection.
    pub sent: SendPositions,
    /// The delay before the session expiry and the will delay start, in milliseconds. Nonzero only
    /// if the client may already be reconnecting, in which case it is the maximum time that the new
    /// connection may take to resume the session.
    pub grace_ms: u32,
}

/// A published message, with its packet identifier if it is QoS 2 from a durable session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PublishOp {
    /// The publisher's session and epoch.
    pub session: FencingToken,
    /// The QoS 2 packet identifier to keep until PUBREL. If the session's home is another shard,
    /// the gateway has first sent [`Op::Touch`] there to record that this shard holds such
    /// identifiers.
    pub inbound: Option<PacketId>,
    /// The message.
    #[serde(deserialize_with = "Message::read_shared")]
    pub message: Rc<Message>,
}

/// The delivery outcome of a position in a session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryStep {
    /// PUBREL must be sent next. Either PUBREC has arrived, or a QoS 2 message was dropped after it
    /// may have been sent, in which case the client may be waiting for PUBREL.
    Received,
    /// The message was delivered, or dropped with a recorded reason.
    Done,
    /// The client is not authorized to read this message of a shared subscription, so the shard
    /// reassigns the message to another member.
    Declined,
    /// The client's permission to read this message was withdrawn after it was queued, so the shard sets it aside.
    Locked,
    /// Precedes `Unlock`. The gateway will not send the messages from this position up to that of `Unlock`.
    Requeue,
    /// The client's permissions have changed. The shard appends the locked messages at this position or later, and
    /// moves the unsent ones behind them.
    Unlock,
}

impl DeliveryStep {
    /// Whether the step locks or unlocks messages, and thus completes no delivery.
    pub(super) fn is_lock_step(self) -> bool {
        matches!(self, DeliveryStep::Locked | DeliveryStep::Requeue | DeliveryStep::Unlock)
    }

    /// The step for a dropped message. A QoS 2 message that may have been sent still needs a
    /// PUBREL, because the client may have answered with PUBREC and be holding the packet
    /// identifier. A client that never got the message answers the PUBREL with PUBCOMP too, so the
    /// exchange ends either way. \[MQTT-4.3.3-7, -13, MQTT-4.4.0-1\]
    pub(crate) fn of_drop(qos: QoS, maybe_sent: bool) -> Self {
        if maybe_sent && qos == QoS::ExactlyOnce { DeliveryStep::Received } else { DeliveryStep::Done }
    }

    /// The step for a message that cannot be sent to its client. A QoS 0 or 2 message that may have been
    /// sent must not go to another member of a shared subscription. \[MQTT-4.8.2-4\]
    pub(crate) fn of_unsendable(queued: &QueuedMessage, reason: DropReason, maybe_sent: bool) -> Self {
        match DeliveryStep::of_drop(queued.qos, maybe_sent) {
            DeliveryStep::Done if maybe_sent && queued.qos == QoS::AtMostOnce => DeliveryStep::Done,
            DeliveryStep::Done if reason == DropReason::NotAuthorized && queued.group.is_some() => {
                DeliveryStep::Declined
            }
            step => step,
        }
    }
}
