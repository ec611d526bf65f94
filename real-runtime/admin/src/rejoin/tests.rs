//! Tests the decisions of the empty node 1 in a cluster of three.

use super::plan::{ClusterSurvey, ProbedNodeState, RejoinBlocker, RejoinPlan};
use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, Member};
use quorate_common::address::Address;
use quorate_common::config::configured_id;

fn address(node: NodeId) -> Address {
    format!("quorate-{}:7001", configured_id(node)).parse().expect("the address is valid")
}

fn started(members: [u32; 3], replicas: u8, introduced: &[u32]) -> ProbedNodeState {
    let members = members.map(NodeId).map(|node| (node, Member::plain(node, address(node).to_string())));
    let metadata = Box::new(ClusterMetadata::bootstrap(4, replicas, members.into()));
    ProbedNodeState::Started { metadata, introduced: introduced.iter().copied().map(NodeId).collect() }
}

fn has_met(introduced: &[u32]) -> ProbedNodeState {
    started([1, 2, 3], 3, introduced)
}

fn empty(node: u32) -> ProbedNodeState {
    ProbedNodeState::Empty(NodeId(node))
}

fn down() -> ProbedNodeState {
    ProbedNodeState::Missing("down".to_owned())
}

fn survey(answers: [ProbedNodeState; 3]) -> ClusterSurvey {
    let nodes = [1, 2, 3].map(NodeId);
    let answers = nodes.map(address).into_iter().zip(answers).collect();
    ClusterSurvey { own: NodeId(1), listed: nodes.map(|node| (node, address(node))).into(), answers }
}

#[test]
fn first_start_needs_an_answer_from_every_other_node() {
    assert_eq!(survey([down(), empty(2), empty(3)]).plan(0), Ok(RejoinPlan::FirstStart));
    assert_eq!(survey([empty(1), has_met(&[3]), has_met(&[2])]).plan(0), Ok(RejoinPlan::FirstStart));
    assert!(matches!(survey([empty(1), empty(2), down()]).plan(0), Err(RejoinBlocker::NoAnswer(..))));
    assert_eq!(survey([empty(1), has_met(&[3]), down()]).plan(0), Err(RejoinBlocker::NoMajority));
}

#[test]
fn two_emptied_members_wait_even_if_the_survivor_has_met_only_one() {
    for introduced in [&[1, 2][..], &[1], &[2]] {
        assert_eq!(survey([empty(1), empty(2), has_met(introduced)]).plan(0), Err(RejoinBlocker::NoMajority));
    }
}

#[test]
fn latest_predecessor_is_replaced_unless_the_directory_is_stale() {
    for old in [1, 2001] {
        let survey = survey([empty(1), started([old, 2, 3], 3, &[1]), started([old, 2, 3], 3, &[])]);
        assert_eq!(
            survey.plan(1),
            Ok(RejoinPlan::Replace { old: NodeId(old), address: "quorate-1:7001".to_owned() })
        );
        assert!(matches!(survey.plan(2), Err(RejoinBlocker::NotCommitted(_))));
    }
}

#[test]
fn member_on_another_host_is_not_replaced() {
    for at_own_address in [has_met(&[2, 3]), down(), empty(4)] {
        let plan = survey([at_own_address, has_met(&[1]), has_met(&[1])]).plan(0);
        assert!(matches!(plan, Err(RejoinBlocker::OtherHost(..))), "{plan:?}");
    }
}

#[test]
fn removed_member_and_member_of_a_small_group_are_not_replaced() {
    let plan = |other: ProbedNodeState| survey([empty(1), other.clone(), other]).plan(0);
    assert_eq!(plan(started([2, 3, 4], 3, &[1])), Err(RejoinBlocker::Removed(NodeId(1))));
    assert_eq!(plan(started([1, 2, 3], 2, &[1])), Err(RejoinBlocker::NoMajority));
}
