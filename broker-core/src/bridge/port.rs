//! The interface between the bridges and the driver, which owns their sockets.

use super::config::BridgeConfig;
use crate::base::password::Password;
use bytes::Bytes;

/// One bridge of a node's configuration.
#[derive(Clone, Debug)]
pub struct ConfiguredBridge {
    /// Identifies this version of the bridge, including its credentials. A new key restarts the bridge.
    pub key: usize,
    /// The settings.
    pub config: BridgeConfig,
    /// Whether other members may have different rules for this bridge. The driver must then poll their rules.
    pub may_differ: bool,
}

/// Identifies one connection to a remote broker. It is not reused within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SocketId(pub u64);

/// An event on a socket. Events of a socket that the core has closed are ignored.
#[derive(Debug)]
pub enum SocketEvent {
    /// The connection is established. It carries the password for CONNECT, so that the driver can read that
    /// anew for each attempt.
    Connected(Option<Password>),
    /// Bytes were received.
    Received(Bytes),
    /// This many bytes were written.
    Sent(usize),
    /// The connection has ended or could not be established, for this reason.
    Closed(String),
}

/// An action that the driver must perform on a socket.
#[derive(Debug)]
pub enum SocketCommand {
    /// Opens the connection. The core enforces the timeout.
    Dial {
        /// The [key](ConfiguredBridge::key) of the bridge.
        bridge: usize,
        /// The index among that bridge's addresses.
        address: usize,
    },
    /// Writes bytes after all earlier ones. The driver must keep reading meanwhile.
    Send(Bytes),
    /// Pauses or resumes reading. Reading is enabled on a new socket.
    SetReading(bool),
    /// Closes the socket, and discards its unsent bytes.
    Close,
}
