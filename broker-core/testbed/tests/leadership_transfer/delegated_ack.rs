//! An unlogged publish is acknowledged only on behalf of the shard's current leader and term.

use super::{elected, others};
use crate::support::{RAFT, connect, leaders, pubacks, publish_to};
use quorate_testbed::prelude::*;

/// The type bytes of the `UnloggedAnswer` and `DelegationDeclined` frames.
const UNLOGGED_ANSWER: u8 = 0x23;
const DELEGATION_DECLINED: u8 = 0x29;

/// Injects a frame in which the `leader` of shard 0, in `term`, asks a subscriber's gateway to acknowledge an
/// unlogged publish to the publisher's gateway. Returns the receiver and type of each resulting frame.
fn delegate(bed: &mut Testbed, term: u8, leader: u32) -> Vec<(u32, u8)> {
    let [subscriber, publisher] = others(leader);
    bed.inject_frame(leader, subscriber, vec![6, 0x28, 0, term, 1, publisher as u8, 1, 0, 1, 7]);
    // Ignore Raft frames that were piggybacked on the response.
    let frames = bed.network.in_flight.drain(..).filter(|frame| frame.kind() != RAFT);
    frames.map(|frame| (frame.to, frame.kind())).collect()
}

#[test]
fn subscriber_gateway_acknowledges_only_for_current_leader() {
    let mut bed = elected(1);
    let leader = leaders(&bed)[&ShardId(0)];
    let [_, publisher] = others(leader);
    let answers: Vec<_> = (0..10).map(|term| delegate(&mut bed, term, leader)).collect();
    let right = answers.iter().filter(|answer| **answer == [(publisher, UNLOGGED_ANSWER)]).count();
    let wrong = answers.iter().filter(|answer| **answer == [(leader, DELEGATION_DECLINED)]).count();
    assert_eq!((right, wrong), (1, 9), "only the current term is accepted: {answers:?}");
}

#[test]
fn leader_acknowledges_if_publisher_node_is_unreachable() {
    let mut bed = elected(1);
    let leader = leaders(&bed)[&ShardId(0)];
    let [subscriber, publisher] = others(leader);
    bed.unlink(subscriber, publisher);
    for term in 0..10 {
        let answer = delegate(&mut bed, term, leader);
        assert_eq!(answer, [(leader, DELEGATION_DECLINED)]);
    }
}

#[test]
fn publisher_gateway_accepts_only_current_leaders_term() {
    let is_accepted = |term: &u8| {
        let (mut bed, shard) = (elected(1), ShardId(0));
        let leader = leaders(&bed)[&shard];
        let own = if leader == 1 { 2 } else { 1 };
        let gateway = u32::from(own);
        let client = connect(&mut bed, gateway);
        // The first publish goes through the Raft log. The second is unlogged, and its frame is
        // never delivered.
        bed.send(client, publish_to(shard, false));
        bed.write(client, &[publish_to(shard, false)]);
        assert_eq!(pubacks(&bed, client), 1);
        let (head, answers, provided) = ([6, UNLOGGED_ANSWER, 0, own, 1, 0], [1, 0, 1, 1], [1, *term, 1]);
        let frame = [&head[..], &answers, &provided].concat();
        bed.inject_frame(leader, gateway, frame);
        pubacks(&bed, client) == 2
    };
    assert_eq!((0..10).filter(is_accepted).count(), 1, "only the current term is accepted");
}
