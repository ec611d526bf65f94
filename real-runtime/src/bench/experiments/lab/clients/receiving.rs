//! The subscriptions of a client, and the messages that it receives.

use super::{State, sys_topics};
use crate::experiments::lab::history::{Message, Payload};
use crate::experiments::lab::roster::Client;
use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, ReasonCode};
use quorate_loadgen::BenchClient;
use quorate_loadgen::client::subscribe_packet;

impl State<'_> {
    /// Subscribes, unless the client has no filters or its session already has its subscriptions.
    pub(super) fn subscribe(&mut self, connection: &mut BenchClient) {
        let filters = self.context.roster.filters(self.client);
        if filters.is_empty() {
            return;
        }
        let mut history = self.context.history.borrow_mut();
        let session = *self.session.get_or_insert_with(|| history.begin_session(self.client));
        if history.sessions[session].subscribed.is_none() {
            connection.queue(&subscribe_packet(filters, self.client.subscription_qos()));
        }
    }

    /// Returns `None` unless each filter was granted with the requested QoS.
    pub(super) fn on_suback(&self, reasons: &[ReasonCode]) -> Option<()> {
        let is_granted = reasons.iter().all(|it| *it as u8 == self.client.subscription_qos() as u8);
        let session = self.session.filter(|_| is_granted)?;
        self.context.history.borrow_mut().sessions[session].subscribed = Some(self.context.now());
        Some(())
    }

    /// Returns `None` if this client cannot expect the message.
    pub(super) fn on_delivery(&mut self, packet: &Packet, connection: &mut BenchClient) -> Option<()> {
        connection.acknowledge(packet);
        let Some(publish) = self.subscriber.receive(packet) else { return Some(()) };
        match self.client {
            Client::Watcher(_) => sys_topics::record(self.context, publish),
            _ => self.record_delivery(publish),
        }
    }

    /// Returns `None` unless a device has sent this message, and it matches a filter of this client.
    fn record_delivery(&self, publish: &Publish) -> Option<()> {
        let (roster, mut history) = (self.context.roster, self.context.history.borrow_mut());
        let (device, payload) = (roster.device_of(&publish.topic)?, Payload::parse(&publish.payload)?);
        let messages = &history.devices[device].messages;
        let was_sent = |number| messages.get(number).is_some_and(|it: &Message| it.topic == payload.topic());
        let is_valid =
            payload.number().is_none_or(was_sent) && roster.matches(self.client, device, payload.topic());
        let session = self.session.filter(|_| is_valid)?;
        history.sessions[session].received[device].push(payload);
        Some(())
    }
}
