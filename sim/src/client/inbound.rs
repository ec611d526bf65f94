//! How a client handles the packets that it receives.

use super::connection::AuthState;
use super::store::ResendPacket;
use super::{ClientCommand, ClientContext, SimClient};
use crate::history::{Ack, ClosedBy, ConnAck, EventKind, Packet, Publish, QoS, Version};
use crate::scenario::StepProgress;
use broker_core::ids::ConnId;
use broker_core::time::Duration;

/// The MQTT reason code "Implementation specific error", with which a client refuses a message.
const REFUSED: u8 = 0x83;
/// Server busy, Server shutting down, Use another server, Server moved. These reason codes make the
/// client fail over to another node.
const REDIRECT_REASONS: [u8; 4] = [0x89, 0x8b, 0x9c, 0x9d];
/// The MQTT reason code "Packet Identifier not found".
const UNKNOWN_ID: u8 = 0x92;
/// The reason code of an AUTH with a challenge or a response.
const CONTINUE_AUTHENTICATION: u8 = 0x18;

impl SimClient {
    /// Handles bytes that arrived on one of the client's connections.
    pub(crate) fn on_bytes(&mut self, cx: &mut ClientContext<'_>, conn: ConnId, bytes: &[u8]) {
        if let Some(old) = self.superseded.get_mut(&conn) {
            old.reader.push(bytes);
            return self.read_superseded(cx, conn);
        }
        match &mut self.connection {
            Some(connection) if connection.conn == conn => connection.reader.push(bytes),
            _ => return,
        }
        // Handling a packet may close the connection, so look the connection up again for each packet.
        while let Some(connection) = self.connection.as_mut().filter(|connection| connection.conn == conn) {
            match connection.reader.next() {
                Ok(Some(packet)) => self.on_packet(cx, conn, packet),
                Ok(None) => return,
                Err(why) => {
                    cx.record(EventKind::Undecodable { client: self.number, conn, why });
                    return self.close(cx, false, ClosedBy::Client);
                }
            }
        }
    }

    /// Reads from an old connection that the client has replaced. It ignores all but DISCONNECT.
    fn read_superseded(&mut self, cx: &mut ClientContext<'_>, conn: ConnId) {
        while let Some(old) = self.superseded.get_mut(&conn) {
            match old.reader.next() {
                Ok(Some(packet @ Packet::Disconnect(_))) => {
                    cx.record(EventKind::Received { client: self.number, conn, packet });
                }
                Ok(Some(packet)) => cx.record(EventKind::Ignored { client: self.number, conn, packet }),
                Ok(None) => return,
                Err(why) => {
                    cx.record(EventKind::Undecodable { client: self.number, conn, why });
                    self.superseded.remove(&conn);
                    cx.commands.push(ClientCommand::Close(conn, false));
                    cx.record(EventKind::Closed { client: self.number, conn, by: ClosedBy::Client });
                }
            }
        }
    }

    fn on_packet(&mut self, cx: &mut ClientContext<'_>, conn: ConnId, mut packet: Packet) {
        let owns = cx.store.owner == Some(conn);
        if !owns && !matches!(packet, Packet::Disconnect(_)) {
            return cx.record(EventKind::Ignored { client: self.number, conn, packet });
        }
        if let (Packet::Publish(publish), Some(connection)) = (&mut packet, &mut self.connection) {
            connection.alias_in(publish);
        }
        if let Some(connection) = &mut self.connection {
            connection.received(cx.now());
        }
        let is_report = matches!(&packet, Packet::Publish(publish) if publish.is_report());
        if packet != Packet::PingResp && !is_report {
            cx.traffic.last_packet_at = cx.now();
        }
        cx.record(EventKind::Received { client: self.number, conn, packet: packet.clone() });
        match packet {
            Packet::ConnAck(connack) => self.on_connack(cx, &connack),
            Packet::Publish(publish) => self.on_publish(cx, &publish),
            Packet::PubAck(ack) => self.on_end_of_publish(cx, ack),
            Packet::PubRec(ack) => self.on_pubrec(cx, ack),
            Packet::PubRel(ack) => self.on_pubrel(cx, ack),
            Packet::PubComp(ack) => {
                if let Some(done) = cx.store.completed(ack.id) {
                    cx.reached(done.step, StepProgress::Done);
                }
                self.flush(cx);
            }
            Packet::SubAck(granted) | Packet::UnsubAck(granted) => self.on_request_acked(cx, granted.id),
            Packet::PingResp => {
                if let Some(connection) = &mut self.connection {
                    connection.response_deadline = None;
                    connection.no_ping = false;
                }
            }
            Packet::Disconnect(disconnect) => {
                self.rejected |= REDIRECT_REASONS.contains(&disconnect.reason);
                self.close(cx, true, ClosedBy::Broker);
            }
            Packet::Auth { reason: CONTINUE_AUTHENTICATION } => {
                self.send(cx, Packet::Auth { reason: CONTINUE_AUTHENTICATION });
            }
            Packet::Auth { .. } => {
                self.connection.iter_mut().for_each(|open| open.auth = open.auth.and(Some(AuthState::Done)));
            }
            // A broker may not send any other packet. The checkers see it in the history.
            _ => {}
        }
    }

