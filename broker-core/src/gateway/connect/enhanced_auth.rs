//! Enhanced authentication and re-authentication with AUTH packets. The driver verifies each step
//! of the exchange. \[MQTT-4.12\]

use super::refusal::ConnRefusal;
use crate::auth::{AuthAnswer, AuthRequest};
use crate::base::ids::ConnId;
use crate::codec::packet::{Auth, AuthProperties, Connect, Packet, Version};
use crate::codec::{self, Frame, ReasonCode};
use crate::gateway::client::Client;
use crate::gateway::connection::{Conn, ConnState, Exchange};
use crate::gateway::state::Gateway;
use crate::shard::Owner;
use bytes::Bytes;
use bytestring::ByteString;

impl Gateway {
    /// Sets the authentication methods that clients may use.
    pub fn offer_auth_methods(&mut self, methods: Vec<ByteString>) {
        self.auth_methods = methods;
    }

    /// Takes the authentication steps that clients have sent since the last call.
    pub fn take_auth_requests(&mut self) -> Vec<AuthRequest> {
        std::mem::take(&mut self.shared.auth_requests)
    }

    /// Starts the exchange for a CONNECT that has an Authentication Method.
    pub(crate) fn begin_exchange(
        &mut self,
        id: ConnId,
        connect: Box<Connect>,
        method: ByteString,
    ) -> Result<(), ConnRefusal> {
        if !self.auth_methods.contains(&method) {
            return Err(ConnRefusal::connect(
                ReasonCode::BadAuthenticationMethod,
                "its authentication method is not offered here",
            ));
        }
        let data = connect.properties.auth_data.clone().unwrap_or_default();
        let Some(mut client) = self.client(id) else { return Ok(()) };
        client.conn.state = ConnState::Authenticating(connect);
        client.request_auth_step(method, data, true);
        Ok(())
    }

    /// Handles a packet received during the exchange before CONNACK. Only AUTH and DISCONNECT are
    /// valid.
    pub(crate) fn on_early_auth(&mut self, id: ConnId, frame: Frame) -> Result<(), ConnRefusal> {
        let packet = codec::decode(Version::V5, frame)?;
        codec::check_from_client(&packet)?;
        let Some(mut client) = self.client(id) else { return Ok(()) };
        match packet {
            Packet::Auth(auth) => client.on_auth(auth),
            Packet::Disconnect(_) => {
                self.close(id, ReasonCode::NORMAL_DISCONNECTION, "the client gave its authentication up");
                Ok(())
            }
            _ => Err(violation("another packet than AUTH before CONNACK")),
        }
    }

    /// Handles the driver's response to an authentication step.
    pub fn answer_auth(&mut self, id: ConnId, answer: AuthAnswer) {
        let Some(mut client) = self.client(id) else { return };
        if client.conn.proof.exchange.is_none() {
            return;
        }
        let exchange = client.conn.proof.exchange.as_mut().filter(|exchange| !exchange.awaits_client);
        let Some(exchange) = exchange else { return };
        let method = exchange.method.clone();
        let result = match answer {
            AuthAnswer::Continue(data) => {
                exchange.awaits_client = true;
                client.say(ReasonCode::ContinueAuthentication, method, data);
                self.process(id);
                if self.conns.get(&id).is_some_and(|conn| conn.has_hung_up && conn.awaits_client_auth()) {
                    self.forget_lost(id);
                }
                Ok(())
            }
            AuthAnswer::Proven { user, data } => {
                client.conn.proof.exchange = None;
                self.on_auth_success(id, &user, method, data)
            }
            AuthAnswer::Refused(why) => Err(ConnRefusal::with_private_reason(ReasonCode::NotAuthorized, why)),
        };
        if let Err(refusal) = result {
            self.refuse(id, refusal);
        }
    }

    /// Handles a successful authentication. For a connecting client, requests its permissions from
    /// the driver next.
    fn on_auth_success(
        &mut self,
        id: ConnId,
        user: &str,
        method: ByteString,
        data: Bytes,
    ) -> Result<(), ConnRefusal> {
        let Some(conn) = self.conns.get_mut(&id) else { return Ok(()) };
        if conn.proof.user.as_deref().is_some_and(|proven| proven != user) {
            let why = "its certificate is of another user than its password";
            return Err(ConnRefusal::with_private_reason(ReasonCode::NotAuthorized, why.to_owned()));
        }
        if let Some(link) = conn.link() {
            if *link.user != Owner::User(ByteString::from(user)) {
                let why = "it proved again who it is, and is another user now";
                return Err(ConnRefusal::violation(ReasonCode::NotAuthorized, why));
            }
            if let Some(mut client) = self.client(id) {
                client.say(ReasonCode::Success, method, data);
            }
            return Ok(());
        }
        // Another connection may have taken its session over meanwhile.
        if !matches!(conn.state, ConnState::Authenticating(_)) {
            return Ok(());
        }
        let ConnState::Authenticating(mut connect) = std::mem::replace(&mut conn.state, ConnState::Closing)
        else {
            return Ok(());
        };
        connect.user_name = Some(ByteString::from(user));
        // CONNACK returns this data to the client.
        connect.properties.auth_data = Some(data);
        self.request_authentication(id, connect)
    }
}

impl Client<'_> {
    /// Handles AUTH. \[MQTT-4.12.0-5, MQTT-4.12.1-1\]
    pub(crate) fn on_auth(&mut self, auth: Auth) -> Result<(), ConnRefusal> {
        let AuthProperties { method, data, .. } = auth.properties;
        let begun = self.conn.proof.exchange.as_ref();
        let own = begun.map(|exchange| &exchange.method).or(self.conn.proof.method.as_ref());
        let Some(method) = method.filter(|method| own == Some(method)) else {
            return Err(violation("AUTH with another method than CONNECT"));
        };
        let is_next = match auth.reason {
            ReasonCode::ContinueAuthentication => begun.is_some_and(|exchange| exchange.awaits_client),
            ReasonCode::ReAuthenticate => begun.is_none(),
            _ => false,
        };
        if !is_next {
            return Err(violation("AUTH out of turn"));
        }
        self.request_auth_step(method, data.unwrap_or_default(), auth.reason == ReasonCode::ReAuthenticate);
        Ok(())
    }

    fn request_auth_step(&mut self, method: ByteString, data: Bytes, is_first: bool) {
        self.conn.proof.method = Some(method.clone());
        self.conn.proof.exchange = Some(Exchange { method: method.clone(), awaits_client: false });
        self.shared.auth_requests.push(AuthRequest { conn: self.id, method, data, is_first });
    }

    fn say(&mut self, reason: ReasonCode, method: ByteString, data: Bytes) {
        let properties =
            AuthProperties { method: Some(method), data: Some(data), ..AuthProperties::default() };
        self.mark_dirty();
        self.conn.write(Version::V5, Packet::Auth(Auth { reason, properties }));
    }
}

impl Conn {
    /// Whether the connection is waiting for the client's next AUTH before CONNACK.
    pub(crate) fn awaits_client_auth(&self) -> bool {
        matches!(self.state, ConnState::Authenticating(_))
            && self.proof.exchange.as_ref().is_some_and(|exchange| exchange.awaits_client)
    }
}

fn violation(why: &str) -> ConnRefusal {
    ConnRefusal::violation(ReasonCode::ProtocolError, why)
}
