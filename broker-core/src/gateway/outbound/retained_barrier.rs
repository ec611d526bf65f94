//! Keeps live QoS 0 messages from overtaking the retained messages of a new subscription. Retained
//! messages arrive through the shard's queue for this gateway, which QoS 0 messages bypass.

use super::deliver::{DeliveryOptions, Live};
use super::delivery_queues::Delivery;
use crate::base::ids::{ConnId, ShardId};
use crate::gateway::connection::Conn;
use crate::gateway::state::Gateway;

impl Gateway {
    /// Starts buffering a connection's QoS 0 messages from `shard` for a new subscription. They are
    /// held until [`Gateway::caught_up`] has been called once for each such subscription.
    pub fn fall_behind(&mut self, id: ConnId, shard: ShardId) {
        if let Some(link) = self.conns.get_mut(&id).and_then(Conn::link_mut) {
            link.rare.behind.shards.entry(shard).or_default().subscriptions += 1;
        }
    }

    /// Records that all retained messages of one subscription have arrived from `shard`. After the
    /// last pending subscription, delivers the buffered messages.
    pub fn caught_up(&mut self, id: ConnId, shard: ShardId) {
        let Some(mut client) = self.client(id) else { return };
        let Some(link) = client.conn.link_mut() else { return };
        let Some(waiting) = link.rare.behind.shards.get_mut(&shard) else { return };
        waiting.subscriptions -= 1;
        if waiting.subscriptions > 0 {
            return;
        }
        let deliveries = link.rare.behind.shards.remove(&shard).map(|waiting| waiting.deliveries);
        for Delivery { message, qos, retain, subscription_ids } in deliveries.into_iter().flatten() {
            if let Some(link) = client.conn.link_mut() {
                link.local_queue_bytes -= message.size();
            }
            client
                .deliver(&mut Live::kept(&message), DeliveryOptions { qos, retain, ids: &subscription_ids });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnId, Gateway, ShardId};
    use crate::api::Output;
    use crate::auth::{Decision, Permissions};
    use crate::base::ids::{Epoch, Incarnation};
    use crate::base::limits::Limits;
    use crate::base::rng::Rng;
    use crate::codec::packet::{Connect, Packet, PublishProperties, QoS, SubscriptionOptions, Version};
    use crate::codec::{self, Framer};
    use crate::gateway::connect::session_takeover::Attached;
    use crate::gateway::hub::DeliveryPath;
    use crate::gateway::{Intent, PacketIdRanges};
    use crate::message::Message;
    use crate::replication::Upstream;
    use crate::shard::Attachment;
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
        gateway.bytes(CLIENT, connect.freeze());
        gateway.authenticated(CLIENT, Decision::Allowed(Permissions::all().into()));
        let Some(Intent::Attach { receipt, .. }) = gateway.shared.intents.pop_front() else {
            panic!("CONNECT asks for a session")
        };
        let session = Attachment { incarnation: Incarnation(1), epoch: Epoch(1) };
        let attached = Attached { session, present: false, durable: false, from: &[] };
        gateway.confirm_attach(receipt, Upstream::<(), ()>::new().at_once(), &attached);
        let filter = TopicFilter::parse(&"#".into()).expect("valid");
        let options = SubscriptionOptions { qos: QoS::ExactlyOnce, ..SubscriptionOptions::default() };
        assert_eq!(gateway.hub_prepare(CLIENT, &filter, options, None), Ok(true));
        gateway.hub_hear(CLIENT, &filter, SHARD, DeliveryPath::Passing);
        gateway.hub_hear(CLIENT, &filter, SHARD, DeliveryPath::Queued);
        assert_eq!(heard(&mut gateway), "", "nothing is published yet");
        gateway
    }

    fn publish(gateway: &mut Gateway, way: DeliveryPath, qos: QoS, payload: &'static str) {
        let message = Message {
            topic: TopicName::parse("t".into()).expect("valid"),
            payload: payload.into(),
            qos,
            retain: false,
            properties: PublishProperties::default(),
            publisher: "publisher".into(),
            expires_at: None,
        };
        assert!(gateway.deliver_heard(SHARD, way, &Rc::new(message), true));
    }

    /// Returns the payloads sent to the client since the last call.
    fn heard(gateway: &mut Gateway) -> String {
        let (mut out, mut framer, mut heard) = (Vec::new(), Framer::new(u32::MAX), Vec::new());
        gateway.drain(&mut out);
        for output in out {
            if let Output::SendClient { bytes, .. } = output {
                framer.push(bytes);
            }
        }
        while let Some(frame) = framer.next_frame().expect("whole packets") {
            if let Packet::Publish(publish) = codec::decode(Version::V5, frame).expect("valid") {
                heard.push(String::from_utf8(publish.payload.to_vec()).expect("a text"));
            }
        }
        heard.join(" ")
    }

    #[test]
    fn only_qos_0_waits_for_all_pending_subscriptions() {
        let mut gateway = with_a_subscriber();
        gateway.fall_behind(CLIENT, SHARD);
        gateway.fall_behind(CLIENT, SHARD);
        publish(&mut gateway, DeliveryPath::Passing, QoS::AtMostOnce, "zero");
        // The next message of the same publisher may come through the queue.
        publish(&mut gateway, DeliveryPath::Passing, QoS::AtLeastOnce, "one");
        publish(&mut gateway, DeliveryPath::Passing, QoS::ExactlyOnce, "two");
        publish(&mut gateway, DeliveryPath::Queued, QoS::AtLeastOnce, "queued");
        assert_eq!(heard(&mut gateway), "one two queued");
        gateway.caught_up(CLIENT, SHARD);
        assert_eq!(heard(&mut gateway), "", "another subscription is under way");
        gateway.caught_up(CLIENT, SHARD);
        assert_eq!(heard(&mut gateway), "zero");
        publish(&mut gateway, DeliveryPath::Passing, QoS::AtMostOnce, "later");
        assert_eq!(heard(&mut gateway), "later");
    }
}
