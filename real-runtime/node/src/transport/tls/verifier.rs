//! Verifies the certificates of clients and members that connect: rustls' path validation, followed
//! by the revocation check.

use super::crl::Revocations;
use super::error::TlsConfigError;
use super::version_1;
use broker_core::internal::base::collect::CollectBTree as _;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Accepts certificates that chain to one of `roots` and are not revoked.
#[derive(Clone, Debug)]
pub(super) struct Verifier {
    paths: Arc<dyn ClientCertVerifier>,
    /// Validates the paths of X.509 version 1 certificates, if they are accepted.
    version_1_paths: Option<Arc<dyn ClientCertVerifier>>,
    pub(super) roots: Arc<RootCertStore>,
    revocations: Arc<Revocations>,
}

impl Verifier {
    /// Creates a verifier. If `is_required` is false, peers without a certificate are accepted too.
    pub(super) fn new(
        roots: Arc<RootCertStore>,
        revocations: Arc<Revocations>,
        is_required: bool,
    ) -> Result<Arc<Self>, TlsConfigError> {
        let builder = WebPkiClientVerifier::builder_with_provider(roots.clone(), super::provider());
        let builder = if is_required { builder } else { builder.allow_unauthenticated() };
        let paths = builder.build().map_err(TlsConfigError::setup)?;
        Ok(Arc::new(Verifier { paths, version_1_paths: None, roots, revocations }))
    }

    /// Returns a verifier that also accepts X.509 version 1 certificates. Members cannot use those,
    /// because they name no addresses.
    pub(super) fn accepting_version_1(&self) -> Result<Arc<Self>, TlsConfigError> {
        let builder = WebPkiClientVerifier::builder_with_provider(self.roots.clone(), version_1::provider());
        let version_1_paths = Some(builder.build().map_err(TlsConfigError::setup)?);
        Ok(Arc::new(Verifier { version_1_paths, ..self.clone() }))
    }

    /// Verifies `chain`, which starts with the peer's own certificate, for the time `at`.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], at: UnixTime) -> Result<(), Error> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.verify_client_cert(own, intermediates, at).map(drop)
    }

    /// A digest of the trusted CAs and the revoked serial numbers, regardless of their order.
    pub(super) fn digest(&self) -> Vec<u8> {
        let keys: BTreeSet<&[u8]> =
            self.roots.roots.iter().map(|root| &*root.subject_public_key_info).collect_btree();
        let encoded = postcard::to_extend(&(keys, &*self.revocations), Vec::new());
        Sha256::digest(encoded.expect("sets of byte strings can be encoded")).to_vec()
    }

    /// Fails if a certificate of `chain` is revoked.
    pub(super) fn check_revocation(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        match self.revocations.has_any(chain) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.paths.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.paths.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = match self.version_1_paths.as_ref().zip(version_1::as_version_3(end_entity)) {
            Some((paths, relabelled)) => paths.verify_client_cert(&relabelled, intermediates, now)?,
            None => self.paths.verify_client_cert(end_entity, intermediates, now)?,
        };
        self.check_revocation(std::slice::from_ref(end_entity))?;
        self.check_revocation(intermediates)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let relabelled = version_1::as_version_3(certificate);
        self.paths.verify_tls12_signature(message, relabelled.as_ref().unwrap_or(certificate), signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let relabelled = version_1::as_version_3(certificate);
        self.paths.verify_tls13_signature(message, relabelled.as_ref().unwrap_or(certificate), signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.paths.supported_verify_schemes()
    }
}
