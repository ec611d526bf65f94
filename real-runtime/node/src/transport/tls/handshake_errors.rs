//! Translates TLS handshake errors into actionable log messages.

use super::PeerKind;
use super::error::PathError;
use rustls::crypto::CryptoProvider;
use rustls::{
    AlertDescription, CertificateError, CipherSuite, Error, InvalidMessage, PeerIncompatible,
    SignatureAlgorithm,
};
use std::io;

const ALL_OR_NONE: &str = "set `cluster.ca` on all members or on none";

/// The certificate types that work with the cipher suites in a ClientHello.
#[derive(Clone, Copy, Debug)]
pub(super) struct OfferedSuites {
    rsa: bool,
    ecdsa: bool,
    /// TLS 1.3 suites work with any certificate.
    tls13: bool,
}

impl OfferedSuites {
    pub(super) fn of(offered: &[CipherSuite], provider: &CryptoProvider) -> Self {
        let common = || provider.cipher_suites.iter().filter(|suite| offered.contains(&suite.suite()));
        let signs_with =
            |key| common().any(|suite| suite.tls13().is_none() && suite.usable_for_signature_algorithm(key));
        OfferedSuites {
            rsa: signs_with(SignatureAlgorithm::RSA),
            ecdsa: signs_with(SignatureAlgorithm::ECDSA),
            tls13: common().any(|suite| suite.tls13().is_some()),
        }
    }

    /// Explains `error`, if the cipher suites have caused it.
    pub(super) fn explain(self, error: &io::Error) -> Option<&'static str> {
        let Error::PeerIncompatible(cause) = tls_error(error)? else { return None };
        match cause {
            PeerIncompatible::NoCipherSuitesInCommon => {}
            // A client without ECDHE offers no key exchange groups, which rustls checks before the suites.
            PeerIncompatible::NoKxGroupsInCommon if !(self.rsa || self.ecdsa || self.tls13) => {}
            _ => return None,
        }
        match (self.rsa, self.ecdsa) {
            (true, true) => None,
            (true, false) => Some(
                "the peer's cipher suites need an RSA certificate, but this node has another type; issue one \
                 with `quorate certs DIR --rsa --new-key NAME`",
            ),
            (false, true) => Some(
                "the peer's cipher suites need an ECDSA certificate, but this node has an RSA certificate; \
                 issue one with `quorate certs DIR --ecdsa --new-key NAME`",
            ),
            (false, false) => Some(
                "the peer offers no cipher suite with ECDHE and AES-GCM or ChaCha20; CBC, CCM, PSK, DHE and \
                 RSA key exchange are not supported; enable such a suite in the device, or terminate its TLS \
                 at a proxy (docs/guide/security.md)",
            ),
        }
    }
}

/// Describes a failed inbound handshake with a client or member.
pub(super) fn describe_inbound(peer_kind: PeerKind, error: &io::Error) -> String {
    match tls_error(error) {
        Some(error) => describe_tls_error(peer_kind, error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the peer closed the connection during the TLS handshake".to_owned()
        }
        None => format!("the connection failed during the TLS handshake: {error}"),
    }
}

/// Describes a failed outbound handshake with another member.
pub(super) fn describe_outbound(error: &io::Error) -> String {
    match tls_error(error) {
        Some(Error::InvalidCertificate(CertificateError::Revoked)) => {
            "the member's certificate is revoked; give that member a new key and certificate".to_owned()
        }
        Some(Error::InvalidCertificate(why)) => format!(
            "the member's certificate was rejected: {}; it must be issued by the CA in `cluster.ca` for the \
             dialled address",
            describe_certificate_error(why)
        ),
        Some(Error::AlertReceived(alert)) => format!(
            "the member rejected this node's certificate ({alert:?}); it must be issued by the CA in that \
             member's `cluster.ca`, for both server and client authentication"
        ),
        _ => format!("the TLS handshake failed: {error}; {ALL_OR_NONE}"),
    }
}

pub(super) fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref().and_then(|inner| inner.downcast_ref())
}

