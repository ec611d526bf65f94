//! A gateway that cannot be notified of a session takeover serves the old connection only until its
//! lease expires.

use super::{STABLE_PERIOD, TICK, elected};
use crate::nodes::{Nodes, SHARDS};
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
    let mut nodes = Nodes::new(5, 600);
    nodes.advance(STABLE_PERIOD + Duration::from_secs(6));
    let (leaders, placement) = (nodes.leaders(), Placement::new(SHARDS));
    let health = nodes.health(NodeId(1));
    let session_shard = health.shards().find(|it| it.group == placement.session_shard("c"));
    let session_voters = &session_shard.expect("every shard is listed").voters;
    let shard =
        placement.all().find(|shard| !session_voters.contains(&leaders[shard])).expect("all nodes lead");
    let topic_leader = leaders[&shard];
    let mut others = (1..=5).map(NodeId).filter(|node| !session_voters.contains(node));
    let gateway = others.find(|node| *node != topic_leader).expect("two nodes lack that replica");
    nodes.connect(gateway);
    nodes.publish_retained(gateway, shard);
    nodes.settle();
    // The lease with the session's shard expires while the SUBSCRIBE to `#` is unanswered. The lease
    // with the topic's shard stays valid.
    session_voters.iter().for_each(|voter| nodes.unlink(gateway, *voter));
    nodes.advance(Duration::from_secs(5));
    nodes.unlink(gateway, topic_leader);
    nodes.send(gateway, b"\x82\x06\0\x01\0\x01#\x01");
    nodes.advance(Duration::from_millis(3_500));
    assert!(nodes.events.iter().any(|(_, event)| matches!(event, Event::Disconnected { .. })));
    session_voters.iter().for_each(|voter| nodes.link(gateway, *voter));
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

#[test]
fn one_broken_link_fences_no_client() {
    let mut nodes = elected(6);
    nodes.advance(STABLE_PERIOD + Duration::from_secs(3));
    nodes.connect(NodeId(1));
    Placement::new(SHARDS).all().for_each(|shard| nodes.publish(NodeId(1), shard));
    nodes.settle();
    nodes.unlink(NodeId(1), NodeId(2));
    nodes.advance(3 * STABLE_PERIOD);
    assert!(nodes.leaders().values().all(|leader| *leader == NodeId(3)), "{:?}", nodes.leaders());
    assert!(!nodes.events.iter().any(|(_, event)| matches!(event, Event::Disconnected { .. })));
    nodes.link(NodeId(1), NodeId(2));
    nodes.advance(2 * STABLE_PERIOD);
    assert_eq!(nodes.leaders(), nodes.preferred());
}
