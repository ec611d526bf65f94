//! The client side of a bridge's TLS connection.

use super::anchors::TrustAnchors;
use super::crl::Revocations;
use super::error::TlsConfigError;
use super::handshake_errors::describe_certificate_error;
use super::pem::{self, certified_key};
use super::{certificate, connect, provider, trust, version_1};
use crate::transport::Stream;
use quorate_common::address::Address;
use quorate_common::config::BridgeOptions;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio_rustls::{TlsConnector, client};

/// Reads the TLS files of a bridge.
///
/// # Errors
/// If a file is unusable.
pub(crate) fn connector(options: &BridgeOptions) -> Result<TlsConnector, TlsConfigError> {
    let certificates = |path| match &options.stored {
        Some(stored) => pem::parse_certificates(stored.file(path), path),
        None => pem::certificates(path),
    };
    let private_key = |path| match &options.stored {
        Some(stored) => pem::parse_private_key(stored.file(path), path),
        None => pem::private_key(path),
    };
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsConfigError::setup)?;
    let builder = match &options.ca {
        Some(path) => {
            let verifier = PrivateCaVerifier::new(certificates(path)?, path)?;
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        }
        None => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trust::system_roots()?);
            builder.with_root_certificates(roots)
        }
    };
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

/// Performs the handshake, and verifies the certificate for the host of `name`.
pub(crate) async fn handshake<S: Stream>(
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

/// Verifies a broker's certificate against a configured CA. Like mosquitto, it accepts version 1, the CA's own
/// certificate, and the common name of a certificate that has no alternative names.
#[derive(Debug)]
struct PrivateCaVerifier {
    roots: Arc<RootCertStore>,
    /// The configured certificates, of which the broker may present one as its own.
    pinned: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PrivateCaVerifier {
    fn new(pinned: Vec<CertificateDer<'static>>, ca: &Path) -> Result<Self, TlsConfigError> {
        let roots = TrustAnchors::new(&pinned, ca, &Revocations::default())?.roots;
        Ok(PrivateCaVerifier { roots, pinned, algorithms: provider().signature_verification_algorithms })
    }
}

impl ServerCertVerifier for PrivateCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let relabelled = version_1::as_version_3(end_entity);
        let algorithms = if relabelled.is_some() {
            version_1::provider().signature_verification_algorithms
        } else {
            self.algorithms
        };
        let parsed = ParsedCertificate::try_from(relabelled.as_ref().unwrap_or(end_entity))?;
        let is_current = certificate::time_left(end_entity, UNIX_EPOCH + Duration::from_secs(now.as_secs()))
            .is_ok_and(|left| left.is_some());
        if !(is_current && self.pinned.iter().any(|pinned| **pinned == **end_entity)) {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                algorithms.all,
            )?;
        }
        let lacks_names =
            certificate::parse(end_entity).is_ok_and(|parsed| parsed.subject_alternative_name() == Ok(None));
        if !(lacks_names
            && certificate::user(end_entity).is_ok_and(|common| common.eq_ignore_ascii_case(&name.to_str())))
        {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let relabelled = version_1::as_version_3(certificate);
        crypto::verify_tls12_signature(
            message,
            relabelled.as_ref().unwrap_or(certificate),
            signature,
            &self.algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let relabelled = version_1::as_version_3(certificate);
        crypto::verify_tls13_signature(
            message,
            relabelled.as_ref().unwrap_or(certificate),
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
