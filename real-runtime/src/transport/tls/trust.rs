//! TLS client configurations that verify the server and present no client certificate.

use super::crl::Revocations;
use super::{keys, provider};
use rustls::client::{ClientConfig, Resumption};
use rustls::pki_types::CertificateDer;
use rustls::{Error, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;

/// A connector that trusts the system's root certificates.
///
/// # Errors
/// If the system has no usable root certificates.
pub(crate) fn with_system_roots() -> Result<TlsConnector, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system_roots()?);
    config(Arc::new(roots)).map(|config| TlsConnector::from(Arc::new(config)))
}

/// Loads the system's root certificates.
///
/// # Errors
/// If the system has no usable root certificates.
pub(crate) fn system_roots() -> Result<Vec<CertificateDer<'static>>, String> {
    let found = rustls_native_certs::load_native_certs().certs;
    if RootCertStore::empty().add_parsable_certificates(found.iter().cloned()).0 == 0 {
        return Err("this machine has no certificates of authorities; install the package `ca-certificates`"
            .to_owned());
    }
    Ok(found)
}

/// A connector that trusts only the CAs in the file at `path`. Session resumption is disabled, so
/// every connection makes a full handshake.
///
/// # Errors
/// A message that names the unusable file and the remedy.
pub(crate) fn only(path: &Path) -> Result<TlsConnector, String> {
    let mut config = config(keys::authority(path, &Revocations::default())?)?;
    config.resumption = Resumption::disabled();
    Ok(TlsConnector::from(Arc::new(config)))
}

fn config(roots: Arc<RootCertStore>) -> Result<ClientConfig, String> {
    Ok(ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error: Error| error.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth())
}
