//! The network layer. [`Net`] and [`Listener`] are small enough that a simulated network can
//! implement them. [`TokioNet`] implements them on TCP, and `SecureNet` adds TLS, WebSocket and the
//! PROXY protocol to any implementation.

pub mod admission;
pub(crate) mod idle_sockets;
#[cfg(madsim)]
pub mod madsim;
mod offload;
mod tcp;

pub mod bridge_dialer;
pub mod connection_slots;
mod handshake_pool;
pub mod host_header;
pub mod io_threads;
mod listener;
#[cfg(test)]
pub(crate) mod mock_stream;
pub mod proxy_protocol;
mod read_quota;
pub mod rebinding;
mod secure_net;
mod simulated;
mod stream;
pub mod tls;
mod unanswered_handshakes;
pub mod websocket;

pub use idle_sockets::{IdleSockets, ParkOutcome};
pub use offload::OffloadPool;
pub use tcp::TokioNet;
pub use {
    handshake_pool::{HANDSHAKES_MAX, client_handshakes_max},
    listener::{SecureListener, TlsListener, WebSocketListener},
    proxy_protocol::listener::ProxyListener,
    secure_net::SecureNet,
    stream::SecureStream,
    websocket::WebSocketLimits,
};

use quorate_common::address::Address;
use std::future::{Future, ready};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Total connect timeout for a host name with several addresses, divided evenly among them.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection that carries bytes in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> Stream for T {}

/// A network that creates listeners and outbound connections.
pub trait Net {
    /// The connection type.
    type Stream: Stream;
    /// The listener type.
    type Listener: Listener<Stream = Self::Stream> + 'static;

    /// Listens on `address`.
    fn bind(&self, address: SocketAddr) -> impl Future<Output = io::Result<Self::Listener>>;
    /// Connects to `address`.
    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>>;

    /// Resolves `address` to socket addresses. The result for a host name can change between calls.
    /// The default implementation fails for host names.
    fn look_up(&self, address: &Address) -> impl Future<Output = io::Result<Vec<SocketAddr>>> {
        let resolved = address.socket_addr().map(|socket_addr| vec![socket_addr]);
        ready(resolved.ok_or_else(|| {
            io::Error::new(io::ErrorKind::Unsupported, "this network cannot resolve host names")
        }))
    }
    /// Connects to `socket_addr`, one of the socket addresses that `address` resolves to.
    fn connect_to(
        &self,
        address: &Address,
        socket_addr: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::Stream>> {
        let _ = address;
        self.connect(socket_addr)
    }
}

/// Tries the socket addresses `resolved`, resolved from `address`, in order and returns the first
/// connection that succeeds.
///
/// # Errors
/// The error of the last attempt, if all fail.
pub async fn connect_to_any<N: Net>(
    net: &N,
    address: &Address,
    resolved: &[SocketAddr],
) -> io::Result<N::Stream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no usable address");
    for socket_addr in resolved {
        let connecting = net.connect_to(address, *socket_addr);
        let connected = match u32::try_from(resolved.len()) {
            Ok(1) => connecting.await,
            count => {
                let attempt_timeout = CONNECT_TIMEOUT / count.unwrap_or(u32::MAX);
                timeout(attempt_timeout, connecting)
                    .await
                    .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            }
        };
        match connected {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Accepts connections.
pub trait Listener {
    /// The connection type.
    type Stream;

    /// The bound address, including the port that the operating system chose for port 0.
    fn local_addr(&self) -> io::Result<SocketAddr>;
    /// Accepts the next connection and returns it with the peer's address. Cancel safe. An error
    /// that wraps a [`RejectedConnection`] concerns only one connection, not the listener.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>>;
    /// Waits until the peer sends data, without consuming it. Returns `false` if the peer closes
    /// the connection first. The default implementation returns `true` immediately.
    fn speaks(stream: &Self::Stream) -> impl Future<Output = bool> {
        let _ = stream;
        ready(true)
    }
    /// The user authenticated by the transport, such as by a TLS client certificate.
    fn user_of(stream: &Self::Stream) -> Option<&str> {
        let _ = stream;
        None
    }
    /// Returns [`Listener::user_of`] together with the stream, which need no longer store the user.
    fn take_user(stream: Self::Stream) -> (Self::Stream, Option<String>) {
        let user = Self::user_of(&stream).map(str::to_owned);
        (stream, user)
    }
    /// Registers `disconnect` to be called if the client's certificate is revoked or its CA is no
    /// longer trusted while `stream` exists. A listener without TLS never calls it.
    fn on_revocation(&self, stream: &Self::Stream, disconnect: impl FnOnce() + 'static) {
        let _ = (stream, disconnect);
    }
    /// Converts `stream` to a socket that another thread can serve. By default, returns it as the error.
    fn into_socket(stream: Self::Stream) -> Result<TcpStream, Self::Stream> {
        Err(stream)
    }
}

/// Error for a connection that was rejected or failed before it reached the node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{peer}: {why}")]
pub struct RejectedConnection {
    /// The peer's address.
    pub peer: SocketAddr,
    /// The reason, as a log message.
    pub why: String,
}
