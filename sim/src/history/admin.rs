//! The records of the operator's administrative commands.

use super::{FaultId, MessageId};
use crate::scenario::OperatorCommand;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::internal::admin::AdminError;
use bytestring::ByteString;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// An administrative command or its result, as the operator saw it.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum AdminEvent {
    /// `node` has received the command of `fault`, which needs a log entry.
    Submitted { fault: FaultId, node: NodeId, command: OperatorCommand },
    /// The command of `fault` has ended. A success has the number of deleted sessions.
    Answered { fault: FaultId, result: Result<u64, AdminError> },
    /// A node has begun to close `conn` with the reason code `reason`.
    Closed { conn: ConnId, reason: u8 },
    /// `node` has listed its connections, and the sessions and retained messages of the `shards` that it
    /// leads.
    Listed {
        node: NodeId,
        shards: Vec<ShardId>,
        conns: BTreeMap<ConnId, ByteString>,
        sessions: BTreeSet<String>,
        retained: BTreeMap<String, MessageId>,
    },
    /// A node has listed `conn` as a candidate for balancing.
    Movable { conn: ConnId },
    /// The command of `fault`, which is submitted next, removes `message` from the queue of `client_id`.
    Skipping { fault: FaultId, client_id: ByteString, message: MessageId },
}

impl MessageId {
    /// The tag of the message that the operator publishes with the command of `fault`.
    pub const fn of_operator(fault: FaultId) -> MessageId {
        MessageId { publisher: super::ClientIndex(u32::MAX), number: fault.0 }
    }
}

impl fmt::Display for AdminEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AdminEvent::Submitted { fault, node, command } => {
                write!(f, "node {node} receives the command {fault}: {command}")
            }
            AdminEvent::Answered { fault, result: Ok(0) } => write!(f, "command {fault} succeeds"),
            AdminEvent::Answered { fault, result: Ok(sessions) } => {
                write!(f, "command {fault} succeeds; deleted sessions: {sessions}")
            }
            AdminEvent::Answered { fault, result: Err(error) } => write!(f, "command {fault} fails: {error}"),
            AdminEvent::Closed { conn, reason } => {
                write!(f, "the operator closes connection {conn} with 0x{reason:02X}")
            }
            AdminEvent::Movable { conn } => write!(f, "connection {conn} is a candidate for balancing"),
            AdminEvent::Skipping { client_id, message, .. } => {
                write!(f, "the operator finds '{client_id}' stuck on {message}")
            }
            AdminEvent::Listed { node, conns, sessions, retained, .. } => write!(
                f,
                "node {node} lists {} connections, {} sessions and {} retained messages",
                conns.len(),
                sessions.len(),
                retained.len()
            ),
        }
    }
}
