//! Names the unsupported algorithms in a CA file, so that an operator learns of them before a device is refused.

use super::{certificate, issuer, provider, signatures};
use rustls::pki_types::CertificateDer;
use std::ops::RangeInclusive;
use std::path::Path;
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::num_bigint::BigUint;
use x509_parser::objects::{oid_registry, oid2sn};
use x509_parser::oid_registry::{OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSASSAPSS, Oid};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

/// The sizes of the RSA keys whose signatures ring verifies.
const RSA_BITS: RangeInclusive<u64> = 2048..=8192;

/// The usual names of algorithms and curves that x509-parser lacks or spells differently.
const NAMES: &[(&str, &str)] = &[
    ("1.2.840.10040.4.1", "DSA"),
    ("1.2.840.10045.3.1.1", "P-192"),
    ("1.2.840.10045.4.1", "ecdsa-with-SHA1"),
    ("1.2.840.113549.1.1.10", "RSA-PSS"),
    ("1.3.36.3.3.2.8.1.1.7", "brainpoolP256r1"),
    ("1.3.36.3.3.2.8.1.1.11", "brainpoolP384r1"),
    ("1.3.36.3.3.2.8.1.1.13", "brainpoolP512r1"),
    ("1.3.101.113", "Ed448"),
    ("1.3.132.0.10", "secp256k1"),
    ("1.3.132.0.33", "P-224"),
    ("1.3.132.0.35", "P-521"),
];

/// Logs each unsupported key or signature among the `cas` of the file at `path`.
pub fn warn(cas: &[CertificateDer<'_>], path: &Path) {
    for sentence in describe_cas(cas) {
        tracing::warn!(name: "ca_unsupported", target: "tls", file = %path.display(), "{sentence}");
    }
}

/// Returns a sentence for each unsupported key or signature among the trusted `cas`.
pub fn describe_cas(cas: &[CertificateDer<'_>]) -> Vec<String> {
    let cas: Vec<_> = cas.iter().filter_map(|der| certificate::parse(der).ok()).collect();
    let mut sentences = Vec::new();
    for ca in &cas {
        let subject = ca.subject().to_string();
        if !is_supported(ca.public_key()) {
            sentences.push(format!(
                "the CA {subject:?} has an unsupported key ({}), so the peers that it has signed are refused; \
                 use a CA with RSA of 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519",
                key_name(ca.public_key())
            ));
        }
        if let Some(name) = unsupported_signature(ca, &cas) {
            sentences.push(format!(
                "the CA {subject:?} has an unsupported signature ({name}), so it admits nobody; issue it \
                 again with another algorithm, or remove its issuer from the trusted CAs"
            ));
        }
    }
    sentences
}

/// Names the type of the key in a certificate, such as `P-521` or `RSA with 1024 bits`.
pub fn key_type(der: &CertificateDer<'_>) -> String {
    certificate::parse(der).map_or_else(|_| "unreadable".to_owned(), |parsed| key_name(parsed.public_key()))
}

fn is_supported(key: &SubjectPublicKeyInfo<'_>) -> bool {
    let mut algorithms = provider().signature_verification_algorithms.all.iter();
    algorithms.any(|known| signatures::is_same(&key.algorithm, known.public_key_alg_id()))
        && rsa_bits(key).is_none_or(|bits| RSA_BITS.contains(&bits))
}

/// The signature of a CA is verified only if its issuer is another of the `cas`.
fn unsupported_signature(ca: &X509Certificate<'_>, cas: &[X509Certificate<'_>]) -> Option<String> {
    let (used, mut algorithms) =
        (&ca.signature_algorithm, provider().signature_verification_algorithms.all.iter());
    if issuer::is_root(ca) || algorithms.any(|known| signatures::is_same(used, known.signature_alg_id())) {
        return None;
    }
    let above = cas.iter().find(|above| issuer::is_named_by(above, ca))?;
    if used.algorithm == OID_PKCS1_RSASSAPSS {
        // The supported parameters have several encodings, so only a verification can tell.
        return (!issuer::has_signed(above, ca)).then(|| "RSA-PSS with this hash or salt length".to_owned());
    }
    Some(name(&used.algorithm))
}

fn key_name(key: &SubjectPublicKeyInfo<'_>) -> String {
    if key.algorithm.algorithm == OID_KEY_TYPE_EC_PUBLIC_KEY {
        let curve = key.algorithm.parameters.as_ref().filter(|curve| curve.tag() == Tag::Oid);
        let curve = curve.and_then(|curve| curve.as_oid().ok());
        return curve.as_ref().map_or_else(|| "a curve with explicit parameters".to_owned(), name);
    }
    rsa_bits(key).map_or_else(|| name(&key.algorithm.algorithm), |bits| format!("RSA with {bits} bits"))
}

fn rsa_bits(key: &SubjectPublicKeyInfo<'_>) -> Option<u64> {
    let Ok(PublicKey::RSA(key)) = key.parsed() else { return None };
    Some(BigUint::from_bytes_be(key.modulus).bits())
}

fn name(oid: &Oid<'_>) -> String {
    let id = oid.to_id_string();
    let usual = NAMES.iter().find(|(known, _)| *known == id).map(|(_, name)| *name);
    usual.or_else(|| oid2sn(oid, oid_registry()).ok()).map_or_else(|| format!("OID {id}"), str::to_owned)
}
