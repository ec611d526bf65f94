//! The network that a node uses: another network, plus admission control, the PROXY protocol, TLS and
//! WebSocket.
//!
//! Its listeners yield a connection only once the handshake is complete, so the node always reads
//! plaintext:
//!
//! ```text
//!   port 1883 ─────────────────────────────► SecureStream::Plain ───┐
//!   port 8883 ─► concurrent handshakes ────► SecureStream::Accepted ┴─► Node
//!                       └─ failures are logged
//! ```
//! Connections from load balancers start with a PROXY protocol header, which is read before the
//! handshake ([`ProxyListener`]).

use super::Net;
use super::admission::Admission;
use super::handshake_pool::{HANDSHAKES_MAX, HandshakeLimits};
use super::listener::{Handshakes, SecureListener, WebSockets};
use super::proxy_protocol::listener::ProxyListener;
use super::stream::SecureStream;
use super::tls::{self, Keys, PeerKind};
use super::websocket::WebSocketLimits;
use crate::config::Network;
use crate::util::address::Address;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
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
        let stream = tls::connect(&connector, &self.keys, address, stream).await?;
        Ok(SecureStream::Dialled(Box::new(stream)))
    }
}
