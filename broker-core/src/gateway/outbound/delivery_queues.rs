//! The types for messages that wait to be sent to one client, including the in-memory queue of a
//! clean session.

use crate::base::lazy_box::Empty;
use crate::codec::packet::QoS;
use crate::message::Message;
use std::collections::VecDeque;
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

/// A clean session's FIFO queue of QoS 1 and 2 messages that are not sent yet.
#[derive(Debug, Default)]
pub(crate) struct LocalQueue(VecDeque<Delivery>);

impl Empty for LocalQueue {
    const NOTHING: &'static Self = &LocalQueue(VecDeque::new());
}

impl LocalQueue {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Delivery> {
        self.0.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push_back(&mut self, delivery: Delivery) {
        self.0.push_back(delivery);
    }

    pub(super) fn pop_front(&mut self) -> Option<Delivery> {
        self.0.pop_front()
    }
}
