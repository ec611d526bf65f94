//! The network that a node uses: another network, plus admission control, the PROXY protocol, TLS
//! and WebSocket.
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
use super::admission::ConnectionLimiter;
use super::handshake_pool::{HANDSHAKES_MAX, HandshakeLimits};
use super::io_threads::SharedIoThreads;
use super::listener::{SecureListener, TlsListener, WebSocketListener};
use super::proxy_protocol::listener::ProxyListener;
use super::simulated::SimulatedNet;
use super::stream::SecureStream;
use super::tls::{self, PeerKind, TlsKeys};
use super::websocket::WebSocketLimits;
use crate::simulation;
use quorate_common::address::Address;
use quorate_common::config::{IpNetwork, ListenerConfig, ListenerSource, LoginPolicy};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Timeout for the PROXY protocol header on listeners that have no handshake timeout of their own.
const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// A handshake counts towards its listener's connection limit. So that idle sockets cannot use that limit up,
/// the handshakes beyond [`HANDSHAKES_MAX`] take at most the limit divided by this number.
const HANDSHAKE_SHARE: usize = 8;

/// A network that adds TLS where certificates are configured.
#[derive(Clone, Debug)]
pub struct SecureNet<N> {
    net: N,
    keys: TlsKeys,
    handshakes_max: usize,
    /// Replaces `handshakes_max` on the listeners for clients.
    client_handshakes_max: Option<usize>,
    evicts_handshakes: bool,
    /// Admission control for plaintext clients and for TLS clients.
    admissions: (ConnectionLimiter, ConnectionLimiter),
    /// The networks of trusted proxies in front of the client listeners.
    proxies: Rc<[IpNetwork]>,
    /// The policy for the client certificates that the proxies report. The default ignores them.
    proxy_login: LoginPolicy,
    /// Selects the certificates of TLS listeners for clients.
    source: ListenerSource,
    /// Whether `net` is the network of a simulated host.
    is_simulated: bool,
    /// The threads for the TLS connections of clients.
    io_threads: SharedIoThreads,
}

impl<N: Net> SecureNet<N> {
    /// Wraps `net`, using the certificates in `keys`.
    pub fn new(net: N, keys: TlsKeys) -> Self {
        SecureNet {
            net,
            keys,
            handshakes_max: HANDSHAKES_MAX,
            client_handshakes_max: None,
            evicts_handshakes: false,
            admissions: Default::default(),
            proxies: Rc::default(),
            proxy_login: LoginPolicy::default(),
            source: ListenerSource::Shorthand,
            is_simulated: false,
            io_threads: SharedIoThreads::default(),
        }
    }

    /// Limits the number of concurrent handshakes per listener. Only the listeners for clients may exceed
    /// `HANDSHAKES_MAX`.
    pub fn with_handshakes(self, handshakes_max: usize) -> Self {
        let client_handshakes_max = Some(handshakes_max.max(1));
        SecureNet { handshakes_max: handshakes_max.clamp(1, HANDSHAKES_MAX), client_handshakes_max, ..self }
    }

    /// Applies `admission` to client listeners, and limits the total number of TLS client
    /// connections. 0 means no limit.
    pub fn with_admission(self, admission: &ConnectionLimiter, tls_connections_max: u32) -> Self {
        SecureNet { admissions: (admission.clone(), admission.for_listeners(tls_connections_max)), ..self }
    }

    /// Expects a PROXY protocol header on client connections from these networks.
    pub(crate) fn with_proxies(self, proxies: &[IpNetwork]) -> Self {
        SecureNet { proxies: proxies.into(), ..self }
    }

    /// Applies the certificates, proxies and connection limit of `listener` to the addresses bound next.
    pub fn with_listener(mut self, listener: &ListenerConfig) -> Self {
        if let ListenerSource::Table(_) = listener.source {
            let admission = self.admission().for_table(listener.connections_max);
            self.admissions = (admission.clone(), admission);
        }
        let proxy_login =
            if listener.protocol.is_encrypted() { LoginPolicy::default() } else { listener.login };
        SecureNet { source: listener.source, proxy_login, ..self.with_proxies(&listener.proxies) }
    }

    /// Configures this network for monitoring listeners. Load balancers probe them without a PROXY header,
    /// and must not be locked out by the limits on MQTT clients or by stalled handshakes.
    pub fn for_monitoring(self) -> Self {
        SecureNet {
            admissions: Default::default(),
            evicts_handshakes: true,
            io_threads: SharedIoThreads::default(),
            client_handshakes_max: None,
            ..self.with_proxies(&[])
        }
    }

    /// Maximum number of concurrent handshakes, and of connections, of a monitoring listener.
    pub fn slots_per_listener(&self) -> usize {
        self.handshakes_max
    }

    /// The admission control of the client listeners.
    pub fn admission(&self) -> &ConnectionLimiter {
        &self.admissions.0
    }

    /// The I/O threads of the client listeners, including those that are already bound.
    pub(crate) fn io_threads(&self) -> &SharedIoThreads {
        &self.io_threads
    }

    /// The certificates.
    pub fn keys(&self) -> &TlsKeys {
        &self.keys
    }

