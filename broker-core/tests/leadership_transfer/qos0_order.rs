//! QoS 0 messages bypass the Raft log, but a change of leader must not reorder them.

use super::{STABLE_PERIOD, elected};
use crate::nodes::{Nodes, SHARDS};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::membership::Placement;
use broker_core::time::Duration;
use broker_core::{Input, TopicName};

const FIRST: &[u8] = b"\x30\x04\0\x01a1";
const SECOND: &[u8] = b"\x30\x04\0\x01a2";
/// The topic and payload of [`FIRST`] in a frame.
const FIRST_IN_FRAME: &[u8] = b"\x01a\x011";
/// The term follows the version, type and shard of the frame.
const TERM_OFFSET: usize = 3;
const ELECTION: Duration = Duration::from_secs(4);

/// A cluster with its preferred leaders, the shard of topic `a`, its leader, and the other two nodes.
fn cluster() -> (Nodes, ShardId, NodeId, [NodeId; 2]) {
    let mut nodes = elected(1);
    nodes.advance(STABLE_PERIOD + Duration::from_secs(3));
    let shard = Placement::new(SHARDS).topic_shard(&TopicName::parse("a".into()).expect("a valid topic"));
    let leader = nodes.leaders()[&shard];
    (nodes, shard, leader, [NodeId(leader.0 % 3 + 1), NodeId((leader.0 + 1) % 3 + 1)])
}

fn latest_term(nodes: &Nodes, of: ShardId) -> u8 {
    let terms = nodes.events.iter().filter_map(|(_, event)| match event {
        Event::LeaderKnown { shard, term, .. } if *shard == of => u8::try_from(*term).ok(),
        _ => None,
    });
    terms.max().expect("the shard has had a leader")
}

#[test]
fn a_new_leader_delivers_no_message_of_a_superseded_connection() {
    for is_superseded in [true, false] {
        let (mut nodes, shard, leader, [old, new]) = cluster();
        nodes.subscribe(new);
        nodes.connect(old);
        nodes.send(old, FIRST);
        let mut frame = nodes.take_frame(FIRST_IN_FRAME).to_vec();
        if is_superseded {
            nodes.connect(new);
            nodes.send(new, SECOND);
            nodes.settle();
        }
        nodes.kill(leader);
        nodes.advance(ELECTION);
        // A gateway that reads the message only now addresses it to the new leader and its term.
        let successor = nodes.leaders()[&shard];
        frame[TERM_OFFSET] = latest_term(&nodes, shard);
        let peer = if successor == old { new } else { old };
        nodes.input(successor, Input::PeerFrame { peer, frame: frame.into() });
        nodes.settle();
        assert_eq!(nodes.delivered, if is_superseded { SECOND } else { FIRST });
    }
}

#[test]
fn a_node_that_leads_again_delivers_no_message_of_its_earlier_term() {
    for is_reelected in [true, false] {
        let (mut nodes, shard, leader, [gateway, _]) = cluster();
        nodes.subscribe(gateway);
        nodes.connect(gateway);
        nodes.send(gateway, FIRST);
        let frame = nodes.take_frame(FIRST_IN_FRAME);
        if is_reelected {
            nodes.kill(leader);
            nodes.advance(ELECTION);
            nodes.send(gateway, SECOND);
            nodes.settle();
            nodes.start(leader);
            nodes.advance(2 * STABLE_PERIOD);
            assert_eq!(nodes.leaders()[&shard], leader);
        }
        nodes.input(leader, Input::PeerFrame { peer: gateway, frame });
        nodes.settle();
        assert_eq!(nodes.delivered, if is_reelected { SECOND } else { FIRST });
    }
}
