//! Tests the decisions of the empty node 1 in a cluster of three.

use super::plan::{Answer, Obstacle, Plan, Survey};
use broker_core::ids::NodeId;
use broker_core::membership::{Directory, Member};
use quorate_common::address::Address;
use quorate_common::config::configured_id;

fn address(node: NodeId) -> Address {
    format!("quorate-{}:7001", configured_id(node)).parse().expect("the address is valid")
}

fn started(members: [u32; 3], replicas: u8, introduced: &[u32]) -> Answer {
    let members = members.map(NodeId).map(|node| (node, Member::plain(node, address(node).to_string())));
    let directory = Box::new(Directory::bootstrap(4, replicas, members.into()));
    Answer::Started { directory, introduced: introduced.iter().copied().map(NodeId).collect() }
}

fn has_met(introduced: &[u32]) -> Answer {
    started([1, 2, 3], 3, introduced)
}

fn empty(node: u32) -> Answer {
    Answer::Empty(NodeId(node))
}

fn down() -> Answer {
    Answer::Missing("down".to_owned())
}

fn survey(answers: [Answer; 3]) -> Survey {
    let nodes = [1, 2, 3].map(NodeId);
    let answers = nodes.map(address).into_iter().zip(answers).collect();
    Survey { own: NodeId(1), listed: nodes.map(|node| (node, address(node))).into(), answers }
}

#[test]
fn first_start_needs_an_answer_from_every_other_node() {
    assert_eq!(survey([down(), empty(2), empty(3)]).plan(0), Ok(Plan::FirstStart));
    assert_eq!(survey([empty(1), has_met(&[3]), has_met(&[2])]).plan(0), Ok(Plan::FirstStart));
    assert!(matches!(survey([empty(1), empty(2), down()]).plan(0), Err(Obstacle::NoAnswer(..))));
    assert_eq!(survey([empty(1), has_met(&[3]), down()]).plan(0), Err(Obstacle::NoMajority));
}

#[test]
fn two_emptied_members_wait_even_if_the_survivor_has_met_only_one() {
    for introduced in [&[1, 2][..], &[1], &[2]] {
        assert_eq!(survey([empty(1), empty(2), has_met(introduced)]).plan(0), Err(Obstacle::NoMajority));
    }
}

#[test]
fn latest_predecessor_is_replaced_unless_the_directory_is_stale() {
    for old in [1, 2001] {
        let survey = survey([empty(1), started([old, 2, 3], 3, &[1]), started([old, 2, 3], 3, &[])]);
        assert_eq!(
            survey.plan(1),
            Ok(Plan::Replace { old: NodeId(old), address: "quorate-1:7001".to_owned() })
        );
        assert!(matches!(survey.plan(2), Err(Obstacle::NotCommitted(_))));
    }
}

#[test]
fn member_on_another_host_is_not_replaced() {
    for at_own_address in [has_met(&[2, 3]), down(), empty(4)] {
        let plan = survey([at_own_address, has_met(&[1]), has_met(&[1])]).plan(0);
        assert!(matches!(plan, Err(Obstacle::OtherHost(..))), "{plan:?}");
    }
}

#[test]
fn removed_member_and_member_of_a_small_group_are_not_replaced() {
    let plan = |other: Answer| survey([empty(1), other.clone(), other]).plan(0);
    assert_eq!(plan(started([2, 3, 4], 3, &[1])), Err(Obstacle::Removed(NodeId(1))));
    assert_eq!(plan(started([1, 2, 3], 2, &[1])), Err(Obstacle::NoMajority));
}
