//! The checks of a complete path, apart from its signatures. As in OpenSSL, they include the root.

use super::name_constraints::NameConstraints;
use crate::transport::tls::crl::Revocations;
use crate::transport::tls::error::{CertDefect, PathError};
use crate::transport::tls::{anchors, issuer};
use rustls::Error;
use rustls::pki_types::UnixTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::{self as oids, Oid};
use x509_parser::public_key::PublicKey;

const RSA_BYTES_MIN: usize = 2048 / 8;
const CURVE_BITS_MIN: usize = 224;

/// Extensions that must be well-formed and unique, and that may be critical.
const RESTRICTIONS: &[Oid<'_>] = &[
    oids::OID_X509_EXT_BASIC_CONSTRAINTS,
    oids::OID_X509_EXT_KEY_USAGE,
    oids::OID_X509_EXT_EXTENDED_KEY_USAGE,
    oids::OID_X509_EXT_CERT_TYPE,
    oids::OID_X509_EXT_SUBJECT_ALT_NAME,
    oids::OID_X509_EXT_NAME_CONSTRAINTS,
    oids::OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
];
/// Extensions that must be well-formed and unique, and must not be critical.
const KEY_IDENTIFIERS: &[Oid<'_>] =
    &[oids::OID_X509_EXT_SUBJECT_KEY_IDENTIFIER, oids::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER];
/// Extensions that may be critical, and have no effect because no policy is required.
const POLICIES: &[Oid<'_>] = &[
    oids::OID_X509_EXT_CERTIFICATE_POLICIES,
    oids::OID_X509_EXT_POLICY_MAPPINGS,
    oids::OID_X509_EXT_POLICY_CONSTRAINTS,
    oids::OID_X509_EXT_INHIBIT_ANY_POLICY,
];
/// Marks a proxy certificate (RFC 3820), whose rights are limited in ways that we do not apply.
const PROXY_CERT_INFO: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x01\x0e";
/// Claims of IP addresses and AS numbers (RFC 3779), which we do not verify.
const RESOURCE_CLAIMS: [&[u8]; 2] =
    [b"\x2b\x06\x01\x05\x05\x07\x01\x07", b"\x2b\x06\x01\x05\x05\x07\x01\x08"];

/// The peer's role in the TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CertificatePurpose {
    Client,
    Server,
}

