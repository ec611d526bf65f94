//! The server side of a TLS handshake, and the connection that results from it.

use super::error::InvalidCertificate;
use super::handshake_errors::OfferedSuites;
use super::keys::{ServerTlsConfig, TlsKeys};
use super::peer_certificates::PeerCertificate;
use super::{PeerKind, certificate, handshake_errors};
use crate::transport::Stream;
use crate::transport::admission::ConnectionPermit;
use crate::transport::handshake_pool::{HandshakeError, HandshakeSlot};
use crate::transport::read_quota::MeteredStream;
use rustls::pki_types::CertificateDer;
use rustls::server::{Acceptor, ServerConfig};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio_rustls::{LazyConfigAcceptor, server};

/// An accepted TLS connection and the peer's identity.
pub struct AcceptedConnection<S> {
    pub(crate) stream: server::TlsStream<MeteredStream<S>>,
    pub(crate) identity: PeerIdentity,
    pub(crate) permit: Option<ConnectionPermit>,
}

/// The identity that the peer of an accepted connection has proven.
#[derive(Default)]
pub(crate) struct PeerIdentity {
    /// The user name from the client's certificate, if it presented one.
    pub(crate) user: Option<Box<str>>,
    /// Set if the peer has presented a certificate.
    pub(crate) certificate: Option<Arc<PeerCertificate>>,
}

/// The server side of one handshake. It can run on any thread.
pub(crate) struct ServerHandshake {
    peer_kind: PeerKind,
    server: ServerTlsConfig,
    slot: HandshakeSlot,
}

/// A peer that has completed its handshake. The node's thread must [admit](Self::admit) it before reading
/// from it, because only that thread knows the current revocations.
pub(crate) struct UnadmittedPeer {
    peer_kind: PeerKind,
    chain: Vec<CertificateDer<'static>>,
    config: Arc<ServerConfig>,
}

/// The reason why an inbound TLS connection was not accepted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AcceptError {
    /// The peer sent no valid `ClientHello`.
    #[error("{}", handshake_errors::describe_inbound(*.0, .1))]
    Hello(PeerKind, io::Error),
    /// The handshake failed later.
    #[error("{}", handshake_errors::describe_inbound(*.0, .1))]
    Handshake(PeerKind, io::Error),
    /// None of the peer's cipher suites is usable. Holds the explanation.
    #[error("{0}")]
    CipherSuites(&'static str),
    /// The current CAs and CRLs reject the certificate of a completed handshake.
    #[error("{}", handshake_errors::describe_tls_error(*.0, .1))]
    Rejected(PeerKind, rustls::Error),
    /// The client's certificate yields no user name.
    #[error(transparent)]
    Certificate(#[from] InvalidCertificate),
    /// The socket could not move to an I/O thread, or that thread has ended.
    #[error("cannot perform the TLS handshake on an I/O thread: {0}")]
    Offload(io::Error),
}

impl HandshakeError for AcceptError {
    fn rejection_kind(&self) -> io::ErrorKind {
        let is_abort = |error| handshake_errors::tls_error(error).is_none();
        match self {
            AcceptError::Hello(_, error) if is_abort(error) => io::ErrorKind::Other,
            AcceptError::Handshake(_, error) if is_abort(error) => io::ErrorKind::UnexpectedEof,
            AcceptError::Offload(_) => io::ErrorKind::Other,
            _ => io::ErrorKind::InvalidData,
        }
    }
}

impl ServerHandshake {
    pub(crate) fn new(keys: &TlsKeys, peer_kind: PeerKind, slot: HandshakeSlot) -> Self {
        ServerHandshake { peer_kind, server: keys.server(peer_kind), slot }
    }

    /// Performs the handshake, and verifies the peer's certificate if there is one. The connection has no
    /// identity and no permit yet.
    pub(crate) async fn run<S: Stream>(
        self,
        stream: S,
    ) -> Result<(Box<AcceptedConnection<S>>, UnadmittedPeer), AcceptError> {
        let ServerHandshake { peer_kind, server, slot } = self;
        let failed = |error| AcceptError::Handshake(peer_kind, error);
        let stream = MeteredStream::new(stream, slot.quota);
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream)
            .await
            .map_err(|error| AcceptError::Hello(peer_kind, error))?;
        slot.answered.set();
        let config = server.config_for(start.client_hello().named_groups().unwrap_or_default());
        let offered = OfferedSuites::of(start.client_hello().cipher_suites(), config.crypto_provider());
        let mut stream = start.into_stream(config.clone()).await.map_err(|error| {
            offered.explain(&error).map_or_else(|| failed(error), AcceptError::CipherSuites)
        })?;
        stream.get_mut().0.end_handshake();
        let chain = server
            .verified_chain(stream.get_ref().1)
            .map_err(|error| AcceptError::Rejected(peer_kind, error))?;
        let accepted = AcceptedConnection { stream, identity: PeerIdentity::default(), permit: None };
        Ok((Box::new(accepted), UnadmittedPeer { peer_kind, chain, config }))
    }
}

impl UnadmittedPeer {
    /// Checks the peer's certificate against the current `keys`, and registers it for later revocations.
    pub(crate) fn admit(self, keys: &TlsKeys, address: SocketAddr) -> Result<PeerIdentity, AcceptError> {
        let UnadmittedPeer { peer_kind, chain, config } = self;
        let certificate = keys
            .admit(peer_kind, address, &chain, &config)
            .map_err(|error| AcceptError::Rejected(peer_kind, error))?;
        let own = chain.first().filter(|_| keys.uses_common_name(peer_kind));
        Ok(PeerIdentity { user: own.map(certificate::user).transpose()?, certificate })
    }
}

impl PeerIdentity {
    /// Fails if the certificate has been rejected since the handshake.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.certificate.as_deref().map_or(Ok(()), PeerCertificate::check)
    }
}

impl<S> fmt::Debug for AcceptedConnection<S> {
    /// Omits the TLS session state.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Accepted")
            .field("user", &self.identity.user)
            .field("permit", &self.permit)
            .finish_non_exhaustive()
    }
}
