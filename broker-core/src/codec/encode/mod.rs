//! Encodes packets into bytes.

mod connect;
mod publish;
mod reply;
mod subscribe;

pub use publish::PublishHead;

use super::packet::{AckProperties, Connect, Packet, PacketType, UserProperties, Version};
use super::write::{ByteSink, CountingSink};
use bytes::BytesMut;
use bytestring::ByteString;

/// Encodes `packet` for `version` and appends it to `out`. For 3.1.1, fields that exist only in 5.0
/// are omitted. A CONNECT is encoded in its own version.
///
/// # Panics
/// If the packet cannot be encoded, which is a bug in the caller: a string or binary data over
/// 65,535 bytes, a body over 268,435,455 bytes, a PUBLISH whose packet identifier is inconsistent
/// with its QoS, a 3.1.1 PUBLISH without a topic, or AUTH in 3.1.1.
pub fn encode(version: Version, packet: &Packet, out: &mut BytesMut) {
    let body_bytes = body_bytes(version, packet);
    out.reserve(packet_bytes(body_bytes));
    out.u8(first_byte(version, packet));
    out.varint(body_bytes);
    body(version, packet, out);
}

/// Like [`encode`], for a CONNECT that may use MQTT 3.1 or the bridge flag.
pub(crate) fn encode_connect(connect: &Connect, level: u8, is_bridge: bool, out: &mut BytesMut) {
    let mut body = BytesMut::new();
    connect::connect_in_dialect(connect, level, is_bridge, &mut body);
    out.u8(PacketType::Connect.number() << 4);
    out.varint(body.len());
    out.slice(&body);
}

/// How many bytes [`encode`] would append.
///
/// # Panics
/// In the same cases as [`encode`].
pub fn encoded_len(version: Version, packet: &Packet) -> usize {
    packet_bytes(body_bytes(version, packet))
}

/// Shrinks `packet` to `bytes_max`, the receiver's Maximum Packet Size, by removing first the user
/// properties and then the reason string of an acknowledgement, DISCONNECT or AUTH. Returns false
/// if the packet is still too large; it must not be sent then. \[MQTT-3.1.2-24, 3.2.2-19, 3.2.2-20,
/// 3.4.2-2, 3.4.2-3, 3.14.2-3, 3.14.2-4\]
///
/// # Panics
/// In the same cases as [`encode`].
pub fn fit(version: Version, packet: &mut Packet, bytes_max: u32) -> bool {
    let fits = |packet: &Packet| encoded_len(version, packet) <= bytes_max as usize;
    if fits(packet) {
        return true;
    }
    let Some((user, _)) = removable_properties(packet) else { return false };
    user.clear();
    if fits(packet) {
        return true;
    }
    if let Some((_, reason_string)) = removable_properties(packet) {
        *reason_string = None;
    }
    fits(packet)
}

/// The properties that may be removed to shrink `packet`: user properties and reason string.
fn removable_properties(packet: &mut Packet) -> Option<(&mut UserProperties, &mut Option<ByteString>)> {
    match packet {
        Packet::ConnAck(ack) => Some((&mut ack.properties.user, &mut ack.properties.reason_string)),
        Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubRel(ack) | Packet::PubComp(ack) => {
            Some(removable_ack_properties(&mut ack.properties))
        }
        Packet::SubAck(ack) => Some(removable_ack_properties(&mut ack.properties)),
        Packet::UnsubAck(ack) => Some(removable_ack_properties(&mut ack.properties)),
        Packet::Disconnect(end) => Some((&mut end.properties.user, &mut end.properties.reason_string)),
        Packet::Auth(auth) => Some((&mut auth.properties.user, &mut auth.properties.reason_string)),
        // The user properties of these packets belong to the application and must be preserved.
        Packet::Connect(_) | Packet::Publish(_) | Packet::Subscribe(_) | Packet::Unsubscribe(_) => None,
        Packet::PingReq | Packet::PingResp => None,
    }
}

fn removable_ack_properties(
    properties: &mut AckProperties,
) -> (&mut UserProperties, &mut Option<ByteString>) {
    (&mut properties.user, &mut properties.reason_string)
}

/// The first byte of the fixed header: packet type and flags.
fn first_byte(version: Version, packet: &Packet) -> u8 {
    let packet_type = packet.packet_type();
    match packet {
        Packet::Publish(publish) => PublishHead::of(publish).first_byte(version),
        _ => packet_type.number() << 4 | packet_type.flags().unwrap_or_default(),
    }
}

/// The total size of a packet whose body has `body_bytes` bytes.
pub(super) fn packet_bytes(body_bytes: usize) -> usize {
    let mut head = CountingSink(1);
    head.varint(body_bytes);
    head.0 + body_bytes
}

fn body_bytes(version: Version, packet: &Packet) -> usize {
    let mut count = CountingSink(0);
    body(version, packet, &mut count);
    count.0
}

fn body<S: ByteSink>(version: Version, packet: &Packet, sink: &mut S) {
    match packet {
        Packet::Connect(connect) => connect::connect(connect, sink),
        Packet::ConnAck(ack) => connect::conn_ack(version, ack, sink),
        Packet::Publish(publish) => {
            PublishHead::of(publish).variable_header(version, sink);
            sink.slice(&publish.payload);
        }
        Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubRel(ack) | Packet::PubComp(ack) => {
            reply::ack(version, ack, sink);
        }
        Packet::Subscribe(subscribe) => subscribe::subscribe(version, subscribe, sink),
        Packet::SubAck(ack) => subscribe::sub_ack(version, ack, sink),
        Packet::Unsubscribe(unsubscribe) => subscribe::unsubscribe(version, unsubscribe, sink),
        Packet::UnsubAck(ack) => subscribe::unsub_ack(version, ack, sink),
        Packet::PingReq | Packet::PingResp => {}
        Packet::Disconnect(disconnect) => reply::disconnect(version, disconnect, sink),
        Packet::Auth(auth) => reply::auth(version, auth, sink),
    }
}
