//! The interface of a store for parked idle sockets, and its implementation on epoll. The node
//! decides when to park a socket (`node/idle_socket_parking.rs`).

#[cfg(any(target_os = "linux", target_os = "android"))]
pub(crate) mod epoll;

use broker_core::ids::ConnId;
use std::task::{Context, Poll};

/// Holds parked sockets and detects when they become readable.
pub trait IdleSockets<S> {
    /// Tries to park a socket.
    fn put(&mut self, conn: ConnId, stream: S) -> ParkOutcome<S>;
    /// Unparks a socket, if it is parked here. An error means that the operating system lacks the
    /// resources to register it again.
    fn take(&mut self, conn: ConnId) -> Option<std::io::Result<S>>;
    /// Polls for the next parked socket that is readable or closed.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<ConnId>;
}

/// The outcome of an attempt to park a socket.
pub enum ParkOutcome<S> {
    /// The socket is parked.
    Done,
    /// The socket cannot be parked and is returned.
    Refused(S),
    /// The socket cannot be parked yet and is returned. Retry later.
    NotYet(S),
    /// An operating system error has closed the socket.
    Lost,
}
