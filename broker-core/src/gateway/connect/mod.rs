//! The lifecycle of a connection: CONNECT, authentication, session takeover and disconnect.
//!
//! To *attach* a connection is to bind it to its new or resumed session with a log entry; to
//! *detach* it is the reverse. This file holds the handshake:
//!
//! ```text
//!   AwaitingConnect ──CONNECT──► Authenticating ──allowed──► Attaching ──committed, CONNACK──► Open
//! ```

pub(super) mod admission;
mod connack;
mod disconnect;
pub(super) mod enhanced_auth;
pub(super) mod queued_reconnects;
pub(super) mod refusal;
mod restored;
pub mod session_takeover;

use self::admission::{MQTT_3_1, check_connect};
use self::refusal::{ClientName, ConnRefusal};
use self::session_takeover::{AttachResult, spend_connack};
use crate::api::{Output, TimerKind};
use crate::auth::{AuthResponse, Credentials, Decision, Permissions, ResolvedClientId, login_name};
use crate::base::ids::ConnId;
use crate::base::time::Duration;
use crate::codec;
use crate::codec::packet::{Connect, Packet, Version};
use crate::codec::{Frame, Framer, ProtocolDialect, ReasonCode};
use crate::event::Event;
use crate::gateway::client::ClientHandle;
use crate::gateway::connection::{BridgeRole, Conn, ConnState};
use crate::gateway::flow_control::backpressure::PauseReason;
use crate::gateway::intent::ClientIntent;
use crate::gateway::{Gateway, archive};
use crate::message::annotation::ARRIVAL_PROPERTY;
use crate::message::{DisallowedCharacter, SITE_PROPERTY, sites};
use crate::probe::ProbeEvent;
use crate::replication::{CommitProof, Receipt, ResponseKind};
use crate::shard::entry::AttachPrecondition;
use crate::shard::session::NEVER_S;
use crate::shard::{AttachOp, DetachOp, SendPositions, SessionOwner};
use crate::view::Direction;
use bytes::Bytes;
use bytestring::ByteString;
use std::num::NonZeroU32;
use std::sync::Arc;

/// The number of sockets accepted beyond `connections_max`, so that their clients can be refused
/// with a CONNACK. Further sockets are closed without a response.
const EXCESS_CONNECTIONS_MAX: usize = 64;

/// The reason in the events for [`Decision::BadUserNameOrPassword`].
pub const BAD_CREDENTIALS: &str = "the user name or password is wrong";
/// The reason in the events for [`Decision::NotAuthorized`].
pub const NOT_AUTHORIZED: &str = "the client is not authorized to connect";

impl Gateway {
    /// Registers a connection that the driver has accepted.
    pub(crate) fn open(&mut self, id: ConnId, peer: String) {
        let full = self.conns.len() >= self.limits.connections_max as usize + EXCESS_CONNECTIONS_MAX;
        if full {
            self.event(Event::LimitReached { limit: "connections_max", client_id: None });
        }
        if full || self.admission.is_stopping() {
            self.shared.turn.output(Output::CloseClient { conn: id });
            return;
        }
        self.add(id, peer, false);
    }

    /// Opens a connection for a peer node as if it had sent `connect`. Returns false if this node
    /// is shutting down.
    pub(crate) fn open_for_peer(&mut self, id: ConnId, connect: Connect) -> bool {
        if self.admission.is_stopping() {
            return false;
        }
        let conn = self.add(id, "another node".to_owned(), true);
        conn.version = Some(connect.version);
        conn.state = ConnState::Authenticating(Box::new(connect));
        self.authenticated(id, Decision::Allowed(Arc::new(Permissions::all())));
        true
    }

    /// Adds a connection that awaits CONNECT, and starts its connect timeout.
    fn add(&mut self, id: ConnId, peer: String, is_peer: bool) -> &mut Conn {
        self.conns.insert(id, Conn::new(peer, is_peer, &self.limits, self.shared.turn.now));
        let timeout = Duration::from_millis(u64::from(self.limits.connect_timeout_ms));
        self.shared.turn.timers.set(TimerKind::ConnectTimeout(id), self.shared.turn.now + timeout);
        self.conns.get_mut(id).expect("the connection was just added")
    }

