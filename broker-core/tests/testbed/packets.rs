//! The packets that a testbed's clients send.

use broker_core::codec::packet::{
    Ack, Connect, Publish, QoS, Subscribe, SubscribeFilter, SubscriptionOptions,
};
use broker_core::codec::{Packet, ReasonCode, Version};
use broker_core::ids::PacketId;

pub(crate) fn durable(client_id: &str) -> Connect {
    let mut connect = Connect { clean_start: false, keep_alive_s: 0, ..Connect::new(Version::V5, client_id) };
    connect.properties.session_expiry_s = Some(u32::MAX);
    connect
}

pub(crate) fn subscription(filter: &str) -> Packet {
    let options = SubscriptionOptions { qos: QoS::ExactlyOnce, ..SubscriptionOptions::default() };
    let filters = vec![SubscribeFilter { filter: filter.into(), options }];
    Packet::Subscribe(Subscribe { id: id(1), properties: Default::default(), filters })
}

pub(crate) fn message(topic: &str, payload: &str) -> Publish {
    Publish::new(topic, payload.to_owned())
}

pub(crate) fn payload(publish: &Publish) -> String {
    String::from_utf8_lossy(&publish.payload).into_owned()
}

pub(crate) fn id(number: u16) -> PacketId {
    PacketId::new(number).expect("not zero")
}

pub(crate) fn ack(id: PacketId) -> Ack {
    Ack::new(id, ReasonCode::Success)
}
