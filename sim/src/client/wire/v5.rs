//! Encodes and decodes MQTT 5.0 with mqtt-proto.

use super::{Login, subscription_ids};
use crate::history::{
    Ack, AckReasons, ConnAck, Connect, Disconnect, Packet, Publish, QoS, Subscribe, Subscription,
    Unsubscribe, Version, Will,
};
use crate::node::AUTH_METHOD;
use bytes::Bytes;
use bytestring::ByteString;
use mqtt_proto::{Pid, Protocol, QoS as WireQoS, QosPid, TopicFilter, TopicName, v5};
use std::sync::Arc;

const WELL_FORMED: &str = "a client's own packets are well formed";

pub(super) fn encode(packet: &Packet, login: Login<'_>) -> Bytes {
    let packet: v5::Packet = match packet {
        Packet::Connect(connect) => connect_to(connect, login).into(),
        Packet::Publish(publish) => publish_to(publish).into(),
        Packet::PubAck(ack) => {
            v5::Puback::new(pid(ack.id), v5::PubackReasonCode::from_u8(ack.reason).expect(WELL_FORMED)).into()
        }
        Packet::PubRec(ack) => {
            v5::Pubrec::new(pid(ack.id), v5::PubrecReasonCode::from_u8(ack.reason).expect(WELL_FORMED)).into()
        }
        Packet::PubRel(ack) => {
            v5::Pubrel::new(pid(ack.id), v5::PubrelReasonCode::from_u8(ack.reason).expect(WELL_FORMED)).into()
        }
        Packet::PubComp(ack) => {
            v5::Pubcomp::new(pid(ack.id), v5::PubcompReasonCode::from_u8(ack.reason).expect(WELL_FORMED))
                .into()
        }
        Packet::Subscribe(subscribe) => subscribe_to(subscribe).into(),
        Packet::Unsubscribe(unsubscribe) => {
            let filters = unsubscribe.filters.iter().map(|filter| filter_to(filter)).collect();
            v5::Unsubscribe::new(pid(unsubscribe.id), filters).into()
        }
        Packet::PingReq => v5::Packet::Pingreq,
        Packet::Disconnect(disconnect) => {
            let reason = v5::DisconnectReasonCode::from_u8(disconnect.reason).expect(WELL_FORMED);
            let mut out = v5::Disconnect::new(reason);
            out.properties.session_expiry_interval = disconnect.session_expiry_s;
            out.into()
        }
        Packet::Auth { reason } => {
            let mut out = v5::Auth::new_success();
            out.reason_code = v5::AuthReasonCode::from_u8(*reason).expect(WELL_FORMED);
            (out.properties.auth_method, out.properties.auth_data) =
                (Some(AUTH_METHOD.into()), Some(auth_data(login)));
            out.into()
        }
        other => panic!("a 5.0 client does not send {other:?}"),
    };
    Bytes::copy_from_slice(packet.encode().expect(WELL_FORMED).as_ref())
}

pub(super) fn decode(frame: &Bytes) -> Result<Packet, String> {
    let packet = match v5::Packet::decode(frame) {
        Ok(Some(packet)) => packet,
        Ok(None) => return Err("mqtt-proto: the packet is longer than its Remaining Length".to_owned()),
        // mqtt-proto accepts only one subscription identifier. The standard allows one for each
        // matching subscription.
        Err(v5::ErrorV5::DuplicatedProperty(v5::PropertyId::SubscriptionIdentifier)) => {
            return several_subscription_ids(frame);
        }
        Err(error) => return Err(format!("mqtt-proto: {error}")),
    };
    Ok(match packet {
        v5::Packet::Connect(connect) => Packet::Connect(connect_from(&connect)),
        v5::Packet::Connack(connack) => Packet::ConnAck(connack_from(&connack)),
        v5::Packet::Publish(publish) => Packet::Publish(publish_from(publish)),
        v5::Packet::Puback(ack) => Packet::PubAck(Ack { id: ack.pid.value(), reason: ack.reason_code as u8 }),
        v5::Packet::Pubrec(ack) => Packet::PubRec(Ack { id: ack.pid.value(), reason: ack.reason_code as u8 }),
        v5::Packet::Pubrel(ack) => Packet::PubRel(Ack { id: ack.pid.value(), reason: ack.reason_code as u8 }),
        v5::Packet::Pubcomp(ack) => {
            Packet::PubComp(Ack { id: ack.pid.value(), reason: ack.reason_code as u8 })
        }
        v5::Packet::Subscribe(subscribe) => Packet::Subscribe(subscribe_from(&subscribe)),
        v5::Packet::Suback(suback) => Packet::SubAck(AckReasons {
            id: suback.pid.value(),
            reasons: suback.topics.iter().map(|code| *code as u8).collect(),
        }),
        v5::Packet::Unsubscribe(unsubscribe) => Packet::Unsubscribe(Unsubscribe {
            id: unsubscribe.pid.value(),
            filters: unsubscribe.topics.iter().map(|filter| ByteString::from(&filter[..])).collect(),
        }),
        v5::Packet::Unsuback(unsuback) => Packet::UnsubAck(AckReasons {
            id: unsuback.pid.value(),
            reasons: unsuback.topics.iter().map(|code| *code as u8).collect(),
        }),
        v5::Packet::Pingreq => Packet::PingReq,
        v5::Packet::Pingresp => Packet::PingResp,
        v5::Packet::Disconnect(disconnect) => Packet::Disconnect(Disconnect {
            reason: disconnect.reason_code as u8,
            session_expiry_s: disconnect.properties.session_expiry_interval,
        }),
        v5::Packet::Auth(auth) => Packet::Auth { reason: auth.reason_code as u8 },
    })
}

