//! A stream of numbered messages from one broker to another, whose clients reconnect after failures.

use super::{BRIDGE_TIMEOUT, eventually_across_bridge, partition_time};
use broker_core::codec::{QoS, Version};
use std::net::SocketAddr;
use std::time::Duration;
use tests::workload::Workload;

/// The interval between two messages.
const INTERVAL: Duration = Duration::from_millis(25);

pub(super) struct BridgeWorkload {
    topic: &'static str,
    publisher: Workload,
    subscriber: Workload,
}

impl BridgeWorkload {
    /// Starts the clients. Both use the topic as their identifier.
    pub(super) fn start(topic: &'static str, qos: QoS, from: &[SocketAddr], to: &[SocketAddr]) -> Self {
        let start = |addresses: &[SocketAddr], publishers: &[_], subscribers: &[_]| {
            let nodes = (1..).zip(addresses.iter().copied()).collect();
            Workload::start_paced(
                nodes,
                publishers,
                subscribers,
                INTERVAL,
                3 * BRIDGE_TIMEOUT + partition_time(),
            )
        };
        let subscriber = start(to, &[], &[(1, Version::V5, topic, topic, &[0][..])]);
        BridgeWorkload { topic, publisher: start(from, &[(1, Version::V5, topic, qos)], &[]), subscriber }
    }

    /// Waits until the source broker has acknowledged further messages.
    pub(super) fn await_acknowledgements(&self) {
        self.publisher.await_acknowledgements(6);
    }

    /// Waits until the subscriber has received more messages than were acknowledged so far.
    pub(super) fn await_deliveries(&self) {
        let before = self.publisher.progress_count(0);
        eventually_across_bridge(|| self.subscriber.progress_count(0) > before + 20);
    }

    /// Asserts that all acknowledged messages have arrived in order, and those with QoS 2 only once.
    pub(super) fn finish(self) {
        let sent = self.publisher.finish_with(self.subscriber).assert_delivered();
        println!("{}: {sent} messages, all acknowledged and received", self.topic);
    }
}
