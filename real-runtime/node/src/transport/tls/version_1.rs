//! Lets rustls verify X.509 version 1 certificates, which `openssl x509 -req` creates before
//! OpenSSL 3.2.
//!
//! A version 1 certificate equals a version 3 certificate without extensions, except that it has no
//! version field. rustls accepts the latter. So [`as_version_3`] inserts the field, and the algorithms
//! of [`provider`] remove it again to check the issuer's signature. Path validation is the same as for
//! version 3. Without extensions, such a certificate can never act as an intermediate CA.

use super::certificate;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, CryptoProvider};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use rustls::{DigitallySignedStruct, Error};
use std::sync::{Arc, LazyLock};
use x509_parser::asn1_rs::{FromDer as _, Sequence, ToDer as _};

/// The DER encoding of `version [0] EXPLICIT INTEGER 2`, the first field of a `TBSCertificate`.
const VERSION_3: &[u8] = &[0xA0, 0x03, 0x02, 0x01, 0x02];

/// Relabels a version 1 certificate as version 3. `None` for any other certificate.
pub(super) fn as_version_3(der: &CertificateDer<'_>) -> Option<CertificateDer<'static>> {
    let ([], outer) = Sequence::from_der(der).ok()? else { return None };
    let (signature, signed) = Sequence::from_der(&outer.content).ok()?;
    if signed.content.first() == VERSION_3.first() || !certificate::parse(der).ok()?.extensions().is_empty() {
        return None;
    }
    let signed = sequence(&[VERSION_3, &signed.content].concat())?;
    Some(sequence(&[&signed, signature].concat())?.into())
}

/// The provider for verifying chains that start with a result of [`as_version_3`].
pub(super) fn provider() -> Arc<CryptoProvider> {
    static ALGORITHMS: LazyLock<Vec<X509V1Verifier>> = LazyLock::new(|| {
        super::provider().signature_verification_algorithms.all.iter().copied().map(X509V1Verifier).collect()
    });
    static REFERENCES: LazyLock<Vec<&dyn SignatureVerificationAlgorithm>> =
        LazyLock::new(|| ALGORITHMS.iter().map(|algorithm| algorithm as _).collect());
    let mut provider = Arc::unwrap_or_clone(super::provider());
    provider.signature_verification_algorithms.all = &REFERENCES;
    Arc::new(provider)
}

/// Verifies a TLS 1.2 handshake signature, for a certificate of version 1 or 3.
pub(super) fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let (relabelled, algorithms) =
        (as_version_3(certificate), super::provider().signature_verification_algorithms);
    crypto::verify_tls12_signature(
        message,
        relabelled.as_ref().unwrap_or(certificate),
        signature,
        &algorithms,
    )
}

/// Verifies a TLS 1.3 handshake signature, for a certificate of version 1 or 3.
pub(super) fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let (relabelled, algorithms) =
        (as_version_3(certificate), super::provider().signature_verification_algorithms);
    crypto::verify_tls13_signature(
        message,
        relabelled.as_ref().unwrap_or(certificate),
        signature,
        &algorithms,
    )
}

/// Accepts a signature over a `TBSCertificate` with or without its version field.
#[derive(Debug)]
struct X509V1Verifier(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for X509V1Verifier {
    fn verify_signature(&self, key: &[u8], signed: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let verify = |signed: &[u8]| self.0.verify_signature(key, signed, signature);
        match without_version(signed) {
            Some(original) if verify(&original).is_ok() => Ok(()),
            _ => verify(signed),
        }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

fn without_version(signed: &[u8]) -> Option<Vec<u8>> {
    let ([], fields) = Sequence::from_der(signed).ok()? else { return None };
    sequence(fields.content.strip_prefix(VERSION_3)?)
}

fn sequence(content: &[u8]) -> Option<Vec<u8>> {
    Sequence::new(content.into()).to_der_vec().ok()
}
