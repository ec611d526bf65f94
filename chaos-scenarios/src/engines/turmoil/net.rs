//! Adapts turmoil's simulated TCP to the runtime's network interface. Imitates what turmoil lacks
//! of TCP, as far as possible.

use real_runtime::{Listener, Net};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

/// The network of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct TurmoilNet {
    /// Machines without a running process. Their systems refuse connections at once.
    pub(super) vacant: Rc<RefCell<BTreeSet<IpAddr>>>,
}

impl Net for TurmoilNet {
    type Stream = Wire;
    type Listener = Door;

    async fn bind(&self, address: SocketAddr) -> io::Result<Door> {
        // A host has a single address, so it can listen on all addresses.
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await.map(Door)
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Wire> {
        if self.vacant.borrow().contains(&address.ip()) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        match TcpStream::connect(address).await {
            Ok(stream) => Ok(Wire::new(stream)),
            // Nobody answers a packet that was lost on the way. The caller limits how long it
            // waits.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Accepts connections.
pub(super) struct Door(TcpListener);

impl Listener for Door {
    type Stream = Wire;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(Wire, SocketAddr)> {
        self.0.accept().await.map(|(stream, peer)| (Wire::new(stream), peer))
    }
}

/// A connection.
pub(super) struct Wire {
    stream: TcpStream,
    /// Whether the other side no longer takes what is written, and a write has found that out.
    is_reset: bool,
}

impl Wire {
    fn new(stream: TcpStream) -> Self {
        Wire { stream, is_reset: false }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match ready!(Pin::new(&mut self.stream).poll_write(context, bytes)) {
            // A system takes the first bytes for a peer that has closed its socket. Only the answer
            // to them says so. What the peer had sent can still be read.
            Err(_) if !self.is_reset => {
                self.is_reset = true;
                Poll::Ready(Ok(bytes.len()))
            }
            written => Poll::Ready(written),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The end of a stream takes up room like a segment, and would be lost without room. So wait
        // for room first.
        ready!(pin!(self.stream.writable()).poll(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
