//! Writes of retained messages, and their happens-before order.

use super::RecordIndex;
use broker_core::ids::ConnId;
use sim::history::{ClientIndex, EventKind, History, MessageId, Packet, QoS};
use std::collections::BTreeMap;

/// One write of a topic's retained message; an empty payload clears it.
#[derive(Clone, Debug)]
pub struct RetainedWrite {
    /// The tag that identifies the message; `None` for an empty payload, which clears the retained message.
    pub tag: Option<MessageId>,
    /// The QoS of the retained publish.
    pub qos: QoS,
    /// Message Expiry Interval in seconds.
    pub expiry_s: Option<u32>,
    /// The client that published the retained message.
    pub client: ClientIndex,
    /// The history record and the connection of each transmission, in order. For a will message, that is its
    /// CONNECT. The operator's writes have a connection and a client that do not exist.
    pub sent: Vec<(RecordIndex, ConnId)>,
    /// The history record of the PUBACK or PUBREC. QoS 0 publishes and will messages have none.
    pub acknowledged: Option<RecordIndex>,
    /// Whether the broker refused the publish with a reason code, or the access rules may have denied it.
    pub refused: bool,
    /// Whether the retained message is a will message.
    pub will: bool,
}

impl RetainedWrite {
    /// The index of the history record in which the retained message was first sent.
    pub fn first(&self) -> RecordIndex {
        self.sent[0].0
    }

    /// Whether every transmission of this write surely took effect before any transmission of `other`.
    pub fn surely_before(&self, other: &RetainedWrite) -> bool {
        if self.will {
            return false;
        }
        let answered = self.acknowledged.is_some_and(|index| index < other.first());
        // The broker processes the packets of one connection in order.
        let in_line = self.client == other.client
            && self.sent.len() == 1
            && !other.will
            && self.sent[0].1 == other.sent[0].1
            && self.first() < other.first();
        answered || in_line
    }

    /// Whether the broker had acknowledged and accepted this retained publish before the history record
    /// `index`.
    pub fn surely_done(&self, index: RecordIndex) -> bool {
        self.acknowledged.is_some_and(|done| done < index) && !self.refused
    }
}

/// The session that a packet identifier belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PacketIdOwner<'a> {
    /// The session that all clients with this MQTT client identifier share.
    Named(&'a str),
    /// The session of a client that connected with an empty client identifier. No other client can share it.
    Unnamed(ClientIndex),
}

impl<'a> PacketIdOwner<'a> {
    fn new(client: ClientIndex, client_id: &'a str) -> Self {
        if client_id.is_empty() { PacketIdOwner::Unnamed(client) } else { PacketIdOwner::Named(client_id) }
    }
}

/// The retained publishes of each topic, in the order of their first transmission.
pub(super) fn read(history: &History) -> BTreeMap<&str, Vec<RetainedWrite>> {
    let mut writes: BTreeMap<&str, Vec<RetainedWrite>> = BTreeMap::new();
    // Clients with the same identifier share a session, so one client may resend what another one
    // sent.
    let mut owners: BTreeMap<ClientIndex, PacketIdOwner<'_>> = BTreeMap::new();
    // Maps each session's packet identifiers to their latest retained publish, as a topic and an index into
    // `writes[topic]`. The value is `None` if the latest publish was not retained.
    let mut open: BTreeMap<(PacketIdOwner<'_>, u16), Option<(&str, usize)>> = BTreeMap::new();
    for (index, record) in history.records.iter().enumerate() {
        match &record.kind {
            EventKind::Sent { client, conn, packet: Packet::Connect(connect) } => {
                owners.insert(*client, PacketIdOwner::new(*client, &connect.client_id));
                if let Some(will) = connect.will.as_ref().filter(|will| will.retain) {
                    writes.entry(&will.topic).or_default().push(RetainedWrite {
                        tag: MessageId::parse(&will.payload),
                        qos: will.qos,
                        expiry_s: will.expiry_s,
                        client: *client,
                        sent: vec![(index, *conn)],
                        acknowledged: None,
                        refused: false,
                        will: true,
                    });
                }
            }
            EventKind::Sent { client, conn, packet: Packet::Publish(publish) } => {
                let key = (owners[client], publish.id);
                if !publish.retain {
                    open.insert(key, None);
                    continue;
                }
                let list = writes.entry(&publish.topic).or_default();
                // A publish that clears a retained message has no payload to identify it, so only DUP marks
                // it as a resend.
                let resent = publish.id != 0 && (publish.dup || publish.tag().is_some());
                let again = open.get(&key).copied().flatten().filter(|(topic, at)| {
                    resent && *topic == &publish.topic[..] && list[*at].tag == publish.tag()
                });
                match again {
                    Some((_, at)) => list[at].sent.push((index, *conn)),
                    None => {
                        open.insert(key, Some((&publish.topic, list.len())));
                        list.push(RetainedWrite {
                            tag: publish.tag(),
                            qos: publish.qos,
                            expiry_s: publish.expiry_s,
                            client: *client,
                            sent: vec![(index, *conn)],
                            acknowledged: None,
                            refused: false,
                            will: false,
                        });
                    }
                }
            }
            EventKind::Received { client, packet: Packet::PubAck(ack) | Packet::PubRec(ack), .. } => {
                let known = open.get(&(owners[client], ack.id)).copied().flatten();
                if let Some(write) = known.and_then(|(topic, at)| writes.get_mut(topic)?.get_mut(at)) {
                    write.refused |= ack.is_error();
                    write.acknowledged.get_or_insert(index);
                }
            }
            _ => {}
        }
    }
    writes
}
