//! Verifies the certificates of servers: dialled members, the remote brokers of bridges, and the nodes that
//! commands connect to.

use super::anchors::TrustAnchors;
use super::crl::Revocations;
use super::error::TlsConfigError;
use super::path::{CertificatePurpose, PathValidator};
use super::{certificate, provider, version_1};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, SignatureScheme};
use std::path::Path;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct ServerVerifier {
    paths: PathValidator,
    /// Like mosquitto, accepts the CA's own certificate, and the common name of a certificate that has no
    /// alternative names.
    is_lenient: bool,
}

impl ServerVerifier {
    pub(super) fn new(paths: PathValidator) -> Self {
        ServerVerifier { paths, is_lenient: false }
    }

    /// A verifier for a bridge with the `cas` of the file at `path`. It is lenient, and accepts X.509 version 1.
    pub(super) fn for_bridge(cas: &[CertificateDer<'static>], path: &Path) -> Result<Self, TlsConfigError> {
        let paths =
            PathValidator::new(TrustAnchors::new(cas, path, &Revocations::default())?, Arc::default());
        Ok(ServerVerifier { paths: PathValidator { accepts_version_1: true, ..paths }, is_lenient: true })
    }

    /// Starts a client configuration with this verifier.
    pub(super) fn into_config(self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsConfigError> {
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        Ok(builder
            .map_err(TlsConfigError::setup)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self)))
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let pinned =
            self.is_lenient.then(|| self.paths.verify_pinned(end_entity, CertificatePurpose::Server, now));
        pinned.flatten().unwrap_or_else(|| {
            self.paths.verify(end_entity, intermediates, CertificatePurpose::Server, now)
        })?;
        let matches_common_name = self.is_lenient
            && certificate::parse(end_entity)
                .is_ok_and(|parsed| parsed.subject_alternative_name() == Ok(None))
            && certificate::user(end_entity).is_ok_and(|common| common.eq_ignore_ascii_case(&name.to_str()));
        if !matches_common_name {
            let relabelled = version_1::as_version_3(end_entity);
            verify_server_name(
                &ParsedCertificate::try_from(relabelled.as_ref().unwrap_or(end_entity))?,
                name,
            )?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        version_1::verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        version_1::verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
