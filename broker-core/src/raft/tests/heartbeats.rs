//! Tests of heartbeats that are coalesced at node level.

use super::{TestReplica, append, elect, members, position};
use crate::base::ids::{LogIndex, NodeId};
use crate::raft::message::RaftMessage;
use bytes::Bytes;

/// Runs one heartbeat interval and responds to any heartbeats. True if the leader's heartbeat was
/// coalesced.
fn beat(subject: &mut TestReplica, linked: &[NodeId]) -> bool {
    let is_coalesced = subject.group.try_coalesce_heartbeat(linked);
    if !is_coalesced {
        subject.group.tick_in_step(2, true);
    }
    subject.turn(true);
    let beats = subject.sent().into_iter().filter(|(_, wire)| matches!(wire, RaftMessage::Heartbeat { .. }));
    let recipients: Vec<NodeId> = beats.map(|(to, _)| to).collect();
    assert_eq!(recipients.is_empty(), is_coalesced, "a heartbeat is either sent or coalesced");
    let answer = RaftMessage::HeartbeatResponse { term: subject.group.term(), commit: LogIndex(1) };
    recipients
        .iter()
        .for_each(|follower| subject.receive(follower.0, &answer).expect("the response is valid"));
    is_coalesced
}

/// Makes both followers acknowledge the whole log.
fn catch_up(subject: &mut TestReplica) {
    let (term, index) = (subject.group.term(), subject.group.last());
    for follower in [2, 3] {
        subject
            .receive(follower, &RaftMessage::Appended { term, index, commit: index, refused: None })
            .expect("the response is valid");
    }
    subject.turn(true);
    subject.sent();
}

#[test]
fn idle_leader_coalesces_four_of_five_heartbeats() {
    let mut subject = TestReplica::new(1);
    elect(&mut subject);
    catch_up(&mut subject);
    while !beat(&mut subject, &members()) {}
    while beat(&mut subject, &members()) {}
    for _ in 0..5 {
        assert_eq!([(); 5].map(|()| beat(&mut subject, &members())), [true, true, true, true, false]);
    }
}

#[test]
fn heartbeats_are_not_coalesced_while_a_follower_lags() {
    let mut subject = TestReplica::new(1);
    elect(&mut subject);
    catch_up(&mut subject);
    let is_coalesced = |subject: &mut TestReplica, linked: &[NodeId]| {
        // Try three times: the first heartbeat after a change, and every fifth, is never coalesced.
        [(); 3].map(|()| beat(subject, linked)).contains(&true)
    };
    assert!(is_coalesced(&mut subject, &members()));
    subject.group.propose(Bytes::from_static(b"new")).expect("the replica is the leader");
    subject.turn(true);
    assert!(!is_coalesced(&mut subject, &members()));
    catch_up(&mut subject);
    assert!(is_coalesced(&mut subject, &members()));
    subject.group.unreachable(NodeId(3));
    assert!(!is_coalesced(&mut subject, &[NodeId(1), NodeId(2)]));
    assert!(is_coalesced(&mut subject, &members()));
}

#[test]
fn only_current_leaders_coalesced_heartbeat_prevents_campaign() {
    for (sender, campaigns) in [(2, false), (3, true)] {
        let mut subject = TestReplica::new(1);
        subject.receive(2, &append(2, position(1, 1), 2, b"a")).expect("the append is valid");
        subject.turn(true);
        subject.sent();
        for _ in 0..20 {
            subject.group.tick_in_step(2, true);
            subject.group.on_coalesced_heartbeat(NodeId(sender));
            subject.turn(true);
        }
        assert_eq!(
            subject.sent().iter().any(|(_, wire)| matches!(wire, RaftMessage::Campaign { .. })),
            campaigns
        );
    }
}