/// Checks `path`, which starts with the peer's own certificate.
pub(super) fn check(
    path: &[&X509Certificate<'_>],
    revocations: &Revocations,
    purpose: CertificatePurpose,
    at: UnixTime,
) -> Result<(), Error> {
    for (depth, certificate) in path.iter().enumerate() {
        let check_one = || {
            require(is_current(certificate, at), CertDefect::NotCurrent)?;
            require(has_strong_key(certificate), CertDefect::WeakKey)?;
            check_extensions(certificate, depth == 0)?;
            check_usage(certificate, purpose, depth == 0)?;
            if let Some(above) = path.get(depth + 1) {
                check_link(certificate, above)?;
            }
            if depth > 0 {
                check_ca(certificate, &path[..depth])?;
            }
            if depth > 0 || path.len() == 1 {
                revocations.check_lists_of(certificate)?;
            }
            Ok(())
        };
        check_one().map_err(|defect| PathError::new(certificate, depth, defect))?;
    }
    Ok(())
}

/// Whether `certificate` is valid at the time `at`. As in OpenSSL 3, `notAfter` is exclusive.
pub(super) fn is_current(certificate: &X509Certificate<'_>, at: UnixTime) -> bool {
    let validity = certificate.validity();
    i64::try_from(at.as_secs())
        .is_ok_and(|at| (validity.not_before.timestamp()..validity.not_after.timestamp()).contains(&at))
}

fn require(condition: bool, defect: CertDefect) -> Result<(), CertDefect> {
    if condition { Ok(()) } else { Err(defect) }
}

fn has_strong_key(certificate: &X509Certificate<'_>) -> bool {
    match certificate.public_key().parsed() {
        Ok(PublicKey::RSA(key)) => key.modulus.iter().skip_while(|byte| **byte == 0).count() >= RSA_BYTES_MIN,
        Ok(PublicKey::EC(point)) => point.key_size() >= CURVE_BITS_MIN,
        // Accept Ed25519. Other key types are harmless here, since no signature verifies with them.
        Ok(_) => true,
        Err(_) => false,
    }
}

fn check_extensions(certificate: &X509Certificate<'_>, is_end_entity: bool) -> Result<(), CertDefect> {
    for extension in certificate.extensions() {
        let oid = &extension.oid;
        let is_unsupported = oid.as_bytes() == PROXY_CERT_INFO
            || (is_end_entity && RESOURCE_CLAIMS.contains(&oid.as_bytes()))
            || (extension.critical && !RESTRICTIONS.contains(oid) && !POLICIES.contains(oid));
        require(!is_unsupported, CertDefect::UnsupportedExtension)?;
        if RESTRICTIONS.contains(oid) || KEY_IDENTIFIERS.contains(oid) {
            let is_well_formed = match extension.parsed_extension() {
                ParsedExtension::ParseError { .. } => false,
                ParsedExtension::SubjectAlternativeName(names) => {
                    !names.general_names.iter().any(|name| matches!(name, GeneralName::Invalid(..)))
                }
                ParsedExtension::NameConstraints(_) => NameConstraints::of(certificate).is_ok(),
                _ => true,
            };
            require(
                is_well_formed && certificate.get_extension_unique(oid).is_ok(),
                CertDefect::InvalidExtension,
            )?;
        }
    }
    Ok(())
}

/// Checks the key usage, the extended key usage and the Netscape type. An absent one allows everything.
fn check_usage(
    certificate: &X509Certificate<'_>,
    purpose: CertificatePurpose,
    is_end_entity: bool,
) -> Result<(), CertDefect> {
    let is_server = purpose == CertificatePurpose::Server;
    let for_purpose = |allows_client: bool, allows_server: bool| match purpose {
        CertificatePurpose::Client => require(allows_client, CertDefect::NotForClients),
        CertificatePurpose::Server => require(allows_server, CertDefect::NotForServers),
    };
    certificate.extensions().iter().try_for_each(|extension| match extension.parsed_extension() {
        ParsedExtension::KeyUsage(usage) if is_end_entity => require(
            usage.digital_signature() || usage.key_agreement() || (is_server && usage.key_encipherment()),
            CertDefect::NoDigitalSignature,
        ),
        ParsedExtension::KeyUsage(usage) => require(usage.key_cert_sign(), CertDefect::NoCertSign),
        ParsedExtension::ExtendedKeyUsage(usage) => for_purpose(usage.client_auth, usage.server_auth),
        ParsedExtension::NSCertType(kind) if is_end_entity => {
            for_purpose(kind.ssl_client(), kind.ssl_server())
        }
        _ => Ok(()),
    })
}

/// Checks the relation of `certificate` to the CA that has signed it.
fn check_link(certificate: &X509Certificate<'_>, ca: &X509Certificate<'_>) -> Result<(), CertDefect> {
    // Reject SHA-1, the only weak algorithm that can pass the signature check between CAs in the CA file.
    let sha_1 = [oids::OID_PKCS1_SHA1WITHRSA, oids::OID_SHA1_WITH_RSA];
    require(!sha_1.contains(&certificate.signature_algorithm.algorithm), CertDefect::WeakSignature)?;
    require(!issuer::is_root(certificate), CertDefect::SubjectOfIssuer)?;
    require(issuer::is_named_by(ca, certificate), CertDefect::OtherAuthority)
}

/// Checks that `ca` may issue the certificates `below` it in the chain. Self-issued CAs are exempt from its
/// constraints (RFC 5280 section 6.1).
fn check_ca(ca: &X509Certificate<'_>, below: &[&X509Certificate<'_>]) -> Result<(), CertDefect> {
    require(anchors::is_ca(ca), CertDefect::NotCa)?;
    let intermediates = || below[1..].iter().filter(|intermediate| !issuer::is_self_issued(intermediate));
    let constraints = ca.basic_constraints().map_err(|_| CertDefect::InvalidExtension)?;
    let length_max = constraints.and_then(|constraints| constraints.value.path_len_constraint);
    require(
        length_max.is_none_or(|max| intermediates().count() as u64 <= max.into()),
        CertDefect::PathTooLong,
    )?;
    let Some(names) = NameConstraints::of(ca)? else { return Ok(()) };
    require(
        names.permit(below[0], true) && intermediates().all(|intermediate| names.permit(intermediate, false)),
        CertDefect::NameNotPermitted,
    )
}
