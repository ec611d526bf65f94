//! The wire format between cluster members: a version byte, then a postcard-encoded [`Frame`].
//!
//! An `PeerHello` frame is followed by the feature levels that its sender supports. Binaries of
//! feature level 1 send no such suffix, and must still be told why they are refused.

pub(super) mod push_batch;

use super::admin_frame::AdminFrame;
use super::link_frame::LinkFrame;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::{self, Versions};
use crate::base::ids::{LogIndex, NodeId, QueuePos, ShardId, Term};
use crate::base::time::{Instant, WallTime};
use crate::gateway::outbound::queue_cache::PushedItem;
use crate::membership::identity::ClusterId;
use crate::membership::{
    FeatureLevels, IdentityMismatch, MemberChange, MemberChangeError, PeerHello, ShardMap,
};
use crate::message::Message;
use crate::raft;
use crate::replication::configuration::RaftConfig;
use crate::shard::{
    ApplyResult, CrossShardOp, FencingToken, GatewayId, Op, OwnerClaim, SessionOwner, ShardSet,
    UnloggedPublishId,
};
use crate::topic::TopicFilter;
use crate::wal::message_files::SegmentId;
use bytes::Bytes;
use bytestring::ByteString;
use push_batch::PushBatch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// The format versions of [`Frame`], each with the feature level that introduced it.
const VERSIONS: Versions = Versions(&[
    (5, FeatureLevel::FIRST),
    (6, FeatureLevel::OWNED_SESSIONS),
    (7, FeatureLevel::THIRD),
    (8, FeatureLevel::FOURTH),
    (9, FeatureLevel::FIFTH),
    (10, FeatureLevel::SIXTH),
    (11, FeatureLevel::SEVENTH),
]);

/// The leader stops adding messages to a frame for a gateway once they total this many bytes.
pub(crate) const PUSH_BYTES: u64 = 256 << 10;

