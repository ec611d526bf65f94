//! TLS between clients and a node, and between members of a cluster.
//!
//! [`Keys`] holds the node's certificates, which can be reloaded without closing connections. Either
//! all members of a cluster use TLS between them, or none does.

mod accept;
mod certificate;
mod connect;
pub(crate) mod crl;
mod handshake_errors;
mod keys;
mod peer_certificates;
pub(crate) mod trust;
mod verifier;

pub use accept::Accepted;
pub(super) use accept::accept;
pub(super) use connect::connect;
pub use keys::{KeyFiles, Keys};
pub(super) use peer_certificates::PeerCertificate;

use rustls::crypto::{CryptoProvider, ring};
use std::sync::Arc;

/// The kind of peer that a listener accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerKind {
    Clients,
    Members,
}

/// The crypto provider for all TLS connections.
#[expect(
    deprecated,
    reason = "it has no key exchange that withstands quantum computers; the provider that has one takes minutes to build"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
