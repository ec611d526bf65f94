//! Decodes frames into packets, and rejects from clients the packets that only a server may send.

mod connect;
mod publish;
mod reply;
mod subscribe;

pub use super::property::USER_PROPERTIES_MAX;
pub use connect::{ProtocolDialect, answer_version, dialect};
pub(crate) use publish::decode_publish_properties;
pub use subscribe::FILTERS_MAX;

use super::error::DecodeError;
use super::framing::Frame;
use super::packet::{Connect, Packet, PacketType, Version};
use super::read::PacketReader;
use super::reason::ReasonCode;

/// Decodes the packet in `frame`, rejecting trailing bytes. A CONNECT is decoded in the version
/// that it announces, regardless of `version`.
///
/// Strings, payload and binary data are slices of the frame, so they keep its read buffer alive.
///
/// # Errors
/// If the packet is invalid. The error names the offending field and the reason code for closing
/// the connection.
pub fn decode(version: Version, frame: Frame) -> Result<Packet, DecodeError> {
    let Frame { packet_type, flags, body } = frame;
    let mut body = PacketReader::new(body);
    let packet = match packet_type {
        PacketType::Connect => Packet::Connect(Box::new(connect::connect(&mut body)?)),
        PacketType::ConnAck => Packet::ConnAck(connect::conn_ack(version, &mut body)?),
        // The payload takes the rest of the body.
        PacketType::Publish => return publish::publish(version, flags, &mut body).map(Packet::Publish),
        PacketType::PubAck => Packet::PubAck(reply::ack(version, packet_type, &mut body)?),
        PacketType::PubRec => Packet::PubRec(reply::ack(version, packet_type, &mut body)?),
        PacketType::PubRel => Packet::PubRel(reply::ack(version, packet_type, &mut body)?),
        PacketType::PubComp => Packet::PubComp(reply::ack(version, packet_type, &mut body)?),
        PacketType::Subscribe => Packet::Subscribe(subscribe::subscribe(version, &mut body)?),
        PacketType::SubAck => Packet::SubAck(subscribe::sub_ack(version, &mut body)?),
        PacketType::Unsubscribe => Packet::Unsubscribe(subscribe::unsubscribe(version, &mut body)?),
        PacketType::UnsubAck => Packet::UnsubAck(subscribe::unsub_ack(version, &mut body)?),
        PacketType::PingReq => Packet::PingReq,
        PacketType::PingResp => Packet::PingResp,
        PacketType::Disconnect => Packet::Disconnect(reply::disconnect(version, &mut body)?),
        PacketType::Auth => Packet::Auth(reply::auth(version, &mut body)?),
    };
    body.end()?;
    Ok(packet)
}

/// Decodes the first packet of a connection, which must be a CONNECT. \[MQTT-3.1.0-1\]
///
/// # Errors
/// 0x82 for any other packet, 0x84 for a version other than 3.1, 3.1.1 and 5.0, and otherwise the
/// errors of [`decode`]. [`answer_version`] gives the protocol version for the CONNACK, if one is
/// due.
pub fn decode_connect(frame: Frame) -> Result<Connect, DecodeError> {
    if frame.packet_type() != PacketType::Connect {
        return Err(DecodeError::protocol("first packet", "is not CONNECT"));
    }
    let mut body = PacketReader::new(frame.body);
    let connect = connect::connect(&mut body)?;
    body.end()?;
    Ok(connect)
}

/// Checks that a client is allowed to send `packet`. Packet ordering is checked by the gateway.
///
/// # Errors
/// 0x82 for a packet type, property or reason code that only servers may send.
pub fn check_from_client(packet: &Packet) -> Result<(), DecodeError> {
    match packet {
        Packet::ConnAck(_) | Packet::SubAck(_) | Packet::UnsubAck(_) | Packet::PingResp => {
            Err(DecodeError::protocol(packet.packet_type().name(), "may only be sent by a server"))
        }
        Packet::Publish(publish) if !publish.properties.subscription_ids.is_empty() => {
            // [MQTT-3.3.4-6]
            Err(DecodeError::protocol("subscription identifier", "may only be set by a server"))
        }
        Packet::Disconnect(disconnect) if disconnect.properties.server_reference.is_some() => {
            Err(DecodeError::protocol("server reference", "may only be set by a server"))
        }
        Packet::Disconnect(disconnect) if !client_disconnects_with(disconnect.reason) => {
            Err(DecodeError::protocol("DISCONNECT", "has a reason code that only a server may send"))
        }
        Packet::Auth(auth) if auth.reason == ReasonCode::Success => {
            Err(DecodeError::protocol("AUTH", "has a reason code that only a server may send")) // [MQTT-3.15.2-1]
        }
        _ => Ok(()),
    }
}

/// Whether a client may use `reason` in DISCONNECT. \[MQTT-3.14.2.1\]
fn client_disconnects_with(reason: ReasonCode) -> bool {
    matches!(
        reason.code(),
        0x00 | 0x04 | 0x80..=0x83 | 0x90 | 0x93..=0x99
    )
}