/// A message between members. The order of variants is part of the wire format: append new
/// variants, and assign each a feature level in [`Frame::level`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// A Raft message between the replicas of a group.
    Raft {
        shard: ShardId,
        message: Bytes,
    },
    /// Announces that the sender leads the group in `term` and is ready to serve requests.
    LeaderAnnouncement {
        shard: ShardId,
        term: Term,
    },
    /// A request from a gateway to the leader of a shard.
    Request {
        shard: ShardId,
        gateway: GatewayId,
        sequence: u64,
        /// The gateway has received the answers to all requests with a lower sequence number.
        answered: u64,
        /// The gateway's wall clock, to which the times in `op` refer.
        wall: WallTime,
        op: Op,
    },
    /// The leader's answer to a `Request`.
    Answer {
        shard: ShardId,
        gateway: GatewayId,
        sequence: u64,
        verdict: ApplyResult,
    },
    /// A gateway asks the shard leader to stream a session's message queue from position `next`, or
    /// from the start if `next` is `None`.
    StreamQueue {
        shard: ShardId,
        session: FencingToken,
        next: Option<QueuePos>,
    },
    /// The first reply to a `StreamQueue` without `next`: the queue starts at `base`, and messages below
    /// `sent` may already have been sent to the client.
    StreamStart {
        shard: ShardId,
        session: FencingToken,
        base: QueuePos,
        sent: QueuePos,
    },
    /// Items of a session's queue, starting at position `first`. The gateway must not send items at
    /// or after position `end` to the client until the shard has committed more of the client's
    /// delivery progress.
    Push {
        shard: ShardId,
        session: FencingToken,
        wall: WallTime,
        first: QueuePos,
        end: QueuePos,
        items: Vec<PushedItem>,
    },
    /// A gateway asks the leader to stream its clean-session queue, starting at `next`. The clean-session
    /// queue is the one queue that a shard keeps for all clean sessions of a gateway.
    StreamCleanQueue {
        shard: ShardId,
        gateway: GatewayId,
        next: QueuePos,
    },
    /// Items of the queue that a shard keeps for all clean sessions of a gateway, starting at
    /// position `first`.
    CleanPush {
        shard: ShardId,
        gateway: GatewayId,
        wall: WallTime,
        first: QueuePos,
        items: Vec<CleanQueueItem>,
    },
    Retired9(RetiredVariant),
    /// A QoS 0 message for the sessions in `targets` and, if `live` is set, for the gateway's
    /// matching clean sessions.
    Qos0Push {
        shard: ShardId,
        sequence: Qos0Sequence,
        wall: WallTime,
        message: Rc<Message>,
        live: bool,
        targets: Vec<Qos0Recipient>,
    },
    /// Notifies a gateway that the client connection `session` is no longer attached to its MQTT
    /// session and must be closed.
    Evicted {
        session: FencingToken,
    },
    /// A gateway lists its connections whose sessions belong to the shard. The leader replies with
    /// `Evicted` for each stale connection.
    OpenConnections {
        shard: ShardId,
        sessions: Vec<FencingToken>,
    },
    /// A gateway renews its lease. `at` is the send time on the gateway's monotonic clock.
    Renew {
        shard: ShardId,
        gateway: GatewayId,
        at: Instant,
    },
    /// The leader confirms a lease renewal. It has applied or proposed the gateway's requests up to `last`.
    Renewed {
        shard: ShardId,
        gateway: GatewayId,
        at: Instant,
        last: u64,
    },
    /// An operation from the outbox of shard `from`, for the leader of shard `to`.
    Forward {
        from: ShardId,
        to: ShardId,
        sequence: u64,
        op: CrossShardOp,
    },
    /// Acknowledges `Forward`: shard `to` has applied the outbox of shard `from` up to `upto`.
    Confirmed {
        from: ShardId,
        to: ShardId,
        upto: u64,
    },
    Retired17(RetiredVariant),
    Retired18(RetiredVariant),
    Retired19(RetiredVariant),
    /// A membership change requested by an operator, for the leader of the meta group.
    Change {
        request: u64,
        change: MemberChange,
    },
    /// The answer to `MemberChange`: the metadata version that includes the change, or the reason for
    /// refusing it.
    Changed {
        request: u64,
        result: Result<u64, MemberChangeError>,
    },
    /// Reports to the meta group's leader that the committed configuration of `group` matches the
    /// assignment of `epoch`.
    Settled {
        group: ShardId,
        epoch: u64,
    },
    /// Sends a QoS 0 message from a `Qos0Push` back to the shard leader as undelivered, because
    /// the connections in `targets` are closed.
    Returned {
        shard: ShardId,
        sequence: Qos0Sequence,
        wall: WallTime,
        message: Rc<Message>,
        targets: Vec<Qos0Recipient>,
    },
    /// Sent after a client has reconnected. Asks the gateway of the old connection to confirm that
    /// it has sent all QoS 0 messages that it could not deliver back to the leader.
    Recall {
        shard: ShardId,
        session: FencingToken,
    },
    /// The answer to `Recall`: the gateway has sent all QoS 0 messages that it could not deliver on
    /// this connection back to the leader.
    Recalled {
        shard: ShardId,
        session: FencingToken,
    },
    /// Asks a gateway to close this connection, because its client is reconnecting.
    Yield {
        session: FencingToken,
    },
    /// The answer to `Yield`: the gateway has closed the client's old connection. The connection's
    /// delivery progress and its detachment from the session are committed.
    Yielded {
        session: FencingToken,
    },
    /// The sender's identity and supported feature levels. The first frame on each link.
    Hello(PeerHello, #[serde(skip)] FeatureLevels),
    /// Rejects the receiver's handshake: the data directory or boot epoch in its `PeerHello`
    /// contradicts what the sender has stored about that member.
    HandshakeRejected(IdentityMismatch),
    /// The sender's copy of the metadata, in the form of
    /// [`ClusterMetadata::encode`](crate::membership::ClusterMetadata::encode).
    EncodedMetadata(Bytes),
    /// Rejects a receiver whose binary does not support this feature level, which the cluster uses.
    UnsupportedLevel(FeatureLevel),
    Retired32(RetiredVariant),
    /// The answer to a session query: the session's most recent connection. Sent once that connection has
    /// ended or cannot be reached. It applies only to the new connections of `user`. The answer may be stale,
    /// so the shard checks it again when it attaches a new connection to the session.
    UserSessionResponse {
        shard: ShardId,
        client_id: ByteString,
        user: SessionOwner,
        last: Option<FencingToken>,
    },
    /// QoS 1 and 2 publishes that the gateway offers to the shard's leader for unlogged delivery,
    /// which bypasses the Raft log. They are numbered consecutively from `first`.
    UnloggedPublish {
        shard: ShardId,
        gateway: GatewayId,
        wall: WallTime,
        /// The gateway has received the leader's answers to all of its unlogged publishes (those
        /// that bypass the Raft log) with a sequence number below this value.
        answered: u64,
        first: u64,
        publishes: Vec<UnloggedPublishItem>,
    },
    /// The results of the publishes in a `UnloggedPublish` frame, by sequence number: whether any subscriber
    /// matched, or `None` if the gateway must resend the publish through the Raft log.
    UnloggedAnswer {
        shard: ShardId,
        gateway: GatewayId,
        answers: Vec<(u64, Option<bool>)>,
        provided: Option<LeaderTermCondition>,
    },
    /// QoS 1 and 2 messages from the leader of `term` for the clean sessions of a gateway. They
    /// bypass both the Raft log and the shard's queue for that gateway.
    UnloggedPush {
        shard: ShardId,
        term: Term,
        wall: WallTime,
        /// The gateways on which `messages` were published, each with a sequence number below which
        /// that gateway has received the answers to all its publishes.
        from: Vec<(GatewayId, u64)>,
        messages: Vec<UnloggedMessage>,
    },
    /// Asks the receiver to confirm that the sender leads the shard in `term`. Lanes are ordered,
    /// so a confirmation also acknowledges the messages sent earlier in `UnloggedPush` frames, up to
    /// sequence number `upto`.
    LeaderCheck {
        shard: ShardId,
        term: Term,
        upto: u64,
    },
    /// The answer to the leadership check `LeaderCheck`. `accepts_leader`: the sender's gateway regards
    /// the receiver as the shard's leader in `term`. `votes`: the sender has a replica of the shard
    /// that has not seen a later term.
    LeaderCheckResponse {
        shard: ShardId,
        term: Term,
        upto: u64,
        accepts_leader: bool,
        votes: bool,
    },
    /// One item of the queue for a gateway's clean sessions, whose message the gateway may already
    /// have received outside the Raft log, in a `UnloggedPush`. `unlogged_id` identifies the message
    /// for deduplication.
    CleanPushRetry {
        shard: ShardId,
        gateway: GatewayId,
        wall: WallTime,
        position: QueuePos,
        message: Rc<Message>,
        unlogged_id: UnloggedPublishId,
    },
    /// Like `LeaderCheck`, but also asks the receiver to acknowledge publishes on the leader's behalf.
    /// `numbers` identifies publishes from `gateway` that bypassed the Raft log and have
    /// subscribers only on the receiver. If the receiver still follows the leader, it sends
    /// `UnloggedAnswer` directly to `gateway`, and `LeaderCheckResponse` to the leader with its next
    /// heartbeats.
    DelegateAnswer {
        shard: ShardId,
        term: Term,
        upto: u64,
        gateway: GatewayId,
        numbers: Vec<u64>,
    },
    /// Declines a `DelegateAnswer` request to acknowledge the publishes `numbers` on the leader's behalf.
    /// The leader must then acknowledge them itself.
    DelegationDeclined {
        shard: ShardId,
        term: Term,
        gateway: GatewayId,
        numbers: Vec<u64>,
    },
    /// A coalesced heartbeat for idle groups whose followers are up to date. The sender still leads
    /// `shards` and, if `meta` is set, the meta group.
    CoalescedHeartbeat {
        shards: ShardSet,
        meta: bool,
    },
    /// The identity of the sender's cluster, if known.
    Identity(Option<ClusterId>),
    /// The sender's disk space status, sent when it changes.
    Disk(DiskStatus),
    /// The sender's links, and the groups that it leads.
    Status(PeerStatus),
    /// A `Qos0Push` that names the publisher's connection. A new leader does not know which
    /// connections have published through its predecessors, so the receiver fences them too.
    Qos0PushFrom {
        publisher: FencingToken,
        shard: ShardId,
        sequence: Qos0Sequence,
        wall: WallTime,
        message: Rc<Message>,
        live: bool,
        targets: Vec<Qos0Recipient>,
    },
    /// A QoS 0 publish without RETAIN, which is never retransmitted. It is for the leader of `term` only: a node
    /// may lead again when a delayed frame arrives, and another leader may have delivered later messages meanwhile.
    Qos0PublishInTerm {
        shard: ShardId,
        term: Term,
        session: FencingToken,
        wall: WallTime,
        message: Rc<Message>,
    },
    /// Asks the shard of `client_id` for the session's most recent connection, which the leader first closes
    /// unless the session belongs to another user. The query is for the leader of `term` only: a node may lead
    /// again when a delayed query arrives, and the query would then close the connection that sent it.
    SessionQueryInTerm {
        term: Term,
        client_id: ByteString,
        claim: OwnerClaim,
    },
    /// A step of an administrative command.
    Admin(Box<AdminFrame>),
    /// The transfer of a message segment between replicas.
    Segment(Box<SegmentFrame>),
    /// The number of topic levels in the sender's shard key. It precedes `Identity` in the handshake.
    ShardKey(u8),
    /// Several `Push` frames that share their messages.
    PushBatch(Box<PushBatch>),
    /// Encoded frames, in order. None of them is a batch itself.
    Batch(Vec<Bytes>),
    /// The latency of the sender's WAL writes, sent when it changes.
    DiskLatency(DiskLatency),
    /// Asks the leader to reply with `StreamFlushed` once it has pushed the session's queue. Sent after
    /// `StreamQueue`.
    FlushStream {
        shard: ShardId,
        session: FencingToken,
    },
    /// The leader has pushed all of the session's queue that the send window allows.
    StreamFlushed {
        shard: ShardId,
        session: FencingToken,
    },
    /// A chunk of a large frame, or the link's flow control.
    Link(LinkFrame),
    /// Asks a restarted member whether its data directory has had this start, the last one that the sender
    /// has accepted. Part of the handshake.
    StartQuery(PeerHello),
    /// The answer to `StartQuery`.
    StartResponse {
        is_in_history: bool,
    },
    /// The sender's estimates of shard time.
    Clocks(Vec<ClockReport>),
    /// The connection must fetch its session's remaining retained messages, once it has sent its queue up to
    /// `end`. Precedes the QoS 0 messages that must wait for them.
    RetainedPending {
        shard: ShardId,
        session: FencingToken,
        end: QueuePos,
    },
    /// A `Raft` frame with an append whose sync the follower may defer, until an ordinary append arrives.
    DeferrableAppend {
        shard: ShardId,
        message: Bytes,
    },
    /// Tells a leader that the sender now waits for its earlier requests, whose sync may be deferred.
    Expedite {
        shard: ShardId,
    },
    /// Precedes a leadership transfer: the gateway holds its QoS 0 publishes until the next
    /// `LeaderAnnouncement`. The leader has routed `sent` QoS 0 messages in this term.
    Drain {
        shard: ShardId,
        term: Term,
        sent: u64,
    },
    /// The answer to `Drain`. Lanes are ordered, so it follows the gateway's last QoS 0 publish, and confirms
    /// the leader's earlier pushes.
    Drained {
        shard: ShardId,
        term: Term,
        sent: u64,
    },
    /// A `SessionQueryInTerm` for a connection that was opened at most `age_ms` ago. It
    /// closes no connection that has attached since.
    SessionQueryWithAge {
        shard: ShardId,
        term: Term,
        client_id: ByteString,
        claim: OwnerClaim,
        age_ms: u32,
    },
    /// Answers a `SessionQueryWithAge` while the client may have a later connection at another node.
    Superseded {
        shard: ShardId,
        client_id: ByteString,
    },
    /// The topics whose QoS 0 messages must go through the log, for recording subscriptions. `None` means all.
    RecordedFilters {
        shard: ShardId,
        term: Term,
        filters: Option<Vec<TopicFilter>>,
    },
}

