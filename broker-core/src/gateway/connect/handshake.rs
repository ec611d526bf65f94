//! Validates and authenticates CONNECT, and proposes the attach to the session.

use super::refusal::ConnRefusal;
use super::session_owner::attaching_key;
use crate::api::Output;
use crate::auth::{Credentials, Decision, Name, Permissions};
use crate::base::ids::ConnId;
use crate::base::text;
use crate::codec::ReasonCode;
use crate::codec::packet::{Connect, PublishProperties, Version, Will as ConnectWill};
use crate::codec::{self, Dialect, Frame};
use crate::gateway::connection::ClientName;
use crate::gateway::connection::{Attaching, ConnState};
use crate::gateway::inbound::publish::{TOPIC_LIMITS, validate_message};
use crate::gateway::intent::Intent;
use crate::gateway::state::Gateway;
use crate::message::{Message, is_node};
use crate::replication::{Receipt, ResponseKind};
use crate::shard::Attach;
use crate::shard::entry::{Expected, Will};
use crate::shard::session::NEVER_S;
use bytestring::ByteString;
use std::num::NonZeroU32;
use std::sync::Arc;

/// The protocol level of MQTT 3.1.
const MQTT_3_1: u8 = 3;

/// The longest client identifier in MQTT 3.1.
const CLIENT_ID_CHARS_MAX_3_1: usize = 23;

/// The length of a client identifier that the broker assigns.
const ASSIGNED_CLIENT_ID_BYTES: usize = "q-0123456789abcdef".len();

impl Gateway {
    /// Handles the first packet of a connection, which must be CONNECT. \[MQTT-3.1.0-1\]
    pub(crate) fn on_connect(&mut self, id: ConnId, frame: Frame) -> Result<(), ConnRefusal> {
        let connections = self.conns.len();
        let conn = self.conns.get_mut(&id).expect("its frame was just taken");
        conn.version = codec::answer_version(&frame);
        let dialect = codec::dialect(&frame);
        conn.dialect = dialect;
        if dialect.level == MQTT_3_1 {
            conn.framer.ignore_flags();
        }
        let mut connect = codec::decode_connect(frame)?;
        if let Some(user) = &conn.proof.user {
            connect.user_name = Some(ByteString::from(&**user));
        }
        conn.packet_bytes_max = connect.properties.packet_bytes_max.map_or(u32::MAX, NonZeroU32::get);
        if connections > self.limits.connections_max as usize {
            return Err(ConnRefusal::limit("connections_max", ReasonCode::QuotaExceeded));
        }
        // Admit resuming clients even under memory pressure: draining their queues frees memory.
        if connect.clean_start {
            self.check_memory()?;
        }
        check_connect(&connect, dialect)?;
        match connect.properties.auth_method.clone() {
            Some(method) => self.begin_exchange(id, Box::new(connect), method),
            None => self.request_authentication(id, Box::new(connect)),
        }
    }

    /// Asks the driver to authenticate the client and to look up its permissions.
    pub(crate) fn request_authentication(
        &mut self,
        id: ConnId,
        connect: Box<Connect>,
    ) -> Result<(), ConnRefusal> {
        let client_id = match self.name_of(&connect)? {
            Name::Given(client_id) => client_id,
            Name::MadeUp(_) => ByteString::new(),
        };
        let conn = self.conns.get_mut(&id).expect("its frame was just taken");
        let credentials = Credentials {
            client_id,
            user_name: connect.user_name.clone(),
            password: connect.password.clone(),
            peer: conn.peer.to_string(),
        };
        conn.state = ConnState::Authenticating(connect);
        self.shared.out.push(Output::Authenticate { conn: id, credentials });
        Ok(())
    }

