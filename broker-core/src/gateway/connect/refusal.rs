//! The error type for refusing a CONNECT or closing a connection.

use crate::codec::packet::Connect;
use crate::codec::{DecodeError, ReasonCode};
use bytestring::ByteString;

/// Why a connection must end.
#[derive(Debug)]
pub(crate) struct ConnRefusal {
    pub(crate) reason: ReasonCode,
    pub(crate) why: String,
    /// The limit that was reached, if any.
    pub(crate) limit: Option<&'static str>,
    /// Whether `why` is only logged, and not sent to the client.
    pub(crate) is_private: bool,
}

impl ConnRefusal {
    /// Creates a refusal of CONNECT.
    pub(crate) fn connect(reason: ReasonCode, why: &str) -> Self {
        ConnRefusal { reason, why: why.to_owned(), limit: None, is_private: false }
    }

    /// Creates a refusal of CONNECT whose explanation `why` is logged but not sent to the client.
    pub(crate) fn with_private_reason(reason: ReasonCode, why: String) -> Self {
        ConnRefusal { reason, why, limit: None, is_private: true }
    }

    /// Creates a refusal for a protocol violation by the client.
    pub(crate) fn violation(reason: ReasonCode, why: &str) -> Self {
        ConnRefusal { reason, why: why.to_owned(), limit: None, is_private: false }
    }

    /// Creates a refusal because the limit named `limit` was reached.
    pub(crate) fn limit(limit: &'static str, reason: ReasonCode) -> Self {
        ConnRefusal { reason, why: format!("limit reached: {limit}"), limit: Some(limit), is_private: false }
    }
}

impl From<DecodeError> for ConnRefusal {
    fn from(error: DecodeError) -> Self {
        let limit = (error.reason == ReasonCode::PacketTooLarge).then_some("packet_bytes_max");
        ConnRefusal { reason: error.reason, why: error.to_string(), limit, is_private: false }
    }
}

/// The client identifier and user name that a client has presented.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientName {
    pub(crate) client_id: Option<ByteString>,
    pub(crate) user: Option<ByteString>,
}

impl ClientName {
    pub(crate) fn of(connect: &Connect) -> Self {
        ClientName { client_id: Some(connect.client_id.clone()), user: connect.user_name.clone() }
    }
}
