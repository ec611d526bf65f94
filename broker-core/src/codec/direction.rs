//! Rejects packets, properties and reason codes that only a server may send.

use super::error::DecodeError;
use super::packet::Packet;
use super::reason::ReasonCode;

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
