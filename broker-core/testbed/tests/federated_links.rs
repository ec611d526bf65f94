//! The MQTT byte stream between federated nodes.

use broker_core::{Federation, RoutingPolicy};
use quorate_testbed::prelude::*;

#[test]
fn a_tree_change_between_header_and_payload_keeps_the_message_intact() {
    let tree = Federation { policy: RoutingPolicy::Tree, ..Federation::default() };
    let mut bed = Testbed::with(THREE, |config| config.federation = Some(tree));
    bed.kill(1);
    bed.advance(Duration::from_secs(5));
    let (publisher, subscriber) = (bed.connect_at(2, durable("p")), bed.connect_at(3, durable("s")));
    bed.subscribe(subscriber, "a");

    // A large payload travels in its own frame.
    let sent = "x".repeat(4_096);
    (bed.network.delayed, bed.network.delayed_from_bytes) = (Some((2, 3)), sent.len());
    bed.publish(publisher, message("a", &sent));
    bed.start(1);
    bed.advance(Duration::from_secs(1));
    assert_eq!(bed.drain(subscriber), []);

    bed.network.delayed = None;
    assert_eq!(bed.drain_payloads(subscriber), [sent]);
}
