//! QoS 0 messages bypass the Raft log, but a change of leader must not reorder them.

use super::{ELECTION, STABLE_PERIOD, balanced, others};
use crate::support::{SHARDS, connect, leaders};
use broker_core::membership::ShardMap;
use quorate_testbed::prelude::*;

/// The topic and payload of the first message in a frame.
const FIRST_IN_FRAME: &[u8] = b"\x01a\x011";
/// The term follows the version, type and shard of the frame.
const TERM_OFFSET: usize = 3;

/// A cluster with its preferred leaders, the shard of topic `a`, its leader, and the other two nodes.
pub(super) fn cluster() -> (Testbed, ShardId, u32, [u32; 2]) {
    let bed = balanced(1);
    let shard = ShardMap::new(SHARDS).topic_shard(&topic_name("a"));
    let leader = leaders(&bed)[&shard];
    (bed, shard, leader, others(leader))
}

fn numbered(payload: &str) -> Packet {
    publish("a", payload, QOS0, 0)
}

fn subscriber(bed: &mut Testbed, node: u32) -> ConnId {
    let conn = bed.connect_at(node, v3(clean("s")));
    bed.send(conn, subscribe("a", QOS0));
    assert!(matches!(bed.next(conn), Some(Packet::SubAck(ack)) if ack.reasons == [ReasonCode::Success]));
    conn
}

fn latest_term(bed: &Testbed, of: ShardId) -> u8 {
    let terms = bed.events.iter().filter_map(|reported| match reported.event {
        Event::LeaderKnown { shard, term, .. } if shard == of => u8::try_from(term).ok(),
        _ => None,
    });
    terms.max().expect("the shard has had a leader")
}

#[test]
fn a_new_leader_delivers_no_message_of_a_superseded_connection() {
    for is_superseded in [true, false] {
        let (mut bed, shard, leader, [old, new]) = cluster();
        let subscriber = subscriber(&mut bed, new);
        let client = connect(&mut bed, old);
        bed.write(client, &[numbered("1")]);
        let mut frame = bed.take_frame(FIRST_IN_FRAME).to_vec();
        if is_superseded {
            let client = connect(&mut bed, new);
            bed.send(client, numbered("2"));
        }
        bed.kill(leader);
        bed.advance(ELECTION);
        // Simulate a gateway that reads the PUBLISH only now: its frame names the new leader's term.
        let successor = leaders(&bed)[&shard];
        frame[TERM_OFFSET] = latest_term(&bed, shard);
        let peer = if successor == old { new } else { old };
        bed.inject_frame(peer, successor, frame);
        bed.settle();
        assert_eq!(bed.inbox(subscriber), &[numbered(if is_superseded { "2" } else { "1" })]);
    }
}

#[test]
fn a_node_that_leads_again_delivers_no_message_of_its_earlier_term() {
    for is_reelected in [true, false] {
        let (mut bed, shard, leader, [gateway, _]) = cluster();
        let subscriber = subscriber(&mut bed, gateway);
        let client = connect(&mut bed, gateway);
        bed.write(client, &[numbered("1")]);
        let frame = bed.take_frame(FIRST_IN_FRAME);
        if is_reelected {
            bed.kill(leader);
            bed.advance(ELECTION);
            bed.send(client, numbered("2"));
            bed.start(leader);
            bed.advance(2 * STABLE_PERIOD);
            assert_eq!(leaders(&bed)[&shard], leader);
        }
        bed.inject_frame(gateway, leader, frame);
        bed.settle();
        assert_eq!(bed.inbox(subscriber), &[numbered(if is_reelected { "2" } else { "1" })]);
    }
}
