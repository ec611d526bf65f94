//! The signature algorithms of certificates, CRLs and handshakes.
//!
//! ring verifies all that it supports. RustCrypto adds ECDSA with P-521 keys, and ECDSA with SHA-512.

use p521::ecdsa::signature::{self, hazmat::PrehashVerifier as _};
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use sha2::{Digest as _, Sha256, Sha384, Sha512};
use std::sync::OnceLock;
use x509_parser::asn1_rs::{BitString, ToDer as _};
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::x509::{self, SubjectPublicKeyInfo};

type SignatureAlgorithm = &'static dyn SignatureVerificationAlgorithm;

/// The algorithms that ring lacks, with their handshake schemes. In TLS 1.2, a scheme fixes only the hash. In
/// TLS 1.3 it also fixes the curve, and rustls uses only the first algorithm of the scheme.
const ADDED: [(SignatureScheme, SignatureAlgorithm); 5] = [
    (SignatureScheme::ECDSA_NISTP521_SHA512, &Ecdsa(EllipticCurve::P521, HashAlgorithm::Sha512)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &Ecdsa(EllipticCurve::P384, HashAlgorithm::Sha512)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &Ecdsa(EllipticCurve::P256, HashAlgorithm::Sha512)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &Ecdsa(EllipticCurve::P521, HashAlgorithm::Sha384)),
    (SignatureScheme::ECDSA_NISTP256_SHA256, &Ecdsa(EllipticCurve::P521, HashAlgorithm::Sha256)),
];

/// Appends the [`ADDED`] algorithms to those of `ring`, which are faster and so stay preferred.
pub(super) fn extend(ring: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    // rustls needs static tables, so they are built once and never freed.
    static EXTENDED: OnceLock<WebPkiSupportedAlgorithms> = OnceLock::new();
    *EXTENDED.get_or_init(|| {
        let schemes = ring.mapping.iter().copied().chain([(SignatureScheme::ECDSA_NISTP521_SHA512, &[][..])]);
        let mapping = schemes.map(|(scheme, known)| {
            let added = ADDED.into_iter().filter(|added| added.0 == scheme).map(|added| added.1);
            (scheme, &*Vec::from_iter(known.iter().copied().chain(added)).leak())
        });
        WebPkiSupportedAlgorithms {
            all: [ring.all, &ADDED.map(|added| added.1)].concat().leak(),
            mapping: Vec::from_iter(mapping).leak(),
        }
    })
}

/// Verifies that `key` has signed `certificate`.
pub(crate) fn verify_certificate(
    certificate: &X509Certificate<'_>,
    key: &SubjectPublicKeyInfo<'_>,
) -> Result<(), X509Error> {
    let signed = certificate.tbs_certificate.as_ref();
    verify(key, &certificate.signature_algorithm, &certificate.signature_value, signed)
}

/// Verifies that `key` has signed `list`.
pub(super) fn verify_crl(
    list: &CertificateRevocationList<'_>,
    key: &SubjectPublicKeyInfo<'_>,
) -> Result<(), X509Error> {
    verify(key, &list.signature_algorithm, &list.signature_value, list.tbs_cert_list.as_ref())
}

fn verify(
    key: &SubjectPublicKeyInfo<'_>,
    algorithm: &x509::AlgorithmIdentifier<'_>,
    signature: &BitString<'_>,
    signed: &[u8],
) -> Result<(), X509Error> {
    let matches = |(_, added): &(_, SignatureAlgorithm)| {
        is_same(&key.algorithm, added.public_key_alg_id()) && is_same(algorithm, added.signature_alg_id())
    };
    match ADDED.into_iter().find(matches) {
        Some((_, added)) => added
            .verify_signature(&key.subject_public_key.data, signed, &signature.data)
            .map_err(|InvalidSignature| X509Error::SignatureVerificationError),
        None => x509_parser::verify::verify_signature(key, algorithm, signature, signed),
    }
}

/// Whether two identifiers have the same OID and parameters.
pub(super) fn is_same(parsed: &x509::AlgorithmIdentifier<'_>, encoded: AlgorithmIdentifier) -> bool {
    let parameters = parsed.parameters.as_ref().map_or(Ok(Vec::new()), |parameters| parameters.to_der_vec());
    match (parsed.algorithm.to_der_vec(), parameters) {
        (Ok(oid), Ok(parameters)) => [oid, parameters].concat() == *encoded,
        _ => false,
    }
}

#[derive(Debug)]
struct Ecdsa(EllipticCurve, HashAlgorithm);

#[derive(Debug)]
enum EllipticCurve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum HashAlgorithm {
    Sha256,
    Sha384,
    Sha512,
}

impl EllipticCurve {
    fn verify(&self, key: &[u8], digest: &[u8], signature: &[u8]) -> signature::Result<()> {
        match self {
            EllipticCurve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(digest, &p256::ecdsa::Signature::from_der(signature)?),
            EllipticCurve::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(digest, &p384::ecdsa::Signature::from_der(signature)?),
            EllipticCurve::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(digest, &p521::ecdsa::Signature::from_der(signature)?),
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], signed: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let digest: &[u8] = match self.1 {
            HashAlgorithm::Sha256 => &Sha256::digest(signed),
            HashAlgorithm::Sha384 => &Sha384::digest(signed),
            HashAlgorithm::Sha512 => &Sha512::digest(signed),
        };
        self.0.verify(key, digest, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            EllipticCurve::P256 => alg_id::ECDSA_P256,
            EllipticCurve::P384 => alg_id::ECDSA_P384,
            EllipticCurve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            HashAlgorithm::Sha256 => alg_id::ECDSA_SHA256,
            HashAlgorithm::Sha384 => alg_id::ECDSA_SHA384,
            HashAlgorithm::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}
