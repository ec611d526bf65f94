use super::{Change, Directory, META, Member, MemberState, MetaOp, NodeId, Refusal, ShardId};
use crate::base::feature_level::FeatureLevel;
use crate::base::format::tests::{check_golden_bytes, check_golden_nested};
use crate::membership::{IdentityMismatch, Introduction, Weight};
use std::collections::{BTreeMap, BTreeSet};

fn plain(nodes: impl IntoIterator<Item = u32>) -> BTreeMap<NodeId, Member> {
    nodes.into_iter().map(|node| (NodeId(node), Member::plain(NodeId(node), format!("at-{node}")))).collect()
}

fn founded(shards: u16, count: u32) -> Directory {
    Directory::bootstrap(shards, 3, plain(1..=count))
}

fn join(node: u32) -> MetaOp {
    let node = NodeId(node);
    MetaOp::Change(Change::Join { node, member: Member::plain(node, format!("at-{node}")) })
}

/// Runs the rebalancing planner to completion, marking each replica move as complete at once.
/// Returns the number of replicas added to nodes.
fn settle(directory: &mut Directory) -> usize {
    let mut moved = 0;
    while let Some(op) = directory.next_op() {
        directory.apply(&op).expect("planned operations are never refused");
        if let MetaOp::Move { group, epoch, to, .. } = op {
            moved += usize::from(to.is_some());
            assert_eq!(directory.next_op(), None, "one replica at a time");
            directory.apply(&MetaOp::Settled { group, epoch: epoch + 1 }).expect("settling is never refused");
        }
        assert!(moved < 10_000, "the plan does not end");
    }
    moved
}

fn load(directory: &Directory) -> BTreeMap<NodeId, usize> {
    let mut load: BTreeMap<NodeId, usize> = directory.members().keys().map(|node| (*node, 0)).collect();
    for node in directory.assignments().values().flat_map(|assignment| &assignment.replicas) {
        *load.entry(*node).or_default() += 1;
    }
    load
}

fn leads(directory: &Directory) -> BTreeMap<NodeId, usize> {
    let mut leads = BTreeMap::new();
    for leader in directory.leaders().into_values() {
        *leads.entry(leader).or_default() += 1;
    }
    leads
}

fn assert_fully_replicated(directory: &Directory) {
    for (group, assignment) in directory.assignments() {
        let distinct: BTreeSet<_> = assignment.replicas.iter().collect();
        assert_eq!((distinct.len(), assignment.replicas.len()), (3, 3), "group {group}");
        assert!(assignment.settled, "group {group}");
    }
}

#[test]
fn a_new_cluster_is_spread_evenly() {
    for shards in [16, 64] {
        for count in [3, 5, 7] {
            let mut directory = founded(shards, count);
            assert_fully_replicated(&directory);
            let leads = leads(&directory);
            assert_eq!(leads.len(), count as usize, "every member leads a group: {leads:?}");
            let (least, most) = (leads.values().min(), leads.values().max());
            assert!(most <= least.map(|least| least + 2).as_ref(), "{shards} on {count}: {leads:?}");
            settle(&mut directory);
            assert_fully_replicated(&directory);
        }
    }
}

#[test]
fn a_heavier_node_leads_more() {
    let mut members = plain(1..=3);
    members.get_mut(&NodeId(1)).expect("a member").weight = Weight(2);
    let leads = leads(&Directory::bootstrap(15, 3, members));
    assert_eq!(leads.into_values().collect::<Vec<_>>(), [8, 4, 4]);
}

#[test]
fn join_moves_replicas_only_to_new_node() {
    for shards in [16, 64] {
        for count in 3..=7 {
            let mut directory = founded(shards, count);
            let before = directory.clone();
            directory.apply(&join(count + 1)).expect("the node ID is unused");
            let moved = settle(&mut directory);
            assert_fully_replicated(&directory);
            for (group, assignment) in directory.assignments() {
                let old = &before.assignments()[group].replicas;
                let added: Vec<_> = assignment.replicas.iter().filter(|node| !old.contains(node)).collect();
                assert!(added.is_empty() || added == [&NodeId(count + 1)], "group {group} gained {added:?}");
            }
            let replicas = (usize::from(shards) + 1) * 3;
            assert_eq!(moved, replicas / (count as usize + 1), "its share of {replicas}");
            assert_eq!(load(&directory)[&NodeId(count + 1)], moved);
        }
    }
}

