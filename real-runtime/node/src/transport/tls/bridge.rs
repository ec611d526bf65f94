//! The client side of a bridge's TLS connection.

use super::error::TlsConfigError;
use super::expiry::{CertificateExpiries, Expiry, ExpiryKind};
use super::handshake_errors::describe_certificate_error;
use super::pem::{self, certified_key};
use super::server_verifier::ServerVerifier;
use super::{connect, trust};
use crate::transport::Stream;
use quorate_common::address::Address;
use quorate_common::config::BridgeOptions;
use rustls::Error;
use rustls::pki_types::CertificateDer;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::{TlsConnector, client};

/// A CA file with more certificates is a bundle of public roots, some of which are always about to expire.
const WATCHED_CAS_MAX: usize = 10;

/// Reads the TLS files of a bridge.
///
/// # Errors
/// If a file is unusable.
pub(crate) fn connector(options: &BridgeOptions) -> Result<TlsConnector, TlsConfigError> {
    let certificates = |path| certificates(options, path);
    let private_key = |path| match &options.stored {
        Some(stored) => pem::parse_private_key(stored.file(path), path),
        None => pem::private_key(path),
    };
    let verifier = match &options.ca {
        Some(path) => ServerVerifier::for_bridge(&certificates(path)?, path)?,
        None => trust::system_verifier()?,
    };
    let builder = verifier.into_config()?;
    let mut config = match options.certificate.as_ref().zip(options.key.as_ref()) {
        Some((certificate, key)) => builder.with_client_cert_resolver(certified_key(
            &certificates(certificate)?,
            private_key(key)?,
            (certificate, key),
        )?),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols.extend(options.alpn.clone().map(String::into_bytes));
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Reads when the certificates and CAs of a bridge expire.
///
/// # Errors
/// If a file is unusable.
pub fn bridge_expiries(options: &BridgeOptions) -> Result<CertificateExpiries, TlsConfigError> {
    let mut expiries = CertificateExpiries::default();
    for (path, is_chain) in [(&options.certificate, true), (&options.ca, false)] {
        let Some(path) = path else { continue };
        let found = certificates(options, path)?;
        let mut found = found.iter();
        if is_chain && let Some(own) = found.next() {
            expiries.add(Expiry { name: options.name.clone(), ..Expiry::of(ExpiryKind::Bridge, path, own)? });
        }
        if found.len() <= WATCHED_CAS_MAX {
            found
                .try_for_each(|ca| Expiry::of(ExpiryKind::Ca, path, ca).map(|expiry| expiries.add(expiry)))?;
        }
    }
    Ok(expiries)
}

fn certificates(
    options: &BridgeOptions,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    match &options.stored {
        Some(stored) => pem::parse_certificates(stored.file(path), path),
        None => pem::certificates(path),
    }
}

/// Performs the handshake, and verifies the certificate for the host of `name`.
pub async fn handshake<S: Stream>(
    connector: &TlsConnector,
    name: &Address,
    stream: S,
) -> io::Result<client::TlsStream<S>> {
    connector.connect(connect::server_name(name)?, stream).await
}

/// Describes an error of a bridge's socket. TLS 1.3 reports a rejected client certificate only after the handshake.
pub(crate) fn describe_error(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(why)) => format!(
            "the remote broker's certificate was rejected: {}; check the bridge's `ca` and `server_name`",
            describe_certificate_error(why)
        ),
        Some(Error::AlertReceived(alert)) => {
            format!("the remote broker aborted TLS ({alert:?}); check the bridge's `certificate` and `key`")
        }
        Some(other) => format!("TLS failed: {other}; check the bridge's `address` and `tls`"),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the remote broker closed the connection".to_owned()
        }
        None => error.to_string(),
    }
}
