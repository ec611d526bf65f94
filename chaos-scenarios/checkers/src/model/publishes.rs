//! The published messages, with the history records in which each was sent, resent, acknowledged or refused.
//! Will messages are included, as messages that the broker publishes.

use super::{Model, RecordIndex};
use broker_core::TopicName;
use broker_core::ids::ConnId;
use broker_core::time::{Duration, Instant};
use sim::history::{Ack, ClientIndex, EventKind, MessageId, Packet, Publish, QoS};
use std::collections::BTreeMap;

/// The tolerance for scheduling jitter, and for brokers that count an expiry in whole seconds.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);

/// One message.
#[derive(Debug)]
pub struct Publication<'a> {
    /// The tag that identifies the message, and with which its payload begins.
    pub tag: MessageId,
    /// The message's topic.
    pub topic: TopicName,
    /// The QoS with which the message was published, or to which the broker has upgraded it.
    pub qos: QoS,
    /// The message's RETAIN flag.
    pub retain: bool,
    /// Message Expiry Interval in seconds.
    pub expiry_s: Option<u32>,
    /// The MQTT client identifier of the publisher, if known.
    pub client_id: Option<&'a str>,
    /// For a will message, the connection whose CONNECT carried it.
    pub will_of: Option<ConnId>,
    /// The message's transmissions by its publisher, in order. There is at least one. For a will message, it
    /// is the CONNECT.
    pub sent: Vec<PublishAttempt>,
    /// The record of the first PUBACK or PUBREC with a reason below 0x80.
    pub acknowledged: Option<RecordIndex>,
    /// The record and the reason of a PUBACK or PUBREC with a reason of 0x80 or more.
    pub refused: Option<(RecordIndex, u8)>,
    /// The record of the PUBACK or PUBCOMP that ended the exchange.
    pub completed: Option<RecordIndex>,
    /// The earlier message of the same client that had this packet identifier, if its QoS flow had completed.
    pub reuses_id_of: Option<MessageId>,
}

/// One transmission of a message.
#[derive(Clone, Copy, Debug)]
pub struct PublishAttempt {
    /// The record of the transmission.
    pub index: RecordIndex,
    /// The connection on which the message was sent.
    pub conn: ConnId,
    /// The packet identifier of the PUBLISH; 0 with QoS 0.
    pub id: u16,
    /// The DUP flag of the PUBLISH.
    pub dup: bool,
}

impl Publication<'_> {
    /// The message's first transmission.
    pub fn first(&self) -> &PublishAttempt {
        self.sent.first().expect("a message gets its tag at its first transmission")
    }

    /// Whether the publisher sent the message again on another connection.
    pub fn was_resent(&self) -> bool {
        self.sent.iter().any(|sending| sending.conn != self.first().conn)
    }
}

impl Model<'_> {
    /// The greatest age that the broker may have measured for `message` by `at`. The age of a will message
    /// counts from its CONNECT. The clock error counts twice, because the broker converts the expiry time to
    /// the shard's clock and back.
    pub(crate) fn greatest_age(&self, message: &Publication<'_>, at: Instant) -> Duration {
        let sent_at = self.at(message.first().index);
        let error = match self.faults.has_single_session_store() && self.scenario.bridge_count() == 0 {
            true => self.faults.clock_skew_between(sent_at, at),
            false => self.faults.clock_slack_until(at),
        };
        at.saturating_since(sent_at) + self.faults.corrected_downtime(sent_at, at) + error * 2 + EXPIRY_MARGIN
    }

    /// Whether `message` may have expired by `at`.
    pub(crate) fn may_have_expired(&self, message: &Publication<'_>, at: Instant) -> bool {
        message
            .expiry_s
            .is_some_and(|expiry_s| self.greatest_age(message, at).as_secs() >= u64::from(expiry_s))
    }

    /// Whether the nodes are configured to queue `message` for QoS 0 deliveries. Their filter is `#`, which
    /// matches no topic that begins with `$`. \[MQTT-4.7.2-1\]
    pub(crate) fn queues_qos0(&self, message: &Publication<'_>) -> bool {
        self.scenario.annotates_messages() && !message.topic.as_str().starts_with('$')
    }

    /// Whether all transmissions of `message` belong to the same session of its publisher. Only then could
    /// the broker tell a resend from a new message.
    pub fn sent_in_one_session(&self, message: &Publication<'_>) -> bool {
        let mut lifetimes = message.sent.iter().map(|sending| self.lifetime_of.get(&sending.conn));
        let first = lifetimes.next().flatten();
        message.sent.len() == 1 || (first.is_some() && lifetimes.all(|lifetime| lifetime == first))
    }
}

