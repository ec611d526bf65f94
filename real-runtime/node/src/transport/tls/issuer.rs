//! Matches certificates and CRLs with their issuers, by the rules of OpenSSL.

use super::{certificate, signatures};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{AuthorityKeyIdentifier, GeneralName, ParsedExtension, X509Extension};
use x509_parser::x509::{
    AlgorithmIdentifier, AttributeTypeAndValue, RelativeDistinguishedName, SubjectPublicKeyInfo, X509Name,
};

/// A distinguished name without regard to string types, ASCII case and redundant spaces (RFC 5280
/// section 7.1). Each of its components is a sorted list of attribute types and values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CanonicalName(Vec<Vec<(Vec<u8>, Vec<u8>)>>);

impl CanonicalName {
    pub(super) fn of(name: &X509Name<'_>) -> Self {
        let attribute = |attribute: &AttributeTypeAndValue<'_>| {
            let value = match certificate::text_of(attribute) {
                Some(text) => {
                    text.split_ascii_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase().into()
                }
                None => attribute.as_slice().to_vec(),
            };
            (attribute.attr_type().as_bytes().to_vec(), value)
        };
        let component = |component: &RelativeDistinguishedName<'_>| {
            let mut attributes: Vec<_> = component.iter().map(attribute).collect();
            attributes.sort();
            attributes
        };
        CanonicalName(name.iter().map(component).collect())
    }

    pub(super) fn starts_with(&self, prefix: &Self) -> bool {
        self.0.starts_with(&prefix.0)
    }
}

fn is_same_name(one: &X509Name<'_>, other: &X509Name<'_>) -> bool {
    one.as_raw() == other.as_raw() || CanonicalName::of(one) == CanonicalName::of(other)
}

/// Whether subject and issuer have the same name, as in a root or a certificate for a CA's new key.
pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    is_same_name(certificate.subject(), certificate.issuer())
}

/// Whether `certificate` names itself as its issuer. A chain ends there, and its signature is not checked.
pub(super) fn is_root(certificate: &X509Certificate<'_>) -> bool {
    is_named_by(certificate, certificate)
}

/// Whether `subject` names `issuer` as its issuer: by name, key type and authority key identifier.
pub(super) fn is_named_by(issuer: &X509Certificate<'_>, subject: &X509Certificate<'_>) -> bool {
    is_same_name(issuer.subject(), subject.issuer())
        && fits(issuer.public_key(), &subject.signature_algorithm)
        && authority_id(subject.extensions()).is_none_or(|id| {
            let name = id.authority_cert_issuer.iter().flatten().find_map(|name| match name {
                GeneralName::DirectoryName(name) => Some(name),
                _ => None,
            });
            agree(id.key_identifier.as_ref().map(|key| key.0), key_id(issuer))
                && id.authority_cert_serial.is_none_or(|serial| serial == issuer.raw_serial())
                && name.is_none_or(|name| is_same_name(name, issuer.issuer()))
        })
}

/// Whether `subject` has the name of `issuer` as its issuer, and a signature of its key.
pub(super) fn has_signed(issuer: &X509Certificate<'_>, subject: &X509Certificate<'_>) -> bool {
    is_same_name(issuer.subject(), subject.issuer())
        && signatures::verify_certificate(subject, issuer.public_key()).is_ok()
}

/// Whether two values are equal, or one is absent.
pub(super) fn agree<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.zip(other).is_none_or(|(one, other)| one == other)
}

/// The subject key identifier.
pub(crate) fn key_id<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    certificate.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    })
}

/// The authority key identifier among the extensions of a certificate or CRL.
pub(super) fn authority_id<'a, 'b>(
    extensions: &'b [X509Extension<'a>],
) -> Option<&'b AuthorityKeyIdentifier<'a>> {
    extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => Some(id),
        _ => None,
    })
}

/// Whether the key type of `key` matches the signature `algorithm`. True if either type is unknown.
pub(super) fn fits(key: &SubjectPublicKeyInfo<'_>, algorithm: &AlgorithmIdentifier<'_>) -> bool {
    agree(key_type(&key.algorithm), key_type(algorithm))
}

/// The OID prefix (arc) that a key type shares with its signature algorithms.
fn key_type(algorithm: &AlgorithmIdentifier<'_>) -> Option<&'static [u8]> {
    const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01";
    const ECDSA: &[u8] = b"\x2a\x86\x48\xce\x3d";
    const ED25519: &[u8] = b"\x2b\x65\x70";
    [RSA, ECDSA, ED25519].into_iter().find(|arc| algorithm.algorithm.as_bytes().starts_with(arc))
}
