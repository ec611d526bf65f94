//! The types that [`Links`](super::LinkManager) exchanges with its driver.

use crate::peer::frames::FrameTooLong;
use crate::peer::handshake::HandshakeError;
use broker_core::ids::NodeId;
use bytes::Bytes;
use std::fmt;
use std::io;
use std::time::Duration;

/// A connection on which the member sends keep-alives is closed if nothing arrives for this long.
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Identifies a connection within one process. A later connection has a higher number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(pub(super) u64);

/// Work for the driver, to be done in order.
#[derive(Debug)]
pub(crate) enum LinkAction {
    /// Resolve the address of `peer` and connect to it.
    Dial { id: ConnectionId, peer: NodeId },
    /// Send a handshake message.
    Send { id: ConnectionId, message: Vec<u8> },
    /// Send a keep-alive, unless other bytes are still queued.
    KeepAlive { id: ConnectionId },
    /// Resume reading from the connection, which was [`ReadInterest::Paused`].
    Resume { id: ConnectionId },
    /// The state machine is done with the connection, and the driver must dispose of it.
    Release { id: ConnectionId, how: CloseMode },
    /// Report `PeerUp` to the core.
    Up { peer: NodeId },
    /// Pass a frame to the core.
    Frame { peer: NodeId, frame: Bytes },
    /// Report `PeerDown` to the core.
    Down { peer: NodeId, why: CloseReason },
    /// Log that dialling `peer` has not led to a link.
    DialFailed { peer: NodeId, error: HandshakeError },
    /// Log that the handshake of an inbound connection has failed. An `LinkAction::Release` for the
    /// connection follows.
    AcceptFailed { id: ConnectionId, error: HandshakeError },
}

/// How the driver disposes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseMode {
    /// Close the connection at once, and drop the queued bytes.
    Abort,
    /// Send the queued handshake refusal, then close the connection.
    Flush,
    /// Send the queued bytes, then serve the requests of this admin client or invited node.
    Operator(NodeId),
}

/// How the driver reads from a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadInterest {
    /// Read at most this many bytes, because bytes after the handshake may belong to the admin
    /// protocol.
    Handshake(usize),
    /// Read unless there is backpressure, because the connection carries frames for the core.
    Frames,
    /// Read regardless of backpressure, to notice keep-alives and the end of the connection.
    Liveness,
    /// Do not read until [`LinkAction::Resume`].
    Paused,
}

/// Why a connection ended.
#[derive(Debug)]
pub(crate) enum CloseReason {
    Closed,
    Failed(io::Error),
    KeepAliveTimeout,
    Unpaired,
    QueueFull { bytes: usize },
    TooLong(FrameTooLong),
    UnexpectedData,
    Replaced,
    Restarted,
    AddressChanged,
    Left,
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CloseReason::Closed => f.write_str("the member closed the connection"),
            CloseReason::Failed(error) => error.fmt(f),
            CloseReason::KeepAliveTimeout => {
                write!(f, "received nothing for {} ms", KEEP_ALIVE_TIMEOUT.as_millis())
            }
            CloseReason::Unpaired => f.write_str(
                "the member accepts this node's connection but does not dial back; check that it can reach \
                 this node's `cluster.listen`",
            ),
            CloseReason::QueueFull { bytes } => write!(
                f,
                "the member reads too slowly: {bytes} more bytes would exceed `cluster.queue_bytes_max`"
            ),
            CloseReason::TooLong(error) => error.fmt(f),
            CloseReason::UnexpectedData => {
                f.write_str("the member sent data on a connection on which it must only receive")
            }
            CloseReason::Replaced => f.write_str("the member opened a new connection"),
            CloseReason::Restarted => f.write_str("the member restarted"),
            CloseReason::AddressChanged => f.write_str("the member's address changed"),
            CloseReason::Left => f.write_str("the member left the cluster"),
        }
    }
}

impl From<CloseReason> for HandshakeError {
    fn from(why: CloseReason) -> Self {
        HandshakeError::Lost(match why {
            CloseReason::Closed => io::Error::new(io::ErrorKind::UnexpectedEof, "early eof"),
            CloseReason::Failed(error) => error,
            other => io::Error::other(other.to_string()),
        })
    }
}
