//! The types that [`Links`](super::Links) exchanges with its driver.

use crate::peer::frames::FrameTooLong;
use crate::peer::handshake::HandshakeError;
use broker_core::ids::NodeId;
use bytes::Bytes;
use std::fmt;
use std::io;
use std::time::Duration;

/// An inbound connection on which nothing arrives for this long is closed.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Identifies a connection within one process. A later connection has a higher number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(pub(super) u64);

/// Work for the driver, to be done in order.
#[derive(Debug)]
pub(crate) enum Action {
    /// Resolve the address of `peer` and connect to it.
    Dial { id: ConnectionId, peer: NodeId },
    /// Send a handshake message.
    Send { id: ConnectionId, message: Vec<u8> },
    /// Send a keep-alive, unless other bytes are still queued.
    KeepAlive { id: ConnectionId },
    /// The connection is no longer [`Interest::Paused`].
    Resume { id: ConnectionId },
    /// The state machine is done with the connection, and the driver must dispose of it.
    Release { id: ConnectionId, how: Release },
    /// Report `PeerUp` to the core.
    Up { peer: NodeId },
    /// Pass a frame to the core.
    Frame { peer: NodeId, frame: Bytes },
    /// Report `PeerDown` to the core.
    Down { peer: NodeId, why: Ending },
    /// Log that dialling `peer` has not led to a link.
    DialFailed { peer: NodeId, error: HandshakeError },
    /// Log that the handshake of an accepted connection has failed. The release follows.
    AcceptFailed { id: ConnectionId, error: HandshakeError },
}

/// How the driver disposes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Release {
    /// Close it at once, and drop the queued bytes.
    Abort,
    /// Send the queued refusal, then close it.
    Flush,
    /// Send the queued bytes, then serve the requests of this admin client or invited node.
    Operator(NodeId),
}

/// How the driver reads from a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interest {
    /// Read at most this many bytes, because bytes after the handshake may belong to the admin
    /// protocol.
    Handshake(usize),
    /// Read. The connection carries frames for the core, so backpressure may defer the read.
    Frames,
    /// Read regardless of backpressure, to notice keep-alives and the end of the connection.
    Liveness,
    /// Do not read until [`Action::Resume`].
    Paused,
}

/// Why a connection ended.
#[derive(Debug)]
pub(crate) enum Ending {
    Closed,
    Failed(io::Error),
    Silent,
    Unpaired,
    QueueFull { bytes: usize },
    TooLong(FrameTooLong),
    Spoke,
    Replaced,
    StartedAnew,
    Moved,
    Left,
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ending::Closed => f.write_str("it closed the connection"),
            Ending::Failed(error) => error.fmt(f),
            Ending::Silent => write!(f, "nothing came for {} ms", SILENCE_MAX.as_millis()),
            Ending::Unpaired => f.write_str(
                "the member accepts this node's connection but does not dial back; check that it can reach \
                 this node's `cluster.listen`",
            ),
            Ending::QueueFull { bytes } => write!(
                f,
                "it does not take what is sent as fast as it is made, and {bytes} bytes more do not fit \
                 `cluster.queue_bytes_max`"
            ),
            Ending::TooLong(error) => write!(f, "there was {error}"),
            Ending::Spoke => f.write_str("it said something where it is to listen"),
            Ending::Replaced => f.write_str("it has connected anew"),
            Ending::StartedAnew => f.write_str("it was started anew"),
            Ending::Moved => f.write_str("it has another address now"),
            Ending::Left => f.write_str("it is no member any more"),
        }
    }
}

impl From<Ending> for HandshakeError {
    fn from(why: Ending) -> Self {
        HandshakeError::Lost(match why {
            Ending::Closed => io::Error::new(io::ErrorKind::UnexpectedEof, "early eof"),
            Ending::Failed(error) => error,
            other => io::Error::other(other.to_string()),
        })
    }
}
