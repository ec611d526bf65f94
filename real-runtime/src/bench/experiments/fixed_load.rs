//! Runs a workload for a fixed number of deliveries, so that every broker does the same work.
//!
//! Unlike a timed run of `quorate bench`, this load writes batches of a fixed size, which makes system
//! call counts comparable. It is a closed loop with a bounded number of outstanding deliveries, so no
//! broker needs to drop messages.

use super::brokers::{Brokers, connect_when_ready};
use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS};
use broker_core::ids::PacketId;
use bytes::Bytes;
use bytestring::ByteString;
use quorate_loadgen::{BenchClient, Endpoint, Workload};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Timeout for subscriptions to propagate between the nodes.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of outstanding deliveries per subscriber.
const OUTSTANDING_MAX: u64 = 400;
/// The number of messages that a publisher sends per write.
const BATCH: u64 = 4;
/// Maximum number of unacknowledged messages per publisher.
const UNACKNOWLEDGED_MAX: u64 = 64;
const PAYLOAD_BYTES: usize = 64;
/// The timeout for one workload. A broker that exceeds it is assumed to have lost messages.
const RUN_TIMEOUT: Duration = Duration::from_secs(120);

/// A workload with its client counts and QoS: one row or column of a result table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoadCase {
    workload: Workload,
    publishers: u64,
    subscribers: u64,
    qos: QoS,
}

impl LoadCase {
    /// Publisher-subscriber pairs whose subscribers have persistent sessions, and stay connected.
    pub(super) const DURABLE_PAIRS: LoadCase =
        LoadCase { workload: Workload::Persistent, ..LoadCase::pairs(QoS::AtLeastOnce) };

    pub(super) const ALL: [LoadCase; 9] = [
        LoadCase::fan_in(QoS::AtMostOnce),
        LoadCase::fan_in(QoS::AtLeastOnce),
        LoadCase::fan_out(QoS::AtMostOnce),
        LoadCase::fan_out(QoS::AtLeastOnce),
        LoadCase::pairs(QoS::AtMostOnce),
        LoadCase::pairs(QoS::AtLeastOnce),
        LoadCase::DURABLE_PAIRS,
        LoadCase::one_by_one(QoS::AtMostOnce),
        LoadCase::one_by_one(QoS::AtLeastOnce),
    ];

    pub(super) const fn fan_in(qos: QoS) -> Self {
        LoadCase { workload: Workload::FanIn, publishers: 50, subscribers: 1, qos }
    }

    pub(super) const fn fan_out(qos: QoS) -> Self {
        LoadCase { workload: Workload::FanOut, publishers: 1, subscribers: 50, qos }
    }

    pub(super) const fn pairs(qos: QoS) -> Self {
        LoadCase { workload: Workload::Pairs, publishers: 25, subscribers: 25, qos }
    }

    /// One publisher and one subscriber, with a single message in flight.
    const fn one_by_one(qos: QoS) -> Self {
        LoadCase { workload: Workload::Pairs, publishers: 1, subscribers: 1, qos }
    }

    pub(super) fn is_one_by_one(self) -> bool {
        self == LoadCase::one_by_one(self.qos)
    }

    pub(super) fn name(self) -> String {
        let LoadCase { publishers, subscribers, .. } = self;
        let pattern = match self.workload {
            _ if self.is_one_by_one() => "one by one".to_owned(),
            Workload::Pairs => format!("{publishers} pairs"),
            Workload::Persistent => format!("{publishers} pairs, durable sessions"),
            other => format!("{} {publishers}:{subscribers}", other.name()),
        };
        format!("{pattern}, QoS {}", self.qos as u8)
    }

    /// The number of messages per write.
    fn batch(self) -> u64 {
        if self.is_one_by_one() { 1 } else { BATCH }
    }

    /// Maximum total number of outstanding deliveries.
    fn outstanding_max(self) -> u64 {
        if self.is_one_by_one() { 1 } else { OUTSTANDING_MAX * self.subscribers }
    }