    /// Listens on `address` for TLS clients, which must complete the handshake within
    /// `handshake_timeout`.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn bind_for_clients(
        &self,
        address: SocketAddr,
        handshake_timeout: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        if let Some(net) = self.simulated() {
            let listener = Box::pin(net.bind_for_clients(address, handshake_timeout)).await?;
            return Ok(SecureListener::Simulated(Box::new(listener)));
        }
        let listener = self.bind_with_proxies(address, handshake_timeout).await?;
        Ok(self.tls_listener(listener, PeerKind::Clients(self.source), handshake_timeout))
    }

    /// Listens on `address` for WebSocket clients. `handshake_timeout` is the timeout of each
    /// handshake.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn bind_for_websockets(
        &self,
        address: SocketAddr,
        is_encrypted: bool,
        websocket_limits: &WebSocketLimits,
        handshake_timeout: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        let listener = match is_encrypted {
            true => self.bind_for_clients(address, handshake_timeout).await?,
            false => self.bind_plaintext(address, handshake_timeout).await?,
        };
        let admission = if is_encrypted { &self.admissions.1 } else { &self.admissions.0 };
        Ok(SecureListener::Web(Box::new(WebSocketListener::new(
            listener,
            self.client_limits(handshake_timeout, admission),
            websocket_limits,
        ))))
    }

    /// Listens on `address` for other members, with TLS if the cluster uses it.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn bind_for_members(
        &self,
        address: SocketAddr,
        handshake_timeout: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        if let Some(net) = self.simulated() {
            let listener = Box::pin(net.bind_for_members(address, handshake_timeout)).await?;
            return Ok(SecureListener::Simulated(Box::new(listener)));
        }
        let listener = ProxyListener::Direct(self.net.bind(address).await?);
        if self.keys.member_connector().is_none() {
            return Ok(SecureListener::Plain(listener, None));
        }
        Ok(self.tls_listener(listener, PeerKind::Members, handshake_timeout))
    }

    /// The network that replaces this one on a simulated host. Its streams are wrapped in this network's
    /// type, so that the admin API, which is not generic, runs unchanged.
    fn simulated(&self) -> Option<Box<SecureNet<SimulatedNet>>> {
        Some(Box::new(SecureNet {
            net: SimulatedNet(simulation::host().filter(|_| !self.is_simulated)?),
            keys: self.keys.clone(),
            handshakes_max: self.handshakes_max,
            client_handshakes_max: self.client_handshakes_max,
            evicts_handshakes: self.evicts_handshakes,
            admissions: self.admissions.clone(),
            proxies: self.proxies.clone(),
            proxy_login: self.proxy_login,
            source: self.source,
            is_simulated: true,
            io_threads: SharedIoThreads::default(),
        }))
    }

    async fn bind_plaintext(
        &self,
        address: SocketAddr,
        handshake_timeout: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        if let Some(net) = self.simulated() {
            let listener = Box::pin(net.bind_plaintext(address, handshake_timeout)).await?;
            return Ok(SecureListener::Simulated(Box::new(listener)));
        }
        let listener = self.bind_with_proxies(address, handshake_timeout).await?;
        Ok(SecureListener::Plain(listener, Some(self.admissions.0.clone())))
    }

    async fn bind_with_proxies(
        &self,
        address: SocketAddr,
        handshake_timeout: Duration,
    ) -> io::Result<ProxyListener<N::Listener>> {
        let listener = self.net.bind(address).await?;
        // Admission control needs the client's address, so it follows the PROXY header.
        let limits = self.client_limits(handshake_timeout, &ConnectionLimiter::default());
        Ok(ProxyListener::new(listener, limits, &self.proxies, self.proxy_login))
    }

    fn limits(&self, handshake_timeout: Duration) -> HandshakeLimits {
        HandshakeLimits {
            concurrent_max: self.handshakes_max,
            handshake_timeout,
            evicts: self.evicts_handshakes,
        }
    }

    /// The limits for handshakes of clients that `admission` has counted.
    fn client_limits(&self, handshake_timeout: Duration, admission: &ConnectionLimiter) -> HandshakeLimits {
        let share =
            admission.listener_max().map_or(usize::MAX, |limit| HANDSHAKES_MAX.max(limit / HANDSHAKE_SHARE));
        let concurrent_max = self.client_handshakes_max.unwrap_or(self.handshakes_max).min(share);
        HandshakeLimits { concurrent_max, ..self.limits(handshake_timeout) }
    }

    fn tls_listener(
        &self,
        listener: ProxyListener<N::Listener>,
        peer_kind: PeerKind,
        handshake_timeout: Duration,
    ) -> SecureListener<N::Listener> {
        let admission = (peer_kind != PeerKind::Members).then(|| self.admissions.1.clone());
        let (limits, io_threads) = match &admission {
            Some(admission) => (self.client_limits(handshake_timeout, admission), self.io_threads.clone()),
            None => (self.limits(handshake_timeout), SharedIoThreads::default()),
        };
        SecureListener::Tls(TlsListener::new(
            listener,
            self.keys.clone(),
            peer_kind,
            limits,
            admission,
            io_threads,
        ))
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
    /// verified against `address`, not the resolved `socket_addr`.
    async fn connect_to(&self, address: &Address, socket_addr: SocketAddr) -> io::Result<Self::Stream> {
        if let Some(net) = self.simulated() {
            let stream = Box::pin(net.connect_to(address, socket_addr)).await?;
            return Ok(SecureStream::Simulated(Box::new(stream)));
        }
        let stream = self.net.connect_to(address, socket_addr).await?;
        let Some(connector) = self.keys.member_connector() else {
            return Ok(SecureStream::Plain(stream, None));
        };
        let stream = tls::connect(&connector, &self.keys, address, stream).await?;
        Ok(SecureStream::Dialled(Box::new(stream)))
    }
}
