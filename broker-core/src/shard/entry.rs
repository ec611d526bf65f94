//! The entries of a shard's log.

pub use super::attachment::Attachment;
use super::moved::Moved;
use super::owner::{Claim, Owner};
use super::peer::PeerOp;
use super::queue::Queued;
use super::read_rules::ReadRules;
use super::stream::{GatewayId, Passage, Stamp};
use crate::base::ids::{PacketId, Position, ShardId};
use crate::base::level::Level;
use crate::base::limits::Limits;
use crate::base::time::{ClockOffset, WallTime};
use crate::codec::packet::{QoS, SubscriptionOptions};
use crate::event::DropReason;
use crate::message::Message;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The proposer's shard time. Shard time never goes back: a lower one counts as that of the
    /// last entry.
    pub at: WallTime,
    /// The producer and number of the request, so that it is applied only once. `None` for entries
    /// of the proposer itself. Such an entry has no effect if it comes twice, or the proposer makes
    /// sure that it does not.
    pub stamp: Option<Stamp>,
    /// What changes.
    pub op: Op,
}

/// What an entry changes. The order of variants is part of the format on disk: new ones go to the
/// end, and belong to a level ([`Op::level`]).
///
/// [`Op::Publish`], [`Op::Release`], [`Op::Progress`] and those of the hub go to the topic's shard.
/// Other requests of gateways go to the session's shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    /// A new process. Connections of the previous one have ended, and these limits apply from here
    /// on. They are in the log because they decide what becomes of an entry: with limits that were
    /// changed in between, a replay would drop what was acknowledged.
    Boot(QueueLimits),
    /// Time passes: carries out what is due.
    Tick,
    /// A client connects.
    Attach(Box<Attach>),
    /// A connection has ended.
    Detach(Detach),
    /// A message.
    Publish(Publish),
    /// PUBREL: the packet identifier of a QoS 2 publish is free again.
    Release {
        /// The publisher's session.
        session: Attachment,
        /// The identifier.
        id: PacketId,
    },
    /// SUBSCRIBE.
    Subscribe {
        /// The session.
        session: Attachment,
        /// The subscription identifier of all of them.
        subscription_id: Option<u32>,
        /// The filters.
        filters: Vec<(TopicFilter, SubscriptionOptions)>,
    },
    /// UNSUBSCRIBE.
    Unsubscribe {
        /// The session.
        session: Attachment,
        /// The filters.
        filters: Vec<TopicFilter>,
    },
    /// Progress of delivery to a session.
    Progress {
        /// The session.
        session: Attachment,
        /// The positions, and what became of each.
        steps: Vec<(Position, Step)>,
    },
    /// The first entry of a new leader. These limits apply from here on, for the reason given at
    /// [`Op::Boot`]. Connections stay.
    Lead(QueueLimits),
    /// A gateway was silent for the length of its lease, so its clients are closed by now, or it is
    /// dead. It is dropped, with older lives of its node.
    GatewayLost(GatewayId),
    /// From here on QoS 2 publishes of the session may go to `shard`.
    Touch {
        /// The session.
        session: Attachment,
        /// The shard.
        shard: ShardId,
    },
    /// The gateway hears this filter for one more of its clean sessions. Each is taken back by one
    /// [`Op::Unhear`].
    Hear {
        /// The filter, without a share name.
        filter: TopicFilter,
        /// Whether retained messages are wanted.
        retained: bool,
        /// A tag for them.
        tag: u64,
    },
    /// The gateway hears this filter for one session less.
    Unhear {
        /// The filter.
        filter: TopicFilter,
    },
    /// The gateway no longer needs its hub's queue below this position.
    Heard {
        /// The position.
        upto: Position,
    },
    /// Another shard has applied this part of the outbox. Proposed by this shard's own leader.
    StreamConfirmed {
        /// The other shard.
        shard: ShardId,
        /// The last number that it has applied.
        upto: u64,
    },
    /// From the outbox of another shard.
    Peer(PeerOp),
    /// A value that a node reports about itself.
    Report(Rc<Message>),
    /// From here on the machine decides like programs of this level. All that will ever apply this
    /// log can.
    Level(Level),
    /// A client connects, and may only have a session that belongs to it.
    AttachAs {
        /// The user.
        claim: Claim,
        /// What it asks for.
        attach: Box<Attach>,
    },
    /// If the session belongs to nobody, because it was attached before sessions had owners, it now
    /// belongs to the user who has it.
    Own {
        /// The session.
        session: Attachment,
        /// The user.
        user: Owner,
    },
    /// The present offset of the wall clock of a node that stands alone. (A member of a cluster
    /// keeps it in a record of its own, because the other replicas do not need it.)
    Clock(ClockOffset),
    /// A client's session, or a piece of it, that another node had. It creates the session if there
    /// is none, and belongs to no attachment.
    Adopt {
        /// The client.
        client_id: ByteString,
        /// The user to whom the session belongs.
        user: Owner,
        /// Seconds that it outlives its connection.
        expiry_s: u32,
        /// What the other node had.
        moved: Box<Moved>,
    },
    /// A message that may have been handed out already, without an entry.
    PublishAgain {
        /// The message.
        publish: Publish,
        /// As what it was handed out.
        passage: Passage,
    },
    /// Asks whether the shard has a QoS 2 publish with this identifier that is not released.
    AskTaken {
        /// The publisher's session.
        session: Attachment,
        /// The identifier.
        id: PacketId,
    },
    /// Sets the topics that a session may read. They are kept only for members of shared
    /// subscriptions.
    SetReadRules {
        /// The session.
        session: Attachment,
        /// The rules. `None` allows every topic.
        rules: Option<Rc<ReadRules>>,
        /// Whether the connection has asked for a shared subscription, which may follow this entry.
        is_joining: bool,
    },
}

