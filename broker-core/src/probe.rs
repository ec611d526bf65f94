//! Probes: the steps of messages and requests through a node, for the account of a failed simulation.
//!
//! `probe!(step)` reports a [`ProbeEvent`], or a value that converts into an optional one. The argument is
//! evaluated only while the simulator records probes, and the macro generates no code without the cargo
//! feature `simulation`. `probe!(state: shard_state)` lets the simulator read a shard's state, and
//! `probe!(backlog: step)` reports a `BacklogProbe` in every simulated run. A probe changes nothing.

use crate::base::ids::{ConnId, LogIndex, NodeId, PacketId, QueuePos, ShardId};
use crate::message::Message;
use crate::shard::{ApplyResult, FencingToken, GatewayId, Op, ShardEntry};
use bytes::Bytes;
use bytestring::ByteString;

#[cfg(feature = "simulation")]
macro_rules! probe {
    (state: $state:expr) => {
        $crate::markers::probe_state($state)
    };
    (backlog: $step:expr) => {
        $crate::markers::probe_backlog::<$crate::shard::backlog::probe::BacklogProbe>(|| $step)
    };
    ($step:expr) => {
        $crate::markers::probe::<$crate::probe::ProbeEvent>(|| $step.into())
    };
}

#[cfg(not(feature = "simulation"))]
macro_rules! probe {
    (state: $state:expr) => {};
    (backlog: $step:expr) => {{
        let _ = || -> $crate::shard::backlog::probe::BacklogProbe { $step };
    }};
    ($step:expr) => {{
        // The closure is never called. It keeps the step's variables in use.
        let _ = || -> Option<$crate::probe::ProbeEvent> { $step.into() };
    }};
}

/// A diagnostic trace event: one step in a node's handling of a connection, message or request.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum ProbeEvent {
    /// The gateway has accepted a connection.
    Connected { conn: ConnId, client_id: ByteString, session: FencingToken },
    /// The gateway has accepted a PUBLISH.
    PublishAccepted { conn: ConnId, payload: Bytes },
    /// The gateway has treated a QoS 2 PUBLISH as a retransmission.
    PublishRepeated { conn: ConnId, id: PacketId, payload: Bytes },
    /// The gateway has refused, dropped or deferred a PUBLISH. `action` says which and `reason` why, as parts
    /// of a sentence in the failure report.
    PublishStopped { payload: Bytes, action: &'static str, reason: &'static str },
    /// The node has sent a frame, possibly to itself. A frame is discarded if the link is down.
    FrameSent { to: NodeId, is_link_up: bool, frame: Box<FrameView> },
    /// The node handles a frame.
    FrameReceived { from: NodeId, frame: Box<FrameView> },
    /// The node has rejected a frame. `frame` describes it for the failure report.
    FrameRejected { from: NodeId, frame: String, reason: String },
    /// The shard's leader has tried to propose an entry.
    Proposed { shard: ShardId, entry: Box<ShardEntry>, is_accepted: bool },
    /// The node has applied an entry. It reports the shard's state just before and after this probe. The
    /// entries of a standalone node have no index.
    Applied { index: Option<LogIndex>, entry: Box<ShardEntry>, verdict: ApplyResult },
    /// The gateway has matched a message against the subscriptions of its clean sessions.
    Matched { payload: Bytes, conns: Vec<ConnId> },
    /// The gateway has put a message into one of a connection's buffers, which `buffer` names.
    Buffered { conn: ConnId, payload: Bytes, buffer: &'static str },
    /// The gateway has written a PUBLISH to a connection's send buffer.
    Written { conn: ConnId, payload: Bytes },
    /// The gateway has lost its lease with a shard, and closes the connections `closed`.
    LeaseLost { shard: ShardId, closed: Vec<ConnId> },
}

impl ProbeEvent {
    pub(crate) fn stopped(payload: &Bytes, action: &'static str, reason: &'static str) -> Self {
        ProbeEvent::PublishStopped { payload: payload.clone(), action, reason }
    }

    pub(crate) fn buffered(conn: ConnId, message: &Message, buffer: &'static str) -> Self {
        ProbeEvent::Buffered { conn, payload: message.payload.clone(), buffer }
    }

    pub(crate) fn applied(index: Option<LogIndex>, entry: &ShardEntry, verdict: &ApplyResult) -> Self {
        ProbeEvent::Applied { index, entry: Box::new(entry.clone()), verdict: verdict.clone() }
    }
}

/// The fields of a frame between a gateway and a leader, or between two leaders.
#[derive(Clone, Debug, Default)]
pub struct FrameView {
    /// The name of the frame's variant.
    pub kind: &'static str,
    /// The shard that the frame concerns.
    pub shard: ShardId,
    /// The gateway and the sequence number of a request or of its answer.
    pub request: Option<(GatewayId, u64)>,
    /// The connection that the frame concerns.
    pub session: Option<FencingToken>,
    /// The client identifier of a session query or of its response.
    pub client_id: Option<ByteString>,
    /// A term or a queue position, with its name.
    pub number: Option<(&'static str, u64)>,
    /// The operation of a request, or of a frame from another shard's outbox.
    pub op: Option<Op>,
    /// The verdict of an answer.
    pub verdict: Option<ApplyResult>,
    /// The payloads of the frame's messages, except those in `op`. Each has its position in a session's queue
    /// or in the gateway's queue for clean sessions.
    pub items: Vec<(Bytes, Option<QueuePos>)>,
}
