//! On-demand packet tracing for selected clients or topics.

use super::trace_buffer::Trace;
use crate::base::ids::PacketId;
use crate::codec::packet::{Packet, QoS};
use crate::gateway::client::Client;
use crate::gateway::outbound::deliver::DeliveryOptions;
use crate::gateway::shared::Shared;
use crate::gateway::state::Gateway;
use crate::message::Message;
use crate::topic::TopicName;
use crate::view::{Direction, TraceBatch, TraceFilter, TracedMessage, TracedPacket, beginning};

impl Gateway {
    /// Replaces the set of trace filters. An empty set disables tracing.
    pub fn trace(&mut self, wanted: Vec<TraceFilter>) {
        let seen = self.take_traced();
        self.shared.trace = (!wanted.is_empty()).then(|| Box::new(Trace::new(wanted, seen)));
    }

    /// Takes the packets traced since the last call.
    pub fn take_traced(&mut self) -> TraceBatch {
        self.shared.trace.as_mut().map(|trace| trace.take()).unwrap_or_default()
    }
}

impl Shared {
    /// Whether a packet matches a trace filter. Costs a single comparison when tracing is off.
    fn traces(&self, client: &str, topic: Option<&TopicName>) -> bool {
        self.trace.as_deref().is_some_and(|trace| trace.includes(client, topic))
    }
}

impl Client<'_> {
    /// Traces a packet other than PUBLISH.
    pub(crate) fn trace_packet(&mut self, direction: Direction, packet: &Packet) {
        if self.shared.trace.is_none() || matches!(packet, Packet::Publish(_)) {
            return;
        }
        let Some(client) = self.conn.client_id().cloned() else { return };
        if !self.shared.traces(&client, None) {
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
        self.see(TracedPacket { client, direction, packet, id, reason, message: None });
    }

    /// Traces a PUBLISH received from the client.
    pub(crate) fn trace_received(&mut self, message: &Message, id: Option<PacketId>) {
        self.trace_message(Direction::In, message, message.qos, message.retain, id);
    }

    /// Traces a PUBLISH sent to the client.
    pub(crate) fn trace_sent(&mut self, message: &Message, wish: DeliveryOptions<'_>, id: Option<PacketId>) {
        self.trace_message(Direction::Out, message, wish.qos, wish.retain, id);
    }

    fn trace_message(
        &mut self,
        direction: Direction,
        message: &Message,
        qos: QoS,
        retain: bool,
        id: Option<PacketId>,
    ) {
        if self.shared.trace.is_none() {
            return;
        }
        let Some(client) = self.conn.client_id().cloned() else { return };
        if !self.shared.traces(&client, Some(&message.topic)) {
            return;
        }
        let message = Some(TracedMessage {
            topic: message.topic.owned(),
            qos: qos as u8,
            retain,
            bytes: message.payload.len() as u64,
            text: beginning(&message.payload),
        });
        let id = id.map(PacketId::get);
        self.see(TracedPacket { client, direction, packet: "PUBLISH", id, reason: None, message });
    }

    fn see(&mut self, packet: TracedPacket) {
        if let Some(trace) = &mut self.shared.trace {
            trace.see(packet);
        }
    }
}
