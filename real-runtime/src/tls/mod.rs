//! TLS between clients and a node, and between members of a cluster.
//!
//! [`SecureNet`] stands around another network. What listens through it hands a connection over
//! when its handshake is done, so that the node sees bytes in the clear either way:
//!
//! ```text
//!   port 1883 ─────────────────────────────► SecureStream::Plain ───┐
//!   port 8883 ─► handshakes, many at once ─► SecureStream::Accepted ┴─► Node
//!                       └─ one line in the log for each that fails
//! ```
//! Connections from load balancers begin with the address of a client, which is read before all that
//! ([`Door`]). [`Keys`] are the node's certificates. They can be read anew while connections last. All members
//! of a cluster encrypt, or none does.

mod certificate;
mod certified;
pub(crate) mod crl;
mod door;
mod handshakes;
pub(crate) mod host_header;
mod keys;
mod proxied;
mod stream;
pub(crate) mod trust;
mod verifier;
mod web;
mod why;

pub use door::Door;
pub use handshakes::{HANDSHAKES_MAX, Handshakes, WebSockets};
pub use keys::{KeyFiles, Keys};
pub use stream::{Accepted, SecureStream};
pub use web::WebBounds;

use crate::address::{Address, Host};
use crate::admission::{Admission, Seat};
use crate::config::Network;
use crate::net::{Listener, Net, Stream, Unserved};
use handshakes::HandshakeBounds;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::ServerName;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a proxy may take to name its client, where nothing else is bounded.
const PROXY_PATIENCE: Duration = Duration::from_secs(10);

/// A network with TLS where there are certificates for it.
#[derive(Clone, Debug)]
pub struct SecureNet<N> {
    net: N,
    keys: Keys,
    handshakes_max: usize,
    /// For clients without TLS, and for those with it.
    admissions: (Admission, Admission),
    /// Those in front of the listeners for clients.
    proxies: Rc<[Network]>,
}

/// Whose connections a listener accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Whose {
    Clients,
    Members,
}

/// Accepts connections, in the clear or with TLS.
#[derive(Debug)]
pub enum SecureListener<L>
where
    L: Listener + 'static,
    L::Stream: Stream,
{
    /// In the clear. Members are not counted.
    Plain(Door<L>, Option<Admission>),
    /// With TLS.
    Tls(Handshakes<L>),
    /// From browsers, with TLS or without.
    Web(Box<WebSockets<L>>),
}

impl<N: Net> SecureNet<N> {
    /// With these certificates.
    pub fn new(net: N, keys: Keys) -> Self {
        SecureNet {
            net,
            keys,
            handshakes_max: HANDSHAKES_MAX,
            admissions: Default::default(),
            proxies: Rc::default(),
        }
    }

    /// Each listener has at most so many handshakes at the same time.
    pub fn with_handshakes(self, handshakes_max: usize) -> Self {
        SecureNet { handshakes_max: handshakes_max.clamp(1, HANDSHAKES_MAX), ..self }
    }

    /// Lets in what `admission` allows, and through TLS at most so many connections together; 0 is
    /// no limit.
    pub fn admitting(self, admission: &Admission, tls_connections_max: u32) -> Self {
        SecureNet { admissions: (admission.clone(), admission.for_listeners(tls_connections_max)), ..self }
    }

    /// Takes the address of a client from these proxies.
    pub fn behind(self, proxies: &[Network]) -> Self {
        SecureNet { proxies: proxies.into(), ..self }
    }

    /// The certificates.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Listens on `address` for clients with TLS. A handshake may take as long as `patience`.
    ///
    /// # Errors
    /// If the network does not allow it.
    pub async fn bind_for_clients(
        &self,
        address: SocketAddr,
        patience: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        let door = self.door(address, patience).await?;
        Ok(self.shake_hands(door, Whose::Clients, patience))
    }

