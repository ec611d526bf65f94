//! Verifies the certificates of clients and members that connect.

use super::anchors::TrustAnchors;
use super::crl::Revocations;
use super::path::{CertificatePurpose, PathValidator};
use super::server_verifier::ServerVerifier;
use super::{provider, version_1};
use broker_core::internal::base::collect::CollectBTree as _;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) paths: PathValidator,
    /// The names of the CAs, by which a client chooses its certificate.
    subjects: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientVerifier {
    /// Creates a verifier. If `is_required` is false, peers without a certificate are accepted too.
    pub(super) fn new(anchors: TrustAnchors, revocations: Arc<Revocations>, is_required: bool) -> Self {
        let subjects = anchors.anchors.iter().map(|ca| DistinguishedName::in_sequence(&ca.subject)).collect();
        ClientVerifier { paths: PathValidator::new(anchors, revocations), subjects, is_required }
    }

    /// Also accepts X.509 version 1 certificates. Members cannot use those, because they name no addresses.
    pub(super) fn accepting_version_1(mut self) -> Self {
        self.paths.accepts_version_1 = true;
        self
    }

    /// If `ca_file` is set, refuses a certificate whose issuer has no current CRL in or beside that file.
    pub(super) fn requiring_crls_in(mut self, ca_file: Option<&Path>) -> Self {
        self.paths.required_crls = ca_file.map(Path::to_owned);
        self
    }

    /// The verifier for outbound connections to the same peers.
    pub(super) fn for_dialling(&self) -> ServerVerifier {
        ServerVerifier::new(self.paths.clone())
    }

    /// Verifies `chain`, which starts with the peer's own certificate, for the time `at`.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], at: UnixTime) -> Result<(), Error> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.paths.verify(own, intermediates, CertificatePurpose::Client, at)
    }

    /// A digest of the trusted CAs and the revoked serial numbers, regardless of their order.
    pub(super) fn digest(&self) -> Vec<u8> {
        let keys: BTreeSet<&[u8]> =
            self.paths.anchors.anchors.iter().map(|ca| &*ca.subject_public_key_info).collect_btree();
        let encoded = postcard::to_extend(&(keys, &*self.paths.revocations), Vec::new());
        Sha256::digest(encoded.expect("sets of byte strings can be encoded")).to_vec()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.paths.verify(end_entity, intermediates, CertificatePurpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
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
