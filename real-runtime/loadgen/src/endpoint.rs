//! A broker endpoint: its address, TLS settings and credentials.

use broker_core::auth::Password;
use broker_core::codec::Version;
use broker_core::codec::packet::Connect;
use bytestring::ByteString;
use futures_util::FutureExt as _;
use quorate_common::address::{Address, Host};
use quorate_common::error::Failure;
use quorate_node::transport::SecureStream;
use quorate_node::transport::tls::trust;
use rustls::pki_types::ServerName;
use rustls::time_provider::TimeProvider;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

/// The default keep-alive, in seconds. It is not 0, because rumqttd rejects that.
const KEEP_ALIVE_S: u16 = 600;
/// Timeout for resolving the broker's address and making the first TCP connection.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);

/// A broker endpoint: an address, with the TLS settings and credentials needed to connect.
#[derive(Clone)]
pub struct Endpoint {
    address: SocketAddr,
    /// The name that the broker's certificate must match.
    name: ServerName<'static>,
    tls: Option<TlsConnector>,
    login: Login,
}

/// The credentials and keep-alive that every client sends in CONNECT.
#[derive(Clone, Debug)]
pub struct Login {
    pub user: Option<ByteString>,
    pub password: Option<Password>,
    /// The MQTT keep-alive, in seconds.
    pub keep_alive_s: u16,
}

impl Default for Login {
    fn default() -> Self {
        Login { user: None, password: None, keep_alive_s: KEEP_ALIVE_S }
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Endpoint { address, name: ServerName::from(address.ip()), tls: None, login: Login::default() }
    }
}

impl Endpoint {
    /// Creates a TLS endpoint. The broker's certificate must be signed by the CA in the file
    /// `ca_file`. Every connection performs a full handshake, as after a restart of the broker.
    ///
    /// # Errors
    /// If the file contains no usable CA certificate.
    pub fn encrypted(address: SocketAddr, ca_file: &Path) -> Result<Self, Failure> {
        let tls = trust::with_ca_file(ca_file)?;
        Ok(Endpoint { tls: Some(tls), ..Endpoint::from(address) })
    }

    /// Checks the validity of the broker's certificate by `clock`, and not by the system's time.
    pub fn with_clock(self, clock: Arc<dyn TimeProvider>) -> Self {
        let tls = self.tls.map(|tls| {
            let mut config = tls.config().as_ref().clone();
            config.time_provider = clock;
            TlsConnector::from(Arc::new(config))
        });
        Endpoint { tls, ..self }
    }

    /// Creates the endpoint for `address`. A host name is resolved once, and the first IP address
    /// that accepts a connection is used from then on.
    ///
    /// # Errors
    /// If the name does not resolve, or no address accepts a connection in time.
    pub(crate) async fn find(address: &Address, tls: Option<TlsConnector>, login: Login) -> io::Result<Self> {
        timeout(RESOLVE_TIMEOUT, Endpoint::resolve_and_connect(address, tls, login)).await?
    }

    async fn resolve_and_connect(
        address: &Address,
        tls: Option<TlsConnector>,
        login: Login,
    ) -> io::Result<Self> {
        let (stream, name) = match address.host() {
            Host::Number(ip) => (TcpStream::connect((ip, address.port())).await, ServerName::from(ip)),
            Host::Name(name) => {
                let addresses: Vec<_> = lookup_host((name.as_str(), address.port())).await?.collect();
                let name = ServerName::try_from(name.as_str().to_owned()).map_err(io::Error::other)?;
                (TcpStream::connect(&*addresses).await, name)
            }
        };
        Ok(Endpoint { address: stream?.peer_addr()?, name, tls, login })
    }

    /// The broker's socket address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Opens a TCP connection, and performs the TLS handshake if configured.
    pub(crate) async fn open(&self) -> io::Result<SecureStream<TcpStream>> {
        self.open_slowly(Duration::ZERO).await
    }

    /// Like [`Endpoint::open`], with a `pause` after the ClientHello, in which a small device would compute.
    pub async fn open_slowly(&self, pause: Duration) -> io::Result<SecureStream<TcpStream>> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        match &self.tls {
            None => Ok(SecureStream::Plain(stream, None)),
            Some(connector) => {
                let mut handshake = pin!(connector.connect(self.name.clone(), stream));
                // The first poll sends the ClientHello.
                let stream = match handshake.as_mut().now_or_never() {
                    Some(result) => result?,
                    None if pause.is_zero() => handshake.await?,
                    None => sleep(pause).then(|()| handshake).await?,
                };
                Ok(SecureStream::Dialled(Box::new(stream)))
            }
        }
    }

    /// Builds the CONNECT packet for the client identifier `id`.
    pub fn connect_packet(&self, id: String, clean: bool) -> Connect {
        let mut connect = Connect::new(Version::V3, id);
        connect.clean_start = clean;
        connect.keep_alive_s = self.login.keep_alive_s;
        connect.user_name = self.login.user.clone();
        connect.password = self.login.password.clone();
        connect
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("address", &self.address).finish_non_exhaustive()
    }
}