    /// Listens on `address` for browsers. An upgrade may take as long as `patience`.
    ///
    /// # Errors
    /// If the network does not allow it.
    pub async fn bind_for_browsers(
        &self,
        address: SocketAddr,
        is_encrypted: bool,
        web: &WebBounds,
        patience: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        let listener = match is_encrypted {
            true => self.bind_for_clients(address, patience).await?,
            false => self.bind_in_the_clear(address, patience).await?,
        };
        Ok(SecureListener::Web(Box::new(WebSockets::new(listener, self.bounds(patience), web))))
    }

    /// Listens on `address` for other members, with TLS if members encrypt.
    ///
    /// # Errors
    /// If the network does not allow it.
    pub async fn bind_for_members(
        &self,
        address: SocketAddr,
        patience: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        let door = Door::Direct(self.net.bind(address).await?);
        if self.keys.to_members().is_none() {
            return Ok(SecureListener::Plain(door, None));
        }
        Ok(self.shake_hands(door, Whose::Members, patience))
    }

    async fn bind_in_the_clear(
        &self,
        address: SocketAddr,
        patience: Duration,
    ) -> io::Result<SecureListener<N::Listener>> {
        let door = self.door(address, patience).await?;
        Ok(SecureListener::Plain(door, Some(self.admissions.0.clone())))
    }

    async fn door(&self, address: SocketAddr, patience: Duration) -> io::Result<Door<N::Listener>> {
        let listener = self.net.bind(address).await?;
        Ok(Door::new(listener, self.bounds(patience), &self.proxies))
    }

    fn bounds(&self, patience: Duration) -> HandshakeBounds {
        HandshakeBounds { at_once_max: self.handshakes_max, patience }
    }

    fn shake_hands(
        &self,
        door: Door<N::Listener>,
        whose: Whose,
        patience: Duration,
    ) -> SecureListener<N::Listener> {
        let admission = (whose == Whose::Clients).then(|| self.admissions.1.clone());
        let bounds = self.bounds(patience);
        SecureListener::Tls(Handshakes::new(door, self.keys.clone(), whose, bounds, admission))
    }
}

impl<N: Net> Net for SecureNet<N> {
    type Stream = SecureStream<N::Stream>;
    type Listener = SecureListener<N::Listener>;

    /// In the clear.
    async fn bind(&self, address: SocketAddr) -> io::Result<Self::Listener> {
        self.bind_in_the_clear(address, PROXY_PATIENCE).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Self::Stream> {
        self.connect_to(&Address::Number(address), address).await
    }

    async fn look_up(&self, address: &Address) -> io::Result<Vec<SocketAddr>> {
        self.net.look_up(address).await
    }

    /// Connects to another member, with TLS if members encrypt. Its certificate has to be for
    /// `address`, whatever the number is.
    async fn connect_to(&self, address: &Address, number: SocketAddr) -> io::Result<Self::Stream> {
        let stream = self.net.connect_to(address, number).await?;
        let Some(connector) = self.keys.to_members() else { return Ok(SecureStream::Plain(stream, None)) };
        let encrypted = connector.connect(server_name(address)?, stream).await;
        encrypted
            .and_then(|stream| self.keys.check_dialled(stream.get_ref().1).map(|()| stream))
            .map(|stream| SecureStream::Dialled(Box::new(stream)))
            .map_err(|error| io::Error::new(error.kind(), why::not_connected(&error)))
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
            // A listener for browsers has another listener within.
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

/// The cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "it has no key exchange that withstands quantum computers; the provider that has one takes minutes to build"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// What a certificate has to name.
fn server_name(address: &Address) -> io::Result<ServerName<'static>> {
    match address.host() {
        Host::Number(number) => Ok(ServerName::from(number)),
        Host::Name(name) => {
            let name = name.as_str().trim_end_matches('.').to_owned();
            ServerName::try_from(name).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
        }
    }
}

/// Gives a new connection its place, if connections are counted.
fn admit(admission: Option<&Admission>, peer: SocketAddr) -> io::Result<Option<Seat>> {
    let limited = admission.filter(|admission| admission.has_limits());
    let seat = limited.map(|admission| admission.admit(peer)).transpose();
    seat.map_err(|why| io::Error::other(Unserved { peer, why }))
}