/// Describes a TLS error on an inbound connection from a client or member.
pub(super) fn describe_tls_error(peer_kind: PeerKind, error: &Error) -> String {
    match error {
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => match peer_kind {
            PeerKind::Clients(_) => {
                "the client sent plaintext to a TLS port; enable TLS in the client, or use another port"
                    .to_owned()
            }
            PeerKind::Members => format!("the peer does not use TLS, but this member does; {ALL_OR_NONE}"),
        },
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "the peer reports that this node's certificate has expired; issue a new one, and send SIGHUP"
                .to_owned()
        }
        Error::AlertReceived(AlertDescription::CertificateRevoked) => {
            "the peer reports that this node's certificate is revoked; issue a new one, and send SIGHUP"
                .to_owned()
        }
        // TLS libraries use different alerts for a rejected certificate, some even `InternalError`.
        Error::AlertReceived(
            alert @ (AlertDescription::UnknownCA
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::DecryptError
            | AlertDescription::InternalError),
        ) => format!(
            "the peer rejected this node's certificate ({alert:?}); configure the CA certificate on the peer, \
             and connect to a name or address that this node's certificate lists"
        ),
        Error::NoCertificatesPresented => {
            "the peer sent no certificate, but this listener requires one; issue one, or set `password_file`"
                .to_owned()
        }
        Error::InvalidCertificate(why) => {
            format!("the peer's certificate was rejected: {}", describe_certificate_error(why))
        }
        Error::PeerIncompatible(cause) => describe_incompatibility(cause),
        other => format!("the TLS handshake failed: {other}"),
    }
}

fn describe_incompatibility(cause: &PeerIncompatible) -> String {
    let text = match cause {
        PeerIncompatible::Tls12NotOffered | PeerIncompatible::Tls12NotOfferedOrEnabled => {
            "the peer offers only TLS 1.1 or older; enable TLS 1.2 or 1.3 in it"
        }
        PeerIncompatible::SignatureAlgorithmsExtensionRequired => {
            "the peer lists no signature algorithms, so it uses TLS 1.1 or older, or only SHA-1; enable \
             TLS 1.2 or 1.3 with SHA-256 in it"
        }
        PeerIncompatible::NoKxGroupsInCommon | PeerIncompatible::NamedGroupsExtensionRequired => {
            "the peer offers no supported key exchange group; enable X25519, P-256 or P-384 in it"
        }
        PeerIncompatible::NoSignatureSchemesInCommon => {
            "the peer accepts no signature algorithm that fits this node's key; enable SHA-256 in it, or \
             change the key between RSA and ECDSA with `quorate certs`"
        }
        other => return format!("the peer lacks a TLS feature that this node requires ({other:?})"),
    };
    text.to_owned()
}

pub(super) fn describe_certificate_error(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::UnknownIssuer => "it is not signed by the configured CA",
        CertificateError::Revoked => "it is revoked",
        CertificateError::BadSignature => {
            "a signature is invalid: the issuer is another CA with the same name, the peer has the wrong \
             private key, or an RSA key has fewer than 2048 bits"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
            "it is signed with an unsupported algorithm, such as SHA-1 or MD5; issue it again with SHA-256"
        }
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "its key or its CA's key is unsupported, or does not fit the signature algorithm; use RSA, P-256, \
             P-384 or P-521 with SHA-256, SHA-384 or SHA-512"
        }
        CertificateError::InvalidPurpose => {
            "it, or an intermediate CA, lacks an extended key usage: a client needs clientAuth, and a server \
             serverAuth"
        }
        CertificateError::Other(other) if other.0.is::<PathError>() => return other.0.to_string(),
        CertificateError::Other(other) => match format!("{other:?}") {
            other if other.contains("UnsupportedCertVersion") => {
                "its chain has an X.509 version 1 certificate, which only a client or a configured CA can \
                 have; issue that certificate as version 3"
            }
            other if other.contains("CaUsedAsEndEntity") => {
                "it is a CA certificate; issue an end-entity certificate for this name"
            }
            other if other.contains("EndEntityUsedAsCa") => "its issuer is not a CA",
            other if other.contains("PathLenConstraintViolated") => {
                "its chain has more intermediate CAs than one of them allows"
            }
            other if other.contains("NameConstraintViolation") => {
                "an intermediate CA has name constraints that it violates, or that apply only if that CA is \
                 in the CA file"
            }
            other => return other,
        },
        other => return other.to_string(),
    };
    text.to_owned()
}
