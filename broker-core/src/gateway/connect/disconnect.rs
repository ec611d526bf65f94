//! Ends connections: refusals, closes by the broker, DISCONNECT, lost connections, draining and
//! shutdown.

use super::refusal::ConnRefusal;
use crate::api::{Output, TimerKind};
use crate::base::ids::{ConnId, Incarnation};
use crate::codec::ReasonCode;
use crate::codec::packet::{Disconnect, Version};
use crate::event::Event;
use crate::gateway::Gateway;
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::inbound::order::CloseCause;
use crate::gateway::intent::Intent;
use crate::replication::{Receipt, ResponseKind};
use crate::shard::Detach;

impl Gateway {
    /// Handles the loss of a connection or the end of its input. The connection is closed once its
    /// pending packets are applied, so a client that has only half-closed its socket still receives
    /// the responses.
    pub fn on_connection_lost(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(id) else { return };
        match &conn.state {
            // The client can no longer complete its enhanced authentication.
            _ if conn.awaits_client_auth() => self.remove_lost(id),
            ConnState::Authenticating(_) | ConnState::Attaching(_) if conn.framer.held_bytes() > 0 => {
                conn.has_hung_up = true;
                let client_id = match &conn.state {
                    ConnState::Authenticating(connect) => Some(&connect.client_id),
                    _ => conn.client_id(),
                };
                client_id.into_iter().for_each(|client_id| self.successors.on_hung_up(id, client_id));
            }
            // The buffered packets are processed when the rate limit allows.
            ConnState::Open(_)
                if conn.is_rate_limited(self.shared.turn.now) && conn.framer.held_bytes() > 0 =>
            {
                conn.has_hung_up = true;
            }
            ConnState::Open(_) => self.close_after_pending(id, CloseCause::Lost),
            _ => self.remove_lost(id),
        }
    }

    /// Whether a client hung up before CONNACK and left buffered packets that must still be
    /// processed.
    pub fn has_hung_up(&self, id: ConnId) -> bool {
        self.successors.has_hung_up(id)
    }

    pub(crate) fn remove_lost(&mut self, id: ConnId) {
        self.remove_connection(id, ReasonCode::UnspecifiedError, "the connection was lost");
        self.shared.turn.out.push(Output::CloseClient { conn: id });
    }

    /// Handles DISCONNECT, which `Client::take_packets` has checked.
    pub(crate) fn on_disconnect(&mut self, id: ConnId, disconnect: &Disconnect) {
        let Some(conn) = self.conns.get_mut(id) else { return };
        let ConnState::Open(connected) = std::mem::replace(&mut conn.state, ConnState::Closing) else {
            return;
        };
        self.event(Event::Disconnected {
            conn: id,
            client_id: Some(connected.client_id.clone()),
            code: disconnect.reason.code(),
            why: "the client sent DISCONNECT".to_owned(),
        });
        // [MQTT-3.14.4-3]: only a normal disconnection discards the will.
        let discard_will = disconnect.reason == ReasonCode::NORMAL_DISCONNECTION;
        let requested = disconnect.properties.session_expiry_s;
        let expiry_s = requested.map(|seconds| seconds.min(self.limits.session_expiry_max_s));
        self.detach(id, *connected, Some(Receipt::new(id, ResponseKind::Close)), (expiry_s, 0), discard_will);
    }

    /// Closes the connection of a client that sent DISCONNECT, once the disconnect is committed to
    /// the log.
    pub(crate) fn close_after_disconnect(&mut self, id: ConnId) {
        self.flush_send_buffer(id);
        if self.conns.remove(id).is_some() {
            self.shared.turn.timers.clear(TimerKind::KeepAlive(id));
            self.shared.turn.timers.clear(TimerKind::Rate(id));
            self.shared.turn.out.push(Output::CloseClient { conn: id });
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
            if !is_in_doubt && let Some(conn) = self.conns.get_mut(id) {
                conn.write_refusal(reason, client_text);
            }
            self.event_of(id, Event::Refused { conn: id, peer, code: reason.code(), why: why.clone() });
        }
        self.close_with_client_reason(id, reason, client_text, &why);
    }

    /// Sets whether the will of a connection that still waits for CONNACK may already be in the
    /// log. While this is set, [`Gateway::refuse`] closes the connection without a CONNACK, because
    /// a refusal would tell the client that its will is never published.
    pub(crate) fn set_will_in_doubt(&mut self, id: ConnId, is_in_doubt: bool) {
        if let Some(Conn { state: ConnState::Attaching(attaching), .. }) = self.conns.get_mut(id) {
            attaching.is_will_in_doubt = is_in_doubt;
        }
    }

    /// Closes a connection that this node cannot serve at present; the client should try another
    /// node. Reason 0x88 is valid only in CONNACK, so an open connection gets Server Busy.
    /// \[MQTT-3.14.2.1\]
    pub fn close_unavailable(&mut self, id: ConnId, why: &str) {
        let open = self.conns.get(id).is_some_and(|conn| conn.established().is_some());
        let reason = if open { ReasonCode::ServerBusy } else { ReasonCode::ServerUnavailable };
        self.refuse_for_routing(id, reason, why);
    }

