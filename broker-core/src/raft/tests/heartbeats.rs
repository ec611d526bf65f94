//! Tests of heartbeats that are coalesced at node level.

use super::{One, append, lead, members, place};
use crate::base::ids::{Index, NodeId};
use crate::raft::wire::Wire;
use bytes::Bytes;

/// Runs one heartbeat interval and responds to any heartbeats. True if the leader's heartbeat was
/// coalesced.
fn beat(one: &mut One, linked: &[NodeId]) -> bool {
    let leads_on = one.group.leads_on(linked);
    if !leads_on {
        one.group.tick_in_step(2, true);
    }
    one.turn(true);
    let beats = one.said().into_iter().filter(|(_, wire)| matches!(wire, Wire::Heartbeat { .. }));
    let heard: Vec<NodeId> = beats.map(|(to, _)| to).collect();
    assert_eq!(heard.is_empty(), leads_on, "one of them speaks");
    let answer = Wire::Heard { term: one.group.term(), commit: Index(1) };
    heard.iter().for_each(|follower| one.hear(follower.0, &answer).expect("an answer"));
    leads_on
}

/// Makes both followers acknowledge the whole log.
fn catch_up(one: &mut One) {
    let (term, index) = (one.group.term(), one.group.last());
    for follower in [2, 3] {
        one.hear(follower, &Wire::Appended { term, index, commit: index, refused: None }).expect("an answer");
    }
    one.turn(true);
    one.said();
}

#[test]
fn idle_leader_coalesces_four_of_five_heartbeats() {
    let mut one = One::new(1);
    lead(&mut one);
    catch_up(&mut one);
    while !beat(&mut one, &members()) {}
    while beat(&mut one, &members()) {}
    for _ in 0..5 {
        assert_eq!([(); 5].map(|()| beat(&mut one, &members())), [true, true, true, true, false]);
    }
}

#[test]
fn heartbeats_are_not_coalesced_while_a_follower_lags() {
    let mut one = One::new(1);
    lead(&mut one);
    catch_up(&mut one);
    let leads_on = |one: &mut One, linked: &[NodeId]| {
        // Try three times: the first heartbeat after a change, and every fifth, is never coalesced.
        [(); 3].map(|()| beat(one, linked)).contains(&true)
    };
    assert!(leads_on(&mut one, &members()));
    one.group.propose(Bytes::from_static(b"new")).expect("it leads");
    one.turn(true);
    assert!(!leads_on(&mut one, &members()));
    catch_up(&mut one);
    assert!(leads_on(&mut one, &members()));
    one.group.unreachable(NodeId(3));
    assert!(!leads_on(&mut one, &[NodeId(1), NodeId(2)]));
    assert!(leads_on(&mut one, &members()));
}

#[test]
fn only_current_leaders_coalesced_heartbeat_prevents_campaign() {
    for (speaks, campaigns) in [(2, false), (3, true)] {
        let mut one = One::new(1);
        one.hear(2, &append(2, place(1, 1), 2, b"a")).expect("a leader's entry");
        one.turn(true);
        one.said();
        for _ in 0..20 {
            one.group.tick_in_step(2, true);
            one.group.hear_again(NodeId(speaks));
            one.turn(true);
        }
        assert_eq!(one.said().iter().any(|(_, wire)| matches!(wire, Wire::Campaign { .. })), campaigns);
    }
}
