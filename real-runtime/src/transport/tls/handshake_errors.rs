//! Translates TLS handshake errors into actionable log messages.

use super::PeerKind;
use super::error::VERSION_1;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use std::io;

const ALL_OR_NONE: &str = "set `cluster.ca` on all members or on none";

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

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref().and_then(|inner| inner.downcast_ref())
}

/// Describes a TLS error on an inbound connection from a client or member.
pub(super) fn describe_tls_error(peer_kind: PeerKind, error: &Error) -> String {
    match error {
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => match peer_kind {
            PeerKind::Clients => {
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
        Error::PeerIncompatible(_) => {
            "the peer has no TLS version or cipher suite in common with this node; use TLS 1.2 or 1.3"
                .to_owned()
        }
        other => format!("the TLS handshake failed: {other}"),
    }
}

fn describe_certificate_error(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::UnknownIssuer => "it is not signed by the configured CA",
        CertificateError::Revoked => "it is revoked",
        CertificateError::Other(other) => match format!("{other:?}") {
            other if other.contains("UnsupportedCertVersion") => VERSION_1,
            other if other.contains("CaUsedAsEndEntity") => {
                "it is a CA certificate; issue an end-entity certificate for this name"
            }
            other => return other,
        },
        other => return other.to_string(),
    };
    text.to_owned()
}
