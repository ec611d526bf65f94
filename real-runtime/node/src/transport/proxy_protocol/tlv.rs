//! Reads the client certificate that a TLS-terminating proxy reports in a version 2 header.
//!
//! ```text
//! TLV              1 byte type, 2 bytes length (big-endian), value
//! PP2_TYPE_SSL     1 byte client flags, 4 bytes verification result (0: success), nested TLVs
//! ```

use crate::transport::tls::certificate::is_user_name;
use quorate_common::config::LoginPolicy;

const PP2_TYPE_SSL: u8 = 0x20;
const PP2_SUBTYPE_SSL_CN: u8 = 0x22;
const PP2_CLIENT_SSL: u8 = 0x01;
/// The client presented a certificate on this connection.
const PP2_CLIENT_CERT_CONN: u8 = 0x02;
/// The client presented a certificate in the TLS session, which this connection may have resumed.
const PP2_CLIENT_CERT_SESS: u8 = 0x04;

/// The reason why a listener does not accept the reported certificate.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CertificateError {
    #[error("the PROXY header has a truncated or repeated TLV")]
    Malformed,
    #[error(
        "the listener requires a client certificate, but the PROXY header reports none; the client must \
         present one, and the proxy must report it (`send-proxy-v2-ssl-cn` in HAProxy)"
    )]
    Missing,
    #[error("the proxy could not verify the client's certificate (error {0})")]
    Unverified(u32),
    #[error(
        "the PROXY header has no common name (CN); the client's certificate must have one, and the proxy \
         must report it (`send-proxy-v2-ssl-cn` in HAProxy)"
    )]
    MissingCommonName,
    #[error("the common name {0:?} in the PROXY header is not a valid user name")]
    InvalidCommonName(String),
}

/// Checks the certificate reported in `tlvs` against `login`, and returns the user that it names.
pub(super) fn certified_user(tlvs: &[u8], login: LoginPolicy) -> Result<Option<Box<str>>, CertificateError> {
    if !login.uses_certificates() {
        return Ok(None);
    }
    match verified_certificate(tlvs)? {
        None if login.requires_certificate => Err(CertificateError::Missing),
        Some(fields) if login.authentication.uses_common_name() => {
            let name = find(fields, PP2_SUBTYPE_SSL_CN)?.ok_or(CertificateError::MissingCommonName)?;
            match str::from_utf8(name) {
                Ok(name) if is_user_name(name) => Ok(Some(name.into())),
                _ => Err(CertificateError::InvalidCommonName(String::from_utf8_lossy(name).into_owned())),
            }
        }
        _ => Ok(None),
    }
}

/// The nested TLVs of `PP2_TYPE_SSL`, if the client presented a certificate.
fn verified_certificate(tlvs: &[u8]) -> Result<Option<&[u8]>, CertificateError> {
    let Some(ssl) = find(tlvs, PP2_TYPE_SSL)? else { return Ok(None) };
    let (&[flags, result @ ..], fields) = ssl.split_first_chunk::<5>().ok_or(CertificateError::Malformed)?;
    // Check the flags too: the verification result can be 0 (success) for a client without a certificate.
    if flags & PP2_CLIENT_SSL == 0 || flags & (PP2_CLIENT_CERT_CONN | PP2_CLIENT_CERT_SESS) == 0 {
        return Ok(None);
    }
    match u32::from_be_bytes(result) {
        0 => Ok(Some(fields)),
        error => Err(CertificateError::Unverified(error)),
    }
}

/// The value of the only TLV of the type `wanted`.
fn find(mut tlvs: &[u8], wanted: u8) -> Result<Option<&[u8]>, CertificateError> {
    let mut found = None;
    while !tlvs.is_empty() {
        let (&[kind, length @ ..], rest) =
            tlvs.split_first_chunk::<3>().ok_or(CertificateError::Malformed)?;
        let length = usize::from(u16::from_be_bytes(length));
        let (value, rest) = rest.split_at_checked(length).ok_or(CertificateError::Malformed)?;
        if kind == wanted && found.replace(value).is_some() {
            return Err(CertificateError::Malformed);
        }
        tlvs = rest;
    }
    Ok(found)
}
