//! Sends responses such as PUBACK and SUBACK to clients, once the entries they depend on are
//! committed.

use crate::base::ids::{PacketId, Position, ShardId};
use crate::codec::ReasonCode;
use crate::codec::packet::{Ack, AckProperties, Packet, SubAck, UnsubAck};
use crate::gateway::client::Client;
use crate::gateway::connect::refusal::ConnRefusal;
use crate::gateway::connection::ConnState;
use crate::replication::ResponseKind;
use bytestring::ByteString;

/// The reason codes of a response.
#[derive(Debug)]
pub enum Answer {
    /// One reason code.
    Reason(ReasonCode),
    /// One reason code for each topic filter.
    Reasons(Vec<ReasonCode>),
}

impl Client<'_> {
    pub(super) fn send_response(
        &mut self,
        response_kind: &ResponseKind,
        answer: Answer,
    ) -> Result<(), ConnRefusal> {
        let (reason, reasons) = match answer {
            Answer::Reason(reason) => (reason, Vec::new()),
            Answer::Reasons(reasons) => (ReasonCode::Success, reasons),
        };
        match *response_kind {
            ResponseKind::PubAck(id) => {
                self.release_receive_quota();
                let properties = self.ack_properties(&[reason]);
                self.send(Packet::PubAck(Ack { id, reason, properties }))
            }
            ResponseKind::PubRec(id) => {
                marker!(Qos2PublishAnswered);
                // Check through a shared borrow first: a mutable borrow allocates the cold state.
                if let Some(connected) = self.conn.connected_mut()
                    && connected.cold.refusals.is_provisional(id)
                {
                    connected.cold.refusals.on_pubrec(id, !reason.is_error());
                }
                if reason.is_error() {
                    self.end_refused_exchange(id);
                }
                let properties = self.ack_properties(&[reason]);
                self.send(Packet::PubRec(Ack { id, reason, properties }))
            }
            ResponseKind::PubComp(id) => {
                // Free a Receive Maximum slot only on success: a PUBREL with an unknown packet
                // identifier never occupied one.
                if reason == ReasonCode::Success {
                    self.release_receive_quota();
                }
                self.send(Packet::PubComp(Ack::new(id, reason)))
            }
            ResponseKind::PubRel(shard, position) => self.send_pubrel(shard, position),
            ResponseKind::Next(shard) => {
                if let Some(cursor) =
                    self.conn.connected_mut().and_then(|connected| connected.cursors.get_mut(shard))
                    && let Some(cache) = &mut cursor.cache
                {
                    // The drop is committed, so these messages cannot reappear behind later ones.
                    cache.drop_below(cursor.dropped);
                }
                self.schedule_delivery();
                Ok(())
            }
            ResponseKind::Span(_) => {
                self.schedule_delivery();
                Ok(())
            }
            ResponseKind::SubAck(id) => {
                let properties = self.ack_properties(&reasons);
                self.send(Packet::SubAck(SubAck { id, properties, reasons }))?;
                self.on_suback_sent();
                Ok(())
            }
            ResponseKind::UnsubAck(id) => {
                let properties = self.ack_properties(&reasons);
                self.send(Packet::UnsubAck(UnsubAck { id, properties, reasons }))
            }
            ResponseKind::ConnAck | ResponseKind::Close => {
                unreachable!("`Gateway::confirm` handles CONNACK and closing itself")
            }
        }
    }

    /// Builds the Reason String for a failure, unless the client has disabled problem information.
    /// \[MQTT-3.1.2-29\]
    fn ack_properties(&self, reasons: &[ReasonCode]) -> AckProperties {
        let Some(at) = reasons.iter().position(|reason| reason.is_error()) else {
            return AckProperties::default();
        };
        let ConnState::Open(connected) = &self.conn.state else { return AckProperties::default() };
        let text = match reasons {
            _ if !connected.limits.problem_information => None,
            [only] => Some(ByteString::from_static(only.name())),
            _ => Some(ByteString::from(format!("filter {}: {}", at + 1, reasons[at].name()))),
        };
        AckProperties { reason_string: text, ..AckProperties::default() }
    }

    fn release_receive_quota(&mut self) {
        if let Some(connected) = self.conn.connected_mut() {
            connected.unacknowledged = connected.unacknowledged.saturating_sub(1);
        }
    }

    /// Ends the exchange of a refused QoS 2 publish and frees its packet identifier.
    /// \[MQTT-4.3.3-9\]
    fn end_refused_exchange(&mut self, id: PacketId) {
        if let Some(connected) = self.conn.connected_mut() {
            connected.unacknowledged = connected.unacknowledged.saturating_sub(1);
            connected.awaiting_pubrel.remove(&id);
        }
    }

    /// Sends PUBREL for the message at `position`, now that the client's PUBREC is committed to the
    /// log.
    fn send_pubrel(&mut self, shard: ShardId, position: Position) -> Result<(), ConnRefusal> {
        let cursor = self.conn.connected_mut().and_then(|connected| connected.cursors.get_mut(shard));
        let packet = cursor.and_then(|cursor| cursor.window.on_received_committed(position));
        match packet {
            Some(packet) => self.send(Packet::PubRel(Ack::new(packet, ReasonCode::Success))),
            None => Ok(()),
        }
    }
}