/// Decodes a PUBLISH without its subscription identifiers, and then puts them back.
fn several_subscription_ids(frame: &Bytes) -> Result<Packet, String> {
    let (frame, ids) =
        subscription_ids::extract(frame).ok_or("the property lengths of a PUBLISH are inconsistent")?;
    match v5::Packet::decode(&frame) {
        Ok(Some(v5::Packet::Publish(publish))) => {
            Ok(Packet::Publish(Publish { subscription_ids: ids, ..publish_from(publish) }))
        }
        other => Err(format!("mqtt-proto: {other:?} instead of a PUBLISH")),
    }
}

fn auth_data(login: Login<'_>) -> Bytes {
    format!("{} {}", login.password, login.user).into()
}

fn connect_to(connect: &Connect, login: Login<'_>) -> v5::Connect {
    let properties = v5::ConnectProperties {
        session_expiry_interval: (connect.session_expiry_s != 0).then_some(connect.session_expiry_s),
        receive_max: (connect.receive_max != u16::MAX).then_some(connect.receive_max),
        max_packet_size: connect.packet_bytes_max,
        topic_alias_max: (connect.topic_alias_max != 0).then_some(connect.topic_alias_max),
        auth_method: login.is_enhanced.then(|| AUTH_METHOD.into()),
        auth_data: login.is_enhanced.then(|| auth_data(login)),
        ..v5::ConnectProperties::default()
    };
    v5::Connect {
        protocol: Protocol::V500,
        clean_start: connect.clean_start,
        keep_alive: connect.keep_alive_s,
        properties,
        client_id: Arc::from(&connect.client_id[..]),
        last_will: will_to(connect),
        username: Some(Arc::from(login.user)),
        password: (!login.is_enhanced).then(|| Bytes::copy_from_slice(login.password.as_bytes())),
    }
}

fn connect_from(connect: &v5::Connect) -> Connect {
    Connect {
        version: Version::V5,
        client_id: ByteString::from(&connect.client_id[..]),
        clean_start: connect.clean_start,
        session_expiry_s: connect.properties.session_expiry_interval.unwrap_or(0),
        keep_alive_s: connect.keep_alive,
        receive_max: connect.properties.receive_max.unwrap_or(u16::MAX),
        packet_bytes_max: connect.properties.max_packet_size,
        topic_alias_max: connect.properties.topic_alias_max.unwrap_or(0),
        will: connect.last_will.as_ref().map(will_from),
    }
}

fn will_to(connect: &Connect) -> Option<v5::LastWill> {
    let will = connect.will.as_ref()?;
    let mut out = v5::LastWill::new(qos_to(will.qos), topic_to(&will.topic), will.payload.clone());
    out.retain = will.retain;
    let properties = properties_to(&connect.will_message()?);
    out.properties = v5::WillProperties {
        delay_interval: (will.delay_s != 0).then_some(will.delay_s),
        payload_is_utf8: properties.payload_is_utf8,
        message_expiry_interval: properties.message_expiry_interval,
        content_type: properties.content_type,
        response_topic: properties.response_topic,
        correlation_data: properties.correlation_data,
        user_properties: properties.user_properties,
    };
    Some(out)
}

fn will_from(will: &v5::LastWill) -> Will {
    Will {
        topic: ByteString::from(&will.topic_name[..]),
        payload: will.payload.clone(),
        qos: qos_from(will.qos),
        retain: will.retain,
        delay_s: will.properties.delay_interval.unwrap_or(0),
        expiry_s: will.properties.message_expiry_interval,
    }
}

fn connack_from(connack: &v5::Connack) -> ConnAck {
    let properties = &connack.properties;
    ConnAck {
        session_present: connack.session_present,
        reason: connack.reason_code as u8,
        receive_max: properties.receive_max.unwrap_or(u16::MAX),
        packet_bytes_max: properties.max_packet_size,
        topic_alias_max: properties.topic_alias_max.unwrap_or(0),
        session_expiry_s: properties.session_expiry_interval,
        keep_alive_s: properties.server_keep_alive,
        assigned_client_id: properties.assigned_client_id.as_ref().map(|id| ByteString::from(&id[..])),
    }
}

