//! Translates TLS handshake errors into actionable log messages.

use super::PeerKind;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use std::io;

const ALL_OR_NONE: &str = "set `cluster.ca` on all members or on none";

/// Describes a failed inbound handshake with a client or member.
pub(super) fn not_accepted(whose: PeerKind, error: &io::Error) -> String {
    match tls_error(error) {
        Some(error) => refused(whose, error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "it hung up before the TLS handshake was done".to_owned()
        }
        None => format!("the connection broke in the TLS handshake: {error}"),
    }
}

/// Describes a failed outbound handshake with another member.
pub(super) fn not_connected(error: &io::Error) -> String {
    match tls_error(error) {
        Some(Error::InvalidCertificate(CertificateError::Revoked)) => {
            "its certificate is revoked; give that member a new key and certificate".to_owned()
        }
        Some(Error::InvalidCertificate(why)) => format!(
            "its certificate is not accepted: {}; it has to be of the authority in `cluster.ca`, and for the address that is \
             dialled",
            of_certificate(why)
        ),
        Some(Error::AlertReceived(alert)) => format!(
            "it does not accept this node's certificate ({alert:?}); that has to be of the authority in its `cluster.ca`, and \
             for both servers and clients"
        ),
        _ => format!("the TLS handshake failed: {error}; {ALL_OR_NONE}"),
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref().and_then(|inner| inner.downcast_ref())
}

/// Describes a TLS error on an inbound connection from a client or member.
pub(super) fn refused(whose: PeerKind, error: &Error) -> String {
    match error {
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => match whose {
            PeerKind::Clients => {
                "it does not speak TLS, and this port does: it is to connect with TLS, or to another port".to_owned()
            }
            PeerKind::Members => format!("it does not encrypt, and this member does; {ALL_OR_NONE}"),
        },
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "it says that this node's certificate has expired: make a new one, and send SIGHUP".to_owned()
        }
        Error::AlertReceived(AlertDescription::CertificateRevoked) => {
            "it says that this node's certificate is revoked: make a new one, and send SIGHUP".to_owned()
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
            "it does not accept this node's certificate ({alert:?}): give it the certificate of the authority, and have it \
             connect to a name or address that the node's certificate has"
        ),
        Error::NoCertificatesPresented => {
            "it has no certificate, and without one nobody is let in here: give it one, or set `password_file`"
                .to_owned()
        }
        Error::InvalidCertificate(why) => format!("its certificate is not accepted: {}", of_certificate(why)),
        Error::PeerIncompatible(_) => {
            "it has no version or cipher of TLS that this node has: it needs TLS 1.2 or 1.3".to_owned()
        }
        other => format!("its TLS handshake failed: {other}"),
    }
}

fn of_certificate(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::UnknownIssuer => "it is not signed by the authority that is configured",
        CertificateError::Revoked => "it is revoked",
        CertificateError::Other(other) => match format!("{other:?}") {
            other if other.contains("UnsupportedCertVersion") => OLD_VERSION,
            other if other.contains("CaUsedAsEndEntity") => {
                "it is that of an authority; have the authority sign one for this name"
            }
            other => return other,
        },
        other => return other.to_string(),
    };
    text.to_owned()
}

/// The message for an X.509 version 1 certificate, which openssl creates when given no extensions.
pub(super) const OLD_VERSION: &str = "it has version 1 of X.509; make one of version 3, with the names as subjectAltName, as `quorate certs` does";
