//! An unlogged publish is acknowledged only on behalf of the shard's current leader and term.

use super::elected;
use broker_core::Input;
use broker_core::ids::{NodeId, ShardId};
use bytes::Bytes;

/// The type bytes of the `UnloggedAnswer` and `DelegationDeclined` frames.
const PASSED: u8 = 0x23;
const NOT_VOUCHED: u8 = 0x29;

#[test]
fn subscriber_gateway_acknowledges_only_for_current_leader() {
    let mut nodes = elected(1);
    let shard = ShardId(0);
    let leader = nodes.leaders()[&shard];
    let others: Vec<NodeId> = [1, 2, 3].map(NodeId).into_iter().filter(|node| *node != leader).collect();
    let answers: Vec<_> =
        (0..10).map(|term| nodes.ask_to_vouch(shard, term, (leader, others[0], others[1]))).collect();
    let right = answers.iter().filter(|answer| **answer == [(others[1], PASSED)]).count();
    let wrong = answers.iter().filter(|answer| **answer == [(leader, NOT_VOUCHED)]).count();
    assert_eq!((right, wrong), (1, 9), "a leader has one term: {answers:?}");
}

#[test]
fn leader_acknowledges_if_publisher_node_is_unreachable() {
    let mut nodes = elected(1);
    let shard = ShardId(0);
    let leader = nodes.leaders()[&shard];
    let others: Vec<NodeId> = [1, 2, 3].map(NodeId).into_iter().filter(|node| *node != leader).collect();
    nodes.unlink(others[0], others[1]);
    for term in 0..10 {
        let answer = nodes.ask_to_vouch(shard, term, (leader, others[0], others[1]));
        assert_eq!(answer, [(leader, NOT_VOUCHED)]);
    }
}

#[test]
fn publisher_gateway_accepts_only_current_leaders_term() {
    let is_accepted = |term: &u8| {
        let (mut nodes, shard) = (elected(1), ShardId(0));
        let leader = nodes.leaders()[&shard];
        let own = if leader == NodeId(1) { 2 } else { 1 };
        let gateway = NodeId(own.into());
        nodes.connect(gateway);
        // The first publish goes through the Raft log. The second is unlogged, and its frame is
        // never delivered.
        nodes.publish(gateway, shard);
        nodes.settle();
        nodes.publish(gateway, shard);
        assert_eq!(nodes.acknowledged, 1);
        let (head, answers, provided) = ([6, PASSED, 0, own, 1, 0], [1, 0, 1, 1], [1, *term, 1]);
        let frame = Bytes::from([&head[..], &answers, &provided].concat());
        nodes.input(gateway, Input::PeerFrame { peer: leader, frame });
        nodes.acknowledged == 2
    };
    assert_eq!((0..10).filter(is_accepted).count(), 1, "a leader has one term");
}