/// Occupies the number of a frame that only clusters below feature level 3 have sent. It never decodes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum RetiredVariant {}

/// A message in a `UnloggedPush` frame, which is delivered without being written to the Raft log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct UnloggedMessage {
    /// The index of the publisher's gateway in the frame's `from` list.
    pub(crate) from: u16,
    /// The sequence number that the publisher's gateway assigned to this message.
    pub(crate) number: u64,
    #[serde(deserialize_with = "Message::read_shared")]
    pub(crate) message: Rc<Message>,
}

/// A condition on the publish results in a `UnloggedAnswer` frame: they are valid only if the receiver
/// regards the sender as the shard's leader in `term`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaderTermCondition {
    pub(crate) term: Term,
    /// Whether the publish results are valid only if the receiver also has a replica of the shard
    /// that has not seen a term later than `term`.
    pub(crate) votes: bool,
}

/// A publish in a `UnloggedPublish` frame, which the shard leader may deliver without writing it to the Raft
/// log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct UnloggedPublishItem {
    pub(crate) session: FencingToken,
    #[serde(deserialize_with = "Message::read_shared")]
    pub(crate) message: Rc<Message>,
}

/// The sequence number of a QoS 0 message in a shard, ordered first by the leader's term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Qos0Sequence {
    pub(crate) term: Term,
    pub(crate) number: u64,
}

