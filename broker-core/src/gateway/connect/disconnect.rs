//! Ends connections: refusals, closes by the broker, DISCONNECT, lost connections, draining and
//! shutdown.

use super::refusal::ConnRefusal;
use crate::api::{Output, TimerKind};
use crate::base::ids::{ConnId, SessionId};
use crate::codec::ReasonCode;
use crate::codec::packet::{Disconnect, Packet, Version};
use crate::event::Event;
use crate::gateway::Gateway;
use crate::gateway::client::ClientHandle;
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::inbound::order::{CloseCause, ordered_conn};
use crate::gateway::intent::ClientIntent;
use crate::replication::{Receipt, ResponseKind};
use crate::shard::DetachOp;
use bytestring::ByteString;

impl Gateway {
    /// Handles the loss of a connection or the end of its input. The connection is closed once its
    /// pending packets are applied, so a client that has only half-closed its socket still receives
    /// the responses.
    pub(crate) fn on_connection_lost(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(id) else { return };
        match &conn.state {
            // The client can no longer complete its enhanced authentication.
            _ if conn.awaits_client_auth() => self.remove_lost(id),
            ConnState::Authenticating(_) | ConnState::Attaching(_) if conn.framer.held_bytes() > 0 => {
                conn.has_hung_up = true;
                if let Some(client_id) = self.admission.session_client_id(conn, &self.limits) {
                    self.successors.on_hung_up(id, &client_id);
                }
            }
            // The buffered packets are processed when the rate limit allows.
            ConnState::Open(_)
                if conn.is_rate_limited(self.shared.turn.now) && conn.framer.held_bytes() > 0 =>
            {
                conn.has_hung_up = true;
            }
            ConnState::Open(_) => {
                self.client(id).iter_mut().for_each(|client| client.close_after_pending(CloseCause::Lost));
            }
            _ => self.remove_lost(id),
        }
    }

    /// Handles DISCONNECT, which `ClientHandle::take_packets` has checked.
    pub(crate) fn on_disconnect(&mut self, id: ConnId, disconnect: &Disconnect) {
        const WHY: &str = "the client sent DISCONNECT";
        self.report_closed(id, disconnect.reason, WHY);
        let Some(conn) = self.conns.get_mut(id) else { return };
        let ConnState::Open(connected) = std::mem::replace(&mut conn.state, ConnState::Closing) else {
            return;
        };
        self.event(Event::Disconnected {
            conn: id,
            client_id: Some(connected.client_id.clone()),
            code: disconnect.reason.code(),
            why: WHY.to_owned(),
        });
        // [MQTT-3.14.4-3]: only a normal disconnection discards the will.
        let discard_will = disconnect.reason == ReasonCode::NORMAL_DISCONNECTION;
        let requested = disconnect.properties.session_expiry_s;
        let expiry_s = requested.map(|seconds| seconds.min(self.limits.session_expiry_max_s));
        self.detach(id, *connected, Some(Receipt::new(id, ResponseKind::Close)), expiry_s, 0, discard_will);
    }

    /// Closes the connection of a client that sent DISCONNECT, once the disconnect is committed to
    /// the log.
    pub(crate) fn close_after_disconnect(&mut self, id: ConnId) {
        self.client(id).iter_mut().for_each(ClientHandle::flush);
        if self.take_connection(id).is_some() {
            self.shared.turn.output(Output::CloseClient { conn: id });
        }
    }

    /// Ends a connection with a reason: in CONNACK if it is not open yet, in DISCONNECT if it is.
    /// \[MQTT-4.13.1-1\]
    pub(crate) fn refuse(&mut self, id: ConnId, refusal: impl Into<ConnRefusal>) {
        let ConnRefusal { reason, why, limit, detail } = refusal.into();
        let (client_text, why) = (why.as_str(), detail.unwrap_or_else(|| why.clone()));
        let Some(conn) = self.conns.get(id) else { return };
        let open = conn.established().is_some();
        // A CONNACK with an error tells the client that its will is not going to be published. The
        // broker cannot guarantee that while the log entry that stores the will may still commit,
        // so it then closes the connection without a CONNACK.
        let is_in_doubt =
            matches!(&conn.state, ConnState::Attaching(attaching) if attaching.is_will_in_doubt);
        let peer = conn.peer.to_string();
        if let Some(limit) = limit {
            self.limit_reached(limit, id);
        }
        if !open {
            if !is_in_doubt
                && let Some(conn) = self.conns.get_mut(id)
                && conn.write_refusal(reason, client_text)
            {
                self.shared.tracer.on_lifecycle(conn, "CONNACK", reason, &why);
            }
            let event = Event::Refused { conn: id, peer, code: reason.code(), why: why.clone() };
            self.shared.turn.count_event(event, self.conns.is_peer(id));
        }
        self.close_with_client_reason(id, reason, client_text, &why);
    }

