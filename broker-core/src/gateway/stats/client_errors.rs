//! Logs clients that were refused, disconnected or denied an operation, with their identity, their
//! address and the reason.

use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::event::{ClientIdentity, Event, IncidentKind};
use crate::gateway::client::Client;
use crate::gateway::connection::{ClientName, Conn, ConnState};
use crate::gateway::state::Gateway;
use crate::shard::Owner;

impl Conn {
    fn named(&self) -> ClientName {
        match &self.state {
            ConnState::Authenticating(connect) => ClientName::by(connect),
            ConnState::Attaching(attaching) => ClientName::by(&attaching.connect),
            ConnState::Open(link) | ConnState::Frozen(link) => {
                let user = match &*link.user {
                    Owner::User(name) => Some(name.clone()),
                    Owner::Anonymous => None,
                };
                ClientName { client_id: Some(link.client_id.clone()), user }
            }
            ConnState::AwaitingConnect | ConnState::Closing => {
                self.proof.refused_as.as_deref().cloned().unwrap_or_default()
            }
        }
    }

    fn trouble(&self, id: ConnId, trouble: IncidentKind, reason: ReasonCode, why: &str) -> Event {
        let ClientName { client_id, user } = self.named();
        let who = Box::new(ClientIdentity { peer: self.peer.to_string(), client_id, user });
        Event::ClientTrouble { conn: id, who, trouble, code: reason.code(), why: why.to_owned() }
    }
}

impl Gateway {
    /// Logs that a connection is about to end because of an error.
    pub(crate) fn log_close_reason(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        // A shutdown or drain affects all clients, so it is not logged for each one.
        if matches!(reason, ReasonCode::ServerShuttingDown | ReasonCode::UseAnotherServer) {
            return;
        }
        let Some(conn) = self.conns.get(&id) else { return };
        let is_open = matches!(conn.state, ConnState::Open(_) | ConnState::Frozen(_));
        let trouble = if is_open { IncidentKind::CutOff } else { IncidentKind::Refused };
        let event = conn.trouble(id, trouble, reason, why);
        self.event(event);
    }
}

impl Client<'_> {
    /// Logs that a client was denied an operation.
    pub(crate) fn log_denied(&mut self, what: &str) {
        let event = self.conn.trouble(self.id, IncidentKind::Denied, ReasonCode::NotAuthorized, what);
        self.event(event);
    }
}

/// Detects TLS or HTTP from a connection's first bytes, and returns an explanation for the log.
pub(crate) fn detect_other_protocol(first: &[u8]) -> Option<&'static str> {
    const HTTP: [&[u8]; 6] = [b"GET ", b"POST ", b"PUT ", b"HEAD ", b"OPTIONS ", b"CONNECT "];
    if first.starts_with(&[0x16, 0x03]) {
        return Some("it speaks TLS, and this port does not: it is to connect without");
    }
    let is_http = HTTP.iter().any(|method| first.starts_with(method));
    is_http.then_some("it speaks HTTP, as browsers and MQTT over WebSocket do, and this port does not")
}
