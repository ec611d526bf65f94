//! The listener that combines all transports. It yields a connection once the PROXY protocol
//! header, the TLS handshake and the WebSocket upgrade are complete. Each of these steps is
//! optional.

use super::admission::{ConnectionLimiter, ConnectionPermit};
use super::handshake_pool::{HandshakeError, HandshakeLimits, HandshakePool, HandshakeResult, HandshakeSlot};
use super::io_threads::SharedIoThreads;
use super::proxy_protocol::listener::{ForwardedConnection, ProxyListener};
use super::rebinding::RebindingListener;
use super::stream::SecureStream;
use super::tls::{AcceptError, PeerKind, ServerHandshake, TlsKeys};
use super::websocket::{ConnectionSecurity, UpgradeError, WebSocketLimits, WebSocketTransport};
use super::{Listener, RejectedConnection, Stream};
use crate::simulation::SimListener;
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
    /// A plaintext listener and its connection limits, which are `None` on the cluster port.
    Plain(ProxyListener<L>, Option<ConnectionLimiter>),
    /// TLS.
    Tls(TlsListener<L>),
    /// WebSocket, over plaintext or TLS.
    Web(Box<WebSocketListener<L>>),
    /// Another listener, which follows the address of its host name.
    Named(Box<RebindingListener<Self>>),
    /// A listener of a simulated host.
    Simulated(Box<SecureListener<Box<dyn SimListener>>>),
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
            SecureListener::Named(named) => named.current.local_addr(),
            SecureListener::Simulated(listener) => listener.local_addr(),
        }
    }

    async fn accept(&mut self) -> io::Result<(Self::Stream, SocketAddr)> {
        match self {
            SecureListener::Plain(listener, admission) => {
                let (ForwardedConnection { stream, user }, peer) = listener.accept_forwarded().await?;
                let stream = SecureStream::Plain(stream, admit(admission.as_ref(), peer)?);
                Ok(match user {
                    Some(user) => (SecureStream::Certified(Box::new(stream), user), peer),
                    None => (stream, peer),
                })
            }
            SecureListener::Tls(handshakes) => handshakes.next().await,
            // Boxed because the future is recursive: a WebSocket listener wraps another listener.
            SecureListener::Web(sockets) => Box::pin(sockets.next()).await,
            SecureListener::Named(named) => Box::pin(named.next()).await,
            SecureListener::Simulated(listener) => {
                let (stream, peer) = Box::pin(listener.accept()).await?;
                Ok((SecureStream::Simulated(Box::new(stream)), peer))
            }
        }
    }

    fn user_of(stream: &Self::Stream) -> Option<&str> {
        stream.user()
    }

    fn take_user(stream: Self::Stream) -> (Self::Stream, Option<String>) {
        let user = stream.user().map(str::to_owned);
        match stream {
            // Only the inner stream can be parked or offloaded.
            SecureStream::Certified(inner, _) => (*inner, user),
            other => (other, user),
        }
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
    /// Tells a WebSocket listener whether its clients need a password or a certificate. If so, it can
    /// allow more origins. This does not enforce authentication, and does not affect other listeners.
    pub fn with_authentication_required(mut self, is_required: bool) -> Self {
        if let SecureListener::Web(sockets) = &mut self {
            sockets.requires_authentication = is_required;
        }
        self
    }

    /// Calls `on_move` with the old and the new address whenever this listener follows its host name.
    pub fn report_moves(&mut self, on_move: Box<dyn Fn(SocketAddr, SocketAddr)>) {
        if let SecureListener::Named(named) = self {
            named.on_move = Some(on_move);
        }
    }

    /// The certificates, if this listener uses TLS.
    fn keys(&self) -> Option<&TlsKeys> {
        match self {
            SecureListener::Plain(..) => None,
            SecureListener::Tls(handshakes) => Some(handshakes.keys()),
            SecureListener::Web(sockets) => sockets.get_ref().keys(),
            SecureListener::Named(named) => named.current.keys(),
            SecureListener::Simulated(listener) => listener.keys(),
        }
    }
}

/// A listener that performs TLS handshakes.
pub struct TlsListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pool: HandshakePool<ProxyListener<L>, SecureStream<L::Stream>>,
    keys: TlsKeys,
    peer_kind: PeerKind,
    /// Admission control, which also counts connections that are still in their handshake.
    admission: Option<ConnectionLimiter>,
    io_threads: SharedIoThreads,
}