    /// Closes a connection that this node cannot serve at present; the client should try another
    /// node. Reason 0x88 is valid only in CONNACK, so an open connection gets Server Busy.
    /// \[MQTT-3.14.2.1\]
    pub(crate) fn close_unavailable(&mut self, id: ConnId, why: &str) {
        let open = self.conns.get(id).is_some_and(|conn| conn.established().is_some());
        let reason = if open { ReasonCode::ServerBusy } else { ReasonCode::ServerUnavailable };
        self.refuse_to_serve(id, reason, why);
    }

    /// Closes a connection because there is no disk space for its request.
    pub(crate) fn refuse_for_disk_space(&mut self, id: ConnId) {
        self.refuse_to_serve(id, ReasonCode::QuotaExceeded, "the disk is full");
    }

    /// Closes a connection to refuse a request whose response cannot carry an error.
    pub(crate) fn refuse_to_serve(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        // A connection that is already closing must not be sent a second CONNACK. [MQTT-3.2.0-2]
        if self.conns.get(id).is_some_and(|conn| matches!(conn.state, ConnState::Closing)) {
            return self.close(id, reason, why);
        }
        self.refuse(id, ConnRefusal::new(reason, why));
    }

    /// While the node is draining, disconnects at most `count` clients. The limit avoids a
    /// reconnect storm on the other nodes.
    pub(crate) fn redirect_clients(&mut self, count: usize) {
        if !self.admission.is_draining() {
            return;
        }
        // A drained member records until its copy of the archive has moved.
        let open = |conn: &Conn| {
            !conn.is_archive && !matches!(conn.state, ConnState::AwaitingConnect | ConnState::Closing)
        };
        let batch: Vec<ConnId> =
            self.conns.iter().filter(|(_, conn)| open(conn)).map(|(id, _)| id).take(count).collect();
        for id in batch {
            self.refuse(id, ConnRefusal::new(ReasonCode::UseAnotherServer, "this node is draining"));
        }
    }

    /// Closes the connections of `sessions`. Called when the disk has stalled, so that changes to
    /// these sessions cannot be written.
    pub(crate) fn close_sessions(&mut self, sessions: impl Iterator<Item = SessionId>) {
        let conns: Vec<ConnId> = sessions.filter_map(|session| self.conns.of_session(session)).collect();
        for id in conns {
            self.close(id, ReasonCode::ServerBusy, "the session's changes cannot be written to disk");
        }
    }

    /// Closes all connections because the node is shutting down.
    pub(crate) fn stop(&mut self) {
        self.admission.stop();
        for id in self.conns.ids() {
            self.close(id, ReasonCode::ServerShuttingDown, "the node is shutting down");
        }
    }

    /// Closes a connection: sends DISCONNECT with the reason (MQTT 5.0 only), asks the driver to
    /// close the socket, and proposes the detach.
    pub(crate) fn close(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        self.close_with_client_reason(id, reason, why, why);
    }

    /// Like [`Gateway::close`], but sends `client_text` to the client and logs `why`.
    fn close_with_client_reason(&mut self, id: ConnId, reason: ReasonCode, client_text: &str, why: &str) {
        self.client(id).iter_mut().for_each(|client| client.disconnect(reason, client_text, why));
        self.remove_connection(id, reason, why);
    }

    /// Removes a connection, and asks the driver to close its socket.
    fn remove_connection(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        self.report_closed(id, reason, why);
        if let Some(conn) = self.take_connection(id) {
            self.on_removed(id, conn.state, reason, why);
        }
        self.output(Output::CloseClient { conn: id });
    }