impl Op {
    /// What a client publishes with it.
    pub fn publish(&self) -> Option<&Publish> {
        match self {
            Op::Publish(publish) | Op::PublishAgain { publish, .. } => Some(publish),
            _ => None,
        }
    }

    /// The level that a program needs to apply it.
    pub fn level(&self) -> Level {
        match self {
            Op::Level(level) => *level,
            Op::Peer(op) => op.level(),
            Op::Progress { steps, .. } if steps.iter().any(|(_, step)| *step == Step::Declined) => {
                Level::THIRD
            }
            Op::SetReadRules { .. } => Level::THIRD,
            Op::AttachAs { .. }
            | Op::Own { .. }
            | Op::Clock(_)
            | Op::Adopt { .. }
            | Op::PublishAgain { .. }
            | Op::AskTaken { .. } => Level::OWNED_SESSIONS,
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
            | Op::Hear { .. }
            | Op::Unhear { .. }
            | Op::Heard { .. }
            | Op::StreamConfirmed { .. }
            | Op::Report(_) => Level::FIRST,
        }
    }
}

/// The limits that decide what becomes of an entry: those of [`Limits`] with the same names.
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

/// CONNECT. The client is connected to the gateway that the entry's stamp names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attach {
    /// The client identifier.
    pub client_id: ByteString,
    /// Whether an existing session is discarded. \[MQTT-3.1.2-4\]
    pub clean_start: bool,
    /// Seconds the session outlives its connection; `u32::MAX` for ever.
    pub expiry_s: u32,
    /// The most unacknowledged messages the client takes at a time.
    pub window: u16,
    /// The will.
    pub will: Option<Will>,
    /// What the proposer knows about the connection that is taken over.
    pub old: OldConnection,
    /// The condition for the attach.
    pub expected: Expected,
}

/// The state of the session that an attach expects. If it has changed, another connection came in
/// between, and the client of this one may have given up and connected elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// No condition: the proposer's attaches take effect in the order of their connections.
    Anything,
    /// This was the session's last attachment, or there was no session.
    Last(Option<Attachment>),
}

/// What is known about a connection that is taken over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OldConnection {
    /// Nothing: it was not the proposer's, or there is none.
    Unknown,
    /// It never sent anything.
    Silent,
    /// It had this attachment, and has sent this much.
    Sent(Attachment, SentUpto),
}

/// How far a connection has sent each shard's queue: nothing from that position on. For shards that
/// are not listed it has sent nothing.
pub type SentUpto = Vec<(ShardId, Position)>;

/// A will message and when to send it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Will {
    /// Seconds between the loss of the connection and the sending.
    pub delay_s: u32,
    /// Seconds after sending at which it expires.
    pub expiry_s: Option<u32>,
    /// The message, without its expiry.
    pub message: Message,
}

/// The end of a connection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Detach {
    /// The connection.
    pub session: Attachment,
    /// A new session expiry, from DISCONNECT.
    pub expiry_s: Option<u32>,
    /// Whether the will is deleted without being sent: DISCONNECT with 0x00. \[MQTT-3.14.4-3\]
    pub discard_will: bool,
    /// How far the queues were sent.
    pub sent: SentUpto,
    /// Set if another connection of the client is about to attach: how long that may take, in
    /// milliseconds. The session's expiry and the will's delay count from then.
    pub grace_ms: u32,
}

/// A message. For a durable publisher with QoS 2 also its packet identifier.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Publish {
    /// The publisher's session and epoch.
    pub session: Attachment,
    /// The packet identifier to remember until PUBREL. [`Op::Touch`] has told the session's shard
    /// that this one may hold it.
    pub inbound: Option<PacketId>,
    /// The message.
    #[serde(deserialize_with = "Message::read_shared")]
    pub message: Rc<Message>,
}

/// What became of a position in a session's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// PUBREC has come. Or the message is not sent again, although its client may wait for the end
    /// of the exchange. PUBREL is owed.
    Received,
    /// The message is delivered, or was dropped for a recorded reason.
    Done,
    /// The client may not read this message of a shared subscription. It goes to another member.
    Declined,
}

impl Step {
    /// `steps` as a cluster of this level can apply them. Below level 3 a declined message is
    /// dropped.
    pub(crate) fn at_level(level: Level, mut steps: Vec<(Position, Step)>) -> Vec<(Position, Step)> {
        if level < Level::THIRD {
            let declined = steps.iter_mut().filter(|(_, step)| *step == Step::Declined);
            declined.for_each(|(_, step)| *step = Step::Done);
        }
        steps
    }

    /// The step for a dropped message. If it has QoS 2 and may have been sent, its client may have
    /// sent PUBREC: it is owed a PUBREL, and its PUBCOMP ends the exchange, even if it does not
    /// know the identifier. \[MQTT-4.3.3-7, -13, MQTT-4.4.0-1\]
    pub(crate) fn of_drop(qos: QoS, maybe_sent: bool) -> Self {
        if maybe_sent && qos == QoS::ExactlyOnce { Step::Received } else { Step::Done }
    }

    /// The step for a message that cannot be sent to its client. QoS 2 that may have been sent
    /// cannot go to another member of a shared subscription. \[MQTT-4.8.2-4\]
    pub(crate) fn of_unsendable(queued: &Queued, reason: DropReason, maybe_sent: bool) -> Self {
        match Step::of_drop(queued.qos, maybe_sent) {
            Step::Done if reason == DropReason::NotAuthorized && queued.group.is_some() => Step::Declined,
            step => step,
        }
    }
}
