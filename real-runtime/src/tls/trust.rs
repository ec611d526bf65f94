//! Connections to servers that prove who they are, and ask for no proof.

use super::crl::Revocations;
use super::{keys, provider};
use rustls::client::{ClientConfig, Resumption};
use rustls::pki_types::CertificateDer;
use rustls::{Error, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;

/// Trusts the authorities that this machine trusts.
///
/// # Errors
/// If it trusts none.
pub(crate) fn like_this_machine() -> Result<TlsConnector, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system_roots()?);
    config(Arc::new(roots)).map(|config| TlsConnector::from(Arc::new(config)))
}

/// The certificates of the authorities that this machine trusts.
///
/// # Errors
/// If it trusts none.
pub(crate) fn system_roots() -> Result<Vec<CertificateDer<'static>>, String> {
    let found = rustls_native_certs::load_native_certs().certs;
    if RootCertStore::empty().add_parsable_certificates(found.iter().cloned()).0 == 0 {
        return Err("this machine has no certificates of authorities; install the package `ca-certificates`"
            .to_owned());
    }
    Ok(found)
}

/// Trusts the authorities in the file at `path`. Every connection makes a full handshake, as after a
/// restart of the server.
///
/// # Errors
/// Names the file, and says what to do.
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
