//! The messages that a device publishes, and their acknowledgements.

use super::State;
use crate::experiments::lab::history::{Message, Payload};
use crate::experiments::lab::roster::{Client, Topic};
use broker_core::codec::packet::{Ack, Publish};
use broker_core::codec::{Packet, QoS, ReasonCode};
use broker_core::ids::PacketId;
use quorate_loadgen::BenchClient;

impl State<'_> {
    /// Resends the unacknowledged packets, and then publishes the device's online status and a reading.
    pub(super) fn resume_publishing(&self, device: usize, connection: &mut BenchClient) {
        for id in &self.uncompleted {
            connection.queue(&Packet::PubRel(Ack::new(*id, ReasonCode::Success)));
        }
        for (number, message) in self.context.history.borrow().unacknowledged(device) {
            let publish = self.packet(device, message.topic, number);
            connection.queue(&Packet::Publish(Publish { dup: self.client.is_durable(), ..publish }));
        }
        self.publish(device, Topic::Presence, connection);
        self.publish(device, Topic::Reading, connection);
    }

    pub(super) fn publish(&self, device: usize, topic: Topic, connection: &mut BenchClient) {
        let number = self.context.history.borrow().devices[device].messages.len();
        connection.queue(&Packet::Publish(self.packet(device, topic, number)));
        let message = Message { topic, sent: self.context.now(), acknowledged: None };
        self.context.history.borrow_mut().devices[device].messages.push(message);
    }

    /// Returns `None` unless `id` belongs to the oldest unacknowledged message with this `qos`.
    /// \[MQTT-4.6.0-2, -3\]
    pub(super) fn record_acknowledgement(&self, id: PacketId, qos: QoS) -> Option<()> {
        let Client::Device(device) = self.client else { return None };
        let messages = &mut self.context.history.borrow_mut().devices[device].messages;
        let oldest = messages.iter().position(|message| {
            message.acknowledged.is_none() && self.context.roster.qos(device, message.topic) == qos
        })?;
        (packet_id(oldest) == Some(id)).then(|| messages[oldest].acknowledged = Some(self.context.now()))
    }

    pub(super) fn on_pubrec(&mut self, id: PacketId, connection: &mut BenchClient) -> Option<()> {
        self.record_acknowledgement(id, QoS::ExactlyOnce)?;
        self.uncompleted.push(id);
        connection.queue(&Packet::PubRel(Ack::new(id, ReasonCode::Success)));
        Some(())
    }

    /// Returns `None` unless a message with this `id` awaits PUBCOMP.
    pub(super) fn on_pubcomp(&mut self, id: PacketId) -> Option<()> {
        let index = self.uncompleted.iter().position(|uncompleted| *uncompleted == id)?;
        self.uncompleted.remove(index);
        Some(())
    }

    fn packet(&self, device: usize, topic: Topic, number: usize) -> Publish {
        let roster = self.context.roster;
        let publish = Publish::new(roster.topic(device, topic), Payload::new(topic, number).to_string());
        let qos = roster.qos(device, topic);
        Publish { qos, retain: true, id: packet_id(number).filter(|_| qos != QoS::AtMostOnce), ..publish }
    }
}

/// Identifier 1 is left to SUBSCRIBE.
fn packet_id(number: usize) -> Option<PacketId> {
    PacketId::new((number % usize::from(u16::MAX - 1)) as u16 + 2)
}
