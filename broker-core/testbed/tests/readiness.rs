//! A member is ready only once it has caught up after its start.

use broker_core::ids::NodeId;
use broker_core::membership::MemberChange;
use quorate_testbed::prelude::*;

const STEP: Duration = Duration::from_millis(200);

fn picture(kib: usize) -> Publish {
    Publish::new("picture", vec![7_u8; kib << 10])
}

fn is_ready(bed: &Testbed, node: u32) -> bool {
    bed.health(node).why_unready().is_none()
}

/// Repeats `meanwhile` until `node` is ready.
fn await_ready(bed: &mut Testbed, node: u32, meanwhile: impl Fn(&mut Testbed)) {
    for _ in 0..500 {
        if is_ready(bed, node) {
            return;
        }
        meanwhile(bed);
        bed.advance(STEP);
    }
    panic!("node {node} is not ready: {:?}", bed.health(node));
}

#[test]
fn commits_do_not_wait_for_a_restarted_member_that_is_ready() {
    // The member catches up from the log, from a snapshot, and from message segments.
    for (kept_entries_max, segment_bytes) in [(1_000, 64 << 20), (2, 64 << 20), (2, 1 << 20)] {
        let mut bed = Testbed::with(ClusterSize::cluster(3, 1, 3), |config| {
            (config.groups.kept_entries_max, config.snapshot_log_bytes) = (kept_entries_max, 1 << 30);
            (config.backlog.segment_bytes, config.backlog.memory_bytes) = (segment_bytes, 2 * segment_bytes);
        });
        bed.advance(Duration::from_secs(20));
        let leader = bed.leaders(1)[0];
        let (absent, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        bed.add_absent_subscriber("archive", "picture");
        let camera = bed.connect_at(leader, durable("camera"));
        bed.publish(camera, picture(1_000));
        bed.kill(absent);
        (0..8).for_each(|_| bed.publish(camera, picture(512)));
        bed.network.slow_links.limit(absent, [leader, other], 4);
        bed.start(absent);
        bed.advance(Duration::from_secs(2));
        assert!(bed.health(absent).why_unready().is_some_and(|why| why.contains("catching up")));
        // With a short log, the first snapshot is out of date when it arrives.
        let load_ends = bed.now + Duration::from_secs(16);
        await_ready(&mut bed, absent, |bed| {
            if bed.now < load_ends {
                bed.publish(camera, picture(10));
            }
        });
        bed.kill(other);
        bed.publish(camera, picture(1));
    }
}

#[test]
fn later_lag_does_not_end_readiness() {
    let mut bed = Testbed::balanced(ClusterSize::cluster(3, 1, 3), |_| {});
    let leader = bed.leaders(1)[0];
    let follower = leader % 3 + 1;
    bed.add_absent_subscriber("archive", "picture");
    let camera = bed.connect_at(leader, durable("camera"));
    bed.network.slow_links.limit(follower, [leader], 4);
    for _ in 0..20 {
        bed.publish(camera, picture(200));
        bed.advance(STEP);
        assert!(!bed.health(follower).is_catching_up);
    }
}

#[test]
fn idle_majority_becomes_ready_after_a_restart_of_all_members() {
    let mut bed = Testbed::new(THREE);
    (1..=3).for_each(|node| bed.kill(node));
    (1..=2).for_each(|node| bed.start(node));
    (1..=2).for_each(|node| await_ready(&mut bed, node, |_| {}));
    bed.advance(Duration::from_secs(20));
    bed.start(3);
    await_ready(&mut bed, 3, |_| {});
}

#[test]
fn successor_of_a_lost_member_is_ready_once_the_cluster_tolerates_a_failure_again() {
    let mut bed = Testbed::new(THREE);
    bed.kill(3);
    bed.advance(Duration::from_secs(5));
    bed.start(4);
    bed.request_change(MemberChange::Replace { old: NodeId(3), new: NodeId(4), address: String::new() });
    await_ready(&mut bed, 4, |_| {});
    assert_eq!(bed.health(1).tolerance().map(|tolerance| tolerance.now), Some(1));
}
