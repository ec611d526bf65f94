//! Tests of delivery through a whole gateway.

use super::{ConnId, Gateway, ShardId};
use crate::api::Output;
use crate::auth::{Decision, Permissions};
use crate::base::ids::{SessionEpoch, SessionId};
use crate::base::limits::Limits;
use crate::base::rng::Rng;
use crate::codec::packet::{Connect, Packet, QoS, SubscriptionOptions, Version};
use crate::codec::{self, Framer};
use crate::gateway::clean_subscriptions::DeliveryPath;
use crate::gateway::connect::session_takeover::AttachResult;
use crate::gateway::{ClientIntent, PacketIdRanges};
use crate::message::Message;
use crate::replication::RequestWindow;
use crate::shard::FencingToken;
use crate::topic::{TopicFilter, TopicName};
use bytes::BytesMut;
use std::rc::Rc;

const CLIENT: ConnId = ConnId(1);
const SHARD: ShardId = ShardId(1);

/// Returns a gateway with one clean session that is subscribed to all messages from `SHARD`.
fn with_a_subscriber() -> Gateway {
    let mut gateway = Gateway::new(Limits::default(), PacketIdRanges::of(2), Rng::from_seed(1));
    gateway.open(CLIENT, "peer".to_owned());
    let mut connect = BytesMut::new();
    codec::encode(
        Version::V5,
        &Packet::Connect(Box::new(Connect::new(Version::V5, "subscriber"))),
        &mut connect,
    );
    gateway.on_bytes(CLIENT, connect.freeze());
    gateway.authenticated(CLIENT, Decision::Allowed(Permissions::all().into()));
    let Some(ClientIntent::Attach { receipt, .. }) = gateway.shared.intents.pop() else {
        panic!("CONNECT must produce an attach intent")
    };
    let session = FencingToken { session_id: SessionId(1), epoch: SessionEpoch(1) };
    let attached = AttachResult { session, present: false, durable: false, from: &[] };
    gateway.confirm_attach(receipt, RequestWindow::<(), ()>::new().at_once(), &attached);
    let filter = TopicFilter::parse(&"#".into()).expect("valid");
    let options = SubscriptionOptions { qos: QoS::ExactlyOnce, ..SubscriptionOptions::default() };
    assert_eq!(gateway.prepare_clean(CLIENT, &filter, options, None), Ok(true));
    gateway.activate_clean(CLIENT, &filter, SHARD, DeliveryPath::Unlogged);
    gateway.activate_clean(CLIENT, &filter, SHARD, DeliveryPath::Queued);
    assert_eq!(received(&mut gateway), "", "nothing is published yet");
    gateway
}

fn publish(gateway: &mut Gateway, path: DeliveryPath, qos: QoS, payload: &'static str) {
    let message = Message::new(TopicName::parse("t".into()).expect("valid"), payload.into(), qos);
    assert!(gateway.deliver_from_shard(SHARD, path, &Rc::new(message), true));
}

/// Returns the payloads sent to the client since the last call.
fn received(gateway: &mut Gateway) -> String {
    let (mut out, mut framer, mut payloads) = (Vec::new(), Framer::new(u32::MAX), Vec::new());
    gateway.drain(&mut out);
    for output in out {
        if let Output::SendClient { bytes, .. } = output {
            framer.push(bytes);
        }
    }
    while let Some(frame) = framer.next_frame().expect("whole packets") {
        if let Packet::Publish(publish) = codec::decode(Version::V5, frame).expect("valid") {
            payloads.push(String::from_utf8(publish.payload.to_vec()).expect("a text"));
        }
    }
    payloads.join(" ")
}

#[test]
fn only_qos_0_waits_for_all_pending_subscriptions() {
    let mut gateway = with_a_subscriber();
    gateway.conns.raise_retained_barrier(CLIENT, SHARD);
    gateway.conns.raise_retained_barrier(CLIENT, SHARD);
    publish(&mut gateway, DeliveryPath::Unlogged, QoS::AtMostOnce, "zero");
    // QoS 1 and 2 messages must not wait for the retained messages: a later message that arrives
    // through the shard's queue would overtake them.
    publish(&mut gateway, DeliveryPath::Unlogged, QoS::AtLeastOnce, "one");
    publish(&mut gateway, DeliveryPath::Unlogged, QoS::ExactlyOnce, "two");
    publish(&mut gateway, DeliveryPath::Queued, QoS::AtLeastOnce, "queued");
    assert_eq!(received(&mut gateway), "one two queued");
    gateway.lower_retained_barrier(CLIENT, SHARD);
    assert_eq!(received(&mut gateway), "", "another subscription is pending");
    gateway.lower_retained_barrier(CLIENT, SHARD);
    assert_eq!(received(&mut gateway), "zero");
    publish(&mut gateway, DeliveryPath::Unlogged, QoS::AtMostOnce, "later");
    assert_eq!(received(&mut gateway), "later");
}
