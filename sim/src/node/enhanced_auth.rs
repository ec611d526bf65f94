//! A two-step enhanced authentication method with the message flow of SCRAM, without its cryptography.
//!
//! Each step of a client carries its credentials: its password, a space and its user name.

use broker_core::auth::{AuthRequest, AuthResponse};
use broker_core::ids::ConnId;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The MQTT 5 Authentication Method name of the simulated challenge-response exchange.
pub(crate) const AUTH_METHOD: &str = "SIM-CHALLENGE";

/// The enhanced authentications in progress at one process.
#[derive(Debug, Default)]
pub(super) struct EnhancedAuth {
    /// The authentication step that is being verified for each connection.
    steps: BTreeMap<ConnId, AuthRequest>,
    /// The password that each connection has proven.
    passwords: BTreeMap<ConnId, String>,
}

impl EnhancedAuth {
    pub(super) fn begin_step(&mut self, request: AuthRequest) {
        self.steps.insert(request.conn, request);
    }

    /// Verifies the pending step of `conn`, if there is one.
    pub(super) fn finish_step(&mut self, conn: ConnId) -> Option<AuthResponse> {
        let request = self.steps.remove(&conn)?;
        let credentials = str::from_utf8(&request.data).ok().and_then(|text| text.split_once(' '));
        Some(match credentials {
            None => AuthResponse::Refused("the authentication data is malformed".to_owned()),
            Some(_) if request.is_first => AuthResponse::Continue(Bytes::from_static(b"challenge")),
            Some((password, user)) => {
                self.passwords.insert(conn, password.to_owned());
                AuthResponse::Proven { user: user.into(), data: Bytes::from_static(b"signature") }
            }
        })
    }

    pub(super) fn take_password(&mut self, conn: ConnId) -> Option<String> {
        self.passwords.remove(&conn)
    }
}