/// One item of a clean-session queue, the queue that a shard keeps for all clean sessions of one gateway.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct CleanQueueItem {
    /// `None` if the message was dropped.
    pub(crate) message: Option<Rc<Message>>,
    /// For a retained message, the gateway-assigned ID of the subscription that requested it.
    /// `None` for a message to all matching subscribers.
    pub(crate) tag: Option<u64>,
}

/// A session that receives a QoS 0 message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Qos0Recipient {
    /// The only connection that may receive the message. On a later connection it could arrive out
    /// of order.
    pub(crate) session: FencingToken,
    pub(crate) retain: bool,
    pub(crate) subscription_ids: Vec<u32>,
}

/// An outgoing frame and its destination.
#[derive(Debug)]
pub(crate) struct OutgoingFrame {
    pub(crate) to: NodeId,
    pub(crate) frame: Frame,
}

/// The frames that a handler has produced, in order.
pub(crate) type Frames = Vec<OutgoingFrame>;

/// The error for bytes from a peer that do not decode to a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BadFrame;

/// Returns a short description of the encoded frame in `bytes`. Returns `None` for routine frames
/// such as heartbeats, and for undecodable bytes.
pub fn describe_frame(bytes: &[u8]) -> Option<String> {
    Some(match Frame::decode(FeatureLevel::NEWEST, bytes).ok()? {
        Frame::Raft { message, .. } | Frame::DeferrableAppend { message, .. } => {
            return raft::describe_message(&message);
        }
        Frame::Request { op, .. } => format!("Request: {}", variant(&op)),
        Frame::Answer { verdict, .. } => format!("Answer: {}", variant(&verdict)),
        Frame::StreamQueue { .. } => "StreamQueue".to_owned(),
        Frame::StreamStart { .. } => "StreamStart".to_owned(),
        Frame::Push { items, .. } if !items.is_empty() => {
            let items: Vec<String> = items.iter().map(variant).collect();
            format!("Push: {}", items.join(", "))
        }
        Frame::CleanPush { items, .. } => format!("CleanPush of {}", items.len()),
        Frame::Batch(frames) => format!("Batch of {}", frames.len()),
        Frame::PushBatch(_) => "PushBatch".to_owned(),
        Frame::CleanPushRetry { .. } => "CleanPushRetry".to_owned(),
        Frame::UnloggedPublish { publishes, .. } => format!("UnloggedPublish of {}", publishes.len()),
        Frame::UnloggedPush { messages, .. } => format!("UnloggedPush of {}", messages.len()),
        Frame::UnloggedAnswer { answers, .. } => format!("UnloggedAnswer: {}", answers.len()),
        Frame::DelegateAnswer { numbers, .. } => format!("DelegateAnswer for {}", numbers.len()),
        Frame::Forward { op, .. } => format!("Forward: {}", variant(&op)),
        Frame::Confirmed { .. } => "Confirmed".to_owned(),
        _ => return None,
    })
}

