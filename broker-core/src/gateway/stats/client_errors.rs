//! Logs clients that were refused, disconnected or denied an operation, with their identity, their
//! address and the reason.

use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::event::{ClientIdentity, Event, IncidentKind};
use crate::gateway::connect::refusal::ClientName;
use crate::gateway::connection::{Conn, ConnState};

impl Conn {
    /// Returns the event for a connection that is about to end, unless the reason is not an error.
    pub(crate) fn close_incident(&self, id: ConnId, reason: ReasonCode, why: &str) -> Option<Event> {
        // A shutdown or drain affects all clients, so it is not logged for each one.
        if matches!(reason, ReasonCode::ServerShuttingDown | ReasonCode::UseAnotherServer) {
            return None;
        }
        let kind = if self.established().is_some() { IncidentKind::CutOff } else { IncidentKind::Refused };
        Some(self.incident(id, kind, reason, why))
    }

    /// Builds the event for an incident of this connection.
    pub(crate) fn incident(&self, id: ConnId, kind: IncidentKind, reason: ReasonCode, why: &str) -> Event {
        let ClientName { client_id, user } = self.client_name();
        let who = Box::new(ClientIdentity { peer: self.peer.to_string(), client_id, user });
        Event::ClientTrouble { conn: id, who, trouble: kind, code: reason.code(), why: why.to_owned() }
    }

    fn client_name(&self) -> ClientName {
        match &self.state {
            ConnState::Authenticating(connect) => ClientName::of(connect),
            ConnState::Attaching(attaching) => ClientName::of(&attaching.connect),
            ConnState::Open(connected) | ConnState::Frozen(connected) => {
                let user = connected.user_name().cloned();
                ClientName { client_id: Some(connected.client_id.clone()), user }
            }
            ConnState::AwaitingConnect | ConnState::Closing => {
                self.auth.refused_as.as_deref().cloned().unwrap_or_default()
            }
        }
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
