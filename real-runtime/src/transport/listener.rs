//! The listener that combines all transports. It yields a connection once the PROXY protocol header,
//! the TLS handshake and the WebSocket upgrade are complete, as far as the listener uses them.

use super::admission::{Admission, Permit};
use super::handshake_pool::{Done, HandshakeLimits, Upgrades};
use super::proxy_protocol::listener::ProxyListener;
use super::stream::SecureStream;
use super::tls::{self, Accepted, Keys, PeerKind};
use super::websocket::{WebSocketLimits, WebSocketTransport};
use super::{Listener, RejectedConnection, Stream};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

/// A listener for plaintext, TLS or WebSocket connections.
#[derive(Debug)]
pub enum SecureListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    /// Plaintext. The admission control is `None` on the cluster port.
    Plain(ProxyListener<L>, Option<Admission>),
    /// TLS.
    Tls(Handshakes<L>),
    /// WebSocket, over plaintext or TLS.
    Web(Box<WebSockets<L>>),
}

impl<L> Listener for SecureListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    type Stream = SecureStream<L::Stream>;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            SecureListener::Plain(listener, _) => listener.local_addr(),
            SecureListener::Tls(handshakes) => handshakes.local_addr(),
            SecureListener::Web(sockets) => sockets.local_addr(),
        }
    }

    async fn accept(&mut self) -> io::Result<(Self::Stream, SocketAddr)> {
        match self {
            SecureListener::Plain(listener, admission) => {
                let (stream, peer) = listener.accept().await?;
                Ok((SecureStream::Plain(stream, admit(admission.as_ref(), peer)?), peer))
            }
            SecureListener::Tls(handshakes) => handshakes.next().await,
            // Boxed because the future is recursive: a WebSocket listener wraps another listener.
            SecureListener::Web(sockets) => Box::pin(sockets.next()).await,
        }
    }

    fn user_of(stream: &Self::Stream) -> Option<&str> {
        stream.user()
    }

    fn on_revocation(&self, stream: &Self::Stream, disconnect: impl FnOnce() + 'static) {
        if let Some((keys, certificate)) = self.keys().zip(stream.peer_certificate()) {
            keys.on_rejection(certificate, Box::new(disconnect));
        }
    }
}

impl<L> SecureListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    /// The certificates, if this listener speaks TLS.
    fn keys(&self) -> Option<&Keys> {
        match self {
            SecureListener::Plain(..) => None,
            SecureListener::Tls(handshakes) => Some(handshakes.keys()),
            SecureListener::Web(sockets) => sockets.below().keys(),
        }
    }
}

/// A listener that performs TLS handshakes.
pub struct Handshakes<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    upgrades: Upgrades<ProxyListener<L>, SecureStream<L::Stream>>,
    keys: Keys,
    whose: PeerKind,
    /// Admission control, which also counts connections that are still in their handshake.
    admission: Option<Admission>,
}

impl<L> Handshakes<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pub(super) fn new(
        listener: ProxyListener<L>,
        keys: Keys,
        whose: PeerKind,
        bounds: HandshakeLimits,
        admission: Option<Admission>,
    ) -> Self {
        Handshakes { upgrades: Upgrades::new(listener, bounds), keys, whose, admission }
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.upgrades.local_addr()
    }

    pub(super) fn keys(&self) -> &Keys {
        &self.keys
    }

    /// The next connection whose handshake is done.
    pub(super) async fn next(&mut self) -> Done<SecureStream<L::Stream>> {
        let Handshakes { upgrades, keys, whose, admission } = self;
        let whose = *whose;
        let begin = |stream, peer| {
            let seat = admit(admission.as_ref(), peer)?;
            let keys = keys.clone();
            Ok(async move {
                let accepted = Accepted { seat, ..tls::accept(stream, peer, &keys, whose).await? };
                Ok((SecureStream::Accepted(Box::new(accepted)), peer))
            })
        };
        upgrades.next(begin).await
    }
}

/// A listener that performs WebSocket upgrades.
pub struct WebSockets<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    upgrades: Upgrades<SecureListener<L>, SecureStream<L::Stream>>,
    web: Rc<WebSocketLimits>,
}

impl<L> WebSockets<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pub(super) fn new(listener: SecureListener<L>, bounds: HandshakeLimits, web: &WebSocketLimits) -> Self {
        WebSockets { upgrades: Upgrades::new(listener, bounds), web: Rc::new(web.clone()) }
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.upgrades.local_addr()
    }

    /// The listener whose connections are upgraded.
    pub(super) fn below(&self) -> &SecureListener<L> {
        self.upgrades.listener()
    }

    /// The next connection that has completed its WebSocket upgrade.
    pub(super) async fn next(&mut self) -> Done<SecureStream<L::Stream>> {
        let WebSockets { upgrades, web } = self;
        let begin = |stream, peer| {
            let web = web.clone();
            Ok(async move {
                let stream = WebSocketTransport::accept(stream, &web).await?;
                Ok((SecureStream::Web(Box::new(stream)), peer))
            })
        };
        upgrades.next(begin).await
    }
}

impl<L> fmt::Debug for Handshakes<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handshakes").field("running", &self.upgrades.in_progress()).finish_non_exhaustive()
    }
}

impl<L> fmt::Debug for WebSockets<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebSockets").field("running", &self.upgrades.in_progress()).finish_non_exhaustive()
    }
}

/// Applies admission control to a new connection. Returns its permit, or `None` if no limits are
/// configured.
fn admit(admission: Option<&Admission>, peer: SocketAddr) -> io::Result<Option<Permit>> {
    let limited = admission.filter(|admission| admission.has_limits());
    let seat = limited.map(|admission| admission.admit(peer)).transpose();
    seat.map_err(|why| io::Error::other(RejectedConnection { peer, why }))
}
