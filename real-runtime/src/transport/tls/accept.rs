//! The server side of a TLS handshake, and the connection that results from it.

use super::keys::Keys;
use super::peer_certificates::PeerCertificate;
use super::{PeerKind, certificate, handshake_errors};
use crate::transport::Stream;
use crate::transport::admission::Permit;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio_rustls::server;

/// An accepted TLS connection and the peer's identity.
pub struct Accepted<S> {
    pub(crate) stream: server::TlsStream<S>,
    /// The user name from the client's certificate, if it presented one.
    pub(crate) user: Option<Box<str>>,
    /// Set if the peer has presented a certificate.
    pub(crate) peer_certificate: Option<Arc<PeerCertificate>>,
    pub(crate) seat: Option<Permit>,
}

/// Performs the server side of the handshake, and verifies the peer's certificate if there is one.
pub(crate) async fn accept<S: Stream>(
    stream: S,
    peer: SocketAddr,
    keys: &Keys,
    whose: PeerKind,
) -> Result<Accepted<S>, String> {
    let acceptor = keys.acceptor(whose);
    let stream =
        acceptor.accept(stream).await.map_err(|error| handshake_errors::not_accepted(whose, &error))?;
    let connection = stream.get_ref().1;
    let peer_certificate = keys
        .admit(whose, peer, connection, acceptor.config())
        .map_err(|error| handshake_errors::refused(whose, &error))?;
    let chain = connection.peer_certificates().filter(|_| whose == PeerKind::Clients);
    let user = chain.and_then(|chain| chain.first()).map(certificate::user).transpose()?;
    Ok(Accepted { stream, user, peer_certificate, seat: None })
}

impl<S> fmt::Debug for Accepted<S> {
    /// Omits the TLS session state.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Accepted").field("user", &self.user).field("seat", &self.seat).finish_non_exhaustive()
    }
}
