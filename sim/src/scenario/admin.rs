//! The administrative commands that the operator can issue.

use crate::history::{ClientIndex, QoS};
use serde::{Deserialize, Serialize};
use std::fmt;

/// An administrative command. A command that names a client applies to that client's identifier, so it does
/// nothing for a client without one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OperatorCommand {
    /// Publishes a message without a session.
    Publish {
        /// The topic name.
        topic: String,
        /// The message's QoS.
        qos: QoS,
        /// Whether the message is retained.
        retain: bool,
    },
    /// Deletes the retained message of this topic.
    DeleteRetained(String),
    /// Deletes the client's session.
    DeleteSession(ClientIndex),
    /// Deletes all sessions of the user whose name is the client's identifier.
    DeleteSessionsOf(ClientIndex),
    /// Closes the client's connections on all nodes.
    Kick(ClientIndex),
    /// Closes the client's connections on all nodes, as a ban does. The ban ends at once.
    Ban(ClientIndex),
    /// Tells the client to use another node, as the balancer does.
    Redirect(ClientIndex),
    /// Lists the connections, sessions and retained messages of all nodes.
    List,
    /// Changes the member's address in the cluster metadata. The simulated network ignores addresses.
    SetAddress,
    /// Redirects the node's oldest connection that a reconnect cannot harm, if it has one.
    Balance,
    /// Discards the message at which the client's connections have repeatedly ended, if there is one.
    Skip(ClientIndex),
}

impl OperatorCommand {
    /// The client that the command names.
    pub const fn client(&self) -> Option<ClientIndex> {
        match self {
            OperatorCommand::DeleteSession(client)
            | OperatorCommand::DeleteSessionsOf(client)
            | OperatorCommand::Kick(client)
            | OperatorCommand::Ban(client)
            | OperatorCommand::Redirect(client)
            | OperatorCommand::Skip(client) => Some(*client),
            _ => None,
        }
    }

    /// Like [`OperatorCommand::client`], for changing the client.
    pub const fn client_mut(&mut self) -> Option<&mut ClientIndex> {
        match self {
            OperatorCommand::DeleteSession(client)
            | OperatorCommand::DeleteSessionsOf(client)
            | OperatorCommand::Kick(client)
            | OperatorCommand::Ban(client)
            | OperatorCommand::Redirect(client)
            | OperatorCommand::Skip(client) => Some(client),
            _ => None,
        }
    }
}

impl fmt::Display for OperatorCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OperatorCommand::Publish { topic, qos, retain } => {
                let retained = if *retain { " retained" } else { "" };
                write!(f, "publish a{retained} message on '{topic}' with QoS {}", *qos as u8)
            }
            OperatorCommand::DeleteRetained(topic) => write!(f, "delete the retained message of '{topic}'"),
            OperatorCommand::DeleteSession(client) => write!(f, "delete the session of {client}"),
            OperatorCommand::DeleteSessionsOf(client) => write!(f, "delete the sessions of {client}'s user"),
            OperatorCommand::Kick(client) => write!(f, "kick {client}"),
            OperatorCommand::Ban(client) => write!(f, "ban {client}"),
            OperatorCommand::Redirect(client) => write!(f, "redirect {client}"),
            OperatorCommand::List => f.write_str("list clients, sessions and retained messages"),
            OperatorCommand::SetAddress => f.write_str("change the member's address"),
            OperatorCommand::Balance => f.write_str("move a client to another node"),
            OperatorCommand::Skip(client) => write!(f, "skip the message on which {client} is stuck"),
        }
    }
}

/// An operator's action on the bridges. A change of their settings is reverted when its fault ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BridgeCommand {
    /// Removes the bridges from the configuration. Their sessions remain.
    Remove,
    /// Removes the last outgoing filter of the first site.
    Narrow,
    /// Sets `packet_bytes_max` to [`BridgeCommand::PACKET_BYTES_MAX`].
    LimitPackets,
    /// Queues all dead letters again.
    Resend,
    /// Deletes all dead letters.
    Discard,
}

impl BridgeCommand {
    /// The limit of [`BridgeCommand::LimitPackets`].
    pub const PACKET_BYTES_MAX: u32 = 250;
}