/// The name of an enum variant, without its fields.
pub(super) fn variant(value: &impl fmt::Debug) -> String {
    let text = format!("{value:?}");
    text.chars().take_while(|letter| letter.is_alphanumeric()).collect()
}

impl Frame {
    /// The feature level that has introduced this frame, which determines its version byte.
    pub(super) fn level(&self) -> FeatureLevel {
        match self {
            Frame::Request { op, .. } => op.level(),
            Frame::Change { change, .. } => change.level(),
            Frame::Forward { op, .. } => op.level(),
            Frame::Admin(frame) => frame.level(),
            Frame::Answer { verdict, .. } => match verdict {
                ApplyResult::NotOwner { .. } => FeatureLevel::SECOND,
                ApplyResult::Admin(_) | ApplyResult::QueueFull | ApplyResult::PartlyFenced(_) => {
                    FeatureLevel::THIRD
                }
                ApplyResult::CleanBusy { .. } => FeatureLevel::FOURTH,
                ApplyResult::CursorOpened { .. } | ApplyResult::RetainedBatch { .. } => FeatureLevel::FIFTH,
                ApplyResult::BehindRefusal | ApplyResult::CleanBatch(_) => FeatureLevel::SEVENTH,
                _ => FeatureLevel::FIRST,
            },
            Frame::UserSessionResponse { .. }
            | Frame::EncodedMetadata(_)
            | Frame::UnsupportedLevel(_)
            | Frame::UnloggedPublish { .. }
            | Frame::UnloggedAnswer { .. }
            | Frame::UnloggedPush { .. }
            | Frame::LeaderCheck { .. }
            | Frame::LeaderCheckResponse { .. }
            | Frame::CleanPushRetry { .. }
            | Frame::DelegateAnswer { .. }
            | Frame::DelegationDeclined { .. }
            | Frame::CoalescedHeartbeat { .. } => FeatureLevel::SECOND,
            Frame::Changed {
                result:
                    Err(
                        MemberChangeError::ReplicaCount(_)
                        | MemberChangeError::FixedAddresses
                        | MemberChangeError::AddressTaken(_),
                    ),
                ..
            }
            | Frame::Identity(_)
            | Frame::ShardKey(_)
            | Frame::Segment(_)
            | Frame::Batch(_)
            | Frame::PushBatch(_)
            | Frame::Disk(_)
            | Frame::Status(_)
            | Frame::Qos0PushFrom { .. }
            | Frame::Qos0PublishInTerm { .. }
            | Frame::SessionQueryInTerm { .. } => FeatureLevel::THIRD,
            Frame::DiskLatency(_)
            | Frame::FlushStream { .. }
            | Frame::StreamFlushed { .. }
            | Frame::Link(_) => FeatureLevel::FOURTH,
            Frame::Clocks(_)
            | Frame::RetainedPending { .. }
            | Frame::DeferrableAppend { .. }
            | Frame::Expedite { .. }
            | Frame::StartQuery(_)
            | Frame::StartResponse { .. } => FeatureLevel::FIFTH,
            Frame::Drain { .. }
            | Frame::Drained { .. }
            | Frame::SessionQueryWithAge { .. }
            | Frame::Superseded { .. }
            | Frame::RecordedFilters { .. } => FeatureLevel::SIXTH,
            _ => FeatureLevel::FIRST,
        }
    }

