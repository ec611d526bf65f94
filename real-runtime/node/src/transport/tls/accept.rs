//! The server side of a TLS handshake, and the connection that results from it.

use super::error::InvalidCertificate;
use super::handshake_errors::OfferedSuites;
use super::keys::Keys;
use super::peer_certificates::PeerCertificate;
use super::{PeerKind, certificate, handshake_errors};
use crate::transport::Stream;
use crate::transport::admission::Permit;
use crate::transport::handshake_pool::{HandshakeError, HandshakeSlot};
use crate::transport::read_quota::Metered;
use rustls::server::Acceptor;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio_rustls::{LazyConfigAcceptor, server};

/// An accepted TLS connection and the peer's identity.
pub struct Accepted<S> {
    pub(crate) stream: server::TlsStream<Metered<S>>,
    /// The user name from the client's certificate, if it presented one.
    pub(crate) user: Option<Box<str>>,
    /// Set if the peer has presented a certificate.
    pub(crate) peer_certificate: Option<Arc<PeerCertificate>>,
    pub(crate) permit: Option<Permit>,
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
}

impl HandshakeError for AcceptError {
    fn rejection_kind(&self) -> io::ErrorKind {
        let is_abort = |error| handshake_errors::tls_error(error).is_none();
        match self {
            AcceptError::Hello(_, error) if is_abort(error) => io::ErrorKind::Other,
            AcceptError::Handshake(_, error) if is_abort(error) => io::ErrorKind::UnexpectedEof,
            _ => io::ErrorKind::InvalidData,
        }
    }
}

/// Performs the server side of the handshake, and verifies the peer's certificate if there is one.
pub(crate) async fn accept<S: Stream>(
    stream: S,
    peer: SocketAddr,
    keys: &Keys,
    peer_kind: PeerKind,
    slot: HandshakeSlot,
) -> Result<Accepted<S>, AcceptError> {
    let failed = |error| AcceptError::Handshake(peer_kind, error);
    let stream = Metered::new(stream, slot.quota);
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream)
        .await
        .map_err(|error| AcceptError::Hello(peer_kind, error))?;
    slot.candidate.withdraw();
    let config = keys.config_for(peer_kind, start.client_hello().named_groups().unwrap_or_default());
    let offered = OfferedSuites::of(start.client_hello().cipher_suites(), config.crypto_provider());
    let mut stream = start
        .into_stream(config.clone())
        .await
        .map_err(|error| offered.explain(&error).map_or_else(|| failed(error), AcceptError::CipherSuites))?;
    stream.get_mut().0.end_handshake();
    let connection = stream.get_ref().1;
    let peer_certificate = keys
        .admit(peer_kind, peer, connection, &config)
        .map_err(|error| AcceptError::Rejected(peer_kind, error))?;
    let chain = connection.peer_certificates().filter(|_| keys.uses_common_name(peer_kind));
    let user = chain.and_then(|chain| chain.first()).map(certificate::user).transpose()?;
    Ok(Accepted { stream, user, peer_certificate, permit: None })
}

impl<S> fmt::Debug for Accepted<S> {
    /// Omits the TLS session state.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Accepted")
            .field("user", &self.user)
            .field("permit", &self.permit)
            .finish_non_exhaustive()
    }
}
