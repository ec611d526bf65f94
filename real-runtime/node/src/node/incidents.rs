//! Logs and records the causes of client incidents that the core does not know: those in the users, the
//! access rules and the transport. Clients are not told these causes.

use super::Node;
use crate::transport::{RejectedConnection, Stream};
use broker_core::codec::ReasonCode;
use broker_core::event::{ClientIdentity, Event, IncidentKind};
use broker_core::ids::ConnId;
use broker_core::internal::activity::{Diagnostics, handshake_record_name, is_client_error};
use broker_core::internal::admin;
use broker_core::internal::gateway::connect::{BAD_CREDENTIALS, NOT_AUTHORIZED};
use quorate_common::config::explain_names;
use std::io;

/// The beginning of the core's reason for closing a connection that has sent no CONNECT.
const CONNECT_TIMED_OUT: &str = "timed out waiting for CONNECT";

impl<S: Stream> Node<S> {
    /// Appends the cause to an event that reports a failed login or a denied request.
    pub(super) fn add_cause(&mut self, event: &mut Event) {
        let Event::ClientIncident { who, incident, code, why, .. } = event else { return };
        let user = who.user.as_deref().filter(|user| !user.is_empty());
        let in_names = || explain_names(self.authenticator.acl(), who.client_id.as_deref()?, user);
        let cause = match incident {
            IncidentKind::Refused if why == BAD_CREDENTIALS => Some(self.password_cause(user).to_owned()),
            IncidentKind::Refused if why == NOT_AUTHORIZED => match in_names() {
                Some(problem) if problem.refuses_client => Some(problem.to_string()),
                _ => user.is_none().then(|| {
                    "it sent no user name, and `allow_anonymous` is not set for its listener".to_owned()
                }),
            },
            _ if *code == ReasonCode::NotAuthorized.code() => in_names().map(|problem| problem.to_string()),
            _ => None,
        };
        if let Some(cause) = cause {
            let explained = format!("{why}; {cause}");
            if let Some(diagnostics) = Diagnostics::of(&mut *self.broker) {
                diagnostics.explain(who, why, &explained);
            }
            *why = explained;
        }
    }

    /// Records a failed TLS or WebSocket handshake under the client's address.
    pub(super) fn record_failed_handshake(&mut self, error: &io::Error) {
        let Some(RejectedConnection { peer, why }) = error.get_ref().and_then(|cause| cause.downcast_ref())
        else {
            return;
        };
        let identity = ClientIdentity { peer: peer.to_string(), client_id: None, user: None };
        let (name, now_ms) = (handshake_record_name(&identity.peer), self.cluster_time_ms());
        let Some(activity) = self.activity() else { return };
        match error.kind() {
            io::ErrorKind::InvalidData => {
                activity.devices.on_refused(&name, &identity, ReasonCode::ProtocolError.code(), why, now_ms);
            }
            io::ErrorKind::UnexpectedEof => activity.devices.on_aborted(&name, &identity, why, now_ms),
            _ => {}
        }
    }

    /// Records a refusal that precedes the client identifier, such as for TLS on a plaintext port.
    pub(super) fn record_invalid_connect(&mut self, event: &Event) {
        let Event::ClientIncident { who, incident: IncidentKind::Refused, code, why, .. } = event else {
            return;
        };
        // A health check may stay connected without sending anything.
        if who.client_id.is_none() && is_client_error(*code) && !why.starts_with(CONNECT_TIMED_OUT) {
            let now_ms = self.cluster_time_ms();
            if let Some(activity) = self.activity() {
                activity.devices.on_refused(&handshake_record_name(&who.peer), who, *code, why, now_ms);
            }
        }
    }

    fn password_cause(&self, user: Option<&str>) -> &'static str {
        if !self.authenticator.checks_passwords() {
            "without `password_file`, only a client certificate can prove a user name"
        } else if self.authenticator.hash_of(user).is_none() {
            "there is no such user"
        } else {
            "the user exists"
        }
    }

    /// Logs a failed read if the client has violated the TLS or WebSocket protocol.
    pub(super) fn log_transport_violation(&mut self, conn: ConnId, error: &io::Error) {
        if error.kind() != io::ErrorKind::InvalidData {
            return;
        }
        let Some(peer) = admin::of(&*self.broker).and_then(|admin| admin.peer_address(conn)) else { return };
        let event = Event::ClientIncident {
            conn,
            who: Box::new(ClientIdentity { peer: peer.to_owned(), client_id: None, user: None }),
            incident: IncidentKind::CutOff,
            code: ReasonCode::ProtocolError.code(),
            why: error.to_string(),
        };
        self.events.write(self.clock.now(), &event);
    }
}