impl<L> TlsListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pub(super) fn new(
        listener: ProxyListener<L>,
        keys: TlsKeys,
        peer_kind: PeerKind,
        limits: HandshakeLimits,
        admission: Option<ConnectionLimiter>,
        io_threads: SharedIoThreads,
    ) -> Self {
        TlsListener { pool: HandshakePool::new(listener, limits), keys, peer_kind, admission, io_threads }
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.pool.local_addr()
    }

    pub(super) fn keys(&self) -> &TlsKeys {
        &self.keys
    }

    /// The next connection whose handshake is done.
    pub(super) async fn next(&mut self) -> HandshakeResult<SecureStream<L::Stream>> {
        let TlsListener { pool, keys, peer_kind, admission, io_threads } = self;
        let peer_kind = *peer_kind;
        let begin = |stream: L::Stream, peer: SocketAddr, slot: HandshakeSlot| {
            let permit = admit(admission.as_ref(), peer)?;
            let (keys, io_thread) = (keys.clone(), io_threads.next_for_handshake());
            Ok(async move {
                let handshake = ServerHandshake::new(&keys, peer_kind, slot);
                let offloaded = match io_thread {
                    Some(io_thread) => L::into_socket(stream).map(|socket| (io_thread, socket)),
                    None => Err(stream),
                };
                let stream = match offloaded {
                    Ok((io_thread, socket)) => {
                        let (mut proxy, pending) = io_thread.run(handshake, socket).await?;
                        proxy.identity = Some(Box::new(pending.admit(&keys, peer)?));
                        SecureStream::Distant(proxy, permit)
                    }
                    Err(stream) => {
                        // Boxed, so that an offloaded handshake reserves no space for the TLS state.
                        let (mut accepted, pending) = Box::pin(handshake.run(stream)).await?;
                        accepted.identity = pending.admit(&keys, peer)?;
                        accepted.permit = permit;
                        SecureStream::Accepted(accepted)
                    }
                };
                Ok::<_, AcceptError>((stream, peer))
            })
        };
        pool.next(begin).await
    }
}

/// A listener that performs WebSocket upgrades.
pub struct WebSocketListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pool: HandshakePool<SecureListener<L>, SecureStream<L::Stream>>,
    websocket_limits: Rc<WebSocketLimits>,
    requires_authentication: bool,
}

impl<L> WebSocketListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    pub(super) fn new(
        listener: SecureListener<L>,
        limits: HandshakeLimits,
        websocket_limits: &WebSocketLimits,
    ) -> Self {
        WebSocketListener {
            pool: HandshakePool::new(listener, limits),
            websocket_limits: Rc::new(websocket_limits.clone()),
            requires_authentication: false,
        }
    }

    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.pool.local_addr()
    }

    /// The listener whose connections are upgraded.
    pub(super) fn get_ref(&self) -> &SecureListener<L> {
        self.pool.listener()
    }

    /// The next connection that has completed its WebSocket upgrade.
    pub(super) async fn next(&mut self) -> HandshakeResult<SecureStream<L::Stream>> {
        let WebSocketListener { pool, websocket_limits, requires_authentication } = self;
        let begin = |stream: SecureStream<L::Stream>, peer, slot: HandshakeSlot| {
            let security = ConnectionSecurity {
                requires_authentication: *requires_authentication,
                is_encrypted: stream.tls_identity().is_some(),
                has_certificate: stream.user().is_some(),
            };
            let websocket_limits = websocket_limits.clone();
            Ok(async move {
                let stream =
                    WebSocketTransport::upgrade(stream, &websocket_limits, security, slot.quota).await?;
                Ok::<_, UpgradeError>((SecureStream::Web(Box::new(stream)), peer))
            })
        };
        pool.next(begin).await
    }
}

impl HandshakeError for UpgradeError {
    fn rejection_kind(&self) -> io::ErrorKind {
        match self {
            UpgradeError::Handshake(_) => io::ErrorKind::Other,
            UpgradeError::ForbiddenOrigin(_)
            | UpgradeError::MissingSubprotocol
            | UpgradeError::UnsupportedVersion(_)
            | UpgradeError::TooLarge => io::ErrorKind::InvalidData,
        }
    }
}

impl<L> fmt::Debug for TlsListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsListener").field("running", &self.pool.in_progress()).finish_non_exhaustive()
    }
}

impl<L> fmt::Debug for WebSocketListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebSocketListener").field("running", &self.pool.in_progress()).finish_non_exhaustive()
    }
}

/// Applies admission control to a new connection. Returns its permit, or `None` if no limits are
/// configured.
fn admit(admission: Option<&ConnectionLimiter>, peer: SocketAddr) -> io::Result<Option<ConnectionPermit>> {
    let Some(admission) = admission.filter(|admission| admission.has_limits()) else { return Ok(None) };
    admission.try_acquire(peer).map(Some).map_err(|error| {
        let why = format!("{error} (the limit is {})", admission.limit_of(error));
        io::Error::other(RejectedConnection { peer, why })
    })
}