    fn on_connack(&mut self, cx: &mut ClientContext<'_>, connack: &ConnAck) {
        if connack.reason != 0 {
            return self.close(cx, true, ClosedBy::Broker);
        }
        let Some(connection) = &mut self.connection else {
            return;
        };
        connection.accepted(cx.now(), connack, self.spec.keep_alive_s, self.spec.uses_aliases, self.library);
        let step = connection.step;
        if connack.session_present && cx.store.has_ended() {
            cx.store.must_start_clean = true;
            return self.close(cx, false, ClosedBy::Client);
        }
        self.attempts = 0;
        if self.pipelines_connect() {
            return cx.reached(step, StepProgress::Done);
        }
        cx.store.connected();
        if connack.session_present {
            for resend in cx.store.resend() {
                match resend {
                    ResendPacket::Publish(publish) => self.send_publish(cx, *publish),
                    ResendPacket::PubRel(id) => self.send(cx, Packet::PubRel(Ack::ok(id))),
                }
            }
        } else {
            cx.store.discard();
            for abandoned in cx.store.take_abandoned().into_iter().rev() {
                self.pending.push_front((abandoned.publish, abandoned.step));
            }
            self.resubscribe();
        }
        cx.reached(step, StepProgress::Done);
        self.flush(cx);
    }

    fn on_publish(&mut self, cx: &mut ClientContext<'_>, publish: &Publish) {
        self.received += 1;
        cx.commands.push(ClientCommand::Received(self.received));
        if publish.qos == QoS::AtMostOnce {
            return;
        }
        let may_refuse = self.spec.version == Version::V5;
        let refuses = may_refuse && self.rng.percent(self.spec.conduct.refuse_percent);
        let reason = if refuses { REFUSED } else { 0 };
        let ack = Ack { id: publish.id, reason };
        if publish.qos == QoS::AtLeastOnce {
            return self.queue_ack(cx, Packet::PubAck(ack));
        }
        let new = cx.store.arrived(publish.id);
        if new && refuses {
            cx.store.released(publish.id);
            return self.queue_ack(cx, Packet::PubRec(ack));
        }
        self.queue_ack(cx, Packet::PubRec(Ack::ok(publish.id)));
    }

    fn on_end_of_publish(&mut self, cx: &mut ClientContext<'_>, ack: Ack) {
        if let Some(done) = cx.store.ended(ack.id) {
            cx.reached(done.step, StepProgress::Done);
        }
        self.flush(cx);
    }

    fn on_pubrec(&mut self, cx: &mut ClientContext<'_>, ack: Ack) {
        if ack.is_error() {
            return self.on_end_of_publish(cx, ack);
        }
        let v5 = self.spec.version == Version::V5;
        let step = cx.store.received(ack.id).map(|outgoing| outgoing.step);
        let reason = if step.is_none() && v5 { UNKNOWN_ID } else { 0 };
        cx.reached(step.flatten(), StepProgress::Received);
        self.queue_ack(cx, Packet::PubRel(Ack { id: ack.id, reason }));
    }

    fn on_pubrel(&mut self, cx: &mut ClientContext<'_>, ack: Ack) {
        let known = cx.store.released(ack.id);
        let reason = if known || self.spec.version == Version::V311 { 0 } else { UNKNOWN_ID };
        self.queue_ack(cx, Packet::PubComp(Ack { id: ack.id, reason }));
    }

    fn on_request_acked(&mut self, cx: &mut ClientContext<'_>, id: u16) {
        let request = self.connection.as_mut().and_then(|connection| connection.requests.remove(&id));
        cx.store.answered(id);
        cx.reached(request.and_then(|request| request.step), StepProgress::Done);
        self.flush(cx);
    }

    fn queue_ack(&mut self, cx: &mut ClientContext<'_>, packet: Packet) {
        let delay: Duration = self.rng.millis(self.spec.conduct.ack_ms) + self.faults.ack_delay;
        let in_order = self.spec.conduct.answers_in_order;
        if let Some(connection) = &mut self.connection {
            connection.queue_ack(cx.now() + delay, in_order, packet);
        }
        self.send_acks(cx);
    }
}
