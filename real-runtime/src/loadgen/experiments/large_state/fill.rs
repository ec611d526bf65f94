//! Clients that fill a broker with retained messages, queued messages and subscriptions.

use super::nodes::Nodes;
use broker_core::codec::packet::{
    Publish, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions,
};
use broker_core::codec::{Packet, QoS};
use broker_core::ids::PacketId;
use bytes::Bytes;
use real_runtime::internal::loadgen::{BenchClient, Endpoint};
use std::io;

/// The number of queued messages per offline client.
const QUEUE: usize = 1_000;
/// The number of wildcard filters per subscribing client.
const FILTERS: usize = 500;
/// The batch size: filters per SUBSCRIBE, and unacknowledged messages per publisher.
const AT_ONCE: usize = 100;
const PAYLOAD_BYTES: usize = 64;
/// The number of retained messages per wildcard subscription.
const MESSAGES_PER_FILTER: usize = 20;

/// Creates `messages` retained messages, as many queued messages, and one wildcard subscription per
/// 20 retained messages.
pub(super) async fn fill(nodes: &Nodes, messages: usize) -> io::Result<()> {
    let filters = (0..messages / MESSAGES_PER_FILTER).map(|number| format!("plant/+/line{number}/#"));
    // Subscribe with QoS 0, so that no messages are queued for these offline clients.
    subscribe("filters", nodes.first(), FILTERS, filters.collect(), QoS::AtMostOnce).await?;
    let away: Vec<String> = (0..messages / QUEUE).map(|number| format!("away/{number}")).collect();
    subscribe("away", nodes.first(), 1, away.clone(), QoS::AtLeastOnce).await?;
    let mut publisher = Publisher::connect(nodes.first()).await?;
    let queued = (0..QUEUE).flat_map(|_| &away).map(|topic| (topic.clone(), PAYLOAD_BYTES));
    publisher.publish(QoS::AtLeastOnce, false, queued).await?;
    let device = |number: usize| format!("site/{}/device/{}", number / QUEUE, number % QUEUE);
    let retained = (0..messages).map(|number| (device(number), PAYLOAD_BYTES));
    publisher.publish(QoS::AtLeastOnce, true, retained).await
}

/// Publishes `count` QoS 0 messages, each of which matches one of the wildcard filters.
pub(super) async fn publish_matched(nodes: &Nodes, messages: usize, count: usize) -> io::Result<()> {
    let filters = messages / MESSAGES_PER_FILTER;
    let topics = (0..count).map(|number| format!("plant/a/line{}/speed", (number * 7_919) % filters));
    let mut publisher = Publisher::connect(nodes.first()).await?;
    publisher.publish(QoS::AtMostOnce, false, topics.map(|topic| (topic, PAYLOAD_BYTES))).await?;
    // A barrier: this message is acknowledged only after the earlier ones have been processed.
    publisher.publish(QoS::AtLeastOnce, false, [("end".to_owned(), 0)]).await
}

/// Creates offline persistent sessions that subscribe to `filters`, with `each` filters per
/// session.
async fn subscribe(
    who: &str,
    door: &Endpoint,
    each: usize,
    filters: Vec<String>,
    qos: QoS,
) -> io::Result<()> {
    for (number, filters) in filters.chunks(each).enumerate() {
        let mut client = BenchClient::connect(door, format!("{who}-{number}"), false).await?;
        let mut packets = Vec::new();
        for filters in filters.chunks(AT_ONCE) {
            let options = SubscriptionOptions { qos, ..SubscriptionOptions::default() };
            let filters =
                filters.iter().map(|filter| SubscribeFilter { filter: filter.as_str().into(), options });
            let (id, properties) = (identifier(0), SubscribeProperties::default());
            client.queue(&Packet::Subscribe(Subscribe { id, properties, filters: filters.collect() }));
            client.send().await?;
            while !packets.drain(..).any(|packet| matches!(packet, Packet::SubAck(_))) {
                client.receive(&mut packets).await?;
            }
        }
    }
    Ok(())
}

/// A client that publishes in batches and waits for the acknowledgements.
pub(super) struct Publisher {
    client: BenchClient,
}

impl Publisher {
    pub(super) async fn connect(door: &Endpoint) -> io::Result<Self> {
        static NUMBER: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);
        let number = NUMBER.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        Ok(Publisher { client: BenchClient::connect(door, format!("publisher-{number}"), true).await? })
    }

    /// Publishes `messages`, given as pairs of topic and payload size.
    pub(super) async fn publish(
        &mut self,
        qos: QoS,
        retain: bool,
        messages: impl IntoIterator<Item = (String, usize)>,
    ) -> io::Result<()> {
        let mut messages = messages.into_iter().peekable();
        let mut packets = Vec::new();
        while messages.peek().is_some() {
            let mut missing = 0;
            for (number, (topic, bytes)) in messages.by_ref().take(AT_ONCE).enumerate() {
                let mut publish = Publish::new(topic, Bytes::from(vec![b'x'; bytes]));
                (publish.qos, publish.retain) = (qos, retain);
                if qos > QoS::AtMostOnce {
                    publish.id = Some(identifier(number));
                    missing += 1;
                }
                self.client.queue(&Packet::Publish(publish));
            }
            self.client.send().await?;
            while missing > 0 {
                self.client.receive(&mut packets).await?;
                missing -= packets.drain(..).filter(|packet| matches!(packet, Packet::PubAck(_))).count();
            }
        }
        Ok(())
    }
}

/// The packet identifier for the zero-based index `number` within a batch.
fn identifier(number: usize) -> PacketId {
    u16::try_from(number + 1).ok().and_then(PacketId::new).expect("there are few")
}
