//! Refuses clients and closes connections, with a reason.

use super::refusal::ConnRefusal;
use crate::base::ids::ConnId;
use crate::codec::ReasonCode;
use crate::codec::packet::{ConnAck, Disconnect, Packet, Version};
use crate::event::Event;
use crate::gateway::connection::{Conn, ConnState};
use crate::gateway::state::Gateway;
use bytestring::ByteString;

impl Gateway {
    /// Ends a connection with a reason: in CONNACK if it is not open yet, in DISCONNECT if it is.
    /// \[MQTT-4.13.1-1\]
    pub(crate) fn refuse(&mut self, id: ConnId, refusal: impl Into<ConnRefusal>) {
        let ConnRefusal { reason, why, limit, secret } = refusal.into();
        let told = if secret { reason.words() } else { &why };
        let Some(conn) = self.conns.get(&id) else { return };
        let open = matches!(conn.state, ConnState::Open(_) | ConnState::Frozen(_));
        // A CONNACK with an error guarantees that the will is not published. That cannot be
        // guaranteed while the log may contain the will, so such a connection is closed without
        // CONNACK.
        let is_in_doubt =
            matches!(&conn.state, ConnState::Attaching(attaching) if attaching.is_will_in_doubt);
        let peer = conn.peer.to_string();
        if let Some(limit) = limit {
            self.limit_reached(limit, id);
        }
        if !open {
            if !is_in_doubt {
                self.send_refusal(id, reason, told);
            }
            self.event_of(id, Event::Refused { conn: id, peer, code: reason.code(), why: why.clone() });
        }
        self.close_with_client_reason(id, reason, told, &why);
    }

    /// Sets whether the log may hold the will of a connection that still waits for CONNACK.
    pub(crate) fn set_will_in_doubt(&mut self, id: ConnId, is_in_doubt: bool) {
        if let Some(Conn { state: ConnState::Attaching(attaching), .. }) = self.conns.get_mut(&id) {
            attaching.is_will_in_doubt = is_in_doubt;
        }
    }

    /// Closes a connection that this node cannot serve at present; the client should try another
    /// node. Reason 0x88 is valid only in CONNACK, so an open connection gets Server Busy.
    /// \[MQTT-3.14.2.1\]
    pub fn give_up(&mut self, id: ConnId, why: &str) {
        let open = self
            .conns
            .get(&id)
            .is_some_and(|conn| matches!(conn.state, ConnState::Open(_) | ConnState::Frozen(_)));
        let reason = if open { ReasonCode::ServerBusy } else { ReasonCode::ServerUnavailable };
        self.refuse_for_routing(id, reason, why);
    }

    /// Closes a connection because there is no disk space for its request.
    pub fn refuse_for_room(&mut self, id: ConnId) {
        self.refuse_to_serve(id, ReasonCode::QuotaExceeded, "the disk has no room");
    }

    /// Closes a connection to refuse a request whose response cannot carry an error.
    pub fn refuse_to_serve(&mut self, id: ConnId, reason: ReasonCode, why: &'static str) {
        self.refuse_for_routing(id, reason, why);
    }

    fn refuse_for_routing(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        // A connection that is only waiting for its detach must not get a second CONNACK.
        // [MQTT-3.2.0-2]
        if self.conns.get(&id).is_some_and(|conn| matches!(conn.state, ConnState::Closing)) {
            return self.close(id, reason, why);
        }
        self.refuse(id, ConnRefusal::connect(reason, why));
    }

    /// Whether a publish can be refused with a reason code in its acknowledgement \[MQTT-3.4.2-1\].
    /// False for MQTT 3.1.1, and for peer nodes, which must keep the message and retry.
    pub fn can_be_told(&self, id: ConnId) -> bool {
        self.conns.get(&id).is_none_or(|conn| conn.version != Some(Version::V3) && !conn.is_node)
    }

    /// Whether the connection belongs to another node.
    pub(crate) fn is_peer(&self, id: ConnId) -> bool {
        self.conns.get(&id).is_some_and(|conn| conn.is_node)
    }

    /// Sets whether new clients are redirected, because this node is draining or is no longer a
    /// member. Connected clients are redirected by [`Gateway::send_away`].
    pub fn turn_away(&mut self, away: bool) {
        self.away = away;
    }

    /// Whether clients are being redirected to other nodes.
    pub(crate) fn is_turning_away(&self) -> bool {
        self.away
    }

    /// While the node is draining, disconnects at most `count` clients. The limit avoids a
    /// reconnect storm on the other nodes.
    pub fn send_away(&mut self, count: usize) {
        if !self.away {
            return;
        }
        let open = |conn: &Conn| !matches!(conn.state, ConnState::AwaitingConnect | ConnState::Closing);
        let some: Vec<ConnId> =
            self.conns.iter().filter(|(_, conn)| open(conn)).map(|(id, _)| *id).take(count).collect();
        for id in some {
            self.refuse(id, ConnRefusal::connect(ReasonCode::UseAnotherServer, "this node is being drained"));
        }
    }

    fn send_refusal(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let Some(version) = conn.version else { return };
        if version == Version::V3 && reason.connack_v3().is_none() {
            return;
        }
        let mut connack = ConnAck::new(false, reason);
        connack.properties.reason_string = Some(ByteString::from(why));
        conn.write(version, Packet::ConnAck(connack));
    }

    /// Sends DISCONNECT to a connected MQTT 5.0 client. \[MQTT-3.14\]
    pub(crate) fn send_disconnect(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let (ConnState::Open(link) | ConnState::Frozen(link)) = &conn.state else { return };
        if link.version == Version::V5 {
            let mut disconnect = Disconnect::new(reason);
            disconnect.properties.reason_string = Some(ByteString::from(why));
            conn.write(Version::V5, Packet::Disconnect(disconnect));
        }
    }

    /// Records that a client has reached a limit.
    pub fn limit_reached(&mut self, limit: &'static str, id: ConnId) {
        let client_id = self.conns.get(&id).and_then(Conn::client_id).cloned();
        self.event(Event::LimitReached { limit, client_id });
    }
}