fn publish_to(publish: &Publish) -> v5::Publish {
    let qos_pid = match publish.qos {
        QoS::AtMostOnce => QosPid::Level0,
        QoS::AtLeastOnce => QosPid::Level1(pid(publish.id)),
        QoS::ExactlyOnce => QosPid::Level2(pid(publish.id)),
    };
    let topic = if publish.topic_on_wire { topic_to(&publish.topic) } else { topic_to("") };
    let mut out = v5::Publish::new(qos_pid, topic, publish.payload.clone());
    out.dup = publish.dup;
    out.retain = publish.retain;
    out.properties = properties_to(publish);
    out
}

fn properties_to(publish: &Publish) -> v5::PublishProperties {
    let user = publish.user_properties.iter();
    v5::PublishProperties {
        message_expiry_interval: publish.expiry_s,
        topic_alias: publish.alias,
        response_topic: publish.response_topic.as_ref().map(|topic| topic_to(topic)),
        correlation_data: publish.correlation.clone(),
        content_type: publish.content_type.as_ref().map(|value| value[..].into()),
        payload_is_utf8: publish.payload_is_utf8,
        user_properties: user
            .map(|(name, value)| v5::UserProperty { name: name[..].into(), value: value[..].into() })
            .collect(),
        ..v5::PublishProperties::default()
    }
}

fn publish_from(publish: v5::Publish) -> Publish {
    let properties = publish.properties;
    let user = properties.user_properties.iter();
    let user = user.map(|one| (ByteString::from(&one.name[..]), ByteString::from(&one.value[..])));
    Publish {
        dup: publish.dup,
        qos: qos_from(publish.qos_pid.qos()),
        retain: publish.retain,
        topic: ByteString::from(&publish.topic_name[..]),
        id: publish.qos_pid.pid().map_or(0, Pid::value),
        payload: publish.payload,
        expiry_s: properties.message_expiry_interval,
        alias: properties.topic_alias,
        topic_on_wire: !publish.topic_name.is_empty(),
        subscription_ids: properties.subscription_id.map(v5::VarByteInt::value).into_iter().collect(),
        response_topic: properties.response_topic.map(|topic| ByteString::from(&topic[..])),
        correlation: properties.correlation_data,
        content_type: properties.content_type.map(|value| ByteString::from(&value[..])),
        payload_is_utf8: properties.payload_is_utf8,
        user_properties: user.collect(),
    }
}

fn subscribe_to(subscribe: &Subscribe) -> v5::Subscribe {
    let filters = subscribe.filters.iter().map(|one| {
        let retain_handling = v5::RetainHandling::from_u8(one.retain_handling).expect(WELL_FORMED);
        let options = v5::SubscriptionOptions {
            max_qos: qos_to(one.qos),
            no_local: one.no_local,
            retain_as_published: one.retain_as_published,
            retain_handling,
        };
        (filter_to(&one.filter), options)
    });
    let mut out = v5::Subscribe::new(pid(subscribe.id), filters.collect());
    out.properties.subscription_id =
        subscribe.subscription_id.map(|id| v5::VarByteInt::try_from(id).expect(WELL_FORMED));
    out
}

fn subscribe_from(subscribe: &v5::Subscribe) -> Subscribe {
    let filters = subscribe.topics.iter().map(|(filter, options)| Subscription {
        filter: ByteString::from(&filter[..]),
        qos: qos_from(options.max_qos),
        no_local: options.no_local,
        retain_as_published: options.retain_as_published,
        retain_handling: options.retain_handling as u8,
    });
    Subscribe {
        id: subscribe.pid.value(),
        filters: filters.collect(),
        subscription_id: subscribe.properties.subscription_id.map(v5::VarByteInt::value),
    }
}

fn pid(id: u16) -> Pid {
    Pid::try_from(id).expect(WELL_FORMED)
}

fn topic_to(topic: &str) -> TopicName {
    TopicName::try_from(topic).expect(WELL_FORMED)
}

fn filter_to(filter: &str) -> TopicFilter {
    TopicFilter::try_from(filter).expect(WELL_FORMED)
}

const fn qos_to(qos: QoS) -> WireQoS {
    match qos {
        QoS::AtMostOnce => WireQoS::Level0,
        QoS::AtLeastOnce => WireQoS::Level1,
        QoS::ExactlyOnce => WireQoS::Level2,
    }
}

const fn qos_from(qos: WireQoS) -> QoS {
    match qos {
        WireQoS::Level0 => QoS::AtMostOnce,
        WireQoS::Level1 => QoS::AtLeastOnce,
        WireQoS::Level2 => QoS::ExactlyOnce,
    }
}
