//! The wire codec for MQTT 3.1, 3.1.1 and 5.0. It validates strictly, and handles both client and
//! server packets.
//!
//! [`Framer`] splits a stream into frames and is the only part that handles partial input.
//! [`decode`] parses exactly one frame, and [`encode`] is its inverse. The codec checks the syntax
//! and the rules that apply to a single packet. It has no session state, so it does not detect
//! packets out of order or an alias above the negotiated maximum, and it does not validate topic
//! filters. [`check_from_client`] is a separate step because only the caller knows who sent the
//! packet.

mod decode;
mod encode;
mod error;
mod framing;
pub mod packet;
mod property;
mod read;
mod reason;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use decode::decode_publish_properties;
pub use decode::{
    FILTERS_MAX, ProtocolDialect, USER_PROPERTIES_MAX, answer_version, check_from_client, decode,
    decode_connect, dialect,
};
pub(crate) use encode::encode_connect;
pub use encode::{PublishHead, encode, encoded_len, fit};
pub use error::DecodeError;
pub use framing::{Frame, Framer, PACKET_BYTES_MAX};
pub use packet::{Packet, PacketType, QoS, Version};
pub use reason::ReasonCode;
