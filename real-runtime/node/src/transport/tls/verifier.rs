//! Verifies the certificates of clients and members that connect: rustls' path validation, followed
//! by the revocation check.

use super::anchors::TrustAnchors;
use super::crl::Revocations;
use super::error::TlsConfigError;
use super::version_1;
use broker_core::internal::base::collect::CollectBTree as _;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Accepts certificates that chain to a valid CA among `anchors` and are not revoked.
#[derive(Clone, Debug)]
pub(super) struct Verifier {
    paths: Arc<dyn ClientCertVerifier>,
    /// Validates the paths of X.509 version 1 certificates, if they are accepted.
    version_1_paths: Option<Arc<dyn ClientCertVerifier>>,
    pub(super) anchors: Arc<TrustAnchors>,
    revocations: Arc<Revocations>,
}

impl Verifier {
    /// Creates a verifier. If `is_required` is false, peers without a certificate are accepted too.
    pub(super) fn new(
        anchors: TrustAnchors,
        revocations: Arc<Revocations>,
        is_required: bool,
    ) -> Result<Arc<Self>, TlsConfigError> {
        let builder = WebPkiClientVerifier::builder_with_provider(anchors.roots.clone(), super::provider());
        let builder = if is_required { builder } else { builder.allow_unauthenticated() };
        let paths = builder.build().map_err(TlsConfigError::setup)?;
        Ok(Arc::new(Verifier { paths, version_1_paths: None, anchors: Arc::new(anchors), revocations }))
    }

    /// Returns a verifier that also accepts X.509 version 1 certificates. Members cannot use those,
    /// because they name no addresses.
    pub(super) fn accepting_version_1(&self) -> Result<Arc<Self>, TlsConfigError> {
        let builder =
            WebPkiClientVerifier::builder_with_provider(self.anchors.roots.clone(), version_1::provider());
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
            self.anchors.roots.roots.iter().map(|root| &*root.subject_public_key_info).collect_btree();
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
        let version_1 = self.version_1_paths.as_ref().zip(version_1::as_version_3(end_entity));
        let (paths, leaf) =
            version_1.as_ref().map_or((&self.paths, end_entity), |(paths, leaf)| (*paths, leaf));
        let verified = paths.verify_client_cert(leaf, intermediates, now)?;
        if let Some(valid) = self.anchors.subset_at(now) {
            // The chain must also exist without the CAs that have expired. Building fails if none is left.
            let provider = if version_1.is_some() { version_1::provider() } else { super::provider() };
            let paths = WebPkiClientVerifier::builder_with_provider(Arc::new(valid), provider).build();
            if !paths.is_ok_and(|paths| paths.verify_client_cert(leaf, intermediates, now).is_ok()) {
                return Err(CertificateError::Expired.into());
            }
        }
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