#[test]
fn remaining_moves_count_down_to_zero() {
    let mut directory = founded(16, 3);
    assert_eq!((directory.to_move(), directory.is_at_rest(), directory.replicas()), (0, true, 51));
    let before = directory.clone();
    directory.apply(&join(4)).expect("the node ID is unused");
    let (mut left, mut counts) = (directory.to_move(), Vec::new());
    while let Some(op) = directory.next_op() {
        directory.apply(&op).expect("planned operations are never refused");
        let MetaOp::Move { group, epoch, .. } = op else { panic!("{op:?}") };
        // A replica move counts as remaining until `MetaOp::Settled` records its completion.
        assert_eq!((directory.to_move(), directory.is_at_rest()), (left, false));
        directory.apply(&MetaOp::Settled { group, epoch: epoch + 1 }).expect("settling is never refused");
        counts.push(left);
        left = directory.to_move();
    }
    assert_eq!(counts, (1..=12).rev().collect::<Vec<_>>());
    assert!(directory.is_at_rest());
    assert_eq!((directory.moved_since(&before), directory.replicas_on(NodeId(4))), (12, 12));
}

#[test]
fn rebalancing_is_incomplete_until_leaving_member_is_removed() {
    let mut directory = founded(16, 4);
    directory.apply(&MetaOp::Change(Change::Leave(NodeId(2)))).expect("three are left");
    assert!(directory.to_move() >= directory.replicas_on(NodeId(2)));
    while let Some(op) = directory.next_op().filter(|op| !matches!(op, MetaOp::Gone(_))) {
        directory.apply(&op).expect("planned operations are never refused");
        directory.settle();
    }
    assert_eq!(
        (directory.replicas_on(NodeId(2)), directory.to_move(), directory.is_at_rest()),
        (0, 0, false)
    );
    settle(&mut directory);
    assert!(directory.is_at_rest());
}

#[test]
fn leaving_node_is_drained_then_removed() {
    let mut directory = founded(16, 4);
    let hosted = load(&directory)[&NodeId(2)];
    directory.apply(&MetaOp::Change(Change::Leave(NodeId(2)))).expect("three are left");
    assert!(settle(&mut directory) >= hosted);
    assert_fully_replicated(&directory);
    assert!(!directory.members().contains_key(&NodeId(2)) && directory.is_former(NodeId(2)));
    assert_eq!(directory.apply(&join(2)), Err(Refusal::Former(NodeId(2))));
    assert_eq!(
        directory.apply(&MetaOp::Change(Change::Leave(NodeId(2)))),
        Ok(()),
        "the change is idempotent"
    );
    let too_few = Refusal::TooFew { left: 2, replicas: 3 };
    assert_eq!(directory.apply(&MetaOp::Change(Change::Leave(NodeId(1)))), Err(too_few));
}

#[test]
fn drained_node_regains_replicas_when_serving_again() {
    let mut directory = founded(16, 4);
    directory.apply(&MetaOp::Change(Change::Drain(NodeId(3)))).expect("three are left");
    settle(&mut directory);
    assert_eq!(load(&directory)[&NodeId(3)], 0);
    assert_eq!(directory.members()[&NodeId(3)].standing, MemberState::Draining);
    assert!(!directory.leaders().values().any(|leader| *leader == NodeId(3)));
    directory.apply(&MetaOp::Change(Change::Serve(NodeId(3)))).expect("a member");
    settle(&mut directory);
    assert!(load(&directory)[&NodeId(3)] > 8, "{:?}", load(&directory));
    assert_fully_replicated(&directory);
}

#[test]
fn replacement_moves_only_replicas_of_old_node() {
    for count in [3, 5] {
        let mut directory = founded(16, count);
        let before = directory.clone();
        let hosted = load(&directory)[&NodeId(1)];
        let replace = Change::Replace { old: NodeId(1), new: NodeId(9), address: "at-9".to_owned() };
        directory.apply(&MetaOp::Change(replace.clone())).expect("the node ID is unused");
        let version = directory.version();
        directory.apply(&MetaOp::Change(replace.clone())).expect("the change is idempotent");
        assert_eq!(directory.version(), version);
        let moved = settle(&mut directory);
        assert!(directory.is_former(NodeId(1)));
        assert_eq!(moved, hosted, "{count} nodes");
        for (group, assignment) in directory.assignments() {
            let swap = |node: &NodeId| if *node == NodeId(1) { NodeId(9) } else { *node };
            let mut expected: Vec<NodeId> = before.assignments()[group].replicas.iter().map(swap).collect();
            expected.sort_unstable();
            assert_eq!(assignment.replicas, expected, "group {group}");
        }
        directory.apply(&MetaOp::Change(replace)).expect("a completed change is idempotent");
    }
}

#[test]
fn move_to_leaving_node_is_redirected() {
    let mut directory = founded(16, 3);
    directory.apply(&join(4)).expect("the node ID is unused");
    let op = directory.next_op().expect("a replica moves to the new node");
    directory.apply(&op).expect("planned operations are never refused");
    directory.apply(&MetaOp::Change(Change::Leave(NodeId(4)))).expect("three are left");
    let op = directory.next_op().expect("the move does not wait for a node that may be dead");
    let MetaOp::Move { group, epoch, from, .. } = op else { panic!("{op:?}") };
    assert_eq!(from, Some(NodeId(4)));
    directory.apply(&op).expect("planned operations are never refused");
    // The second move has superseded the first, so reporting the first as complete has no effect.
    directory.apply(&MetaOp::Settled { group, epoch }).expect("a stale epoch is ignored");
    assert!(!directory.assignments()[&group].settled);
    directory.apply(&MetaOp::Settled { group, epoch: epoch + 1 }).expect("settling is never refused");
    settle(&mut directory);
    assert_eq!(directory.assignments(), &{
        let mut same = founded(16, 3).assignments().clone();
        same.get_mut(&group).expect("a group").epoch = epoch + 1;
        same
    });
    assert!(directory.is_former(NodeId(4)));
}