pub(super) fn read<'a>(model: &Model<'a>) -> BTreeMap<MessageId, Publication<'a>> {
    let mut reader =
        PublishCollector { model, messages: BTreeMap::new(), open: BTreeMap::new(), done: BTreeMap::new() };
    for (index, record) in model.history.records.iter().enumerate() {
        match &record.kind {
            EventKind::Sent { client, conn, packet } => reader.sent(index, *client, *conn, packet),
            EventKind::Received { client, packet, .. } => reader.received(index, *client, packet),
            _ => {}
        }
    }
    reader.messages
}

struct PublishCollector<'m, 'a> {
    model: &'m Model<'a>,
    messages: BTreeMap<MessageId, Publication<'a>>,
    /// The message that a client's packet identifier stands for now.
    open: BTreeMap<(ClientIndex, u16), MessageId>,
    /// The message that a client's packet identifier stood for last, once its exchange was
    /// complete.
    done: BTreeMap<(ClientIndex, u16), MessageId>,
}

impl<'a> PublishCollector<'_, 'a> {
    fn sent(&mut self, index: RecordIndex, client: ClientIndex, conn: ConnId, packet: &'a Packet) {
        match packet {
            Packet::Publish(publish) => self.publish(index, client, conn, publish),
            Packet::Connect(connect) => {
                let Some(will) = &connect.will else { return };
                let Some(tag) = MessageId::parse(&will.payload) else { return };
                let Ok(topic) = TopicName::parse(will.topic.clone()) else { return };
                let message = Publication {
                    qos: will.qos,
                    retain: will.retain,
                    expiry_s: will.expiry_s,
                    will_of: Some(conn),
                    sent: vec![PublishAttempt { index, conn, id: 0, dup: false }],
                    ..self.message(tag, topic, conn)
                };
                self.messages.insert(tag, message);
            }
            _ => {}
        }
    }

    fn publish(&mut self, index: RecordIndex, client: ClientIndex, conn: ConnId, publish: &'a Publish) {
        let Some(tag) = publish.tag() else {
            // A message without a tag (an empty payload) also reuses the packet identifier, so later
            // acknowledgements no longer refer to the earlier message.
            self.open.remove(&(client, publish.id));
            self.done.remove(&(client, publish.id));
            return;
        };
        let Ok(topic) = TopicName::parse(publish.topic.clone()) else { return };
        let before = self.done.remove(&(client, publish.id));
        if !self.messages.contains_key(&tag) {
            let message = Publication {
                qos: publish.qos,
                retain: publish.retain,
                expiry_s: publish.expiry_s,
                reuses_id_of: before.filter(|_| publish.id != 0),
                ..self.message(tag, topic, conn)
            };
            self.messages.insert(tag, message);
        }
        let message = self.messages.get_mut(&tag).expect("inserted above");
        message.sent.push(PublishAttempt { index, conn, id: publish.id, dup: publish.dup });
        if publish.qos != QoS::AtMostOnce {
            self.open.insert((client, publish.id), tag);
        }
    }

    fn message(&self, tag: MessageId, topic: TopicName, conn: ConnId) -> Publication<'a> {
        Publication {
            tag,
            topic,
            qos: QoS::AtMostOnce,
            retain: false,
            expiry_s: None,
            client_id: self.model.conns.get(&conn).and_then(|conn| conn.client_id()),
            will_of: None,
            sent: Vec::new(),
            acknowledged: None,
            refused: None,
            completed: None,
            reuses_id_of: None,
        }
    }

    fn received(&mut self, index: RecordIndex, client: ClientIndex, packet: &Packet) {
        match packet {
            Packet::PubAck(ack) => self.answered(index, client, *ack, true),
            Packet::PubRec(ack) => self.answered(index, client, *ack, ack.is_error()),
            Packet::PubComp(ack) => {
                let Some(tag) = self.open.get(&(client, ack.id)).copied() else { return };
                let message = self.messages.get_mut(&tag).expect("every in-flight message was recorded");
                // Before the PUBREC, a PUBCOMP answers a repeated PUBREL of the identifier's previous message.
                if message.acknowledged.is_some() {
                    message.completed.get_or_insert(index);
                    self.open.remove(&(client, ack.id));
                    self.done.insert((client, ack.id), tag);
                }
            }
            _ => {}
        }
    }

    fn answered(&mut self, index: RecordIndex, client: ClientIndex, ack: Ack, ends: bool) {
        let Some(tag) = self.open.get(&(client, ack.id)).copied() else { return };
        let message = self.messages.get_mut(&tag).expect("every in-flight message was recorded");
        if ack.is_error() {
            message.refused.get_or_insert((index, ack.reason));
        } else {
            message.acknowledged.get_or_insert(index);
        }
        if ends {
            message.completed.get_or_insert(index);
            self.open.remove(&(client, ack.id));
            self.done.insert((client, ack.id), tag);
        }
    }
}
