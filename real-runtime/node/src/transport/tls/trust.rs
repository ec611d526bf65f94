//! TLS client configurations for commands and alerts, which verify the server.

use super::anchors::TrustAnchors;
use super::crl::Revocations;
use super::error::TlsConfigError;
use super::path::{CertificatePurpose, PathValidator};
use super::server_verifier::ServerVerifier;
use super::{handshake_errors, pem};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error, RootCertStore};
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;

/// A connector that trusts the system's root certificates.
///
/// # Errors
/// If the system has no usable root certificates.
pub fn with_system_roots() -> Result<TlsConnector, TlsConfigError> {
    Ok(TlsConnector::from(Arc::new(system_verifier()?.into_config()?.with_no_client_auth())))
}

/// A verifier that trusts the system's root certificates.
pub(super) fn system_verifier() -> Result<ServerVerifier, TlsConfigError> {
    Ok(ServerVerifier::new(PathValidator::new(TrustAnchors::of_system(&system_roots()?)?, Arc::default())))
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
    let mut config = ServerVerifier::new(paths_to(path)?).into_config()?.with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// A connector that trusts the CAs in the PEM text `ca`, or else the system's, and presents an optional
/// client certificate with its key. Errors name the three texts `ca`, `certificate` and `key`.
///
/// # Errors
/// If a text is unusable.
pub fn with_pem(ca: Option<&str>, identity: Option<(&str, &str)>) -> Result<TlsConnector, TlsConfigError> {
    let [ca_name, chain_name, key_name] = ["`ca`", "`certificate`", "`key`"].map(Path::new);
    let verifier = match ca {
        Some(ca) => ServerVerifier::for_bridge(&pem::parse_certificates(ca, ca_name)?, ca_name)?,
        None => system_verifier()?,
    };
    let config = match identity {
        Some((chain, key)) => verifier.into_config()?.with_client_cert_resolver(pem::certified_key(
            &pem::parse_certificates(chain, chain_name)?,
            pem::parse_private_key(key, key_name)?,
            (chain_name, key_name),
        )?),
        None => verifier.into_config()?.with_no_client_auth(),
    };
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Verifies `chain` as a cluster member with the CA file `ca` would, both as a server and as a client
/// certificate. Neither the host name nor revocation is checked.
///
/// # Errors
/// If the file is unusable.
pub fn member_verdict(chain: &[CertificateDer<'_>], ca: &Path) -> Result<Result<(), Error>, TlsConfigError> {
    let paths = paths_to(ca)?;
    let Some((own, sent)) = chain.split_first() else { return Ok(Err(Error::NoCertificatesPresented)) };
    let verify = |purpose| paths.verify(own, sent, purpose, UnixTime::now());
    Ok(verify(CertificatePurpose::Server).and_then(|()| verify(CertificatePurpose::Client)))
}

/// Describes why a certificate was rejected.
pub fn describe(error: &CertificateError) -> String {
    handshake_errors::describe_certificate_error(error)
}

fn paths_to(ca: &Path) -> Result<PathValidator, TlsConfigError> {
    Ok(PathValidator::new(TrustAnchors::load(ca, &Revocations::default())?, Arc::default()))
}
