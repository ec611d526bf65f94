//! The subscriptions of a client, and the messages that it receives.

use super::{ClientState, sys_topics};
use crate::experiments::lab::history::{DevicePayload, SentMessage};
use crate::experiments::lab::roster::Client;
use broker_core::codec::packet::Publish;

impl ClientState<'_> {
    /// Subscribes, unless the client has no filters or its session already has its subscriptions.
    pub(super) fn subscribe(&mut self) {
        let filters = self.context.roster.filters(self.client);
        if filters.is_empty() {
            return;
        }
        let mut history = self.context.history.borrow_mut();
        let session = *self.session.get_or_insert_with(|| history.begin_session(self.client));
        if history.sessions[session].subscribed.is_none() {
            self.mqtt.subscribe(filters, self.client.subscription_qos());
        }
    }

    pub(super) fn on_subscribed(&self) {
        let session = self.session.expect("a subscriber has a session");
        self.context.history.borrow_mut().sessions[session].subscribed = Some(self.context.now());
    }

    pub(super) fn on_message(&self, message: &Publish) {
        let recorded = match self.client {
            Client::Watcher(_) => sys_topics::record(self.context, message),
            _ => self.record_delivery(message),
        };
        if recorded.is_none() {
            self.report(format!("unexpected {message:?}"));
        }
    }

    /// Returns `None` unless a device has sent this message, and it matches a filter of this client.
    fn record_delivery(&self, publish: &Publish) -> Option<()> {
        let (roster, mut history) = (self.context.roster, self.context.history.borrow_mut());
        let (device, payload) = (roster.device_of(&publish.topic)?, DevicePayload::parse(&publish.payload)?);
        let messages = &history.devices[device].messages;
        let was_sent =
            |number| messages.get(number).is_some_and(|it: &SentMessage| it.topic == payload.topic());
        let is_valid =
            payload.number().is_none_or(was_sent) && roster.matches(self.client, device, payload.topic());
        let session = self.session.filter(|_| is_valid)?;
        history.sessions[session].received[device].push(payload);
        Some(())
    }
}
