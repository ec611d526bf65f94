//! PUBACK, PUBREC, PUBREL, PUBCOMP, DISCONNECT and AUTH: packets with a reason code and properties.
//! \[MQTT-3.4 to 3.7, 3.14, 3.15\]

use crate::codec::error::DecodeError;
use crate::codec::packet::{
    Ack, AckProperties, Auth, AuthProperties, Disconnect, DisconnectProperties, PacketType, Version,
};
use crate::codec::property::{PropertyId, PropertyReader};
use crate::codec::read::PacketReader;
use crate::codec::reason::ReasonCode;

#[inline]
pub(super) fn ack(version: Version, packet: PacketType, body: &mut PacketReader) -> Result<Ack, DecodeError> {
    let id = body.packet_id()?;
    let reason = match version {
        Version::V3 => ReasonCode::Success,
        Version::V5 => optional_reason(packet, body)?,
    };
    Ok(Ack { id, reason, properties: optional(version, body, ack_properties)? })
}

pub(super) fn disconnect(version: Version, body: &mut PacketReader) -> Result<Disconnect, DecodeError> {
    let reason = match version {
        Version::V3 => ReasonCode::NORMAL_DISCONNECTION,
        Version::V5 => optional_reason(PacketType::Disconnect, body)?,
    };
    Ok(Disconnect { reason, properties: optional(version, body, disconnect_properties)? })
}

pub(super) fn auth(version: Version, body: &mut PacketReader) -> Result<Auth, DecodeError> {
    if version == Version::V3 {
        return Err(DecodeError::malformed("packet type", "is 15, which is reserved in MQTT 3.1.1"));
    }
    if body.is_empty() {
        return Ok(Auth { reason: ReasonCode::Success, properties: AuthProperties::default() });
    }
    let reason = reason_for(PacketType::Auth, body.u8("reason code")?)?;
    let properties = auth_properties(body)?;
    // [MQTT-3.15.2.2.2] requires the method, but 3.15.2.1 allows a plain success to omit the reason
    // code and all properties.
    let plain = reason == ReasonCode::Success && properties == AuthProperties::default();
    if properties.method.is_none() && !plain {
        return Err(DecodeError::protocol("authentication method", "is missing"));
    }
    Ok(Auth { reason, properties })
}

/// Parses a reason code and checks that it is valid for the packet type.
pub(super) fn reason_for(packet: PacketType, code: u8) -> Result<ReasonCode, DecodeError> {
    ReasonCode::new(code)
        .filter(|reason| reason.belongs_to(packet))
        .ok_or(DecodeError::malformed("reason code", "is not valid for this packet type"))
}

/// Reads the properties common to all acknowledgements.
pub(super) fn ack_properties(body: &mut PacketReader) -> Result<AckProperties, DecodeError> {
    let mut properties = AckProperties::default();
    let mut list = PropertyReader::read(body)?;
    while let Some(id) = list.next_id()? {
        match id {
            PropertyId::ReasonString => properties.reason_string = Some(list.string()?),
            PropertyId::UserProperty => list.user(&mut properties.user)?,
            other => return Err(other.not_allowed()),
        }
    }
    Ok(properties)
}

/// Reads a reason code that defaults to success if omitted. \[MQTT-3.4.2.1, 3.14.2.1\]
fn optional_reason(packet: PacketType, body: &mut PacketReader) -> Result<ReasonCode, DecodeError> {
    if body.is_empty() {
        return Ok(ReasonCode::Success);
    }
    reason_for(packet, body.u8("reason code")?)
}

/// Reads a property list that may be omitted, including its length. \[MQTT-3.4.2.2.1, 3.14.2.2.1\]
fn optional<T: Default>(
    version: Version,
    body: &mut PacketReader,
    read: impl FnOnce(&mut PacketReader) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    if version == Version::V3 || body.is_empty() { Ok(T::default()) } else { read(body) }
}

fn disconnect_properties(body: &mut PacketReader) -> Result<DisconnectProperties, DecodeError> {
    let mut properties = DisconnectProperties::default();
    let mut list = PropertyReader::read(body)?;
    while let Some(id) = list.next_id()? {
        match id {
            PropertyId::SessionExpiry => properties.session_expiry_s = Some(list.u32()?),
            PropertyId::ReasonString => properties.reason_string = Some(list.string()?),
            PropertyId::UserProperty => list.user(&mut properties.user)?,
            PropertyId::ServerReference => properties.server_reference = Some(list.string()?),
            other => return Err(other.not_allowed()),
        }
    }
    Ok(properties)
}

fn auth_properties(body: &mut PacketReader) -> Result<AuthProperties, DecodeError> {
    let mut properties = AuthProperties::default();
    let mut list = PropertyReader::read(body)?;
    while let Some(id) = list.next_id()? {
        match id {
            PropertyId::AuthMethod => properties.method = Some(list.string()?),
            PropertyId::AuthData => properties.data = Some(list.bytes()?),
            PropertyId::ReasonString => properties.reason_string = Some(list.string()?),
            PropertyId::UserProperty => list.user(&mut properties.user)?,
            other => return Err(other.not_allowed()),
        }
    }
    Ok(properties)
}
