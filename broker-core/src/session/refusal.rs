//! The error type for refusing a CONNECT or closing a connection.

use crate::codec::{DecodeError, ReasonCode};

/// Why a connection must end.
#[derive(Debug)]
pub(super) struct ConnRefusal {
    pub(super) reason: ReasonCode,
    pub(super) why: String,
    /// The limit that was reached, if any.
    pub(super) limit: Option<&'static str>,
    /// Whether `why` is only logged, and not sent to the client.
    pub(super) secret: bool,
}

impl ConnRefusal {
    /// CONNECT is refused.
    pub(super) fn connect(reason: ReasonCode, why: &str) -> Self {
        ConnRefusal { reason, why: why.to_owned(), limit: None, secret: false }
    }

    /// CONNECT is refused for a reason that the client must not learn.
    pub(super) fn with_private_reason(reason: ReasonCode, why: String) -> Self {
        ConnRefusal { reason, why, limit: None, secret: true }
    }

    /// The client has violated the protocol.
    pub(super) fn violation(reason: ReasonCode, why: &str) -> Self {
        ConnRefusal { reason, why: why.to_owned(), limit: None, secret: false }
    }

    /// A limit was reached.
    pub(super) fn limit(limit: &'static str, reason: ReasonCode) -> Self {
        ConnRefusal { reason, why: format!("{limit} is reached"), limit: Some(limit), secret: false }
    }
}

impl From<DecodeError> for ConnRefusal {
    fn from(error: DecodeError) -> Self {
        let limit = (error.reason == ReasonCode::PacketTooLarge).then_some("packet_bytes_max");
        ConnRefusal { reason: error.reason, why: error.to_string(), limit, secret: false }
    }
}
