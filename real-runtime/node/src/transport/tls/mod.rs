//! TLS between clients and a node, and between members of a cluster.
//!
//! [`TlsKeys`] holds the node's certificates, which can be reloaded without closing connections.
//! Either all members of a cluster use TLS between them, or none does.

mod accept;
mod anchors;
pub(crate) mod bridge;
pub mod certificate;
mod connect;
pub(crate) mod crl;
mod crl_scope;
mod error;
mod expiry;
mod handshake_errors;
pub(crate) mod issuer;
mod keys;
mod path;
mod peer_certificates;
mod pem;
mod revocation_record;
mod server_verifier;
pub(crate) mod signatures;
#[cfg(test)]
mod tests;
pub mod trust;
pub mod unsupported;
mod verifier;
mod version_1;

pub use accept::AcceptedConnection;
pub(super) use accept::{AcceptError, PeerIdentity, ServerHandshake, UnadmittedPeer};
pub use bridge::{bridge_expiries, handshake as client_handshake};
pub(super) use connect::connect;
pub use error::{InvalidCertificate, TlsConfigError};
pub use expiry::{CertificateExpiries, Expiry, ExpiryKind};
pub use keys::{LoadedTlsConfigs, TlsKeys};
pub(super) use peer_certificates::PeerCertificate;
pub use revocation_record::RevocationRecord;

use quorate_common::config::ListenerSource;
use rustls::crypto::{CryptoProvider, ring};
use std::sync::Arc;

/// The kind of peer that a listener accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerKind {
    Clients(ListenerSource),
    Members,
}

/// The crypto provider for all TLS connections.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but the provider that has one takes minutes to build"
)]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    provider.signature_verification_algorithms =
        signatures::extend(provider.signature_verification_algorithms);
    Arc::new(provider)
}
