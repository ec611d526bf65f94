//! On-demand packet tracing for selected clients or topics.

use crate::base::ids::PacketId;
use crate::codec::packet::{Packet, QoS};
use crate::gateway::connection::Conn;
use crate::message::Message;
use crate::topic::TopicName;
use crate::view::{Direction, TraceBatch, TraceFilter, TracedMessage, TracedPacket, payload_preview};

/// The capacity of the trace buffer. Further packets are only counted.
const BUFFERED_PACKETS_MAX: usize = 1_000;

/// Captures packets until the driver takes them. Costs a single comparison per packet when tracing
/// is off.
#[derive(Debug, Default)]
pub(crate) struct PacketTracer {
    filters: Vec<TraceFilter>,
    captured: TraceBatch,
}

impl PacketTracer {
    /// Replaces the trace filters. An empty list disables tracing and discards the captured packets.
    pub(crate) fn set_filters(&mut self, filters: Vec<TraceFilter>) {
        if filters.is_empty() {
            self.captured = TraceBatch::default();
        }
        self.filters = filters;
    }

    /// Takes the packets captured since the last call.
    pub(crate) fn take(&mut self) -> TraceBatch {
        std::mem::take(&mut self.captured)
    }

    /// Traces a packet other than PUBLISH.
    pub(crate) fn on_packet(&mut self, conn: &Conn, direction: Direction, packet: &Packet) {
        if self.filters.is_empty() || matches!(packet, Packet::Publish(_)) {
            return;
        }
        let Some(client) = conn.client_id().cloned() else { return };
        if !self.matches(&client, None) {
            return;
        }
        let (id, reason) = match packet {
            Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubRel(ack) | Packet::PubComp(ack) => {
                (Some(ack.id), Some(ack.reason.code()))
            }
            Packet::Subscribe(subscribe) => (Some(subscribe.id), None),
            Packet::SubAck(ack) => (Some(ack.id), ack.reasons.first().map(|reason| reason.code())),
            Packet::Unsubscribe(unsubscribe) => (Some(unsubscribe.id), None),
            Packet::UnsubAck(ack) => (Some(ack.id), ack.reasons.first().map(|reason| reason.code())),
            Packet::Disconnect(disconnect) => (None, Some(disconnect.reason.code())),
            _ => (None, None),
        };
        let (packet, id) = (packet.packet_type().name(), id.map(PacketId::get));
        self.capture(TracedPacket { client, direction, packet, id, reason, message: None });
    }

    /// Traces a PUBLISH with the QoS and RETAIN flag that it has on this connection.
    pub(crate) fn on_publish(
        &mut self,
        conn: &Conn,
        direction: Direction,
        message: &Message,
        qos: QoS,
        retain: bool,
        id: Option<PacketId>,
    ) {
        if self.filters.is_empty() {
            return;
        }
        let Some(client) = conn.client_id().cloned() else { return };
        if !self.matches(&client, Some(&message.topic)) {
            return;
        }
        let message = Some(TracedMessage {
            topic: message.topic.owned(),
            qos: qos as u8,
            retain,
            bytes: message.payload.len() as u64,
            text: payload_preview(&message.payload),
        });
        let id = id.map(PacketId::get);
        self.capture(TracedPacket { client, direction, packet: "PUBLISH", id, reason: None, message });
    }

    fn matches(&self, client: &str, topic: Option<&TopicName>) -> bool {
        self.filters.iter().any(|filter| filter.includes(client, topic))
    }

    fn capture(&mut self, packet: TracedPacket) {
        if self.captured.packets.len() < BUFFERED_PACKETS_MAX {
            self.captured.packets.push(packet);
        } else {
            self.captured.left_out += 1;
        }
    }
}
