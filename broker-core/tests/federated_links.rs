//! The MQTT byte stream between federated nodes.

use crate::testbed::{THREE, Testbed, durable, message, payload};
use broker_core::time::Duration;
use broker_core::{Federation, RoutingPolicy};

#[test]
fn a_tree_change_between_header_and_payload_keeps_the_message_intact() {
    let mut bed = Testbed::stopped(THREE);
    bed.federation = Some(Federation { policy: RoutingPolicy::Tree, ..Federation::default() });
    let mut bed = bed.started();
    let root = bed.kill(1);
    bed.advance(Duration::from_secs(5));
    let (publisher, subscriber) = (bed.connect_at(2, durable("p")).0, bed.connect_at(3, durable("s")).0);
    bed.subscribe(subscriber, "a");

    // A large payload travels in its own frame.
    let sent = "x".repeat(4_096);
    (bed.delayed, bed.delayed_from_bytes) = (Some((2, 3)), sent.len());
    bed.publish(publisher, message("a", &sent));
    bed.start(1, root);
    bed.advance(Duration::from_secs(1));
    assert_eq!(bed.drain(subscriber), []);

    bed.delayed = None;
    assert_eq!(bed.drain(subscriber).iter().map(payload).collect::<Vec<_>>(), [sent]);
}
