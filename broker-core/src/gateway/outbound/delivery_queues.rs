//! The types for messages that wait to be sent to one client.

use crate::codec::packet::QoS;
use crate::message::Message;
use std::rc::Rc;

/// A message queued at a connection, with its delivery options.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The message.
    pub message: Rc<Message>,
    /// The QoS to deliver with.
    pub qos: QoS,
    /// The RETAIN flag to send.
    pub retain: bool,
    /// Subscription identifiers to send.
    pub subscription_ids: Vec<u32>,
}

impl Delivery {
    pub(crate) fn options(&self) -> DeliveryOptions<'_> {
        DeliveryOptions { qos: self.qos, retain: self.retain, ids: &self.subscription_ids }
    }
}

/// The delivery options of one message for one subscriber.
#[derive(Clone, Copy)]
pub(crate) struct DeliveryOptions<'a> {
    /// The QoS to deliver with.
    pub(crate) qos: QoS,
    /// The RETAIN flag to send.
    pub(crate) retain: bool,
    /// Subscription identifiers to send.
    pub(crate) ids: &'a [u32],
}

/// A message during fan-out. Its strings and payload may borrow from the read buffer; the first
/// subscriber that must queue it makes one copy, which the others share.
pub(crate) struct LiveMessage<'m> {
    message: &'m Rc<Message>,
    owned: Option<Rc<Message>>,
}

impl<'m> LiveMessage<'m> {
    /// Wraps a message that may still borrow from the read buffer.
    pub(crate) fn borrowed(message: &'m Rc<Message>) -> Self {
        LiveMessage { message, owned: None }
    }

    /// Wraps a message that does not borrow from the read buffer, and so can be queued without a
    /// copy.
    pub(crate) fn owned(message: &'m Rc<Message>) -> Self {
        LiveMessage { message, owned: Some(message.clone()) }
    }

    pub(crate) fn message(&self) -> &'m Rc<Message> {
        self.message
    }

    fn share(&mut self) -> Rc<Message> {
        self.owned.get_or_insert_with(|| Rc::new(Message::clone(self.message).owned())).clone()
    }

    /// Returns a queue entry for one subscriber, copying the message out of the read buffer if
    /// needed.
    pub(crate) fn delivery(&mut self, options: DeliveryOptions<'_>) -> Delivery {
        let DeliveryOptions { qos, retain, ids } = options;
        Delivery { message: self.share(), qos, retain, subscription_ids: ids.to_vec() }
    }
}
