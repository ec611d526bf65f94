//! Probes: the steps of messages and requests through a node, for the diagnosis of a failed simulation.
//!
//! `probe!(step)` reports a [`Probe`], or a value that converts into an optional one. The argument is
//! evaluated only while the simulator records probes, and the macro generates no code without the cargo
//! feature `simulation`. A probe changes nothing.

use crate::auth::Permissions;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ConnId, Incarnation, Index, NodeId, PacketId, Position, ShardId, Term};
use crate::base::time::WallTime;
use crate::codec::ReasonCode;
use crate::message::Message;
use crate::shard::{Attachment, Entry, GatewayId, Op, Reassignment, UnloggedPublishId, Verdict};
use bytes::Bytes;
use bytestring::ByteString;
use std::rc::Rc;
use std::sync::Arc;

#[cfg(feature = "simulation")]
macro_rules! probe {
    ($step:expr) => {
        $crate::markers::probe::<$crate::probe::Probe>(|| $step.into())
    };
}

#[cfg(not(feature = "simulation"))]
macro_rules! probe {
    ($step:expr) => {{
        // The closure is never called. It keeps the step's variables in use.
        let _ = || -> Option<$crate::probe::Probe> { $step.into() };
    }};
}

/// One step of a node.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Probe {
    /// The gateway has accepted a connection.
    Connected {
        conn: ConnId,
        client_id: ByteString,
        session: Attachment,
        durable: bool,
        permissions: Arc<Permissions>,
    },
    /// New access rules were applied to a connection.
    PermissionsChanged { conn: ConnId, permissions: Arc<Permissions> },
    /// The gateway has accepted a PUBLISH at its wall clock time `wall`.
    PublishAccepted { conn: ConnId, message: Rc<Message>, wall: WallTime },
    /// The gateway has treated a QoS 2 PUBLISH as a retransmission.
    PublishRepeated { conn: ConnId, id: PacketId, payload: Bytes },
    /// The gateway has refused, dropped or deferred a PUBLISH. `action` is a verb, and `reason` a clause.
    PublishStopped { payload: Bytes, action: &'static str, reason: &'static str },
    /// The gateway sends PUBACK or PUBREC for the result `reason`, which MQTT 3.1.1 does not transmit.
    PublishAnswered { conn: ConnId, id: PacketId, reason: ReasonCode },
    /// The node has handled a leader's announcement of `term`. `before` and `after` are the leader and
    /// the term that the node has recorded for the group.
    LeaderAnnounced {
        group: ShardId,
        from: NodeId,
        term: u64,
        before: (Option<NodeId>, u64),
        after: (Option<NodeId>, u64),
    },
    /// The node has sent a frame, possibly to itself. A frame is discarded if the link is down.
    FrameSent { to: NodeId, is_link_up: bool, frame: Box<FrameView> },
    /// The node handles a frame.
    FrameReceived { from: NodeId, frame: Box<FrameView> },
    /// The node has rejected a frame. `frame` is a noun phrase.
    FrameRejected { from: NodeId, frame: String, reason: String },
    /// The node has sent a frame that the binary of `to` cannot decode. `active` is the cluster's feature
    /// level in the sender's directory.
    FrameAboveLevel { to: NodeId, kind: String, required: FeatureLevel, active: FeatureLevel },
    /// The leader of `shard` handles operation `sequence` of the outbox of shard `from`, which it has
    /// applied up to `applied`.
    ForwardHandled { shard: ShardId, from: ShardId, sequence: u64, applied: u64 },
    /// The shard's leader has tried to propose an entry.
    Proposed { shard: ShardId, entry: Box<Entry>, is_accepted: bool },
    /// A replica applies an encoded entry.
    Applied { shard: ShardId, index: Index, term: Term, data: Bytes },
    /// A shard has chosen a new recipient for a message of a shared subscription.
    Reassigned { message: Rc<Message>, to: Option<Incarnation> },
    /// The gateway handles items of a hub queue, and expects position `next`.
    HubCursor { shard: ShardId, gateway: GatewayId, next: Option<Position> },
    /// The gateway has offered `count` items from position `first` on to its cache of a session's queue.
    /// `next` is the first missing position afterwards.
    QueueCached { shard: ShardId, session: Attachment, first: Position, count: u64, next: Position },
    /// The gateway has matched a message against the subscriptions of its clean sessions.
    Matched { message: Rc<Message>, conns: Vec<ConnId> },
    /// The gateway has put a message into one of a connection's buffers. `buffer` is a noun.
    Buffered { conn: ConnId, payload: Bytes, buffer: &'static str },
    /// The gateway has written a PUBLISH to a connection's send buffer.
    Written { conn: ConnId, message: Rc<Message>, id: Option<PacketId>, is_resend: bool, wall: WallTime },
    /// The gateway has lost its lease with a shard, and closes the connections `closed`.
    LeaseLost { shard: ShardId, closed: Vec<ConnId> },
}

impl Probe {
    pub(crate) fn stopped(payload: &Bytes, action: &'static str, reason: &'static str) -> Self {
        Probe::PublishStopped { payload: payload.clone(), action, reason }
    }

    pub(crate) fn buffered(conn: ConnId, message: &Message, buffer: &'static str) -> Self {
        Probe::Buffered { conn, payload: message.payload.clone(), buffer }
    }
}

impl From<Reassignment> for Option<Probe> {
    fn from(Reassignment { message, to }: Reassignment) -> Self {
        Some(Probe::Reassigned { message, to })
    }
}

/// The fields of a frame between a gateway and a leader, or between two leaders.
#[derive(Clone, Debug, Default)]
pub struct FrameView {
    /// The name of the frame's variant.
    pub kind: &'static str,
    /// The shard that the frame concerns.
    pub shard: Option<ShardId>,
    /// The shard whose leader sends a `Forward` or `Confirmed` frame to the leader of `shard`.
    pub source: Option<ShardId>,
    /// The gateway that sends the request or receives the answer or the items.
    pub gateway: Option<GatewayId>,
    /// The connection that the frame concerns.
    pub session: Option<Attachment>,
    /// The connections that a gateway reports as open.
    pub open_connections: Vec<Attachment>,
    /// The client identifier of a session query or of its answer.
    pub client_id: Option<ByteString>,
    /// The sequence number of a request or an outbox operation, or the position that a feed starts at.
    pub number: Option<u64>,
    /// The operation of a request.
    pub op: Option<Op>,
    /// The verdict of an answer.
    pub verdict: Option<Verdict>,
    /// The sender's clock, to which the expiry of the messages refers.
    pub wall: Option<WallTime>,
    /// The messages in the frame.
    pub items: Vec<ItemView>,
    /// The results of unlogged publishes, by number. `None` asks for a retry through the log.
    pub results: Vec<(u64, Option<bool>)>,
    /// For each publisher's gateway, the number below which no unlogged publish can be retried.
    pub watermarks: Vec<(GatewayId, u64)>,
}

/// A message in a frame.
#[derive(Clone, Debug)]
pub struct ItemView {
    /// The message.
    pub message: Rc<Message>,
    /// Its position in a session queue or a hub queue.
    pub position: Option<Position>,
    /// Its ID as an unlogged publish.
    pub unlogged_id: Option<UnloggedPublishId>,
}
