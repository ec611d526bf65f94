//! The stream type that covers all transports.

use crate::simulation::SimSocket;
use crate::transport::Stream;
use crate::transport::admission::ConnectionPermit;
use crate::transport::offload::proxy::SocketProxy;
use crate::transport::tls::{AcceptedConnection, PeerCertificate, PeerIdentity};
use crate::transport::websocket::WebSocketTransport;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client;

/// A plaintext, TLS or WebSocket connection.
#[derive(Debug)]
pub enum SecureStream<S> {
    /// Plaintext, with the connection's admission permit.
    Plain(S, Option<ConnectionPermit>),
    /// TLS, accepted by this node.
    Accepted(Box<AcceptedConnection<S>>),
    /// WebSocket, over plaintext or TLS.
    Web(Box<WebSocketTransport<SecureStream<S>>>),
    /// TLS, dialled by this node.
    Dialled(Box<client::TlsStream<S>>),
    /// A proxy for a plaintext or TLS socket that is offloaded to an I/O thread.
    Distant(OffloadedSocket, Option<ConnectionPermit>),
    /// Plaintext from a proxy that terminates TLS, with the user in the client's certificate.
    Certified(Box<SecureStream<S>>, Box<str>),
    /// A connection of a simulated host.
    Simulated(Box<SecureStream<Box<dyn SimSocket>>>),
}

/// The proxy stream for a TCP or TLS socket that is offloaded to an I/O thread.
pub type OffloadedSocket = SocketProxy<SecureStream<TcpStream>>;

impl<S: Stream> SecureStream<S> {
    /// The user authenticated by the client's certificate.
    pub(crate) fn user(&self) -> Option<&str> {
        match self {
            SecureStream::Accepted(accepted) => accepted.identity.user.as_deref(),
            SecureStream::Distant(proxy, _) => proxy.identity.as_ref()?.user.as_deref(),
            SecureStream::Web(socket) => socket.get_ref().user(),
            SecureStream::Certified(_, user) => Some(user),
            SecureStream::Simulated(stream) => stream.user(),
            SecureStream::Plain(..) | SecureStream::Dialled(_) => None,
        }
    }

    /// The peer's identity, if this stream comes directly from a TLS listener.
    pub(super) fn tls_identity(&self) -> Option<&PeerIdentity> {
        match self {
            SecureStream::Accepted(accepted) => Some(&accepted.identity),
            SecureStream::Distant(proxy, _) => proxy.identity.as_deref(),
            SecureStream::Plain(..)
            | SecureStream::Web(_)
            | SecureStream::Dialled(_)
            | SecureStream::Certified(..)
            | SecureStream::Simulated(_) => None,
        }
    }

    /// The certificate of the peer of an accepted connection.
    pub(super) fn peer_certificate(&self) -> Option<&PeerCertificate> {
        match self {
            SecureStream::Accepted(accepted) => accepted.identity.certificate.as_deref(),
            SecureStream::Distant(proxy, _) => proxy.identity.as_ref()?.certificate.as_deref(),
            SecureStream::Web(socket) => socket.get_ref().peer_certificate(),
            SecureStream::Simulated(stream) => stream.peer_certificate(),
            SecureStream::Plain(..) | SecureStream::Certified(..) | SecureStream::Dialled(_) => None,
        }
    }
}

/// Forwards a call to the underlying stream. Fails if the peer's certificate has been rejected.
macro_rules! delegate {
    ($self:expr, $stream:ident => $call:expr) => {
        match $self.get_mut() {
            SecureStream::Plain(stream, _) => {
                let $stream = Pin::new(stream);
                $call
            }
            SecureStream::Accepted(accepted) => {
                accepted.identity.check()?;
                let $stream = Pin::new(&mut accepted.stream);
                $call
            }
            SecureStream::Web(socket) => {
                let $stream = Pin::new(&mut **socket);
                $call
            }
            SecureStream::Dialled(stream) => {
                let $stream = Pin::new(&mut **stream);
                $call
            }
            SecureStream::Certified(stream, _) => {
                let $stream = Pin::new(&mut **stream);
                $call
            }
            SecureStream::Simulated(stream) => {
                let $stream = Pin::new(&mut **stream);
                $call
            }
            SecureStream::Distant(stream, _) => {
                stream.identity.as_deref().map_or(Ok(()), PeerIdentity::check)?;
                let $stream = Pin::new(stream);
                $call
            }
        }
    };
}

impl<S: Stream> AsyncRead for SecureStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(certificate) = self.tls_identity().and_then(|identity| identity.certificate.as_deref()) {
            certificate.wake_on_rejection(context.waker());
        }
        match ready!(delegate!(self, stream => stream.poll_read(context, buffer))) {
            // Many devices close the socket without a TLS `close_notify`. That is safe to accept:
            // MQTT packets and cluster frames are length-prefixed, so truncation is detected.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(read),
        }
    }
}

impl<S: Stream> AsyncWrite for SecureStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self, stream => stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self, stream => stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            SecureStream::Plain(stream, _) => stream.is_write_vectored(),
            SecureStream::Certified(stream, _) => stream.is_write_vectored(),
            SecureStream::Simulated(stream) => stream.is_write_vectored(),
            SecureStream::Accepted(_)
            | SecureStream::Web(_)
            | SecureStream::Dialled(_)
            | SecureStream::Distant(..) => true,
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, stream => stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, stream => stream.poll_shutdown(context))
    }
}
