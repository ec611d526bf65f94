//! The node's end of each client connection, as the simulator observed it.

use broker_core::time::Instant;
use serde::Serialize;

/// The true times at which a node's process used the socket of one connection. They come from the simulated
/// network, and not from the broker's reports.
#[derive(Clone, Debug, Default, Serialize)]
pub struct SocketTimes {
    /// When a process accepted the connection. `None` if the node was down, or the handshake never arrived.
    pub accepted_at: Option<Instant>,
    /// For each packet of the client: when it was sent, and when the process had read all of it.
    pub packets: Vec<(Instant, Option<Instant>)>,
    /// When the process read the client's close or a reset.
    pub eof_at: Option<Instant>,
    /// When the process closed the socket, unless it had read the end of the stream before.
    pub closed_at: Option<Instant>,
}
