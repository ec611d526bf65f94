//! A gateway that cannot be notified of a session takeover serves the old connection only until its
//! lease expires.

use super::{STABLE_PERIOD, balanced, elected, others, preferred};
use crate::support::{SHARDS, connacks, connect, is_disconnect, leaders, pubacks, publish_to, started};
use broker_core::membership::ShardMap;
use quorate_testbed::prelude::*;

/// The maximum time from a takeover until the old connection is fenced (invariant 17 in
/// `docs/reference/invariants.md`).
const BOUND: Duration = Duration::from_millis(10_500);

#[test]
fn publishes_of_a_taken_over_connection_are_not_acknowledged_beyond_the_bound() {
    let mut bed = balanced(6);
    let (leaders, placement) = (leaders(&bed), ShardMap::new(SHARDS));
    let leader = leaders[&placement.session_shard("c")];
    let shard = placement.all().find(|shard| leaders[shard] != leader).expect("all nodes lead");
    let old = leaders[&shard];
    let new = 6 - leader - old;
    let client = connect(&mut bed, old);
    bed.unlink(old, leader);
    connect(&mut bed, new);
    let taken_at = bed.now;
    let mut acknowledged_at = Vec::new();
    while bed.now < taken_at + BOUND + Duration::from_secs(2) {
        let before = pubacks(&bed, client);
        bed.send(client, publish_to(shard, false));
        acknowledged_at.extend((pubacks(&bed, client) > before).then_some(bed.now));
        bed.advance(TICK);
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
    let mut bed = started(5, 600);
    bed.advance(STABLE_PERIOD + Duration::from_secs(6));
    let (led_by, placement) = (leaders(&bed), ShardMap::new(SHARDS));
    let health = bed.health(1);
    let session_shard = health.shards().find(|it| it.group == placement.session_shard("c"));
    let session_voters: Vec<u32> =
        session_shard.expect("every shard is listed").voters.iter().map(|it| it.0).collect();
    let shard =
        placement.all().find(|shard| !session_voters.contains(&led_by[shard])).expect("all nodes lead");
    let topic_leader = led_by[&shard];
    let mut outsiders = (1..=5).filter(|node| !session_voters.contains(node));
    let gateway = outsiders.find(|node| *node != topic_leader).expect("two nodes lack the session's shard");
    let client = connect(&mut bed, gateway);
    bed.send(client, publish_to(shard, true));
    // The lease with the session's shard expires while the SUBSCRIBE to `#` is unanswered. The lease
    // with the topic's shard stays valid.
    session_voters.iter().for_each(|voter| bed.unlink(gateway, *voter));
    bed.advance(Duration::from_secs(5));
    bed.unlink(gateway, topic_leader);
    bed.write(client, &[subscribe("#", QOS1)]);
    bed.advance(Duration::from_millis(3_500));
    assert!(bed.has_event(is_disconnect));
    session_voters.iter().for_each(|voter| bed.link(gateway, *voter));
    bed.link(gateway, topic_leader);
    bed.advance(Duration::from_secs(5));
    let id = bed.node(gateway).stream_view(shard).expect("the node is a member").gateway;
    let leader = bed.node(leaders(&bed)[&shard]).internals();
    let view = leader.leader_view(shard, NodeId(gateway)).expect("the node leads the shard");
    let clean_queue = view.state.clean_queue(id).expect("the gateway has subscribed");
    assert_eq!(
        clean_queue.base().0..clean_queue.tail().0,
        1..1,
        "the retained message was queued and released"
    );
}

#[test]
fn a_disconnect_that_cannot_be_committed_is_not_answered_with_a_second_connack() {
    let mut bed = elected(1);
    let client = bed.send_connect(1, with_will(Will { qos: QOS0, ..will("w", "x", 0) }, v3(clean("c"))));
    bed.isolate(1);
    bed.write(client, &[disconnect()]);
    bed.advance(2 * BOUND);
    assert_eq!(connacks(&bed, client), [ReasonCode::Success]);
}

#[test]
fn an_abandoned_connect_does_not_evict_the_next_connection() {
    let mut bed = elected(1);
    let leader = leaders(&bed)[&ShardMap::new(SHARDS).session_shard("c")];
    let [gateway, _] = others(leader);
    bed.unlink(gateway, leader);
    let abandoned = connect(&mut bed, gateway);
    bed.close(abandoned);
    let client = connect(&mut bed, leader);
    assert_eq!(connacks(&bed, client), [ReasonCode::Success]);
    bed.events.clear();
    bed.link(gateway, leader);
    bed.settle();
    bed.advance(Duration::from_secs(2));
    assert!(!bed.has_event(is_disconnect), "{:?}", bed.events);
}

#[test]
fn one_broken_link_fences_no_client() {
    let mut bed = balanced(6);
    let client = connect(&mut bed, 1);
    ShardMap::new(SHARDS).all().for_each(|shard| bed.write(client, &[publish_to(shard, false)]));
    bed.settle();
    bed.unlink(1, 2);
    bed.advance(3 * STABLE_PERIOD);
    assert!(leaders(&bed).values().all(|leader| *leader == 3), "{:?}", leaders(&bed));
    assert!(!bed.has_event(is_disconnect));
    bed.link(1, 2);
    bed.advance(2 * STABLE_PERIOD);
    assert_eq!(leaders(&bed), preferred(&bed));
}
