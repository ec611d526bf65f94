use super::{ClusterMetadata, FeatureLevel, MemberChange, MemberChangeError, ReplicaCountError};
use crate::base::format::tests::{check_golden_bytes, check_golden_nested};
use crate::base::ids::NodeId;
use crate::membership::Member;
use crate::membership::layout::ConsistentHashing;
use crate::membership::metadata::MetaOp;
use std::collections::{BTreeMap, BTreeSet};

fn members(count: u32) -> BTreeMap<NodeId, Member> {
    (1..=count).map(|node| (NodeId(node), Member::plain(NodeId(node), ""))).collect()
}

fn upgraded(mut metadata: ClusterMetadata) -> ClusterMetadata {
    metadata
        .apply(&MetaOp::Raise { version: 1, level: FeatureLevel::THIRD })
        .expect("the operation is valid");
    metadata
}

fn cluster(nodes: u32, replicas: u8) -> ClusterMetadata {
    upgraded(ClusterMetadata::bootstrap(16, replicas, members(nodes)))
}

fn set(metadata: &mut ClusterMetadata, replicas: u8) -> Result<(), MemberChangeError> {
    metadata.apply(&MetaOp::Change(MemberChange::Replicas(replicas)))
}

/// Runs the plan until it ends, or until it adds a replica to a node in `down`, which never catches
/// up. Returns the number of moves.
fn run_plan(metadata: &mut ClusterMetadata, down: &[u32]) -> usize {
    let is_up = |node: NodeId| !down.contains(&node.0);
    let mut moves = 0;
    while let Some(op) = metadata.next_op_with(&ConsistentHashing, &is_up, &[]) {
        metadata.apply(&op).expect("planned operations are never refused");
        if let MetaOp::Move { group, epoch, to, .. } = op {
            moves += 1;
            if to.is_some_and(|to| !is_up(to)) {
                break;
            }
            metadata.apply(&MetaOp::Settled { group, epoch: epoch + 1 }).expect("the operation is valid");
        }
        assert!(moves < 1_000, "the plan does not end");
    }
    moves
}

fn group_sizes(metadata: &ClusterMetadata) -> BTreeSet<usize> {
    metadata.assignments().values().map(|assignment| assignment.replicas.len()).collect()
}

#[test]
fn every_group_reaches_the_new_count_and_the_load_stays_even() {
    for (nodes, from, to) in [(5, 3, 5), (5, 5, 3), (7, 3, 5), (7, 7, 1), (3, 1, 3), (4, 3, 2)] {
        let mut metadata = cluster(nodes, from);
        set(&mut metadata, to).expect("there are enough members");
        assert!(!metadata.is_at_rest());
        let predicted = metadata.to_move();
        assert_eq!(run_plan(&mut metadata, &[]), predicted);
        assert_eq!(group_sizes(&metadata), BTreeSet::from([usize::from(to)]), "{from} to {to}");
        let share = 17 * usize::from(to) / nodes as usize;
        let loads: Vec<usize> = (1..=nodes).map(|node| metadata.replicas_on(NodeId(node))).collect();
        assert!(loads.iter().all(|load| *load >= share), "{from} to {to}: {loads:?}");
        assert_eq!((metadata.shape().1, metadata.founding_replicas()), (to, from));
    }
}

#[test]
fn repeating_a_change_leaves_the_directory_as_it_is() {
    let mut metadata = cluster(5, 3);
    set(&mut metadata, 5).expect("there are enough members");
    let before = metadata.clone();
    assert_eq!((set(&mut metadata, 5), &metadata), (Ok(()), &before));
}

#[test]
fn impossible_counts_are_refused_and_change_nothing() {
    let mut metadata = cluster(5, 3);
    metadata.apply(&MetaOp::Change(MemberChange::Drain(NodeId(5)))).expect("four are left");
    let before = metadata.clone();
    assert_eq!(set(&mut metadata, 0), Err(MemberChangeError::ReplicaCount(ReplicaCountError::Zero)));
    let too_few = ReplicaCountError::TooFewMembers { replicas: 5, serving: 4 };
    assert_eq!(set(&mut metadata, 5), Err(MemberChangeError::ReplicaCount(too_few)));
    assert_eq!(metadata, before);
}

#[test]
fn the_count_is_fixed_below_the_third_level() {
    let mut metadata = ClusterMetadata::bootstrap(16, 3, members(5));
    metadata
        .apply(&MetaOp::Raise { version: 1, level: FeatureLevel::OWNED_SESSIONS })
        .expect("the operation is valid");
    assert_eq!(set(&mut metadata, 5), Err(MemberChangeError::ReplicaCount(ReplicaCountError::NotUpgraded)));
}

#[test]
fn lowering_removes_the_replicas_of_unreachable_members_first() {
    let mut metadata = cluster(5, 5);
    set(&mut metadata, 3).expect("a lower count is valid");
    run_plan(&mut metadata, &[2, 4]);
    for node in [2, 4] {
        metadata.apply(&MetaOp::Change(MemberChange::Leave(NodeId(node)))).expect("three are left");
    }
    // At most one replica is left on a dead member, because its move cannot complete.
    assert!(metadata.replicas_on(NodeId(2)) + metadata.replicas_on(NodeId(4)) <= 1);
    run_plan(&mut metadata, &[2, 4]);
    assert!(metadata.is_at_rest());
    assert_eq!(metadata.members().keys().map(|node| node.0).collect::<Vec<_>>(), [1, 3, 5]);
}