    /// Handles the first packet of a connection, which must be CONNECT. \[MQTT-3.1.0-1\]
    pub(crate) fn on_connect(&mut self, id: ConnId, frame: Frame) -> Result<(), ConnRefusal> {
        let conn = self.conns.get_mut(id).expect("the connection has just delivered a frame");
        conn.version = codec::answer_version(&frame);
        let dialect = codec::dialect(&frame);
        conn.dialect = dialect;
        if dialect.level == MQTT_3_1 {
            conn.framer.ignore_flags();
        }
        let mut connect = codec::decode_connect(frame)?;
        if let Some(user) = conn.auth.certificate_user() {
            connect.user_name = Some(ByteString::from(user));
        } else if conn.auth.ignores_credentials {
            (connect.user_name, connect.password) = (None, None);
            // Free the lazily allocated state, which an idle client would otherwise keep.
            conn.auth = Default::default();
        }
        conn.packet_bytes_max = connect.properties.packet_bytes_max.map_or(u32::MAX, NonZeroU32::get);
        conn.bridge = sites(&connect.properties.user).next().map(|_| BridgeRole::Remote);
        self.shared.tracer.on_connect(conn, &connect);
        let name = ClientName::of(&connect);
        self.begin_authentication(id, connect, dialect).inspect_err(|_| {
            if let Some(conn) = self.conns.get_mut(id) {
                conn.auth.refused_as = Some(Box::new(name.truncated()));
            }
        })
    }

    /// Applies the checks that need no credentials, and starts to authenticate the client.
    fn begin_authentication(
        &mut self,
        id: ConnId,
        connect: Connect,
        dialect: ProtocolDialect,
    ) -> Result<(), ConnRefusal> {
        let (connections, max) = (self.conns.len(), self.limits.connections_max);
        if connections > max as usize {
            let detail =
                format!("the node has {connections} connections, but `limits.connections_max` is {max}");
            return Err(ConnRefusal::limit("connections_max", ReasonCode::QuotaExceeded).with_detail(detail));
        }
        // Admit resuming clients even under memory pressure: draining their queues frees memory.
        if connect.clean_start {
            self.shared.load_shedder.check_new_session()?;
        }
        check_connect(&connect, dialect)?;
        self.admission.check_not_awaiting_restore()?;
        let Some(method) = connect.properties.auth_method.clone() else {
            return self.request_authentication(id, Box::new(connect));
        };
        self.admission.check_auth_method(&method)?;
        let data = connect.properties.auth_data.clone().unwrap_or_default();
        let Some(mut client) = self.client(id) else { return Ok(()) };
        client.conn.state = ConnState::Authenticating(Box::new(connect));
        client.request_auth_step(method, data, true);
        Ok(())
    }

    /// Handles a packet received during the exchange before CONNACK. Only AUTH and DISCONNECT are
    /// valid.
    pub(crate) fn on_early_auth(&mut self, id: ConnId, frame: Frame) -> Result<(), ConnRefusal> {
        let packet = codec::decode(Version::V5, frame)?;
        codec::check_from_client(&packet)?;
        let Some(mut client) = self.client(id) else { return Ok(()) };
        client.shared.tracer.on_packet(client.conn, Direction::In, &packet);
        match packet {
            Packet::Auth(auth) => client.on_auth(auth),
            Packet::Disconnect(_) => {
                self.close(id, ReasonCode::NORMAL_DISCONNECTION, "the client aborted authentication");
                Ok(())
            }
            _ => Err(ConnRefusal::new(
                ReasonCode::ProtocolError,
                "received a packet other than AUTH before CONNACK",
            )),
        }
    }

