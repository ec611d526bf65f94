//! A stream of numbered messages from one broker to another, whose clients reconnect after failures.

use super::eventually;
use broker_core::codec::{QoS, Version};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tests::link::Link;
use tests::numbered::{NumberedSubscriber, Publisher, violations};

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
        let mut subscriber = NumberedSubscriber::new(Version::V5, topic);
        retry(to, |address| subscriber.subscribe(address, &[topic]));
        let progress = Arc::new(Progress::default());
        let (from, shared) = (from.to_vec(), progress.clone());
        let publisher = thread::spawn(move || {
            let mut publisher = Publisher::new(Version::V5, topic, topic, qos);
            let goes_on = || {
                thread::sleep(PACE);
                !shared.is_finishing.load(SeqCst)
            };
            retry(&from, |address| {
                publisher.run(address, goes_on, || _ = shared.acknowledged.fetch_add(1, SeqCst))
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

    /// Waits until the source has acknowledged further messages.
    pub(super) fn await_acknowledgements(&self) {
        let before = self.progress.acknowledged.load(SeqCst);
        eventually("acknowledgements", || self.progress.acknowledged.load(SeqCst) > before + 5);
    }

    /// Waits until the subscriber has received more messages than were acknowledged so far.
    pub(super) fn await_deliveries(&self) {
        let before = self.progress.acknowledged.load(SeqCst);
        eventually("deliveries", || self.progress.received.load(SeqCst) > before + 20);
    }

    /// Asserts that all acknowledged messages have arrived in order, and those with QoS 2 only once.
    pub(super) fn finish(self) {
        self.progress.is_finishing.store(true, SeqCst);
        eventually("the last message", || self.publisher.is_finished() && self.subscriber.is_finished());
        let publisher = self.publisher.join().expect("the publisher succeeds");
        let subscriber = self.subscriber.join().expect("the subscriber succeeds");
        let (topic, acknowledged) = (publisher.topic(), publisher.acknowledged());
        let found = violations(publisher.qos(), publisher.sent(), acknowledged, subscriber.received(topic));
        assert!(found.is_empty(), "{topic}: {found:?}");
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
            Link::was_lost(&error) || Link::was_sent_away(&error) || error.kind() == io::ErrorKind::TimedOut,
            "{error}"
        );
        thread::sleep(PACE);
    }
    panic!("no broker at {addresses:?} serves the client");
}
