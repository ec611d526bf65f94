//! The health that a new member reports while it replaces a lost one.

use super::{ELECTIONS, ONE, THREE, TWO};
use crate::nodes::Nodes;
use broker_core::ids::NodeId;
use broker_core::membership::Change;
use broker_core::time::Duration;
use broker_core::{FeatureLevel, Input};

const NEW: NodeId = NodeId(4);

#[test]
fn a_replica_without_a_snapshot_does_not_count_towards_the_quorum() {
    for (seed, restarts) in (0..4).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut nodes = Nodes::stopped(3, 100 * seed);
        for node in [ONE, TWO, THREE, NEW] {
            nodes.start_as(FeatureLevel::FIRST, node).expect("the node opens");
        }
        nodes.advance(ELECTIONS);
        nodes.kill(TWO);
        nodes.advance(ELECTIONS);
        let change = Change::Replace { old: TWO, new: NEW, address: String::new() };
        nodes.input(ONE, Input::ChangeMembers { request: 1, change });
        nodes.settle();
        let health = nodes.health(NEW);
        // The first move is assigned, but has not begun. Its group keeps its leader and loses its quorum.
        let leader = health.groups[0].leader.expect("the group has a leader");
        nodes.kill(if leader == ONE { THREE } else { ONE });
        if restarts {
            nodes.kill(NEW);
            nodes.start_as(FeatureLevel::FIRST, NEW).expect("the node opens");
            nodes.settle();
        }
        for _ in 0..3 {
            let health = nodes.health(NEW);
            assert!(health.groups.iter().all(|group| group.leader.is_none()), "seed {seed}: {health:?}");
            nodes.advance(Duration::from_secs(2));
        }
    }
}