#[test]
fn raising_uses_reachable_members_first_and_can_be_undone_while_one_is_down() {
    let mut metadata = cluster(5, 3);
    set(&mut metadata, 5).expect("there are enough members");
    run_plan(&mut metadata, &[5]);
    assert!(
        (1..=4).all(|node| metadata.replicas_on(NodeId(node)) == 17),
        "unreachable node 5 blocks no other member"
    );
    let (&blocked, _) = metadata
        .assignments()
        .iter()
        .find(|(_, assignment)| !assignment.settled)
        .expect("one group is unsettled");
    set(&mut metadata, 3).expect("a lower count is valid");
    let op = metadata.next_op_with(&ConsistentHashing, &|node| node != NodeId(5), &[]);
    assert!(
        matches!(op, Some(MetaOp::Move { group, to: None, from: Some(NodeId(5)), .. }) if group == blocked),
        "{op:?}"
    );
}

#[test]
fn lowering_keeps_replicas_in_different_failure_domains() {
    let mut members = members(6);
    for (node, member) in &mut members {
        member.domain = (node.0 % 3).to_string();
    }
    let mut metadata = upgraded(ClusterMetadata::bootstrap(16, 5, members));
    set(&mut metadata, 3).expect("a lower count is valid");
    run_plan(&mut metadata, &[]);
    for (group, assignment) in metadata.assignments() {
        let domains: BTreeSet<u32> = assignment.replicas.iter().map(|node| node.0 % 3).collect();
        assert_eq!(domains.len(), 3, "group {group}");
    }
}

#[test]
fn only_a_founder_with_another_founding_count_rejects_the_directory() {
    let mut changed = cluster(5, 3);
    set(&mut changed, 5).expect("there are enough members");
    assert!(ClusterMetadata::bootstrap(16, 3, members(5)).is_compatible_with(&changed));
    assert!(!ClusterMetadata::bootstrap(16, 5, members(5)).is_compatible_with(&changed));
    assert!([1, 3, 5].iter().all(|count| ClusterMetadata::unknown(16, *count).is_compatible_with(&changed)));
    assert!(!ClusterMetadata::unknown(8, 5).is_compatible_with(&changed));
}

#[test]
fn the_encodings_are_stable() {
    let mut changed = upgraded(ClusterMetadata::bootstrap(1, 1, members(2)));
    set(&mut changed, 2).expect("there are enough members");
    assert_eq!(ClusterMetadata::decode(&changed.encode()).as_ref(), Ok(&changed));
    let decode = |bytes: &bytes::Bytes| ClusterMetadata::decode(bytes).ok();
    check_golden_bytes("Directory", decode, ClusterMetadata::encode, &[("replica count changed", changed)]);
    check_golden_nested("Change", &[("Replicas", MemberChange::Replicas(5))]);
    let too_few = ReplicaCountError::TooFewMembers { replicas: 5, serving: 4 };
    let errors = [ReplicaCountError::NotUpgraded, ReplicaCountError::Zero, too_few];
    check_golden_nested(
        "Refusal",
        &errors.map(|error| ("ReplicaCount", MemberChangeError::ReplicaCount(error))),
    );
}

#[test]
fn a_full_member_loses_a_replica_first_and_gains_one_last() {
    for full in (1..=5).map(NodeId) {
        let first_move = |replicas| {
            let mut metadata = cluster(5, 3);
            set(&mut metadata, replicas).expect("there are enough members");
            match metadata.next_op_with(&ConsistentHashing, &|_| true, &[full]) {
                Some(MetaOp::Move { to, from, .. }) => (to, from),
                other => panic!("expected a move, got {other:?}"),
            }
        };
        assert_eq!(first_move(1), (None, Some(full)));
        assert!(matches!(first_move(4), (Some(to), None) if to != full));
    }
}

#[test]
fn a_drained_member_is_removed_before_groups_gain_replicas() {
    let mut metadata = cluster(6, 3);
    set(&mut metadata, 5).expect("there are enough members");
    metadata.apply(&MetaOp::Change(MemberChange::Leave(NodeId(6)))).expect("enough members remain");
    while metadata.replicas_on(NodeId(6)) > 0 {
        let op = metadata.next_op().expect("the member has a replica to move");
        let MetaOp::Move { group, epoch, .. } = op else { panic!("{op:?} is no move") };
        metadata.apply(&op).expect("planned operations are never refused");
        metadata.apply(&MetaOp::Settled { group, epoch: epoch + 1 }).expect("the operation is valid");
    }
    assert_eq!(group_sizes(&metadata), BTreeSet::from([3]));
    assert_eq!(metadata.next_op(), Some(MetaOp::Gone(NodeId(6))));
}