    /// The shard whose leader handles this frame. `None` if the frame is not for a shard leader.
    pub(crate) fn shard(&self, placement: ShardMap) -> Option<ShardId> {
        match self {
            Frame::Request { shard, .. }
            | Frame::StreamQueue { shard, .. }
            | Frame::FlushStream { shard, .. }
            | Frame::StreamCleanQueue { shard, .. }
            | Frame::Qos0PublishInTerm { shard, .. }
            | Frame::OpenConnections { shard, .. }
            | Frame::Returned { shard, .. }
            | Frame::Recalled { shard, .. }
            | Frame::Renew { shard, .. }
            | Frame::Expedite { shard }
            | Frame::Drained { shard, .. }
            | Frame::SessionQueryWithAge { shard, .. }
            | Frame::UnloggedPublish { shard, .. }
            | Frame::LeaderCheckResponse { shard, .. }
            | Frame::DelegationDeclined { shard, .. } => Some(*shard),
            Frame::SessionQueryInTerm { client_id, .. } => Some(placement.session_shard(client_id)),
            Frame::Forward { to, .. } => Some(*to),
            Frame::Confirmed { from, .. } => Some(*from),
            Frame::Yielded { session } => Some(session.session_id.shard()),
            _ => None,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let version = VERSIONS.of(self.level());
        match self {
            Frame::Hello(_, levels) if *levels != FeatureLevels::default() => {
                format::encode(version, &(self, levels))
            }
            _ => format::encode(version, self),
        }
    }

    /// Like [`Frame::encode`], for a frame of a lane, which excludes `PeerHello`.
    pub(super) fn encode_in(&self, arena: &mut format::ByteArena) -> Bytes {
        arena.encode(VERSIONS.of(self.level()), self)
    }

    /// Decodes `bytes` as a binary would whose highest feature level is `max_level`.
    pub(crate) fn decode(max_level: FeatureLevel, bytes: &[u8]) -> Result<Frame, BadFrame> {
        let (version, body) = bytes.split_first().ok_or(BadFrame)?;
        if !VERSIONS.is_readable_by(max_level, *version) {
            return Err(BadFrame);
        }
        match postcard::take_from_bytes(body) {
            Ok((frame, [])) => Ok(frame),
            Ok((Frame::Hello(hello, _), levels)) => {
                format::exactly(levels).map(|levels| Frame::Hello(hello, levels)).ok_or(BadFrame)
            }
            _ => Err(BadFrame),
        }
    }
}

/// A request for a segment, or its response. The variant order is part of the wire format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum SegmentFrame {
    /// Requests a segment to which the shard's state at the given index refers.
    Fetch(SegmentId, LogIndex),
    /// The content of the file. Empty if the sender cannot read its copy.
    File(SegmentId, Bytes),
    /// A later committed state no longer refers to the segment, so no leader will read it again.
    Obsolete(SegmentId),
    /// The sender has no such file.
    Unavailable(SegmentId),
}

