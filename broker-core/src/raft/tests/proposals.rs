//! Tests of proposal batching within one event-loop turn.

use super::{NodeId, RaftMessage, TestReplica, append, elect, position, sent_entries};
use crate::base::ids::{LogIndex, Term};
use crate::raft::{ProposeError, RaftRole};
use bytes::Bytes;

/// A leader whose followers have its whole log, up to index 2.
fn leader() -> TestReplica {
    let mut subject = TestReplica::new(1);
    elect(&mut subject);
    for from in [2, 3] {
        subject.receive_ack(from, LogIndex(2));
    }
    subject.turn(true);
    subject.sent();
    subject
}

fn propose(subject: &mut TestReplica, bytes: usize) {
    subject.group.propose(Bytes::from(vec![1; bytes])).expect("the replica is the leader");
}

#[test]
fn leader_needs_its_sync_only_after_a_follower_has_confirmed() {
    for is_follower_first in [false, true] {
        let mut subject = leader();
        propose(&mut subject, 8);
        subject.turn(false);
        subject.sent();
        if is_follower_first {
            let term = subject.group.term();
            let taken =
                RaftMessage::Appended { term, index: LogIndex(3), commit: LogIndex(2), refused: None };
            subject.receive(2, &taken).expect("the entry was sent");
            subject.turn(false);
        }
        assert_eq!(subject.group.awaits_followers(), !is_follower_first);
        subject.applied.clear();
        subject.turn(true);
        assert_eq!(subject.applied.is_empty() && subject.sent().is_empty(), !is_follower_first);
    }
}

#[test]
fn proposals_of_one_turn_are_batched_into_one_append() {
    let mut subject = leader();
    (0..10).for_each(|_| propose(&mut subject, 8));
    assert!(
        subject.group.needs_advance() && subject.group.last() == LogIndex(2),
        "proposals are buffered until the end of the turn"
    );
    subject.turn(true);
    let sent = subject.sent();
    for follower in [2, 3].map(NodeId) {
        assert_eq!(sent_entries(&sent, follower), [(LogIndex(2), 10)]);
    }
    assert!(!subject.group.needs_advance());
}

#[test]
fn small_entry_does_not_block_an_entry_above_the_uncommitted_limit() {
    let mut subject = leader();
    propose(&mut subject, 8);
    propose(&mut subject, 3_000);
    subject.turn(true);
    assert_eq!(subject.group.last(), LogIndex(4));
    assert_eq!(subject.group.propose(Bytes::from_static(b"1")), Err(ProposeError::Busy));
}

#[test]
fn append_respects_size_limit() {
    let mut subject = leader();
    [600, 300, 300, 600].into_iter().for_each(|bytes| propose(&mut subject, bytes));
    subject.turn(true);
    assert_eq!(sent_entries(&subject.sent(), NodeId(2)), [(LogIndex(2), 2), (LogIndex(4), 2)]);
}

#[test]
fn proposals_before_leadership_transfer_are_not_lost() {
    let mut subject = leader();
    propose(&mut subject, 8);
    subject.group.transfer_leader(NodeId(2));
    subject.turn(true);
    assert_eq!(sent_entries(&subject.sent(), NodeId(2)).first(), Some(&(LogIndex(2), 1)));
}

#[test]
fn buffered_proposals_are_dropped_on_step_down() {
    let mut subject = leader();
    propose(&mut subject, 8);
    subject.receive(2, &append(3, position(2, 2), 2, b"theirs")).expect("a later leader");
    subject.turn(true);
    assert_eq!(subject.group.role(), RaftRole::Follower { leader: Some(NodeId(2)), term: Term(3) });
    assert_eq!(subject.group.last(), LogIndex(3), "the entry of the later leader");
    assert_eq!(sent_entries(&subject.sent(), NodeId(2)), [], "the dropped proposal is not replicated");
}
