//! The health that a new member reports while it replaces a lost one.

use super::ELECTIONS;
use crate::support::stopped;
use broker_core::membership::MemberChange;
use quorate_testbed::prelude::*;

const NEW: u32 = 4;

#[test]
fn a_replica_without_a_snapshot_does_not_count_towards_the_quorum() {
    for (seed, restarts) in (0..4).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut bed = stopped(3, 100 * seed);
        (1..=NEW).for_each(|node| bed.start(node));
        bed.advance(ELECTIONS);
        bed.kill(2);
        bed.advance(ELECTIONS);
        bed.request_change(MemberChange::Replace {
            old: NodeId(2),
            new: NodeId(NEW),
            address: String::new(),
        });
        let health = bed.health(NEW);
        // The first replica move is assigned, but has not begun. Kill a follower of that Raft group, so that
        // the group keeps its leader but loses its quorum.
        let leader = health.groups[0].leader.expect("the group has a leader");
        bed.kill(if leader.0 == 1 { 3 } else { 1 });
        // The leader reports its links with its next heartbeat.
        bed.advance(Duration::from_millis(400));
        if restarts {
            bed.restart_node(NEW);
            bed.settle();
        }
        for _ in 0..3 {
            let health = bed.health(NEW);
            assert!(health.groups.iter().all(|group| group.leader.is_none()), "seed {seed}: {health:?}");
            bed.advance(Duration::from_secs(2));
        }
    }
}