    /// Handles the driver's response to an authentication step.
    pub(crate) fn answer_auth(&mut self, id: ConnId, answer: AuthResponse) {
        let Some(mut client) = self.client(id) else { return };
        let Some(method) = client.conn.auth.method_awaiting_driver() else { return };
        let result = match answer {
            AuthResponse::Continue(data) => {
                client.conn.auth.on_challenge();
                client.send_auth(ReasonCode::ContinueAuthentication, method, data);
                self.process(id);
                if self.conns.get(id).is_some_and(|conn| conn.has_hung_up && conn.awaits_client_auth()) {
                    self.remove_lost(id);
                }
                Ok(())
            }
            AuthResponse::Proven { user, data } => {
                client.conn.auth.on_success();
                self.on_auth_success(id, &user, method, data)
            }
            AuthResponse::Refused(why) => {
                Err(ConnRefusal::with_private_reason(ReasonCode::NotAuthorized, why))
            }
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
        let Some(conn) = self.conns.get_mut(id) else { return Ok(()) };
        if conn.auth.certificate_user().is_some_and(|proven| proven != user) {
            let why = "the client certificate and the credentials identify different users";
            return Err(ConnRefusal::with_private_reason(ReasonCode::NotAuthorized, why.to_owned()));
        }
        if let Some(connected) = conn.connected() {
            if *connected.user != SessionOwner::User(ByteString::from(user)) {
                let why = "re-authentication identified a different user";
                return Err(ConnRefusal::new(ReasonCode::NotAuthorized, why));
            }
            if let Some(mut client) = self.client(id) {
                client.send_auth(ReasonCode::Success, method, data);
            }
            return Ok(());
        }
        // The connection may have left the `Authenticating` state while the driver was verifying
        // the step.
        let Some(mut connect) = conn.take_connect() else { return Ok(()) };
        connect.user_name = Some(ByteString::from(user));
        // Keep the server's final authentication data in the stored CONNECT, from which CONNACK is
        // built.
        connect.properties.auth_data = Some(data);
        self.request_authentication(id, connect)
    }

    /// Asks the driver to authenticate the client and to look up its permissions.
    fn request_authentication(&mut self, id: ConnId, connect: Box<Connect>) -> Result<(), ConnRefusal> {
        let client_id = match self.admission.resolve_client_id(&connect, &self.limits)? {
            ResolvedClientId::Given(client_id) => client_id,
            ResolvedClientId::Assigned(_) => ByteString::new(),
        };
        let conn = self.conns.get_mut(id).expect("the connection has just delivered a frame");
        let credentials = Credentials {
            client_id,
            user_name: login_name(connect.user_name.as_ref()).cloned(),
            password: connect.password.clone(),
            peer: conn.peer.to_string(),
        };
        conn.state = ConnState::Authenticating(connect);
        self.shared.turn.output(Output::Authenticate { conn: id, credentials });
        Ok(())
    }

    /// Handles the driver's authentication result.
    pub(crate) fn authenticated(&mut self, id: ConnId, decision: Decision) {
        let client_id_of = |conn: &Conn| self.admission.session_client_id(conn, &self.limits);
        let Some(decision) = self.successors.defer(&self.conns, id, decision, client_id_of) else {
            self.shared.turn.has_new_waiter = true;
            return;
        };
        let Some(connect) = self.conns.get_mut(id).and_then(Conn::take_connect) else { return };
        let name = ClientName::of(&connect);
        let refusal = match decision {
            Decision::Allowed(permissions) => match self.propose_attach(id, connect, permissions) {
                Ok(()) => return,
                Err(refusal) => refusal,
            },
            Decision::BadUserNameOrPassword => {
                ConnRefusal::new(ReasonCode::BadUserNameOrPassword, BAD_CREDENTIALS)
            }
            Decision::NotAuthorized => ConnRefusal::new(ReasonCode::NotAuthorized, NOT_AUTHORIZED),
            Decision::Unavailable => {
                ConnRefusal::new(ReasonCode::ServerUnavailable, "authentication is not available")
            }
        };
        if let Some(conn) = self.conns.get_mut(id) {
            conn.auth.refused_as = Some(Box::new(name));
        }
        self.refuse(id, refusal);
    }

    /// Checks that an authenticated client may connect, and proposes the log entry that binds the
    /// connection to its session.
    fn propose_attach(
        &mut self,
        id: ConnId,
        connect: Box<Connect>,
        permissions: Arc<Permissions>,
    ) -> Result<(), ConnRefusal> {
        let role = self.conns.get(id).and_then(|conn| conn.bridge);
        if role == Some(BridgeRole::Remote) && !permissions.allows_bridge() {
            let why = "the client is not authorized to act as another site's bridge";
            return Err(ConnRefusal::new(ReasonCode::NotAuthorized, why));
        }
        let (attaching, mut will) = if role == Some(BridgeRole::Local) {
            (admission::admit_internal(connect, permissions, self.limits.inflight_max), None)
        } else if self.conns.get(id).is_some_and(|conn| conn.is_archive) {
            (admission::admit_internal(connect, permissions, archive::WINDOW_MESSAGES), None)
        } else {
            self.admission.admit(connect, permissions, self.conns.is_peer(id), &self.limits)?
        };
        if self.shared.refuses_control_characters
            && let Some(will) = &will
            && let Some(character) = DisallowedCharacter::find(&will.message.topic, &will.message.properties)
        {
            return Err(ConnRefusal::new(character.reason(), &format!("the will is refused: {character}")));
        }
        will.iter_mut().for_each(|will| self.shared.turn.annotator.on_will(&mut will.message));
        let connect = &attaching.connect;
        let claim = self.admission.claim(connect);
        let attach = AttachOp {
            client_id: connect.client_id.clone(),
            clean_start: connect.clean_start,
            expiry_s: attaching.expiry_s,
            window: attaching.receive_max,
            will,
            // `freeze` proposes the old connection's delivery progress now. After the attach, the session's
            // new epoch would fence that progress.
            old: self.freeze(&connect.client_id, &claim),
            expected: AttachPrecondition::Anything,
        };
        self.conns.index_attaching(id, connect);
        let conn = self.conns.get_mut(id).expect("the connection has just been authenticated");
        conn.state = ConnState::Attaching(Box::new(attaching));
        let receipt = Receipt::new(id, ResponseKind::ConnAck);
        self.shared.intents.push(ClientIntent::Attach { receipt, claim, attach: Box::new(attach) });
        Ok(())
    }

    /// Handles a committed attach: sends CONNACK and opens the connection.
    pub(crate) fn confirm_attach(
        &mut self,
        receipt: Receipt,
        committed: CommitProof,
        attached: &AttachResult<'_>,
    ) {
        let present = attached.present;
        let id = spend_connack(receipt, committed);
        let attaching = match self.conns.get_mut(id) {
            Some(Conn { state: state @ ConnState::Attaching(_), .. }) => {
                std::mem::replace(state, ConnState::Closing)
            }
            _ => ConnState::Closing,
        };
        let ConnState::Attaching(attaching) = attaching else {
            // The connection closed before CONNACK.
            self.detach_unsent(attached);
            return;
        };
        self.conns.unindex_attaching(id, &attaching.connect);
        self.shared.turn.timers.clear(TimerKind::ConnectTimeout(id));
        let mut connack = attaching.connack(present, &self.limits);
        let conn = self.conns.get_mut(id).expect("an attaching connection is in the table");
        if conn.bridge == Some(BridgeRole::Remote) && self.admission.has_site() {
            connack.properties.user.push((SITE_PROPERTY.into(), self.admission.site()));
        }
        self.shared.turn.annotator.on_connect(&attaching.connect, conn, &mut connack);
        let mut client = ClientHandle { id, conn, limits: &self.limits, shared: &mut self.shared };
        client.mark_dirty();
        if !client.conn.write(attaching.connect.version, Packet::ConnAck(connack)) {
            let (reason, peer) = (ReasonCode::PacketTooLarge, client.conn.peer.to_string());
            let why = "CONNACK exceeds the client's Maximum Packet Size";
            client.event(Event::Refused { conn: id, peer, code: reason.code(), why: why.to_owned() });
            self.detach_unsent(attached);
            return self.close(id, reason, why);
        }
        let connected = attaching.to_connected(attached, client.limits, client.shared);
        probe!(ProbeEvent::Connected {
            conn: id,
            client_id: connected.client_id.clone(),
            session: connected.session
        });
        let (client_id, protocol) = (connected.client_id.clone(), client.conn.dialect.level);
        client.event(Event::Connected { conn: id, client_id, protocol, session_present: present });
        self.conns.index(id, &connected);
        if let Some(timeout) = connected.keep_alive.timeout() {
            self.shared.turn.timers.set(TimerKind::KeepAlive(id), self.shared.turn.now + timeout);
        }
        if let Some(mut client) = self.client(id) {
            client.conn.state = ConnState::Open(Box::new(connected));
            client.conn.framer.raise_limit(client.limits.packet_bytes_max);
            client.conn.reconnect_risk = attaching.reconnect_risk;
            if client.conn.is_local_bridge() {
                client.connected().limits.receive_max = 0;
            }
            client.schedule_delivery();
            client.report_read_rules();
            client.report_connected(attaching.connect.clean_start, present);
            client.isolate_if_suspect();
        }
        self.resume_exchanges(id, attached.session);
        self.successors.on_changed(id);
        self.client(id).iter_mut().for_each(|client| client.pause(PauseReason::Handshake, false));
        self.resume_reading(id);
    }

    /// Detaches a session from a connection that was bound to it in the log but was never sent a
    /// CONNACK. The CONNECT was never accepted, so the will is discarded. \[MQTT-3.1.2-7\]
    ///
    /// The client may already be reconnecting, so the expiry of a resumed session starts only after
    /// one connect timeout.
    fn detach_unsent(&mut self, attached: &AttachResult<'_>) {
        let (session, sent) = (attached.session, SendPositions::new());
        let grace_ms = if attached.present { self.limits.connect_timeout_ms } else { 0 };
        let detach = DetachOp { session, expiry_s: None, discard_will: true, sent, grace_ms };
        self.shared.intents.push(ClientIntent::Detach { receipt: None, detach });
    }

    /// Closes a connection whose handshake has timed out. The reason code depends on whether the
    /// client or the broker was slow.
    pub(super) fn on_connect_timeout(&mut self, id: ConnId) {
        match self.conns.state(id) {
            Some(ConnState::AwaitingConnect) => {
                let max = self.limits.connect_timeout_ms;
                let why = format!("timed out waiting for CONNECT; `limits.connect_timeout_ms` is {max}");
                self.close(id, ReasonCode::ProtocolError, &why);
            }
            Some(ConnState::Authenticating(_))
                if self.conns.get(id).is_some_and(Conn::awaits_client_auth) =>
            {
                let why = "timed out waiting for the client's next AUTH packet";
                self.refuse(id, ConnRefusal::new(ReasonCode::NotAuthorized, why));
            }
            Some(ConnState::Authenticating(_)) => {
                let why = "the broker timed out while processing CONNECT";
                self.refuse(id, ConnRefusal::new(ReasonCode::ServerBusy, why));
            }
            // The disk, or the quorum of the session's shard, is not responding.
            Some(ConnState::Attaching(_)) => {
                self.close_unavailable(id, "timed out waiting for the session to be stored");
            }
            Some(ConnState::Open(_) | ConnState::Frozen(_) | ConnState::Closing) | None => {}
        }
    }

    /// Opens an internal connection to the durable `session`. It receives no queued messages before
    /// [`Gateway::open_bridge_window`].
    pub(crate) fn open_for_bridge(&mut self, id: ConnId, session: ByteString) {
        let mut connect = Connect { clean_start: false, ..Connect::new(Version::V5, session) };
        connect.properties.session_expiry_s = Some(NEVER_S);
        connect.properties.user.push((ARRIVAL_PROPERTY.into(), "1".into()));
        let framer = Framer::new(self.limits.peer_packet_bytes_max());
        let conn = self.add(id, "bridge".to_owned(), false);
        conn.bridge = Some(BridgeRole::Local);
        conn.framer = framer;
        conn.version = Some(Version::V5);
        conn.state = ConnState::Authenticating(Box::new(connect));
        self.authenticated(id, Decision::Allowed(Arc::new(Permissions::all())));
    }

    /// Opens the internal connection to the archive's durable `session`. An earlier one must have been closed.
    pub(crate) fn open_for_archive(&mut self, id: ConnId, session: ByteString) {
        let mut connect = Connect { clean_start: false, ..Connect::new(Version::V5, session) };
        connect.properties.session_expiry_s = Some(NEVER_S);
        self.shared.archive.reset(id);
        let conn = self.add(id, "archive".to_owned(), false);
        conn.is_archive = true;
        conn.version = Some(Version::V5);
        conn.state = ConnState::Authenticating(Box::new(connect));
        self.authenticated(id, Decision::Allowed(Arc::new(Permissions::all())));
    }

    /// Starts the delivery to a bridge, with at most `window` messages in flight.
    pub(crate) fn open_bridge_window(&mut self, id: ConnId, window: u16, retransmits_first: bool) {
        let Some(mut client) = self.client(id) else { return };
        let Some(connected) = client.conn.connected_mut() else { return };
        connected.limits.receive_max = window.min(client.limits.inflight_max);
        connected.cold.retransmits_first = retransmits_first;
        client.schedule_delivery();
        self.resend_restored_releases(id);
    }

    /// Refuses another site's bridge while this site's identity is unknown, because that bridge could not
    /// detect loops.
    pub(crate) fn refuse_bridge_without_site(&mut self, id: ConnId) {
        if !self.admission.has_site() && self.conns.get(id).is_some_and(|conn| conn.bridge.is_some()) {
            self.close_unavailable(id, "the cluster is still forming");
        }
    }
}
