//! A gateway that cannot be notified of a session takeover serves the old connection only until its
//! lease expires.

use super::{STABLE_PERIOD, TICK, elected};
use crate::nodes::SHARDS;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::membership::Placement;
use broker_core::time::Duration;

/// The maximum time from a takeover until the old connection is fenced (invariant 17 in
/// `docs/reference/invariants.md`).
const BOUND: Duration = Duration::from_millis(10_500);

#[test]
fn publishes_of_a_taken_over_connection_are_not_acknowledged_beyond_the_bound() {
    let mut nodes = elected(6);
    nodes.advance(STABLE_PERIOD + Duration::from_secs(3));
    let (leaders, placement) = (nodes.leaders(), Placement::new(SHARDS));
    let leader = leaders[&placement.session_shard("c")];
    let shard = placement.all().find(|shard| leaders[shard] != leader).expect("all nodes lead");
    let old = leaders[&shard];
    let new = NodeId(6 - leader.0 - old.0);
    nodes.connect(old);
    nodes.unlink(old, leader);
    nodes.connect(new);
    let taken_at = nodes.now;
    let mut acknowledged_at = Vec::new();
    while nodes.now < taken_at + BOUND + Duration::from_secs(2) {
        let before = nodes.acknowledged;
        nodes.publish(old, shard);
        nodes.settle();
        acknowledged_at.extend((nodes.acknowledged > before).then_some(nodes.now));
        nodes.advance(TICK);
    }
    let last = acknowledged_at.last().expect("the old gateway does not know of the takeover at first");
    assert!(
        *last <= taken_at + BOUND,
        "acknowledged {:?} after the takeover",
        last.saturating_since(taken_at)
    );
}

#[test]
fn the_messages_queued_for_an_abandoned_subscribe_are_released() {
    let mut nodes = elected(6);
    nodes.advance(STABLE_PERIOD + Duration::from_secs(3));
    let (leaders, placement) = (nodes.leaders(), Placement::new(SHARDS));
    let session_leader = leaders[&placement.session_shard("c")];
    let shard = placement.all().find(|shard| leaders[shard] != session_leader).expect("all nodes lead");
    let topic_leader = leaders[&shard];
    let gateway = NodeId(6 - session_leader.0 - topic_leader.0);
    nodes.connect(gateway);
    nodes.publish_retained(gateway, shard);
    nodes.settle();
    // The lease with the session's shard expires while the SUBSCRIBE to `#` is unanswered. The lease
    // with the topic's shard stays valid.
    nodes.unlink(gateway, session_leader);
    nodes.advance(Duration::from_secs(5));
    nodes.unlink(gateway, topic_leader);
    nodes.send(gateway, b"\x82\x06\0\x01\0\x01#\x01");
    nodes.advance(Duration::from_millis(3_500));
    assert!(nodes.events.iter().any(|(_, event)| matches!(event, Event::Disconnected { .. })));
    nodes.link(gateway, session_leader);
    nodes.link(gateway, topic_leader);
    nodes.advance(Duration::from_secs(5));
    assert_eq!(nodes.hub_queue(shard, gateway), 1..1, "the retained message was queued and released");
}

#[test]
fn a_disconnect_that_cannot_be_committed_is_not_answered_with_a_second_connack() {
    let mut nodes = elected(1);
    let gateway = NodeId(1);
    nodes.connect_with_will(gateway);
    [2, 3].into_iter().for_each(|peer| nodes.unlink(gateway, NodeId(peer)));
    nodes.disconnect(gateway);
    nodes.advance(2 * BOUND);
    assert_eq!(nodes.connacks, [0]);
}

#[test]
fn an_abandoned_connect_does_not_evict_the_next_connection() {
    let mut nodes = elected(1);
    let leader = nodes.leaders()[&Placement::new(SHARDS).session_shard("c")];
    let gateway = NodeId(leader.0 % 3 + 1);
    nodes.unlink(gateway, leader);
    nodes.connect(gateway);
    nodes.hang_up(gateway);
    nodes.connect(leader);
    assert_eq!(nodes.connacks, [0]);
    nodes.events.clear();
    nodes.link(gateway, leader);
    nodes.settle();
    nodes.advance(Duration::from_secs(2));
    let mut events = nodes.events.iter();
    assert_eq!(events.find(|(_, event)| matches!(event, Event::Disconnected { .. })), None);
}