    /// Closes a connection because there is no disk space for its request.
    pub fn refuse_for_disk_space(&mut self, id: ConnId) {
        self.refuse_to_serve(id, ReasonCode::QuotaExceeded, "the disk is full");
    }

    /// Closes a connection to refuse a request whose response cannot carry an error.
    pub fn refuse_to_serve(&mut self, id: ConnId, reason: ReasonCode, why: &'static str) {
        self.refuse_for_routing(id, reason, why);
    }

    fn refuse_for_routing(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        // A connection that is already closing must not be sent a second CONNACK. [MQTT-3.2.0-2]
        if self.conns.get(id).is_some_and(|conn| matches!(conn.state, ConnState::Closing)) {
            return self.close(id, reason, why);
        }
        self.refuse(id, ConnRefusal::connect(reason, why));
    }

    /// Whether a publish can be refused with a reason code in its acknowledgement \[MQTT-3.4.2-1\].
    /// False for MQTT 3.1.1, and for peer nodes, which must keep the message and retry.
    pub fn can_refuse_in_ack(&self, id: ConnId) -> bool {
        self.conns.get(id).is_none_or(|conn| conn.version != Some(Version::V3) && !conn.is_peer)
    }

    /// Sets whether new clients are redirected, because this node is draining or is no longer a
    /// member. Connected clients are redirected by [`Gateway::redirect_clients`].
    pub fn set_draining(&mut self, is_draining: bool) {
        self.admission.set_draining(is_draining);
    }

    /// Whether clients are being redirected to other nodes.
    pub(crate) fn is_draining(&self) -> bool {
        self.admission.is_draining()
    }

    /// Whether the node closes all its clients, because it is stopping or draining.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_stopping || self.is_draining()
    }

    /// While the node is draining, disconnects at most `count` clients. The limit avoids a
    /// reconnect storm on the other nodes.
    pub fn redirect_clients(&mut self, count: usize) {
        if !self.admission.is_draining() {
            return;
        }
        let open = |conn: &Conn| !matches!(conn.state, ConnState::AwaitingConnect | ConnState::Closing);
        let batch: Vec<ConnId> =
            self.conns.iter().filter(|(_, conn)| open(conn)).map(|(id, _)| id).take(count).collect();
        for id in batch {
            self.refuse(id, ConnRefusal::connect(ReasonCode::UseAnotherServer, "this node is draining"));
        }
    }

    /// Closes the connections of `sessions`. Called when the disk has stalled, so that changes to
    /// these sessions cannot be written.
    pub fn close_sessions(&mut self, sessions: impl Iterator<Item = Incarnation>) {
        let conns: Vec<ConnId> = sessions.filter_map(|session| self.conns.of_session(session)).collect();
        for id in conns {
            self.close(id, ReasonCode::ServerBusy, "the session's changes cannot be written to disk");
        }
    }

    /// Closes all connections because the node is shutting down.
    pub fn stop(&mut self) {
        self.is_stopping = true;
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
        self.log_close_reason(id, reason, why);
        self.send_disconnect(id, reason, client_text);
        self.flush_send_buffer(id);
        self.remove_connection(id, reason, why);
        self.shared.turn.out.push(Output::CloseClient { conn: id });
    }

    /// Removes a connection, and proposes the log entry that marks its session as disconnected.
    pub(super) fn remove_connection(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        let Some(conn) = self.conns.remove(id) else { return };
        self.successors.on_changed(id);
        self.shared.turn.timers.clear(TimerKind::ConnectTimeout(id));
        self.shared.turn.timers.clear(TimerKind::KeepAlive(id));
        self.shared.turn.timers.clear(TimerKind::Rate(id));
        let client_id = match conn.state {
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
                self.detach(id, *connected, None, (None, grace_ms), discard_will);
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
        (expiry_s, grace_ms): (Option<u32>, u32),
        discard_will: bool,
    ) {
        self.unindex(id, &connected);
        self.shared.intents.extend(connected.take_progress());
        let discard_will = discard_will || connected.is_will_unauthorized();
        let detach =
            Detach { session: connected.session, expiry_s, discard_will, sent: connected.sent(), grace_ms };
        self.shared.intents.push_back(Intent::Detach { receipt, detach });
    }

    /// Removes a connection and its subscriptions from all indexes.
    pub(super) fn unindex(&mut self, id: ConnId, connected: &ConnectedClient) {
        self.fan_out.unsubscribe_all(id, connected);
        self.conns.unindex(id, connected);
        self.successors.on_changed(id);
    }

    pub(super) fn send_disconnect(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        self.release_responses(id);
        if let Some(conn) = self.conns.get_mut(id) {
            conn.write_disconnect(reason, why);
        }
    }

    /// Logs that a connection is about to end because of an error.
    pub(super) fn log_close_reason(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        if let Some(event) = self.conns.get(id).and_then(|conn| conn.close_incident(id, reason, why)) {
            self.event(event);
        }
    }
}