    /// Handles the driver's authentication result.
    pub fn authenticated(&mut self, id: ConnId, decision: Decision) {
        let Some(decision) = self.defer_behind_predecessor(id, decision) else { return };
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if !matches!(conn.state, ConnState::Authenticating(_)) {
            return;
        }
        let ConnState::Authenticating(connect) = std::mem::replace(&mut conn.state, ConnState::Closing)
        else {
            return;
        };
        let named = ClientName::by(&connect);
        let refusal = match decision {
            Decision::Allowed(permissions) => match self.propose_attach(id, connect, permissions) {
                Ok(()) => return,
                Err(refusal) => refusal,
            },
            Decision::BadUserNameOrPassword => {
                ConnRefusal::connect(ReasonCode::BadUserNameOrPassword, "the user name or password is wrong")
            }
            Decision::NotAuthorized => {
                ConnRefusal::connect(ReasonCode::NotAuthorized, "this client may not connect")
            }
            Decision::Unavailable => {
                ConnRefusal::connect(ReasonCode::ServerUnavailable, "authentication is not available")
            }
        };
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.proof.refused_as = Some(Box::new(named));
        }
        self.refuse(id, refusal);
    }

    fn propose_attach(
        &mut self,
        id: ConnId,
        mut connect: Box<Connect>,
        permissions: Arc<Permissions>,
    ) -> Result<(), ConnRefusal> {
        if self.away {
            return Err(ConnRefusal::connect(ReasonCode::UseAnotherServer, "this node is being drained"));
        }
        let keep_alive_s = self.keep_alive_s(&connect)?;
        let assigned = connect.client_id.is_empty();
        let is_stand_in = self.is_stand_in(id, &connect.client_id);
        if !is_stand_in {
            connect.client_id = match self.name_of(&connect)? {
                Name::Given(client_id) => text::own(&client_id),
                Name::MadeUp(prefix) => self.assign_client_id(&prefix),
            };
        }
        let will_topic = connect.will.as_ref().map(|will| will.topic.owned());
        let will = match connect.will.take() {
            Some(will) => Some(self.accept_will(will, &connect.client_id, &permissions)?),
            None => None,
        };
        let expiry_max_s =
            if is_node(&connect.client_id) { NEVER_S } else { self.limits.session_expiry_max_s };
        let expiry_s = session_expiry(&connect).min(expiry_max_s);
        let inflight_max = if is_stand_in { 0 } else { self.limits.inflight_max };
        let receive_max = connect.properties.receive_max.map_or(u16::MAX, u16::from).min(inflight_max);
        let claim = self.claim(&connect);
        let attach = Attach {
            client_id: connect.client_id.clone(),
            clean_start: connect.clean_start,
            expiry_s,
            window: receive_max,
            will,
            old: self.freeze(&connect.client_id, &claim),
            expected: Expected::Anything,
        };
        self.attaching.insert(attaching_key(&connect), id);
        let attaching = Attaching {
            connect,
            will_topic,
            is_will_in_doubt: false,
            assigned,
            expiry_s,
            keep_alive_s,
            receive_max,
            permissions,
        };
        let conn = self.conns.get_mut(&id).expect("it was just authenticated");
        conn.state = ConnState::Attaching(Box::new(attaching));
        let receipt = Receipt::new(id, ResponseKind::ConnAck);
        self.shared.intents.push_back(Intent::Attach { receipt, claim, attach: Box::new(attach) });
        Ok(())
    }

    /// Returns the effective keep alive. MQTT 3.1.1 has no Server Keep Alive, so a 3.1.1 client
    /// that exceeds the limit is refused.
    fn keep_alive_s(&self, connect: &Connect) -> Result<u16, ConnRefusal> {
        let (asked, max) = (connect.keep_alive_s, self.limits.keep_alive_max_s);
        if max == 0 || (1..=max).contains(&asked) || is_node(&connect.client_id) {
            return Ok(asked);
        }
        if connect.version == Version::V5 {
            return Ok(max);
        }
        let why = "its keep alive is longer than `limits.keep_alive_max_s`, or 0";
        Err(ConnRefusal::connect(ReasonCode::ClientIdentifierNotValid, why))
    }

    /// Resolves the client identifier under the per-user policy, and checks its length.
    fn name_of(&self, connect: &Connect) -> Result<Name, ConnRefusal> {
        if is_node(&connect.client_id) {
            return Ok(Name::Given(connect.client_id.clone()));
        }
        let name = self.client_ids.name(&connect.client_id, connect.user_name.as_ref());
        let name = name.map_err(|why| ConnRefusal::connect(ReasonCode::ClientIdentifierNotValid, &why))?;
        let bytes = match &name {
            Name::Given(client_id) => client_id.len(),
            Name::MadeUp(prefix) if prefix.is_empty() => 0,
            // The client must be able to reconnect with the assigned identifier.
            Name::MadeUp(prefix) => prefix.len() + ASSIGNED_CLIENT_ID_BYTES,
        };
        if bytes > usize::from(self.limits.client_id_bytes_max) {
            return Err(ConnRefusal::limit("client_id_bytes_max", ReasonCode::ClientIdentifierNotValid));
        }
        Ok(name)
    }

    fn assign_client_id(&mut self, prefix: &str) -> ByteString {
        ByteString::from(format!("{prefix}q-{:016x}", self.rng.next_u64()))
    }

    fn accept_will(
        &self,
        will: ConnectWill,
        client_id: &ByteString,
        permissions: &Permissions,
    ) -> Result<Will, ConnRefusal> {
        let format = will.properties.payload_format;
        validate_message(&self.limits, permissions, &will.topic, format, &will.payload).map_err(
            |reason| {
                let limit = (reason == ReasonCode::TopicNameInvalid).then_some(TOPIC_LIMITS);
                ConnRefusal {
                    limit,
                    ..ConnRefusal::connect(reason, "its will is not a message that it may publish")
                }
            },
        )?;
        let (delay_s, expiry_s) = (will.properties.delay_s.unwrap_or(0), will.properties.message_expiry_s);
        let mut properties = PublishProperties::from(will.properties);
        properties.message_expiry_s = None;
        let message = Message {
            topic: will.topic,
            payload: will.payload,
            qos: will.qos,
            retain: will.retain,
            properties,
            publisher: client_id.clone(),
            expires_at: None,
        };
        Ok(Will { delay_s, expiry_s, message: message.owned() })
    }
}

/// Checks the client identifier against the rules of MQTT 3.1 and 3.1.1, before authentication.
fn check_connect(connect: &Connect, dialect: Dialect) -> Result<(), ConnRefusal> {
    if dialect.level == MQTT_3_1
        && !(1..=CLIENT_ID_CHARS_MAX_3_1).contains(&connect.client_id.chars().count())
    {
        return Err(ConnRefusal::connect(
            ReasonCode::ClientIdentifierNotValid,
            "the client identifier of an MQTT 3.1 client has 1 to 23 characters",
        ));
    }
    if connect.client_id.is_empty() && connect.version == Version::V3 && !connect.clean_start {
        // [MQTT-3.1.3-8] of 3.1.1
        return Err(ConnRefusal::connect(
            ReasonCode::ClientIdentifierNotValid,
            "a client without an identifier must ask for a clean session",
        ));
    }
    Ok(())
}

/// Returns the requested session expiry in seconds. In MQTT 3.1.1 a session without Clean Session
/// never expires.
fn session_expiry(connect: &Connect) -> u32 {
    match connect.version {
        Version::V5 => connect.properties.session_expiry_s.unwrap_or(0),
        Version::V3 if connect.clean_start => 0,
        Version::V3 => NEVER_S,
    }
}
