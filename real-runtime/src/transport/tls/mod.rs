//! TLS between clients and a node, and between members of a cluster.
//!
//! [`SecureNet`] wraps another network. Its listeners yield a connection only once the handshake is
//! complete, so the node always reads plaintext:
//!
//! ```text
//!   port 1883 ─────────────────────────────► SecureStream::Plain ───┐
//!   port 8883 ─► concurrent handshakes ────► SecureStream::Accepted ┴─► Node
//!                       └─ failures are logged
//! ```
//! Connections from load balancers start with a PROXY protocol header, which is read before the
//! handshake ([`ProxyListener`]). [`Keys`] holds the node's certificates, which can be reloaded without
//! closing connections. Either all members of a cluster use TLS between them, or none does.

mod certificate;
pub(crate) mod crl;
mod handshake_errors;
pub(super) mod handshakes;
pub(crate) mod host_header;
mod keys;
mod peer_certificates;
mod stream;
pub(crate) mod trust;
mod verifier;

pub use super::proxy_protocol::listener::ProxyListener;
pub use super::websocket::WebSocketLimits;
pub use handshakes::{HANDSHAKES_MAX, Handshakes, WebSockets};
pub use keys::{KeyFiles, Keys};
pub use stream::{Accepted, SecureStream};

use crate::config::Network;
use crate::transport::admission::{Admission, Permit};
use crate::transport::{Listener, Net, RejectedConnection, Stream};
use crate::util::address::{Address, Host};
use handshakes::HandshakeLimits;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::ServerName;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for the PROXY protocol header on listeners that have no handshake timeout of their own.
const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// A network that adds TLS where certificates are configured.
#[derive(Clone, Debug)]
pub struct SecureNet<N> {
    net: N,
    keys: Keys,
    handshakes_max: usize,
    /// Admission control for plaintext clients and for TLS clients.
    admissions: (Admission, Admission),
    /// The networks of trusted proxies in front of the client listeners.
    proxies: Rc<[Network]>,
}

/// The kind of peer that a listener accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerKind {
    Clients,
    Members,
}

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

impl<N: Net> SecureNet<N> {
    /// Wraps `net`, using the certificates in `keys`.
    pub fn new(net: N, keys: Keys) -> Self {
        SecureNet {
            net,
            keys,
            handshakes_max: HANDSHAKES_MAX,
            admissions: Default::default(),
            proxies: Rc::default(),
        }
    }

    /// Limits the number of concurrent handshakes per listener.
    pub fn with_handshakes(self, handshakes_max: usize) -> Self {
        SecureNet { handshakes_max: handshakes_max.clamp(1, HANDSHAKES_MAX), ..self }
    }

    /// Applies `admission` to client listeners, and limits the total number of TLS client
    /// connections. 0 means no limit.
    pub fn admitting(self, admission: &Admission, tls_connections_max: u32) -> Self {
        SecureNet { admissions: (admission.clone(), admission.for_listeners(tls_connections_max)), ..self }
    }

    /// Expects a PROXY protocol header on client connections from these networks.
    pub fn behind(self, proxies: &[Network]) -> Self {
        SecureNet { proxies: proxies.into(), ..self }
    }

    /// The certificates.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Listens on `address` for TLS clients. `patience` is the handshake timeout.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn bind_for_clients(
        &self,
        address: SocketAddr,
        patience: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        let door = self.door(address, patience).await?;
        Ok(self.shake_hands(door, PeerKind::Clients, patience))
    }

    /// Listens on `address` for WebSocket clients. `patience` is the timeout of each handshake.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn bind_for_browsers(
        &self,
        address: SocketAddr,
        is_encrypted: bool,
        web: &WebSocketLimits,
        patience: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        let listener = match is_encrypted {
            true => self.bind_for_clients(address, patience).await?,
            false => self.bind_plaintext(address, patience).await?,
        };
        Ok(SecureListener::Web(Box::new(WebSockets::new(listener, self.bounds(patience), web))))
    }

    /// Listens on `address` for other members, with TLS if the cluster uses it.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn bind_for_members(
        &self,
        address: SocketAddr,
        patience: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        let door = ProxyListener::Direct(self.net.bind(address).await?);
        if self.keys.to_members().is_none() {
            return Ok(SecureListener::Plain(door, None));
        }
        Ok(self.shake_hands(door, PeerKind::Members, patience))
    }

    async fn bind_plaintext(
        &self,
        address: SocketAddr,
        patience: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        let door = self.door(address, patience).await?;
        Ok(SecureListener::Plain(door, Some(self.admissions.0.clone())))
    }

    async fn door(&self, address: SocketAddr, patience: Duration) -> io::Result<ProxyListener<N::Listener>> {
        let listener = self.net.bind(address).await?;
        Ok(ProxyListener::new(listener, self.bounds(patience), &self.proxies))
    }

    fn bounds(&self, patience: Duration) -> HandshakeLimits {
        HandshakeLimits { at_once_max: self.handshakes_max, patience }
    }

    fn shake_hands(
        &self,
        door: ProxyListener<N::Listener>,
        whose: PeerKind,
        patience: Duration,
    ) -> SecureListener<N::Listener> {
        let admission = (whose == PeerKind::Clients).then(|| self.admissions.1.clone());
        let bounds = self.bounds(patience);
        SecureListener::Tls(Handshakes::new(door, self.keys.clone(), whose, bounds, admission))
    }
}

impl<N: Net> Net for SecureNet<N> {
    type Stream = SecureStream<N::Stream>;
    type Listener = SecureListener<N::Listener>;

    /// Binds a plaintext listener.
    async fn bind(&self, address: SocketAddr) -> io::Result<Self::Listener> {
        self.bind_plaintext(address, PROXY_HEADER_TIMEOUT).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Self::Stream> {
        self.connect_to(&Address::Number(address), address).await
    }

    async fn look_up(&self, address: &Address) -> io::Result<Vec<SocketAddr>> {
        self.net.look_up(address).await
    }

    /// Connects to another member, with TLS if the cluster uses it. The member's certificate is
    /// verified against `address`, not the resolved `number`.
    async fn connect_to(&self, address: &Address, number: SocketAddr) -> io::Result<Self::Stream> {
        let stream = self.net.connect_to(address, number).await?;
        let Some(connector) = self.keys.to_members() else { return Ok(SecureStream::Plain(stream, None)) };
        let encrypted = connector.connect(server_name(address)?, stream).await;
        encrypted
            .and_then(|stream| self.keys.check_dialled(stream.get_ref().1).map(|()| stream))
            .map(|stream| SecureStream::Dialled(Box::new(stream)))
            .map_err(|error| io::Error::new(error.kind(), handshake_errors::not_connected(&error)))
    }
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

/// The crypto provider for all TLS connections.
#[expect(
    deprecated,
    reason = "it has no key exchange that withstands quantum computers; the provider that has one takes minutes to build"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The server name against which the certificate of `address` is verified.
fn server_name(address: &Address) -> io::Result<ServerName<'static>> {
    match address.host() {
        Host::Number(number) => Ok(ServerName::from(number)),
        Host::Name(name) => {
            let name = name.as_str().trim_end_matches('.').to_owned();
            ServerName::try_from(name).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
        }
    }
}

/// Applies admission control to a new connection. Returns its permit, or `None` if no limits are
/// configured.
fn admit(admission: Option<&Admission>, peer: SocketAddr) -> io::Result<Option<Permit>> {
    let limited = admission.filter(|admission| admission.has_limits());
    let seat = limited.map(|admission| admission.admit(peer)).transpose();
    seat.map_err(|why| io::Error::other(RejectedConnection { peer, why }))
}
