//! A stream of numbered messages from one broker to another, whose clients reconnect after failures.

use super::eventually_across_bridge;
use broker_core::codec::{QoS, Version};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tests::numbered::{NumberedSubscriber, Publisher};
use tests::{is_connection_lost, is_unavailable};

/// The interval between two messages, and between two connection attempts.
const PACE: Duration = Duration::from_millis(25);

pub(super) struct Flow {
    progress: Arc<Progress>,
    publisher: JoinHandle<Publisher>,
    subscriber: JoinHandle<NumberedSubscriber>,
}

#[derive(Default)]
struct Progress {
    acknowledged: AtomicU64,
    received: AtomicU64,
    is_finishing: AtomicBool,
}

impl Flow {
    /// Starts the clients. Both use the topic as their identifier.
    pub(super) fn start(topic: &'static str, qos: QoS, from: &[SocketAddr], to: &[SocketAddr]) -> Self {
        let mut subscriber = NumberedSubscriber::subscribe(to[0], Version::V5, topic, &[topic]);
        let progress = Arc::new(Progress::default());
        let (from, shared) = (from.to_vec(), progress.clone());
        let publisher = thread::spawn(move || {
            let mut publisher = Publisher::new(Version::V5, topic, qos);
            let continues = || {
                thread::sleep(PACE);
                !shared.is_finishing.load(SeqCst)
            };
            retry(&from, |address| {
                publisher.run(address, continues, || _ = shared.acknowledged.fetch_add(1, SeqCst))
            });
            publisher
        });
        let (to, shared) = (to.to_vec(), progress.clone());
        let subscriber = thread::spawn(move || {
            retry(&to, |address| subscriber.run(address, 1, || _ = shared.received.fetch_add(1, SeqCst)));
            subscriber
        });
        Flow { progress, publisher, subscriber }
    }

    /// Waits until the source broker has acknowledged further messages.
    pub(super) fn await_acknowledgements(&self) {
        let before = self.progress.acknowledged.load(SeqCst);
        eventually_across_bridge(|| self.progress.acknowledged.load(SeqCst) > before + 5);
    }

    /// Waits until the subscriber has received more messages than were acknowledged so far.
    pub(super) fn await_deliveries(&self) {
        let before = self.progress.acknowledged.load(SeqCst);
        eventually_across_bridge(|| self.progress.received.load(SeqCst) > before + 20);
    }

    /// Asserts that all acknowledged messages have arrived in order, and those with QoS 2 only once.
    pub(super) fn finish(self) {
        self.progress.is_finishing.store(true, SeqCst);
        eventually_across_bridge(|| self.publisher.is_finished() && self.subscriber.is_finished());
        let publisher = self.publisher.join().expect("the publisher succeeds");
        let subscriber = self.subscriber.join().expect("the subscriber succeeds");
        let (topic, acknowledged) = (publisher.topic(), publisher.acknowledged());
        publisher.assert_delivered(&subscriber);
        println!(
            "{topic}: {} acknowledged, {} received",
            acknowledged.len(),
            subscriber.received(topic).len()
        );
    }
}

fn retry(addresses: &[SocketAddr], mut attempt: impl FnMut(SocketAddr) -> io::Result<()>) {
    for address in addresses.iter().cycle().take(2_000) {
        let Err(error) = attempt(*address) else { return };
        assert!(
            is_connection_lost(&error) || is_unavailable(&error) || error.kind() == io::ErrorKind::TimedOut,
            "{error}"
        );
        thread::sleep(PACE);
    }
    panic!("no broker at {addresses:?} serves the client");
}
