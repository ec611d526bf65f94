//! TLS client configurations that verify the server and present no client certificate.

use super::anchors::TrustAnchors;
use super::crl::Revocations;
use super::error::TlsConfigError;
use super::provider;
use rustls::RootCertStore;
use rustls::client::{ClientConfig, Resumption};
use rustls::pki_types::CertificateDer;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;

/// A connector that trusts the system's root certificates.
///
/// # Errors
/// If the system has no usable root certificates.
pub fn with_system_roots() -> Result<TlsConnector, TlsConfigError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system_roots()?);
    config(Arc::new(roots)).map(|config| TlsConnector::from(Arc::new(config)))
}

/// Loads the system's root certificates.
///
/// # Errors
/// If the system has no usable root certificates.
pub fn system_roots() -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    let found = rustls_native_certs::load_native_certs().certs;
    if RootCertStore::empty().add_parsable_certificates(found.iter().cloned()).0 == 0 {
        return Err(TlsConfigError::NoSystemRoots);
    }
    Ok(found)
}

/// A connector that trusts only the CAs in the file at `path`. Session resumption is disabled, so
/// every connection makes a full handshake.
///
/// # Errors
/// If the file is unusable.
pub fn with_ca_file(path: &Path) -> Result<TlsConnector, TlsConfigError> {
    let mut config = config(TrustAnchors::load(path, &Revocations::default())?.roots)?;
    config.resumption = Resumption::disabled();
    Ok(TlsConnector::from(Arc::new(config)))
}

fn config(roots: Arc<RootCertStore>) -> Result<ClientConfig, TlsConfigError> {
    Ok(ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsConfigError::setup)?
        .with_root_certificates(roots)
        .with_no_client_auth())
}