/// A member's report to its peers, for health monitoring: its links and the groups that it leads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PeerStatus {
    /// The sender and its connected peers.
    pub(crate) linked: Vec<NodeId>,
    /// The Raft groups in which the sender is the leader and ready for requests, with their
    /// configurations.
    pub(crate) led: BTreeMap<ShardId, RaftConfig>,
}

/// One replica's estimates of the current shard time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockReport {
    pub(crate) shard: ShardId,
    pub(crate) time: WallTime,
    /// Whether `time` is measured from a leader's entry. If not, it depends on the wall clock at startup.
    pub(crate) is_synchronized: bool,
    /// The time according to the current wall clock, if the replica is older than the process.
    pub(crate) by_wall: Option<WallTime>,
}

/// The disk space status that a member reports to its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskStatus {
    /// Whether the member is too low on disk space to accept new messages.
    pub(crate) is_full: bool,
    /// The maximum bytes of unanswered publishes that a gateway may have in flight. This limit
    /// keeps a burst from exhausting the member's disk reserve before its next status arrives.
    pub(crate) credit_bytes: u64,
    /// The shards whose appends the member drops for lack of space, each with the size of its local
    /// state in bytes.
    pub(crate) stalled: BTreeMap<ShardId, u64>,
}

/// The latency of a member's WAL writes. The default stands for a fast disk, and is never sent first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskLatency {
    /// The latency in milliseconds, rounded up to a power of two. 0 if the disk is fast.
    pub(crate) millis: u32,
    /// Whether the member has given up leading because of its disk.
    pub(crate) is_stalled: bool,
}

#[cfg(test)]
pub(super) mod tests;