#[test]
fn under_replicated_groups_are_filled_by_joining_node() {
    let mut directory = Directory::bootstrap(4, 3, plain(1..=2));
    assert!(directory.assignments().values().all(|assignment| assignment.replicas.len() == 2));
    directory.apply(&join(3)).expect("the node ID is unused");
    assert_eq!(settle(&mut directory), 5, "four shards and the meta group");
    assert_fully_replicated(&directory);
}

#[test]
fn replicas_of_a_group_are_in_different_domains() {
    let mut members = plain(1..=6);
    for (node, member) in &mut members {
        member.domain = ["a", "b", "c"][node.0 as usize % 3].to_owned();
    }
    let mut directory = Directory::bootstrap(16, 3, members);
    let assert_distinct_domains = |directory: &Directory| {
        for (group, assignment) in directory.assignments() {
            let domains: BTreeSet<&str> =
                assignment.replicas.iter().map(|node| directory.members()[node].domain.as_str()).collect();
            assert_eq!(domains.len(), 3, "group {group}");
        }
    };
    assert_distinct_domains(&directory);
    directory.apply(&MetaOp::Change(Change::Drain(NodeId(5)))).expect("five are left");
    settle(&mut directory);
    assert_distinct_domains(&directory);
}

#[test]
fn the_meta_group_is_placed_like_a_shard() {
    let directory = founded(16, 5);
    assert_eq!(directory.assignments().len(), 17);
    assert_eq!(directory.assignments()[&META].replicas.len(), 3);
    assert!(directory.leaders().contains_key(&META) && META != ShardId(15));
}

/// Pins the initial replica assignment, on which stored data depends.
#[test]
#[rustfmt::skip]
fn the_layout_of_a_new_cluster_never_changes() {
    let directory = founded(16, 5);
    let replicas: Vec<Vec<u32>> = (0..16)
        .map(|shard| directory.assignments()[&ShardId(shard)].replicas.iter().map(|node| node.0).collect())
        .collect();
    let expected = [
        [1, 4, 5], [1, 2, 5], [1, 2, 3], [1, 2, 4], [1, 2, 4], [3, 4, 5], [3, 4, 5], [1, 4, 5],
        [2, 3, 5], [2, 3, 4], [2, 3, 4], [1, 3, 5], [1, 4, 5], [1, 3, 5], [1, 2, 3], [2, 3, 4],
    ];
    assert_eq!(replicas, expected);
}

#[test]
fn feature_level_raise_is_ignored_after_membership_change() {
    let mut directory = founded(4, 3);
    let raise = |directory: &Directory| MetaOp::Raise {
        version: directory.version(),
        level: FeatureLevel::OWNED_SESSIONS,
    };
    let early = raise(&directory);
    directory.apply(&join(4)).expect("the node ID is unused");
    directory.apply(&early).expect("the operation is valid");
    assert_eq!(directory.level(), FeatureLevel::FIRST, "node 4 may not support the level");
    let now = raise(&directory);
    directory.apply(&now).expect("the operation is valid");
    let version = directory.version();
    assert_eq!(directory.level(), FeatureLevel::OWNED_SESSIONS);
    directory.apply(&MetaOp::Raise { version, level: FeatureLevel::FIRST }).expect("the operation is valid");
    assert_eq!(
        (directory.level(), directory.version()),
        (FeatureLevel::OWNED_SESSIONS, version),
        "the feature level never decreases"
    );
}

#[test]
fn directory_encodings_are_stable() {
    let mut raised = founded(2, 3);
    raised
        .apply(&MetaOp::Raise { version: 1, level: FeatureLevel::OWNED_SESSIONS })
        .expect("the operation is valid");
    check_golden_bytes(
        "Directory",
        |bytes| Directory::decode(bytes).ok(),
        Directory::encode,
        &[("raised", raised)],
    );
    let raise = MetaOp::Raise { version: 300, level: FeatureLevel::OWNED_SESSIONS };
    check_golden_nested("MetaOp", &[("Raise", raise)]);
    check_golden_nested::<Change>("Change", &[]);
    check_golden_nested::<Refusal>("Refusal", &[]);
    check_golden_nested::<MemberState>("Standing", &[]);
    check_golden_nested::<IdentityMismatch>("Stranger", &[]);
    check_golden_nested::<Introduction>("Introduction", &[]);
}
