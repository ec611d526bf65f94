//! The codec of simulated clients.
//!
//! Clients do not use the broker's codec, so that the two ends of a connection cannot share a bug.
//! They use mqttbytes for 3.1.1 and mqtt-proto for 5.0. This module splits the stream into frames,
//! so that neither crate sees an incomplete packet. mqtt-proto rejects a PUBLISH with several
//! subscription identifiers, which the standard allows. This module therefore removes the
//! identifiers before mqtt-proto decodes the rest.

mod subscription_ids;
mod v3;
mod v5;

use crate::history::{Packet, Version};
use bytes::{Bytes, BytesMut};

/// The credentials in CONNECT. The simulated node identifies the client by its password.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Login<'a> {
    pub(crate) user: &'a str,
    pub(crate) password: &'a str,
    /// Whether the credentials travel as authentication data, in CONNECT and AUTH.
    pub(crate) is_enhanced: bool,
}

/// Encodes `packet`. Only CONNECT and AUTH use `login`.
///
/// # Panics
/// If this version cannot express the packet, or if it is not a packet ([`Packet::Garbage`]).
/// Clients encode only packets that they built themselves.
pub(crate) fn encode(version: Version, packet: &Packet, login: Login<'_>) -> Bytes {
    match version {
        Version::V311 => v3::encode(packet, login),
        Version::V5 => v5::encode(packet, login),
    }
}

/// Converts `frame`, the MQTT 3.1.1 encoding of `packet`, to MQTT 3.1. That version has another protocol name,
/// and allows DUP on all packets that can be repeated. The flag is always set, because 3.1.1 forbids it.
pub(crate) fn to_mqtt31(packet: &Packet, frame: Bytes) -> Bytes {
    match packet {
        Packet::Connect(_) => {
            let header_len = 2 + frame[1..].iter().take_while(|byte| **byte >= 0x80).count();
            let rest = frame[header_len..].strip_prefix(b"\0\x04MQTT\x04").expect("the CONNECT is of 3.1.1");
            let body = [b"\0\x06MQIsdp\x03", rest].concat();
            let mut header = vec![frame[0]];
            put_varint(&mut header, body.len()).expect("a CONNECT is shorter than 256 MiB");
            [header, body].concat().into()
        }
        Packet::PubRel(_) | Packet::Subscribe(_) | Packet::Unsubscribe(_) => {
            [&[frame[0] | 0x08], &frame[1..]].concat().into()
        }
        _ => frame,
    }
}

/// Decodes packets from a byte stream.
#[derive(Debug)]
pub(crate) struct PacketReader {
    version: Version,
    buffer: BytesMut,
}

impl PacketReader {
    pub(crate) fn new(version: Version) -> Self {
        PacketReader { version, buffer: BytesMut::new() }
    }

    /// Appends received bytes to the buffer.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Takes the next whole packet.
    ///
    /// # Errors
    /// The error message of the codec, if the bytes are not a packet that a broker may send.
    pub(crate) fn next(&mut self) -> Result<Option<Packet>, String> {
        let Some(len) = frame_len(&self.buffer)? else {
            return Ok(None);
        };
        if self.buffer.len() < len {
            return Ok(None);
        }
        let frame = self.buffer.split_to(len).freeze();
        match self.version {
            Version::V311 => v3::decode(&frame),
            Version::V5 => v5::decode(&frame),
        }
        .map(Some)
    }
}

/// The length of the frame at the start of `bytes`, if its header is complete. \[MQTT-1.5.5\]
fn frame_len(bytes: &[u8]) -> Result<Option<usize>, String> {
    let mut rest = bytes.get(1..).unwrap_or_default();
    match read_varint(&mut rest) {
        Some(remaining) => Ok(Some(bytes.len() - rest.len() + remaining as usize)),
        // The Remaining Length may still be incomplete.
        None if bytes.len() < 5 => Ok(None),
        None => Err("a remaining length of more than four bytes".to_owned()),
    }
}

fn take<'a>(rest: &mut &'a [u8], len: usize) -> Option<&'a [u8]> {
    let (taken, left) = rest.split_at_checked(len)?;
    *rest = left;
    Some(taken)
}

