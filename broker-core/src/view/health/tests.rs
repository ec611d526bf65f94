//! Tests of the health model on synthetic observations.

use super::{GroupHealth, GroupState, Health, HealthLog};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, ShardId};
use crate::event::{DropReason, Event};
use crate::membership::{IdentityMismatch, META};

fn nodes(numbers: &[u32]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

/// The observation of node `own` in a cluster of `count` members, all of which replicate one shard
/// and the meta group.
fn observed(own: u32, count: u32, linked: &[u32], leader: Option<u32>) -> Health {
    let health =
        Health::unreplicated(NodeId(own), (1..=count).map(|peer| (NodeId(peer), linked.contains(&peer))));
    let voters: Vec<NodeId> = health.members.iter().copied().collect();
    let group = |group| {
        let mut group = GroupHealth::new(group, &voters, &[], |voter| health.reachable.contains(&voter));
        group.set_leader(leader.map(NodeId));
        group
    };
    Health { groups: vec![group(ShardId(0)), group(META)], ..health }
}

fn tolerated(health: &Health) -> Option<(usize, usize)> {
    health.tolerance().map(|tolerance| (tolerance.configured, tolerance.now))
}

fn logged(events: &[Event]) -> HealthLog {
    let mut log = HealthLog::default();
    events.iter().for_each(|event| log.note(event));
    log
}

#[test]
fn incomplete_copy_lowers_the_merged_tolerance_but_stays_ready() {
    let damaged = Health { incomplete_copies: [NodeId(3)].into(), ..observed(3, 3, &[1, 2], Some(1)) };
    assert_eq!((damaged.why_unready(), damaged.is_green()), (None, false));
    let merged = Health::merge(&[observed(1, 3, &[2, 3], Some(1)), damaged]);
    assert_eq!(tolerated(&merged), Some((1, 0)));
}

#[test]
fn tolerance_is_that_of_the_weakest_group() {
    for (count, linked, expected) in [
        (1, &[][..], (0, 0)),
        (3, &[2, 3], (1, 1)),
        (4, &[2, 3, 4], (1, 1)),
        (5, &[2, 3, 4], (2, 1)),
        (5, &[2], (2, 0)),
    ] {
        assert_eq!(tolerated(&observed(1, count, linked, None)), Some(expected), "{count} nodes, {linked:?}");
    }
    let mut health = observed(1, 5, &[2, 3, 4, 5], Some(1));
    health.groups[1] = GroupHealth::new(META, &nodes(&[1, 2, 3]), &[], |_| true);
    assert_eq!(tolerated(&health), Some((1, 1)), "the meta group has fewer voters");
    health.groups[1] =
        GroupHealth::new(META, &nodes(&[1, 2, 4]), &nodes(&[1, 2, 3]), |voter| voter != NodeId(3));
    assert_eq!(tolerated(&health), Some((1, 0)), "a joint configuration needs both majorities");
    health.groups[1] = GroupHealth::new(META, &[], &[], |_| true);
    assert_eq!(tolerated(&health), None, "the voters are unknown");
}

#[test]
fn a_node_without_quorums_is_ready_alone() {
    let health = Health::unreplicated(NodeId(1), [(NodeId(2), false)]);
    assert_eq!((health.has_quorums(), health.tolerance(), health.why_unready()), (false, None, None));
    assert_eq!(health.unreachable().collect::<Vec<_>>(), [NodeId(2)]);
}

#[test]
fn the_meta_group_is_not_counted_as_a_shard() {
    let health = observed(1, 3, &[], None);
    assert_eq!((health.shards_without_quorum(), health.shards_without_leader()), (1, 1));
    assert_eq!(health.why_unready().as_deref(), Some("1 of 1 shards have no leader"));
    let electing = observed(1, 3, &[2], None);
    assert_eq!((electing.shards_without_quorum(), electing.shards_without_leader()), (0, 1));
}

#[test]
fn a_member_that_does_not_answer_is_reachable_if_others_have_links_to_it() {
    let merged = Health::merge(&[observed(1, 3, &[2, 3], Some(3))]);
    assert_eq!((merged.unreachable().count(), tolerated(&merged)), (0, Some((1, 1))));
}

#[test]
fn an_isolated_member_is_unreachable_although_it_answers() {
    let merged = Health::merge(&[
        observed(1, 3, &[], None),
        observed(2, 3, &[3], Some(3)),
        observed(3, 3, &[2], Some(3)),
    ]);
    assert_eq!(merged.unreachable().collect::<Vec<_>>(), [NodeId(1)]);
    assert_eq!((merged.shards_without_leader(), tolerated(&merged)), (0, Some((1, 0))));
    assert!(merged.missing_links.is_empty());
}

#[test]
fn a_missing_link_between_reachable_members_is_found() {
    let merged = Health::merge(&[
        observed(1, 3, &[2], Some(2)),
        observed(2, 3, &[1, 3], Some(2)),
        observed(3, 3, &[2], Some(2)),
    ]);
    assert_eq!(merged.missing_links, [(NodeId(1), NodeId(3))].into());
}

#[test]
fn leaders_own_report_overrides_peers() {
    let merged = Health::merge(&[observed(1, 3, &[2, 3], Some(2)), observed(2, 3, &[1, 3], None)]);
    assert_eq!(merged.groups[0].state, GroupState::NoLeader);
}

#[test]
fn a_refused_node_is_not_ready_until_the_link_ends() {
    let why = IdentityMismatch::OtherFolder;
    let mut log = logged(&[1, 2].map(|peer| Event::IdentityRejected { peer: NodeId(peer), why }));
    let refused = observed(3, 3, &[1, 2], None).with_log(&log);
    assert_eq!((refused.problems.len(), refused.shards_without_quorum()), (1, 1));
    assert!(
        refused
            .why_unready()
            .is_some_and(|why| why.starts_with("node 3 cannot serve: the data directory was lost"))
    );
    let refusal = logged(&[Event::PeerIdentityRefused { peer: NodeId(3), why }]);
    let member = observed(1, 3, &[2], Some(1)).with_log(&refusal);
    assert_eq!(member.why_unready(), None);
    let merged = Health::merge(&[refused, member]);
    assert_eq!((merged.problems.len(), merged.shards_without_leader()), (1, 0));
    assert_eq!(tolerated(&merged), Some((1, 0)));
    [1, 2].into_iter().for_each(|peer| log.on_peer_down(NodeId(peer)));
    assert_eq!(observed(3, 3, &[], None).with_log(&log).problems, []);
}

#[test]
fn a_linked_voter_with_a_problem_counts_as_failed() {
    let mut log =
        logged(&[Event::ProgramTooOld { level: FeatureLevel::NEWEST, newest: FeatureLevel::FIRST }]);
    log.on_peer_down(NodeId(1));
    let health = observed(3, 3, &[1, 2], Some(1)).with_log(&log);
    assert_eq!((&*health.problems[0].kind, tolerated(&health)), ("program_too_old", Some((1, 0))));
}

#[test]
fn only_messages_of_clients_count_as_queue_drops() {
    let dropped = |topic: &'static str, reason| Event::Dropped {
        client_id: Some("logger".into()),
        topic: topic.into(),
        payload: bytes::Bytes::new(),
        reason,
    };
    let log = logged(&[
        dropped("a", DropReason::QueueFull),
        dropped("a", DropReason::Expired),
        dropped("$SYS/alerts/messages_dropped", DropReason::QueueFull),
    ]);
    let drops = Health::default().with_log(&log).queue_drops;
    assert_eq!((drops.count, drops.last_client.as_deref()), (1, Some("logger")));
}

#[test]
fn only_a_complete_cluster_with_resources_is_green() {
    let green = || observed(1, 3, &[1, 2, 3], Some(1));
    assert!(green().is_green());
    assert!(!observed(1, 3, &[1, 2], Some(1)).is_green());
    assert!(!observed(1, 3, &[1, 2, 3], None).is_green());
    assert!(!Health { full_disks: [NodeId(2)].into(), ..green() }.is_green());
    assert!(!Health { is_short_of_memory: true, ..green() }.is_green());
}
