//! The error type for refusing a CONNECT or closing a connection.

use crate::codec::packet::Connect;
use crate::codec::{DecodeError, FILTERS_MAX, ReasonCode, USER_PROPERTIES_MAX};
use bytestring::ByteString;

/// Why a connection must end.
#[derive(Debug)]
pub(crate) struct ConnRefusal {
    pub(crate) reason: ReasonCode,
    /// The Reason String for the client.
    pub(crate) why: String,
    /// The limit that was reached, if any.
    pub(crate) limit: Option<&'static str>,
    /// The explanation for the log, if it says more than the client is told.
    pub(crate) detail: Option<String>,
}

impl ConnRefusal {
    pub(crate) fn new(reason: ReasonCode, why: &str) -> Self {
        ConnRefusal { reason, why: why.to_owned(), limit: None, detail: None }
    }

    /// Creates a refusal of CONNECT whose explanation `why` is logged but not sent to the client.
    pub(crate) fn with_private_reason(reason: ReasonCode, why: String) -> Self {
        ConnRefusal::new(reason, reason.name()).with_detail(why)
    }

    /// Logs `detail` in place of the text that the client receives.
    pub(crate) fn with_detail(self, detail: String) -> Self {
        ConnRefusal { detail: Some(detail), ..self }
    }

    /// Creates a refusal because the limit named `limit` was reached.
    pub(crate) fn limit(limit: &'static str, reason: ReasonCode) -> Self {
        ConnRefusal { reason, why: format!("limit reached: {limit}"), limit: Some(limit), detail: None }
    }
}

impl From<DecodeError> for ConnRefusal {
    fn from(error: DecodeError) -> Self {
        let limit = (error.reason == ReasonCode::PacketTooLarge).then_some("packet_bytes_max");
        let detail = (error.reason == ReasonCode::QuotaExceeded).then(|| {
            format!(
                "{error}; one packet can have {FILTERS_MAX} topic filters and {USER_PROPERTIES_MAX} user \
                 properties, and no option changes that"
            )
        });
        ConnRefusal { reason: error.reason, why: error.to_string(), limit, detail }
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

    /// Shortens names whose length has not been validated, for the log.
    pub(super) fn truncated(self) -> Self {
        const BYTES_MAX: usize = 256;
        let truncate = |name: ByteString| ByteString::from(&name[..name.floor_char_boundary(BYTES_MAX)]);
        ClientName { client_id: self.client_id.map(truncate), user: self.user.map(truncate) }
    }
}

/// Detects TLS, HTTP or a PROXY header from a connection's first bytes, and explains it for the log.
pub(crate) fn detect_other_protocol(first: &[u8]) -> Option<&'static str> {
    const HTTP: [&[u8]; 6] = [b"GET ", b"POST ", b"PUT ", b"HEAD ", b"OPTIONS ", b"CONNECT "];
    if first.starts_with(&[0x16, 0x03]) {
        return Some("the client sent a TLS handshake to a plaintext port; connect without TLS");
    }
    if first.starts_with(b"PROXY ") || first.starts_with(b"\r\n\r\n\0\r\nQUIT\n") {
        return Some("a PROXY header came from an address that is not in `proxy.from` or `proxy_from`");
    }
    let is_http = HTTP.iter().any(|method| first.starts_with(method));
    is_http.then_some(
        "the client sent HTTP to a plain MQTT port; MQTT over WebSocket needs a WebSocket listener",
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_unexpected_proxy_header_names_the_option() {
        for header in [&b"PROXY TCP4 192.0.2.7"[..], b"\r\n\r\n\0\r\nQUIT\n\x21"] {
            assert!(super::detect_other_protocol(header).is_some_and(|why| why.contains("`proxy.from`")));
        }
    }
}
