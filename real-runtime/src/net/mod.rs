//! The runtime's interface to the network. It is small enough that a simulated network can
//! implement it.

#[cfg_attr(madsim, path = "madsim.rs")]
mod tcp;

pub use tcp::TokioNet;

use crate::address::Address;
use std::fmt;
use std::future::{Future, ready};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

/// How long the numbers of a name may take together to answer, if there are several.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// A connection that carries bytes in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> Stream for T {}

/// Makes listeners and streams.
pub trait Net {
    /// A connection.
    type Stream: Stream;
    /// What accepts connections.
    type Listener: Listener<Stream = Self::Stream> + 'static;

    /// Listens on `address`.
    fn bind(&self, address: SocketAddr) -> impl Future<Output = io::Result<Self::Listener>>;
    /// Connects to `address`.
    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>>;

    /// The numbers of `address`. Those of a name may be others the next time. A network without
    /// names fails for each.
    fn look_up(&self, address: &Address) -> impl Future<Output = io::Result<Vec<SocketAddr>>> {
        let numbers = address.number().map(|number| vec![number]);
        ready(numbers.ok_or_else(|| io::Error::new(io::ErrorKind::Unsupported, "this network has no names")))
    }
    /// Connects to `number`, which is one of those of `address`.
    fn connect_to(
        &self,
        address: &Address,
        number: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::Stream>> {
        let _ = address;
        self.connect(number)
    }
}

/// Connects to the first of `numbers` that answers. They are those of `address`.
///
/// # Errors
/// That of the last one, if none answers.
pub async fn connect_to_any<N: Net>(
    net: &N,
    address: &Address,
    numbers: &[SocketAddr],
) -> io::Result<N::Stream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for number in numbers {
        let connecting = net.connect_to(address, *number);
        let connected = match u32::try_from(numbers.len()) {
            Ok(1) => connecting.await,
            count => {
                let patience = CONNECT_MAX / count.unwrap_or(u32::MAX);
                timeout(patience, connecting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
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
    /// A connection.
    type Stream;

    /// The address that the listener listens on. If the system was asked to choose the port, this
    /// holds the port that it chose.
    fn local_addr(&self) -> io::Result<SocketAddr>;
    /// The next connection, and the address it comes from. Nothing is lost if the future is
    /// dropped. An error that holds an [`Unserved`] is about one connection only.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>>;
    /// Waits until the other end sends something. `false` if it ends the connection without a word.
    /// Nothing is read. A network that cannot tell says `true` at once.
    fn speaks(stream: &Self::Stream) -> impl Future<Output = bool> {
        let _ = stream;
        ready(true)
    }
    /// The user that the client at the other end has proved to be before it sent anything.
    fn user_of(stream: &Self::Stream) -> Option<&str> {
        let _ = stream;
        None
    }
    /// Has `disconnect` called if the certificate of the client is revoked or loses its authority
    /// while `stream` lives. A listener without certificates never calls it.
    fn on_revocation(&self, stream: &Self::Stream, disconnect: impl FnOnce() + 'static) {
        let _ = (stream, disconnect);
    }
}

/// A connection that ended before the node got it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unserved {
    /// The address it came from.
    pub peer: SocketAddr,
    /// The reason, in words for the log.
    pub why: String,
}

impl fmt::Display for Unserved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.peer, self.why)
    }
}

impl std::error::Error for Unserved {}
