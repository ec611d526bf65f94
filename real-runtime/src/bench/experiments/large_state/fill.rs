//! Clients that fill a broker with retained messages, queued messages and subscriptions.

use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS};
use bytes::Bytes;
use quorate_loadgen::client::subscribe_packet;
use quorate_loadgen::{BenchClient, Endpoint};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The number of queued messages per offline client.
const QUEUE_LENGTH: usize = 1_000;
/// The number of wildcard filters per subscribing client.
const FILTERS: usize = 500;
/// The batch size: filters per SUBSCRIBE, and unacknowledged messages per publisher.
const BATCH: usize = 100;
const PAYLOAD_BYTES: usize = 64;
/// The number of retained messages per wildcard subscription.
const MESSAGES_PER_FILTER: usize = 20;

/// Creates `messages` retained messages, as many queued messages, and one wildcard subscription per
/// 20 retained messages.
pub(super) async fn fill(endpoint: &Endpoint, messages: usize) -> io::Result<()> {
    let filters = (0..messages / MESSAGES_PER_FILTER).map(|number| format!("plant/+/line{number}/#"));
    // Subscribe with QoS 0, so that no messages are queued for these offline clients.
    subscribe("filters", endpoint, FILTERS, filters.collect(), QoS::AtMostOnce).await?;
    let offline_topics: Vec<String> =
        (0..messages / QUEUE_LENGTH).map(|number| format!("away/{number}")).collect();
    subscribe("away", endpoint, 1, offline_topics.clone(), QoS::AtLeastOnce).await?;
    let mut publisher = Publisher::connect(endpoint).await?;
    let queued = (0..QUEUE_LENGTH).flat_map(|_| &offline_topics).map(|topic| (topic.clone(), PAYLOAD_BYTES));
    publisher.publish(QoS::AtLeastOnce, false, queued).await?;
    let device = |number: usize| format!("site/{}/device/{}", number / QUEUE_LENGTH, number % QUEUE_LENGTH);
    let retained = (0..messages).map(|number| (device(number), PAYLOAD_BYTES));
    publisher.publish(QoS::AtLeastOnce, true, retained).await
}

/// Publishes `count` QoS 0 messages, each of which matches one of the wildcard filters.
pub(super) async fn publish_matched(endpoint: &Endpoint, messages: usize, count: usize) -> io::Result<()> {
    let filters = messages / MESSAGES_PER_FILTER;
    let topics = (0..count).map(|number| format!("plant/a/line{}/speed", (number * 7_919) % filters));
    let mut publisher = Publisher::connect(endpoint).await?;
    publisher.publish(QoS::AtMostOnce, false, topics.map(|topic| (topic, PAYLOAD_BYTES))).await?;
    // A barrier: this message is acknowledged only after the earlier ones have been processed.
    publisher.publish(QoS::AtLeastOnce, false, [("end".to_owned(), 0)]).await
}

/// Creates offline persistent sessions that subscribe to `filters`, with `per_session` filters per
/// session.
async fn subscribe(
    id_prefix: &str,
    endpoint: &Endpoint,
    per_session: usize,
    filters: Vec<String>,
    qos: QoS,
) -> io::Result<()> {
    for (number, filters) in filters.chunks(per_session).enumerate() {
        let mut client = BenchClient::connect(endpoint, format!("{id_prefix}-{number}"), false).await?;
        for filters in filters.chunks(BATCH) {
            client.queue(&subscribe_packet(filters.iter().map(String::as_str), qos));
            client.send().await?;
            while !matches!(client.next_packet().await?, Packet::SubAck(_)) {}
        }
    }
    Ok(())
}

/// A client that publishes in batches and waits for the acknowledgements.
pub(super) struct Publisher {
    client: BenchClient,
}

impl Publisher {
    pub(super) async fn connect(endpoint: &Endpoint) -> io::Result<Self> {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        Ok(Publisher { client: BenchClient::connect(endpoint, format!("publisher-{number}"), true).await? })
    }

    /// Publishes `messages`, given as pairs of topic and payload size.
    pub(super) async fn publish(
        &mut self,
        qos: QoS,
        retain: bool,
        messages: impl IntoIterator<Item = (String, usize)>,
    ) -> io::Result<()> {
        let mut messages = messages.into_iter().peekable();
        let message =
            |(topic, bytes)| Publish { qos, retain, ..Publish::new(topic, Bytes::from(vec![b'x'; bytes])) };
        while messages.peek().is_some() {
            let batch = messages.by_ref().take(BATCH).map(message);
            self.client.publish_all(batch, BATCH as u16, Duration::MAX, drop).await?;
        }
        Ok(())
    }
}
