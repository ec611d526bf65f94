//! Tests of proposal batching within one event-loop turn.

use super::{NodeId, One, Wire, append, lead, place, sent_entries};
use crate::base::ids::{Index, Term};
use crate::raft::Role;
use bytes::Bytes;

/// A leader whose followers have its whole log, up to index 2.
fn leader() -> One {
    let mut one = One::new(1);
    let term = lead(&mut one);
    for from in [2, 3] {
        let taken = Wire::Appended { term, index: Index(2), commit: Index(1), refused: None };
        one.hear(from, &taken).expect("the first entry of the term");
    }
    one.turn(true);
    one.said();
    one
}

fn propose(one: &mut One, bytes: usize) {
    one.group.propose(Bytes::from(vec![1; bytes])).expect("it leads");
}

#[test]
fn proposals_of_one_turn_are_batched_into_one_append() {
    let mut one = leader();
    (0..10).for_each(|_| propose(&mut one, 8));
    assert!(one.group.is_unsaid() && one.group.last() == Index(2), "they wait for the end of the turn");
    one.turn(true);
    let said = one.said();
    for follower in [2, 3].map(NodeId) {
        assert_eq!(sent_entries(&said, follower), [(Index(2), 10)]);
    }
    assert!(!one.group.is_unsaid());
}

#[test]
fn append_respects_size_limit() {
    let mut one = leader();
    [600, 300, 300, 600].into_iter().for_each(|bytes| propose(&mut one, bytes));
    one.turn(true);
    assert_eq!(sent_entries(&one.said(), NodeId(2)), [(Index(2), 2), (Index(4), 2)]);
}

#[test]
fn proposals_before_leadership_transfer_are_not_lost() {
    let mut one = leader();
    propose(&mut one, 8);
    one.group.transfer_leader(NodeId(2));
    one.turn(true);
    assert_eq!(sent_entries(&one.said(), NodeId(2)).first(), Some(&(Index(2), 1)));
}

#[test]
fn buffered_proposals_are_dropped_on_step_down() {
    let mut one = leader();
    propose(&mut one, 8);
    one.hear(2, &append(3, place(2, 2), 2, b"theirs")).expect("a later leader");
    one.turn(true);
    assert_eq!(one.group.role(), Role::Follower { leader: Some(NodeId(2)), term: Term(3) });
    assert_eq!(one.group.last(), Index(3), "the entry of the later leader");
    assert_eq!(sent_entries(&one.said(), NodeId(2)), [], "nothing is passed on");
}