    fn deliveries_per_message(self) -> u64 {
        self.workload.copies(self.subscribers)
    }
}

/// A benchmark workload that is ready to run: its clients are connected and subscribed.
pub(super) struct FixedLoad {
    case: LoadCase,
    payload: Bytes,
    publishers: Vec<BenchClient>,
    subscribers: Vec<BenchClient>,
}

/// The delivery counters shared by the tasks of one workload.
#[derive(Default)]
struct DeliveryCounters {
    sent: Cell<u64>,
    received: Cell<u64>,
    wakers: RefCell<Vec<Waker>>,
}

impl DeliveryCounters {
    fn receive(&self, deliveries: u64) {
        self.received.set(self.received.get() + deliveries);
        self.wakers.borrow_mut().drain(..).for_each(Waker::wake);
    }

    async fn until(&self, reached: impl Fn(&DeliveryCounters) -> bool) {
        poll_fn(|context| {
            if reached(self) {
                return Poll::Ready(());
            }
            self.wakers.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl FixedLoad {
    /// Connects the publishers and subscribers of `case` to their endpoints, which may be the
    /// same.
    pub(super) async fn prepare(
        publisher_endpoint: &Endpoint,
        subscriber_endpoint: &Endpoint,
        case: LoadCase,
    ) -> io::Result<Self> {
        let payload = Bytes::from_static(&[b'x'; PAYLOAD_BYTES]);
        let mut load = FixedLoad { case, payload, publishers: Vec::new(), subscribers: Vec::new() };
        for index in 0..case.subscribers {
            let clean = case.workload != Workload::Persistent;
            let mut client = BenchClient::connect(subscriber_endpoint, format!("sub-{index}"), clean).await?;
            let filter = match case.workload {
                paired if paired.is_paired() => format!("bench/{index}"),
                Workload::FanOut => "bench/0".to_owned(),
                _ => "bench/+".to_owned(),
            };
            client.subscribe(&filter, case.qos).await?;
            load.subscribers.push(client);
        }
        for index in 0..case.publishers {
            load.publishers
                .push(BenchClient::connect(publisher_endpoint, format!("pub-{index}"), true).await?);
        }
        Ok(load)
    }

    /// Sets the payload of the messages.
    pub(super) fn with_payload(self, payload: Bytes) -> Self {
        FixedLoad { payload, ..self }
    }

    /// Publishes until about `deliveries` messages are delivered, rounded to whole batches. Returns
    /// the actual number of deliveries.
    pub(super) async fn run(self, deliveries: u64) -> io::Result<u64> {
        let case = self.case;
        let messages = deliveries / case.deliveries_per_message() / case.publishers;
        let messages = messages.div_ceil(case.batch()) * case.batch();
        let expected = messages * case.publishers * case.deliveries_per_message();
        let counters = Rc::new(DeliveryCounters::default());
        let subscriber_tasks: Vec<JoinHandle<io::Result<()>>> = self
            .subscribers
            .into_iter()
            .map(|client| tokio::task::spawn_local(subscribe(client, counters.clone())))
            .collect();
        let publisher_tasks: Vec<_> = (0..)
            .zip(self.publishers)
            .map(|(index, client)| {
                let payload = self.payload.clone();
                tokio::task::spawn_local(publish(client, case, index, payload, messages, counters.clone()))
            })
            .collect();
        let all = async {
            let mut publishers = Vec::with_capacity(publisher_tasks.len());
            for publisher in publisher_tasks {
                publishers.push(publisher.await.map_err(io::Error::other)??);
            }
            counters.until(|counters| counters.received.get() >= expected).await;
            Ok(publishers)
        };
        let done = timeout(RUN_TIMEOUT, all).await;
        subscriber_tasks.iter().for_each(JoinHandle::abort);
        match done {
            Ok(Ok(_)) => Ok(expected),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(io::Error::other(format!(
                "timed out after {} of {expected} deliveries",
                counters.received.get()
            ))),
        }
    }
}

async fn subscribe(mut client: BenchClient, counters: Rc<DeliveryCounters>) -> io::Result<()> {
    let mut packets = Vec::new();
    loop {
        client.receive(&mut packets).await?;
        let mut deliveries = 0;
        for packet in packets.drain(..) {
            deliveries += u64::from(matches!(packet, Packet::Publish(_)));
            client.acknowledge(&packet);
        }
        client.send().await?;
        counters.receive(deliveries);
    }
}

async fn publish(
    mut client: BenchClient,
    case: LoadCase,
    index: u64,
    payload: Bytes,
    messages: u64,
    counters: Rc<DeliveryCounters>,
) -> io::Result<BenchClient> {
    let topic = ByteString::from(format!("bench/{index}"));
    let deliveries = case.batch() * case.deliveries_per_message();
    let outstanding_max = case.outstanding_max();
    let mut unacknowledged = 0;
    let mut packets = Vec::new();
    for batch in 0..messages / case.batch() {
        counters
            .until(|counters| counters.sent.get() + deliveries <= counters.received.get() + outstanding_max)
            .await;
        counters.sent.set(counters.sent.get() + deliveries);
        for message in batch * case.batch()..(batch + 1) * case.batch() {
            let mut publish = Publish::new(topic.clone(), payload.clone());
            publish.qos = case.qos;
            if case.qos != QoS::AtMostOnce {
                let id = u16::try_from(message % 60_000 + 1).expect("the identifier is below 65,536");
                publish.id = PacketId::new(id);
                unacknowledged += 1;
            }
            client.queue(&Packet::Publish(publish));
        }
        client.send().await?;
        // Let the other tasks run. Sending the whole window in one burst would favour brokers that
        // read in large batches.
        tokio::task::yield_now().await;
        while unacknowledged + BATCH > UNACKNOWLEDGED_MAX {
            unacknowledged -= receive_acknowledgements(&mut client, &mut packets).await?;
        }
    }
    while unacknowledged > 0 {
        unacknowledged -= receive_acknowledgements(&mut client, &mut packets).await?;
    }
    Ok(client)
}

/// Reads once into the empty buffer `packets`, and returns the number of PUBACK packets.
async fn receive_acknowledgements(client: &mut BenchClient, packets: &mut Vec<Packet>) -> io::Result<u64> {
    client.receive(packets).await?;
    Ok(packets.drain(..).filter(|packet| matches!(packet, Packet::PubAck(_))).count() as u64)
}

/// Connects the publishers of `case` to the first node and its subscribers to the last, and waits
/// until the subscriptions are in effect.
pub(super) async fn prepare_load(nodes: &Brokers, case: LoadCase) -> io::Result<FixedLoad> {
    let first = nodes.endpoint();
    let last = &nodes.endpoints[nodes.len() - 1];
    drop(connect_when_ready(first).await?);
    drop(connect_when_ready(last).await?);
    let load = FixedLoad::prepare(first, last, case).await?;
    wait_for_propagation(first, last).await?;
    Ok(load)
}

/// Waits until a message published at `first` reaches a new subscriber at `last`. By then, the
/// earlier subscriptions have propagated too.
async fn wait_for_propagation(first: &Endpoint, last: &Endpoint) -> io::Result<()> {
    let mut subscriber = BenchClient::connect(last, "probe-subscriber".to_owned(), true).await?;
    subscriber.subscribe("ready", QoS::AtMostOnce).await?;
    let mut publisher = BenchClient::connect(first, "probe-publisher".to_owned(), true).await?;
    let mut packets = Vec::new();
    let attempts = async {
        while packets.is_empty() {
            publisher.queue(&Packet::Publish(Publish::new("ready", "")));
            publisher.send().await?;
            if let Ok(received) = timeout(PROBE_INTERVAL, subscriber.receive(&mut packets)).await {
                received?;
            }
        }
        Ok(())
    };
    timeout(PROPAGATION_TIMEOUT, attempts)
        .await
        .map_err(|_| io::Error::other("timed out waiting for a message to pass between the nodes"))?
}
