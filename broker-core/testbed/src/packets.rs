//! Builders of MQTT 5.0 packets and their parts.

use broker_core::auth::{AclEntry, Action, Permissions};
use broker_core::codec::packet::{
    Ack, Connect, Disconnect, Publish, QoS, Subscribe, SubscribeFilter, SubscriptionOptions, Unsubscribe,
    Will,
};
use broker_core::codec::{Packet, ReasonCode, Version};
use broker_core::ids::PacketId;
use broker_core::internal::annotation::RECORDING_ID;
use broker_core::internal::message::Message;
use broker_core::{TopicFilter, TopicName};
use bytes::Bytes;

/// At most once.
pub const QOS0: QoS = QoS::AtMostOnce;
/// At least once.
pub const QOS1: QoS = QoS::AtLeastOnce;
/// Exactly once.
pub const QOS2: QoS = QoS::ExactlyOnce;

/// A CONNECT whose session ends with the connection.
pub fn clean(client_id: &str) -> Connect {
    Connect::new(Version::V5, client_id)
}

/// A CONNECT without clean start, whose session never expires.
pub fn durable(client_id: &str) -> Connect {
    durable_for(client_id, u32::MAX)
}

/// A CONNECT without clean start, whose session expires after `expiry_s`.
pub fn durable_for(client_id: &str, expiry_s: u32) -> Connect {
    let mut connect = Connect { clean_start: false, ..clean(client_id) };
    connect.properties.session_expiry_s = Some(expiry_s);
    connect
}

/// The same CONNECT in MQTT 3.1.1.
pub fn v3(connect: Connect) -> Connect {
    Connect { version: Version::V3, properties: Default::default(), ..connect }
}

/// The same CONNECT with a Receive Maximum.
pub fn with_receive_max(receive_max: u16, mut connect: Connect) -> Connect {
    connect.properties.receive_max = receive_max.try_into().ok();
    connect
}

/// The same CONNECT with a Maximum Packet Size.
pub fn with_packet_size_max(bytes: u32, mut connect: Connect) -> Connect {
    connect.properties.packet_bytes_max = bytes.try_into().ok();
    connect
}

/// The same CONNECT with a will.
pub fn with_will(will: Will, connect: Connect) -> Connect {
    Connect { will: Some(will), ..connect }
}

/// A will with QoS 1.
pub fn will(topic: &str, payload: &str, delay_s: u32) -> Will {
    let (topic, payload) = (topic_name(topic), payload.to_owned().into());
    let mut will = Will { qos: QOS1, retain: false, topic, payload, properties: Default::default() };
    will.properties.delay_s = (delay_s > 0).then_some(delay_s);
    will
}

/// A DISCONNECT that discards the will.
pub fn disconnect() -> Packet {
    Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION))
}

/// A SUBSCRIBE to one filter.
pub fn subscribe(filter: &str, qos: QoS) -> Packet {
    Packet::Subscribe(subscription(&[filter], SubscriptionOptions { qos, ..Default::default() }))
}

/// A SUBSCRIBE with QoS 1 that creates a recording subscription.
pub fn subscribe_recording(filter: &str) -> Packet {
    let mut request = subscription(&[filter], SubscriptionOptions { qos: QOS1, ..Default::default() });
    request.properties.subscription_id = Some(RECORDING_ID);
    Packet::Subscribe(request)
}

/// The contents of a SUBSCRIBE with packet identifier 1.
pub fn subscription(filters: &[&str], options: SubscriptionOptions) -> Subscribe {
    let filters = filters.iter().map(|filter| SubscribeFilter { filter: (*filter).into(), options });
    Subscribe { id: id(1), properties: Default::default(), filters: filters.collect() }
}

/// An UNSUBSCRIBE with packet identifier 2.
pub fn unsubscribe(filter: &str) -> Packet {
    Packet::Unsubscribe(Unsubscribe { id: id(2), user: Vec::new(), filters: vec![filter.into()] })
}

/// A message with QoS 0.
pub fn message(topic: &str, payload: &str) -> Publish {
    Publish::new(topic, payload.to_owned())
}

/// A message with QoS 0 and RETAIN.
pub fn retained(topic: &str, payload: &str) -> Publish {
    Publish { retain: true, ..message(topic, payload) }
}

/// A message with QoS 0 that expires after `expiry_s`.
pub fn expiring(topic: &str, payload: &str, expiry_s: u32) -> Publish {
    let mut message = message(topic, payload);
    message.properties.message_expiry_s = Some(expiry_s);
    message
}

/// A message as a shard stores it, and as an administrator publishes it. It has no publisher or properties.
pub fn stored_message(topic: &str, payload: impl Into<Bytes>, qos: QoS) -> Message {
    let (topic, payload) = (topic_name(topic), payload.into());
    let (properties, publisher) = Default::default();
    Message { topic, payload, qos, retain: false, properties, publisher, expires_at: None }
}

/// The PUBLISH of `message`. QoS 0 ignores `id`.
pub fn with_qos(message: Publish, qos: QoS, id: u16) -> Packet {
    Packet::Publish(Publish { qos, id: PacketId::new(id).filter(|_| qos != QOS0), ..message })
}

/// A PUBLISH without properties.
pub fn publish(topic: &str, payload: &str, qos: QoS, id: u16) -> Packet {
    with_qos(message(topic, payload), qos, id)
}

/// A PUBLISH with RETAIN.
pub fn retain(topic: &str, payload: &str, qos: QoS, id: u16) -> Packet {
    with_qos(retained(topic, payload), qos, id)
}

/// A PUBLISH with topic alias 1 and the payload "x".
pub fn aliased(topic: &str, qos: QoS, id: u16) -> Packet {
    let mut message = message(topic, "x");
    message.properties.topic_alias = 1.try_into().ok();
    with_qos(message, qos, id)
}

/// A successful acknowledgement of the packet identifier `number`.
pub fn ack(number: u16) -> Ack {
    Ack::new(id(number), ReasonCode::Success)
}

/// The PUBACK or PUBREC that accepts `publish`, unless it has QoS 0.
pub fn acknowledgement(publish: &Publish) -> Option<Packet> {
    let ack = ack(publish.id?.get());
    Some(if publish.qos == QOS1 { Packet::PubAck(ack) } else { Packet::PubRec(ack) })
}

/// A packet identifier.
pub fn id(number: u16) -> PacketId {
    PacketId::new(number).expect("the identifier is not 0")
}

/// A topic name.
pub fn topic_name(topic: &str) -> TopicName {
    TopicName::parse(topic.into()).expect("a valid topic name")
}

/// A topic filter.
pub fn topic_filter(filter: &str) -> TopicFilter {
    TopicFilter::parse(&filter.into()).expect("a valid topic filter")
}

/// The payload of a message, as text.
pub fn payload(publish: &Publish) -> String {
    String::from_utf8_lossy(&publish.payload).into_owned()
}

/// The payloads of messages, as text.
pub fn payloads(messages: &[Publish]) -> Vec<String> {
    messages.iter().map(payload).collect()
}

/// Permissions that allow everything except `action` on `filters`.
pub fn denying(action: Action, filters: &[&str]) -> Permissions {
    let rules = filters.iter().map(|filter| AclEntry { allow: false, action, filter: topic_filter(filter) });
    Permissions { rules: rules.collect(), otherwise: true }
}
