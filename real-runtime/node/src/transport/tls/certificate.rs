//! Extracts fields from X.509 certificates.

use super::error::InvalidCertificate;
use rustls::pki_types::CertificateDer;
use sha2::{Digest as _, Sha256};
use std::time::{Duration, SystemTime};
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::{FromDer as _, X509Version};
use x509_parser::x509::AttributeTypeAndValue;

/// The user name in a client certificate: the common name (CN) of its subject.
///
/// # Errors
/// If the certificate has no valid user name. Several different common names are ambiguous: CAs do
/// not agree on their order, and one of them may name a group, as in `CN=Users,CN=carol`.
pub(super) fn user(certificate: &CertificateDer<'_>) -> Result<Box<str>, InvalidCertificate> {
    let parsed = parse(certificate)?;
    let mut names = parsed.subject().iter_common_name().map(text_of);
    let name = names.next().flatten();
    if names.any(|other| other != name) {
        return Err(InvalidCertificate::AmbiguousCommonName(parsed.subject().to_string()));
    }
    let name = name.ok_or(InvalidCertificate::MissingCommonName)?;
    if !is_user_name(&name) {
        return Err(InvalidCertificate::InvalidCommonName(name));
    }
    Ok(name.into())
}

/// Whether a common name can be a user name.
pub(crate) fn is_user_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(char::is_control)
}

/// Decodes an attribute. Older CAs use legacy string types for names such as `sensor_7`.
pub(super) fn text_of(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        // Like OpenSSL, read this type as Latin-1.
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect()
        }
        Tag::UniversalString => {
            let (units, []) = bytes.as_chunks() else { return None };
            units.iter().copied().map(u32::from_be_bytes).map(char::from_u32).collect()
        }
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

/// Whether the certificate is X.509 version 1, which has no subject alternative names.
pub(super) fn is_version_1(certificate: &CertificateDer<'_>) -> Result<bool, InvalidCertificate> {
    Ok(parse(certificate)?.version() == X509Version::V1)
}

/// Whether `certificate` may act as a CA: it has the CA flag, or it is X.509 version 1, which
/// predates that flag.
pub(super) fn may_be_ca(certificate: &CertificateDer<'_>) -> Result<bool, InvalidCertificate> {
    let parsed = parse(certificate)?;
    Ok(parsed.is_ca() || parsed.version() == X509Version::V1)
}

/// How long a certificate is still valid; `None` if it is not valid now.
pub(super) fn time_left(
    certificate: &CertificateDer<'_>,
    now: SystemTime,
) -> Result<Option<Duration>, InvalidCertificate> {
    let now = now.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |now| now.as_secs());
    let (from, until) = {
        let parsed = parse(certificate)?;
        (parsed.validity().not_before.timestamp(), parsed.validity().not_after.timestamp())
    };
    let now = i64::try_from(now).unwrap_or(i64::MAX);
    let left = u64::try_from(until.saturating_sub(now)).ok();
    Ok(left.filter(|_| from <= now).map(Duration::from_secs))
}

/// The SHA-256 digest of the certificate's `SubjectPublicKeyInfo`, in hexadecimal.
pub fn key_fingerprint(certificate: &X509Certificate<'_>) -> String {
    Sha256::digest(certificate.public_key().raw).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The [`key_fingerprint`] of the first certificate of `chain`.
pub(super) fn leaf_fingerprint(chain: &[CertificateDer<'_>]) -> Option<String> {
    Some(key_fingerprint(&parse(chain.first()?).ok()?))
}

/// Decodes a certificate.
pub fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, InvalidCertificate> {
    match X509Certificate::from_der(certificate) {
        Ok((_, parsed)) => Ok(parsed),
        Err(error) => Err(InvalidCertificate::Malformed(error.to_string())),
    }
}