    /// Proposes the log entry that marks the session of a removed connection as disconnected.
    fn on_removed(&mut self, id: ConnId, state: ConnState, reason: ReasonCode, why: &str) {
        self.successors.on_changed(id);
        let client_id = match state {
            // Mark the session as disconnected even if a new connection is taking it over, because
            // that takeover may never commit.
            ConnState::Open(connected) | ConnState::Frozen(connected) => {
                let client_id = connected.client_id.clone();
                // On a takeover, the session expiry and the will delay start one connect timeout
                // later, which gives the new connection time to attach.
                let is_takeover = reason == ReasonCode::SessionTakenOver;
                let grace_ms = if is_takeover { self.limits.connect_timeout_ms } else { 0 };
                // Do not publish the will of a client whose authorization was revoked.
                let discard_will = reason == ReasonCode::NotAuthorized;
                self.detach(id, *connected, None, None, grace_ms, discard_will);
                Some(client_id)
            }
            ConnState::Authenticating(connect) => Some(connect.client_id),
            // The proposed log entry that binds this connection to its session cannot be withdrawn.
            // When it commits, `confirm_attach` finds that the connection is gone and detaches the
            // session.
            ConnState::Attaching(attaching) => {
                self.conns.unindex_attaching(id, &attaching.connect);
                Some(attaching.connect.client_id)
            }
            ConnState::AwaitingConnect => None,
            // The session's disconnect was already proposed to the log when DISCONNECT was
            // received.
            ConnState::Closing => return,
        };
        self.event(Event::Disconnected { conn: id, client_id, code: reason.code(), why: why.to_owned() });
    }

    /// Proposes two things to the log for a closing connection: its remaining delivery progress,
    /// and that its session is disconnected.
    fn detach(
        &mut self,
        id: ConnId,
        mut connected: ConnectedClient,
        receipt: Option<Receipt>,
        expiry_s: Option<u32>,
        grace_ms: u32,
        discard_will: bool,
    ) {
        self.unindex(id, &connected);
        // The held packets end with the connection, so its later ones must not be applied. [MQTT-4.6.0-5]
        if connected.order.len() > 0 {
            self.shared.intents.retain_new(|intent| ordered_conn(intent) != Some(id));
        }
        // Progress comes first: the detach may end the session, and reassign its unacknowledged shared
        // messages.
        self.shared.intents.extend(connected.take_progress());
        let discard_will = discard_will || connected.is_will_unauthorized();
        let detach =
            DetachOp { session: connected.session, expiry_s, discard_will, sent: connected.sent(), grace_ms };
        self.shared.intents.push(ClientIntent::Detach { receipt, detach });
    }

    /// Removes a connection and its subscriptions from all indexes.
    pub(super) fn unindex(&mut self, id: ConnId, connected: &ConnectedClient) {
        self.fan_out.unsubscribe_all(id, connected);
        self.shared.intents.extend(connected.cold.retained_barrier.close_requests(id, None));
        self.conns.unindex(id, connected);
        self.successors.on_changed(id);
    }

    pub(crate) fn remove_lost(&mut self, id: ConnId) {
        self.remove_connection(id, ReasonCode::UnspecifiedError, "the connection was lost");
    }

    /// Removes a connection from the table, and cancels its timers.
    pub(super) fn take_connection(&mut self, id: ConnId) -> Option<Conn> {
        let conn = self.conns.remove(id)?;
        audit!(
            self.shared.turn.activity.as_ref().map_or(Ok(()), |activity| activity.devices.check_closed(id))
        );
        for timer in [
            TimerKind::ConnectTimeout,
            TimerKind::KeepAlive,
            TimerKind::Rate,
            TimerKind::Isolation,
            TimerKind::Linger,
        ] {
            self.shared.turn.timers.clear(timer(id));
        }
        Some(conn)
    }

    /// Completes a redirect. \[MQTT-4.11\]
    pub(crate) fn close_redirected(&mut self, id: ConnId, server_reference: Option<ByteString>) {
        const WHY: &str = "the cluster is balancing its clients";
        let reason = ReasonCode::UseAnotherServer;
        if let Some(conn) = self.conns.get_mut(id).filter(|conn| conn.version == Some(Version::V5)) {
            let mut disconnect = Disconnect::new(reason);
            disconnect.properties.reason_string = Some(ByteString::from_static(WHY));
            disconnect.properties.server_reference = server_reference;
            // The reference may exceed the client's Maximum Packet Size.
            if !conn.write(Version::V5, Packet::Disconnect(disconnect)) {
                conn.write_disconnect(reason, WHY);
            }
        }
        self.client(id).iter_mut().for_each(ClientHandle::flush);
        self.remove_connection(id, reason, WHY);
    }

    /// Closes the connection of a banned client. Reason 0x8A is valid only in CONNACK.
    pub(crate) fn refuse_banned(&mut self, id: ConnId) {
        let is_open = self.conns.get(id).is_some_and(|conn| conn.established().is_some());
        let reason = if is_open { ReasonCode::NotAuthorized } else { ReasonCode::Banned };
        self.refuse_to_serve(id, reason, "the client is banned");
    }
}
