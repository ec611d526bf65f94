//! Adapts turmoil's simulated TCP to the runtime's network interface, and emulates TCP behaviour that turmoil
//! lacks.

use quorate_node::transport::{Listener, Net};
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
pub(crate) struct TurmoilNet {
    /// Hosts without a running process. They refuse connections immediately.
    pub(crate) without_process: Rc<RefCell<BTreeSet<IpAddr>>>,
}

impl Net for TurmoilNet {
    type Stream = TurmoilStream;
    type Listener = TurmoilListener;

    async fn bind(&self, address: SocketAddr) -> io::Result<TurmoilListener> {
        // A host has a single address, so it can listen on all addresses.
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await.map(TurmoilListener)
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TurmoilStream> {
        if self.without_process.borrow().contains(&address.ip()) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        match TcpStream::connect(address).await {
            Ok(stream) => Ok(TurmoilStream::new(stream)),
            // A lost SYN gets no answer. The caller applies its own timeout.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Accepts connections.
pub(crate) struct TurmoilListener(TcpListener);

impl Listener for TurmoilListener {
    type Stream = TurmoilStream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(TurmoilStream, SocketAddr)> {
        self.0.accept().await.map(|(stream, peer)| (TurmoilStream::new(stream), peer))
    }
}

/// A connection.
pub(crate) struct TurmoilStream {
    stream: TcpStream,
    /// Whether a write has already hit the peer's closed socket.
    is_reset: bool,
}

impl TurmoilStream {
    fn new(stream: TcpStream) -> Self {
        TurmoilStream { stream, is_reset: false }
    }
}

impl AsyncRead for TurmoilStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for TurmoilStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match ready!(Pin::new(&mut self.stream).poll_write(context, bytes)) {
            // In TCP, the first write to a closed peer succeeds, and only the resulting RST reveals the
            // close. Data that the peer had sent can still be read.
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
        // The FIN takes a slot in the send buffer and would be dropped if the buffer were full.
        ready!(pin!(self.stream.writable()).poll(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
