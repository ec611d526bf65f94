//! The error type for refusing a CONNECT or closing a connection.

use crate::codec::{DecodeError, ReasonCode};

/// Why a connection must end.
#[derive(Debug)]
pub(crate) struct ConnRefusal {
    pub(crate) reason: ReasonCode,
    pub(crate) why: String,
    /// The limit that was reached, if any.
    pub(crate) limit: Option<&'static str>,
    /// Whether `why` is only logged, and not sent to the client.
    pub(crate) secret: bool,
}

impl ConnRefusal {
    /// CONNECT is refused.
    pub(crate) fn connect(reason: ReasonCode, why: &str) -> Self {
        ConnRefusal { reason, why: why.to_owned(), limit: None, secret: false }
    }

    /// CONNECT is refused for a reason that the client must not learn.
    pub(crate) fn with_private_reason(reason: ReasonCode, why: String) -> Self {
        ConnRefusal { reason, why, limit: None, secret: true }
    }

    /// The client has violated the protocol.
    pub(crate) fn violation(reason: ReasonCode, why: &str) -> Self {
        ConnRefusal { reason, why: why.to_owned(), limit: None, secret: false }
    }

    /// A limit was reached.
    pub(crate) fn limit(limit: &'static str, reason: ReasonCode) -> Self {
        ConnRefusal { reason, why: format!("{limit} is reached"), limit: Some(limit), secret: false }
    }
}

impl From<DecodeError> for ConnRefusal {
    fn from(error: DecodeError) -> Self {
        let limit = (error.reason == ReasonCode::PacketTooLarge).then_some("packet_bytes_max");
        ConnRefusal { reason: error.reason, why: error.to_string(), limit, secret: false }
    }
}