fn read_varint(rest: &mut &[u8]) -> Option<u32> {
    let mut value = 0_u32;
    for index in 0..4 {
        let byte = take(rest, 1)?[0];
        value |= u32::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

fn put_varint(out: &mut Vec<u8>, value: usize) -> Option<()> {
    let mut value = u32::try_from(value).ok().filter(|value| *value < 1 << 28)?;
    while value >= 0x80 {
        out.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::{Login, PacketReader, encode};
    use crate::history::{
        Ack, Connect, Disconnect, Packet, Publish, QoS, Subscribe, Subscription, Unsubscribe, Version, Will,
    };

    fn samples(version: Version) -> Vec<Packet> {
        let v5 = version == Version::V5;
        let will = Will {
            topic: "w".into(),
            payload: "gone".into(),
            qos: QoS::AtLeastOnce,
            retain: true,
            delay_s: if v5 { 3 } else { 0 },
            expiry_s: v5.then_some(9),
        };
        vec![
            Packet::Connect(Connect {
                version,
                client_id: "x".into(),
                clean_start: false,
                session_expiry_s: if v5 { 60 } else { u32::MAX },
                keep_alive_s: 7,
                receive_max: if v5 { 5 } else { u16::MAX },
                packet_bytes_max: v5.then_some(1_000),
                topic_alias_max: if v5 { 4 } else { 0 },
                will: Some(will),
            }),
            Packet::Publish(Publish {
                dup: true,
                qos: QoS::ExactlyOnce,
                retain: true,
                topic: "a/b".into(),
                id: 9,
                payload: "p1.2".into(),
                expiry_s: v5.then_some(4),
                alias: v5.then_some(2),
                topic_on_wire: true,
                user_properties: if v5 { vec![("k".into(), "v".into())] } else { Vec::new() },
                ..Publish::default()
            }),
            Packet::PubAck(Ack::ok(1)),
            Packet::PubRec(Ack { id: 2, reason: if v5 { 0x83 } else { 0 } }),
            Packet::PubRel(Ack::ok(3)),
            Packet::PubComp(Ack::ok(4)),
            Packet::Subscribe(Subscribe {
                id: 5,
                filters: vec![
                    Subscription::plain("a/#", QoS::AtMostOnce),
                    Subscription { no_local: v5, ..Subscription::plain("$share/g/+", QoS::ExactlyOnce) },
                ],
                subscription_id: v5.then_some(300),
            }),
            Packet::Unsubscribe(Unsubscribe { id: 6, filters: vec!["a".into(), "b/+".into()] }),
            Packet::PingReq,
            Packet::Disconnect(Disconnect {
                reason: if v5 { 4 } else { 0 },
                session_expiry_s: v5.then_some(8),
            }),
        ]
    }

    #[test]
    fn packets_round_trip_when_read_byte_by_byte() {
        for version in [Version::V311, Version::V5] {
            let mut reader = PacketReader::new(version);
            for packet in samples(version) {
                let bytes =
                    encode(version, &packet, Login { user: "me", password: "me", is_enhanced: false });
                let (last, head) = bytes.split_last().expect("no packet is empty");
                for byte in head {
                    reader.push(&[*byte]);
                    assert_eq!(reader.next(), Ok(None));
                }
                reader.push(&[*last]);
                assert_eq!(reader.next(), Ok(Some(packet)));
            }
        }
    }

    #[test]
    fn a_request_round_trips_with_all_its_properties() {
        let (topic, payload) = ("a/request".into(), "p1.2".into());
        let mut request = Publish { topic, payload, topic_on_wire: true, ..Publish::default() };
        request.add_request_properties();
        let request = Packet::Publish(request);
        let bytes = encode(Version::V5, &request, Login::default());
        let content_type = b"\x03\x00\x09text/p1.2";
        assert!(bytes.windows(content_type.len()).any(|window| window == content_type));
        let mut reader = PacketReader::new(Version::V5);
        reader.push(&bytes);
        assert_eq!(reader.next(), Ok(Some(request)));
    }

    #[test]
    fn several_subscription_identifiers_are_all_read() {
        let mut reader = PacketReader::new(Version::V5);
        reader.push(&[0x30, 0x0d, 0, 1, 0x61, 6, 0x0b, 1, 0x0b, 2, 0x0b, 3, 0x70, 0x61, 0x79]);
        let Ok(Some(Packet::Publish(publish))) = reader.next() else {
            panic!("a PUBLISH was sent");
        };
        assert_eq!(publish.subscription_ids, [1, 2, 3]);
        assert_eq!(&publish.payload[..], b"pay");
    }

    #[test]
    fn an_overlong_remaining_length_is_an_error() {
        let mut reader = PacketReader::new(Version::V5);
        reader.push(&[0x30, 0xff, 0xff, 0xff, 0xff, 1]);
        assert!(reader.next().is_err());
    }
}
