//! PUBLISH. \[MQTT-3.3\]

use crate::codec::error::DecodeError;
use crate::codec::packet::{Publish, PublishExtras, PublishProperties, QoS, Version};
use crate::codec::property::{PropertyId, PropertyReader};
use crate::codec::read::PacketReader;
use bytes::Bytes;
use bytestring::ByteString;

#[inline]
pub(super) fn publish(version: Version, flags: u8, body: &mut PacketReader) -> Result<Publish, DecodeError> {
    let dup = flags & 0b1000 != 0;
    let qos = QoS::try_from(flags >> 1 & 0b11).map_err(|_| DecodeError::malformed("QoS", "is 3"))?; // [MQTT-3.3.1-4]
    if dup && qos == QoS::AtMostOnce {
        return Err(DecodeError::malformed("DUP", "is set with QoS 0")); // [MQTT-3.3.1-2]
    }
    let topic = topic(version, body)?;
    let id = (qos != QoS::AtMostOnce).then(|| body.packet_id()).transpose()?;
    let properties = match version {
        Version::V3 => PublishProperties::default(),
        Version::V5 if body.skip_empty_properties() => PublishProperties::default(),
        Version::V5 => publish_properties(body)?,
    };
    if topic.is_empty() && properties.topic_alias.is_none() {
        return Err(DecodeError::protocol("topic name", "is empty and there is no topic alias")); // [MQTT-3.3.2-8]
    }
    Ok(Publish { dup, qos, retain: flags & 0b0001 != 0, topic, id, properties, payload: body.rest() })
}

/// Reads the topic name. In 5.0 it may be empty; the caller then checks for a topic alias after
/// reading the properties.
fn topic(version: Version, body: &mut PacketReader) -> Result<ByteString, DecodeError> {
    if version == Version::V5 && body.skip_empty_string() {
        return Ok(ByteString::new());
    }
    Ok(body.topic("topic name")?.into_text())
}

fn publish_properties(body: &mut PacketReader) -> Result<PublishProperties, DecodeError> {
    let mut properties = PublishProperties::default();
    let mut extras = PublishExtras::default();
    let mut list = PropertyReader::read(body)?.with_many_subscription_ids();
    while let Some(id) = list.next_id()? {
        match id {
            PropertyId::PayloadFormat => properties.payload_format = Some(list.payload_format()?),
            PropertyId::MessageExpiry => properties.message_expiry_s = Some(list.u32()?),
            PropertyId::TopicAlias => properties.topic_alias = Some(list.nonzero_u16()?), // [MQTT-3.3.2-8]
            PropertyId::UserProperty => list.user(&mut properties.user)?,
            PropertyId::SubscriptionId => properties.subscription_ids.push(list.subscription_id()?),
            PropertyId::ResponseTopic => extras.response_topic = Some(list.topic()?),
            PropertyId::CorrelationData => extras.correlation_data = Some(list.bytes()?),
            PropertyId::ContentType => extras.content_type = Some(list.string()?),
            other => return Err(other.not_allowed()),
        }
    }
    properties.extras = extras.boxed();
    Ok(properties)
}

/// Decodes the property list of a PUBLISH, with its length prefix, outside of a packet.
pub(crate) fn decode_publish_properties(bytes: Bytes) -> Result<PublishProperties, DecodeError> {
    let mut reader = PacketReader::new(bytes);
    let properties = publish_properties(&mut reader)?;
    reader.end().map(|()| properties)
}
