//! A delayed session query must not close the connection that sent it, nor a later one of its client.

use super::{ELECTION, STABLE_PERIOD, balanced, others};
use crate::support::{SHARDS, connacks, is_disconnect, leaders};
use broker_core::membership::ShardMap;
use quorate_testbed::prelude::*;

#[test]
fn a_node_that_leads_again_ignores_a_session_query_of_its_earlier_term() {
    for is_reelected in [true, false] {
        let mut bed = balanced(1);
        let shard = ShardMap::new(SHARDS).session_shard("meter");
        let leader = leaders(&bed)[&shard];
        let gateway = leader % 3 + 1;
        let client = bed.open(gateway, Version::V3);
        bed.write(client, &[Packet::Connect(Box::new(v3(clean("meter"))))]);
        let frame = bed.take_frame(b"meter");
        if is_reelected {
            bed.kill(leader);
            bed.advance(ELECTION);
            assert_eq!(connacks(&bed, client), [ReasonCode::Success], "the successor accepts the client");
            bed.start(leader);
            bed.advance(2 * STABLE_PERIOD);
            assert_eq!(leaders(&bed)[&shard], leader);
        }
        bed.inject_frame(gateway, leader, frame);
        bed.settle();
        assert_eq!(connacks(&bed, client), [ReasonCode::Success]);
        assert!(!bed.has_event(is_disconnect), "{:?}", bed.events);
    }
}

/// Sends CONNECT and a reading to `node`, and closes the socket before any frame travels.
fn publish_and_hang_up(bed: &mut Testbed, node: u32, connect: Connect) {
    let client = bed.open(node, connect.version);
    bed.write(client, &[Packet::Connect(Box::new(connect)), publish("a", "reading", QOS0, 0)]);
    bed.close(client);
}

#[test]
fn a_connect_whose_client_has_hung_up_spares_the_later_connection() {
    for (later_lasts, delivered) in
        [(Duration::from_secs(1), &["reading"][..]), (Duration::from_secs(4), &[])]
    {
        let mut bed = balanced(1);
        let leader = leaders(&bed)[&ShardMap::new(SHARDS).session_shard("meter")];
        let [first, second] = others(leader);
        let viewer = bed.subscriber_at(second, clean("viewer"), "a");
        bed.unlink(first, leader);
        publish_and_hang_up(&mut bed, first, clean("meter"));
        bed.advance(TICK);
        let later = bed.connect_at(second, clean("meter"));
        bed.link(first, leader);
        bed.advance(later_lasts);
        assert!(bed.inbox(later).is_empty(), "{:?}", bed.inbox(later));

        bed.send(later, disconnect());
        bed.advance(3 * TICK);
        assert_eq!(bed.drain_payloads(viewer), delivered);
    }
}

#[test]
fn a_connect_whose_client_has_hung_up_takes_over_an_earlier_connection() {
    let mut bed = balanced(1);
    let [first, second] = others(leaders(&bed)[&ShardMap::new(SHARDS).session_shard("meter")]);
    let viewer = bed.subscriber_at(second, clean("viewer"), "a");
    let earlier = bed.connect_at(second, clean("meter"));
    bed.advance(Duration::from_secs(2));
    // With a will, the query follows a commit, and so the close.
    publish_and_hang_up(&mut bed, first, with_will(will("status", "offline", 0), clean("meter")));
    bed.advance(TICK);
    assert_eq!(bed.drain_payloads(viewer), ["reading"]);
    assert!(
        matches!(bed.next(earlier), Some(Packet::Disconnect(it)) if it.reason == ReasonCode::SessionTakenOver)
    );
}

#[test]
fn a_client_that_returns_does_not_wait_behind_its_superseded_connect() {
    let mut bed = balanced(1);
    let leader = leaders(&bed)[&ShardMap::new(SHARDS).session_shard("meter")];
    let [first, second] = others(leader);
    let viewer = bed.subscriber_at(second, clean("viewer"), "a");
    bed.unlink(first, leader);
    publish_and_hang_up(&mut bed, first, clean("meter"));
    bed.advance(TICK);
    let abandoned = bed.connect_at(second, clean("meter"));
    bed.link(first, leader);
    bed.advance(5 * TICK);
    assert!(bed.is_open(abandoned));

    let start = bed.now;
    bed.connect_at(first, clean("meter"));
    assert_eq!(bed.now, start);
    assert_eq!(bed.drain_payloads(viewer), ["reading"]);
    assert!(!bed.is_open(abandoned));
}

#[test]
fn a_connect_that_waited_in_the_queue_of_a_paused_node_spares_the_later_connection() {
    for has_reading in [true, false] {
        let mut bed = balanced(1);
        let [first, second] = others(leaders(&bed)[&ShardMap::new(SHARDS).session_shard("meter")]);
        let later = bed.connect_at(second, clean("meter"));
        bed.advance(Duration::from_secs(1));
        // The client opened this socket before the other one, and has closed it since.
        let earlier = bed.open(first, Version::V5);
        bed.write(earlier, &[Packet::Connect(Box::new(clean("meter")))]);
        if has_reading {
            bed.write(earlier, &[publish("a", "reading", QOS0, 0)]);
        }
        bed.close(earlier);
        bed.advance(Duration::from_secs(4));
        assert!(bed.is_open(later) && bed.inbox(later).is_empty(), "{:?}", bed.inbox(later));
    }
}
