use crate::checkers::divergence::NO_DIVERGENCE;
use crate::checkers::history_builder::HistoryBuilder;
use crate::checkers::levels::{FEATURE_LEVEL_SUPPORTED, PEER_FRAMES_VALID};
use crate::checkers::liveness::CONVERGES_CHECKER;
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::history::{DownReason, EventKind, StateInvariant, StateViolation};
use sim::scenario::FaultKind;

const HERE: NodeId = NodeId(1);
const ELSEWHERE: NodeId = NodeId(3);

/// Records that the node reports this feature level and these members for its cluster.
fn knows(builder: &mut HistoryBuilder, node: NodeId, level: FeatureLevel, members: &[u32]) {
    let members = members.iter().copied().map(NodeId).collect();
    builder.push(EventKind::Cluster { node, level, members });
}

/// A cluster that begins at feature level 1.
fn founded() -> HistoryBuilder {
    let mut builder = HistoryBuilder::of_cluster();
    for node in [HERE, ELSEWHERE] {
        knows(&mut builder, node, FeatureLevel::FIRST, &[1, 2, 3]);
    }
    builder
}

#[test]
fn a_member_accepts_clients_only_from_the_level_of_the_founders_on() {
    for (level, holds) in [(FeatureLevel::OLDEST_SERVED, false), (FeatureLevel::NEWEST, true)] {
        let mut builder = founded();
        knows(&mut builder, HERE, level, &[1, 2, 3]);
        builder.durable("alice");
        knows(&mut builder, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
        assert_eq!(builder.verdict(FEATURE_LEVEL_SUPPORTED).violation().is_none(), holds, "level {level}");
    }
}

#[test]
fn a_shard_that_serves_below_the_oldest_served_level_is_found() {
    let mut builder = founded();
    builder.push(EventKind::StateViolation(Box::new(StateViolation::new(
        StateInvariant::LevelBeforeRequests,
        "shard 0",
    ))));
    assert_eq!(builder.violation(FEATURE_LEVEL_SUPPORTED).what, "shard 0");
}

#[test]
fn a_level_that_rises_before_every_member_knows_it_is_found() {
    for early in [false, true] {
        let mut builder = founded();
        if early {
            knows(&mut builder, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
        }
        builder.fault(FaultKind::Upgrade { node: ELSEWHERE, orderly: true }, 50);
        if early {
            assert!(builder.violation(FEATURE_LEVEL_SUPPORTED).what.contains("version on node 3"));
        } else {
            knows(&mut builder, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
            builder.holds(&[FEATURE_LEVEL_SUPPORTED]);
        }
    }
}

#[test]
fn a_level_may_rise_as_far_as_the_oldest_program_knows() {
    let level = FeatureLevel::OLDEST_SERVED;
    for (rises_to, holds) in [(level, true), (FeatureLevel::NEWEST, false)] {
        let mut builder = founded();
        knows(&mut builder, HERE, rises_to, &[1, 2, 3]);
        builder.fault(FaultKind::UpgradeFrom { node: ELSEWHERE, orderly: true, level }, 50);
        assert_eq!(builder.verdict(FEATURE_LEVEL_SUPPORTED).violation().is_none(), holds, "level {rises_to}");
    }
}

#[test]
fn who_leaves_before_the_level_rises_or_joins_after_it_is_not_asked() {
    for rises_to in [&[1, 2][..], &[1, 2, 3, 4]] {
        let mut builder = founded();
        knows(&mut builder, HERE, FeatureLevel::NEWEST, rises_to);
        let node = if rises_to.contains(&3) { NodeId(4) } else { NodeId(3) };
        builder.fault(FaultKind::Upgrade { node, orderly: true }, 50);
        builder.holds(&[FEATURE_LEVEL_SUPPORTED]);
    }
}

#[test]
fn a_level_falls_back_only_where_writes_may_be_lost() {
    // The fsync that persists the feature level takes at most 3 ms.
    for (why, after_ms, may_fall) in [
        (DownReason::Killed, 3, true),
        (DownReason::Killed, 4, false),
        (DownReason::Stopped, 1, false),
        (DownReason::PowerLost, 4, true),
    ] {
        let mut builder = founded();
        knows(&mut builder, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
        builder.wait_ms(after_ms - 1);
        builder.goes_down(why, &[]);
        builder.starts();
        knows(&mut builder, HERE, FeatureLevel::FIRST, &[1, 2, 3]);
        assert_eq!(builder.verdict(FEATURE_LEVEL_SUPPORTED).violation().is_none(), may_fall);
    }
}

#[test]
fn a_pause_delays_only_a_pending_write_of_its_own_node() {
    for (node, before_ms, after_ms, may_fall) in
        [(HERE, 0, 0, true), (HERE, 10, 0, false), (HERE, 0, 10, false), (ELSEWHERE, 0, 0, false)]
    {
        let mut builder = founded();
        knows(&mut builder, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
        builder.wait_ms(before_ms);
        builder.fault(FaultKind::Pause { node }, 100);
        builder.wait_ms(after_ms);
        builder.goes_down(DownReason::Killed, &[]);
        builder.starts();
        knows(&mut builder, HERE, FeatureLevel::FIRST, &[1, 2, 3]);
        assert_eq!(builder.verdict(FEATURE_LEVEL_SUPPORTED).violation().is_none(), may_fall);
    }
}

#[test]
fn a_full_disk_delays_the_write_of_a_level_until_space_returns() {
    for space_returns in [false, true] {
        let mut builder = founded();
        builder.emits(Event::DiskFull);
        knows(&mut builder, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
        if space_returns {
            builder.emits(Event::DiskSpaceRecovered);
        }
        builder.wait_ms(100);
        builder.goes_down(DownReason::Killed, &[]);
        builder.starts();
        knows(&mut builder, HERE, FeatureLevel::FIRST, &[1, 2, 3]);
        assert_eq!(builder.violates(FEATURE_LEVEL_SUPPORTED), space_returns);
    }
}

#[test]
fn an_orderly_stop_discards_only_a_level_that_waits_for_disk_space() {
    for (is_full_at_write, is_full_at_stop) in [(true, true), (true, false), (false, true)] {
        let mut builder = founded();
        if is_full_at_write {
            builder.emits(Event::DiskFull);
        }
        knows(&mut builder, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
        builder.wait_ms(100);
        if is_full_at_write != is_full_at_stop {
            let event = if is_full_at_stop { Event::DiskFull } else { Event::DiskSpaceRecovered };
            builder.emits(event);
        }
        builder.goes_down(DownReason::Stopped, &[]);
        builder.starts();
        knows(&mut builder, HERE, FeatureLevel::FIRST, &[1, 2, 3]);
        assert_eq!(
            builder.verdict(FEATURE_LEVEL_SUPPORTED).violation().is_none(),
            is_full_at_write && is_full_at_stop
        );
    }
}

#[test]
fn a_member_that_is_left_behind_is_found() {
    let mut builder = founded();
    knows(&mut builder, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
    builder.ends();
    assert!(builder.violation(CONVERGES_CHECKER).what.contains("node 3 used feature level 1"));
    let mut builder = founded();
    knows(&mut builder, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
    knows(&mut builder, ELSEWHERE, FeatureLevel::NEWEST, &[1, 2, 3]);
    builder.ends();
    builder.is_fine();
}

#[test]
fn a_permanently_failed_founder_does_not_keep_the_level_from_rising_or_spreading() {
    let node = NodeId(2);
    let with_failure = || {
        let mut builder = founded();
        builder.fault(FaultKind::PermanentFailure { node }, 50);
        builder
    };
    let mut never_raised = with_failure();
    never_raised.ends();
    assert!(never_raised.violation(CONVERGES_CHECKER).what.contains("a majority could commit 7"));

    let mut serving = with_failure();
    for node in [HERE, ELSEWHERE] {
        knows(&mut serving, node, FeatureLevel::NEWEST, &[1, 2, 3]);
    }
    serving.ends();
    serving.holds(&[CONVERGES_CHECKER, FEATURE_LEVEL_SUPPORTED]);

    let mut raised = with_failure();
    knows(&mut raised, HERE, FeatureLevel::NEWEST, &[1, 2, 3]);
    raised.ends();
    assert!(
        raised
            .violation(CONVERGES_CHECKER)
            .what
            .contains("node 3 used feature level 1, but the cluster had reached")
    );

    let mut removed = with_failure();
    removed.fault(FaultKind::Leave { node }, 50);
    removed.ends();
    assert!(
        removed
            .violation(CONVERGES_CHECKER)
            .what
            .contains("node 1 used feature level 1, but all members could use")
    );
}

#[test]
fn a_member_that_is_not_understood_is_found() {
    let mut builder = founded();
    builder.holds(&[PEER_FRAMES_VALID]);
    builder.emits(Event::PeerFrameRefused { peer: ELSEWHERE });
    assert!(builder.violation(PEER_FRAMES_VALID).what.contains("rejected a frame from node 3"));
}

#[test]
fn a_rejection_by_a_new_replica_mentions_the_missing_snapshot() {
    let (mut builder, shard) = (founded(), broker_core::ids::ShardId(0));
    builder.push(EventKind::Broker { node: ELSEWHERE, event: Event::Leading { shard, term: 9 } });
    builder.emits(Event::ReplicaBegun { shard });
    builder.emits(Event::PeerFrameRefused { peer: ELSEWHERE });
    assert!(
        builder
            .violation(PEER_FRAMES_VALID)
            .what
            .contains("installed no snapshot in its new replica of shard 0")
    );
}

#[test]
fn reports_of_a_second_history_are_violations() {
    let events = [
        Event::ReplicaDiverged { shard: broker_core::ids::ShardId(0), leader: ELSEWHERE, index: 7 },
        Event::ForeignCluster { peer: ELSEWHERE, own: 1, theirs: 2 },
        Event::EmptyMemberFenced { by: ELSEWHERE },
    ];
    for event in events {
        let mut builder = founded();
        assert!(builder.verdict(NO_DIVERGENCE).violation().is_none());
        builder.emits(event);
        assert!(builder.violation(NO_DIVERGENCE).what.contains("node 3"));
    }
}
