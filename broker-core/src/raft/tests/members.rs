use super::{
    ConfigChange, EntryKind, GROUP, LogEntry, LogIndex, NodeId, RaftConfig, RaftMessage, RaftRole,
    RoleChange, Term, TestReplica, append, elect, position,
};
use crate::raft::convert::{members_of, members_to_raft};
use bytes::Bytes;

const EPOCH: u64 = 1;

fn nodes<const N: usize>(numbers: [u32; N]) -> [NodeId; N] {
    numbers.map(NodeId)
}

/// Makes the nodes in `from` acknowledge the leader's whole log, until it stops growing.
fn acknowledge_all(subject: &mut TestReplica, from: &[u32]) {
    let mut taken = LogIndex(0);
    while taken < subject.group.last() {
        taken = subject.group.last();
        subject.turn(true);
        for node in from {
            assert!(matches!(subject.group.role(), RaftRole::Leader { .. }), "the replica is not the leader");
            subject.receive_ack(*node, taken);
        }
        subject.turn(true);
    }
}

/// A leader whose two followers have acknowledged its whole log.
fn leader() -> TestReplica {
    let mut subject = TestReplica::new(1);
    elect(&mut subject);
    acknowledge_all(&mut subject, &[2, 3]);
    subject
}

/// Takes one step towards the membership `wanted`. True if that appended an entry.
fn steps(subject: &mut TestReplica, wanted: &[NodeId]) -> bool {
    let before = subject.group.last();
    assert!(!subject.group.reconfigure_towards(wanted, EPOCH), "the target membership is not reached yet");
    subject.turn(true);
    before < subject.group.last()
}

#[test]
fn replica_is_replaced_in_three_steps() {
    let mut subject = TestReplica::new(1);
    let wanted = nodes([1, 2, 4]);
    assert!(!subject.group.reconfigure_towards(&nodes([1, 2, 3]), EPOCH), "only the leader reconfigures");
    elect(&mut subject);
    acknowledge_all(&mut subject, &[2, 3]);

    assert!(steps(&mut subject, &wanted));
    let last = subject.group.last();
    subject.receive_ack(2, last);
    subject.turn(false);
    assert!(subject.group.needs_advance(), "the new learner must be contacted");
    subject.turn(true);
    assert!(!subject.group.needs_advance());
    let learning =
        RaftConfig { learners: vec![NodeId(4)], epoch: EPOCH, ..RaftConfig::of(&nodes([1, 2, 3])) };
    assert_eq!(*subject.group.members(), learning);
    assert!(!steps(&mut subject, &wanted), "the learner has not caught up");

    acknowledge_all(&mut subject, &[4]);
    subject.receive_ack(4, last);
    assert!(
        subject.group.is_caught_up(NodeId(4)) && !subject.group.can_transfer_to(NodeId(4)),
        "a learner cannot become leader"
    );
    assert!(steps(&mut subject, &wanted));
    acknowledge_all(&mut subject, &[2, 3, 4]);
    assert_eq!(subject.group.members().outgoing, nodes([1, 2, 3]));
    assert!(steps(&mut subject, &wanted));
    acknowledge_all(&mut subject, &[2, 4]);
    assert_eq!(*subject.group.members(), RaftConfig { epoch: EPOCH, ..RaftConfig::of(&wanted) });

    let last = subject.group.last();
    assert!(subject.group.reconfigure_towards(&wanted, EPOCH));
    assert!(
        !subject.group.reconfigure_towards(&nodes([1, 2, 3]), EPOCH - 1),
        "an older assignment is ignored"
    );
    assert_eq!(subject.group.last(), last);
}

#[test]
fn a_voter_is_not_removed_if_the_others_would_lack_a_quorum() {
    let mut subject = TestReplica::new(1);
    elect(&mut subject);
    acknowledge_all(&mut subject, &[2]);
    assert!(!steps(&mut subject, &nodes([1, 3])), "node 3 does not answer");
    assert!(steps(&mut subject, &nodes([1])));
    acknowledge_all(&mut subject, &[2]);
    assert_eq!(subject.group.members().voters, nodes([1, 2]), "the unresponsive voter is removed first");
}

#[test]
fn a_new_leader_can_step_down_before_its_first_append_is_acknowledged() {
    let mut subject = TestReplica::new(1);
    let term = elect(&mut subject);
    for (follower, still_leads) in [(2, true), (3, false)] {
        let response = RaftMessage::HeartbeatResponse { term, commit: LogIndex(1) };
        subject.receive(follower, &response).expect("the response is valid");
        subject.group.step_down_if_replaceable(&[]);
        assert_eq!(matches!(subject.group.role(), RaftRole::Leader { .. }), still_leads, "node {follower}");
    }
}

#[test]
fn a_group_settles_only_when_its_configuration_is_durable() {
    let mut subject = leader();
    let wanted = nodes([1, 2]);
    assert!(steps(&mut subject, &wanted));
    subject.receive_ack(2, subject.group.last());
    subject.turn(false);
    assert!(
        subject.group.members().is_exactly(&wanted) && !subject.group.reconfigure_towards(&wanted, EPOCH)
    );
    subject.turn(true);
    assert!(subject.group.reconfigure_towards(&wanted, EPOCH));
}

#[test]
fn unchanged_members_settle_only_when_the_epoch_is_committed() {
    let mut subject = leader();
    let wanted = nodes([1, 2, 3]);
    assert!(steps(&mut subject, &wanted));
    assert!(!steps(&mut subject, &wanted), "the change is pending");
    acknowledge_all(&mut subject, &[2]);
    assert!(subject.group.reconfigure_towards(&wanted, EPOCH));
}

#[test]
fn an_acknowledgement_of_a_deleted_replica_does_not_count_for_its_successor() {
    let mut subject = TestReplica::new(1);
    let term = elect(&mut subject);
    acknowledge_all(&mut subject, &[2, 3]);
    let (wanted, index) = (nodes([1, 2, 3, 4]), subject.group.last());
    assert!(steps(&mut subject, &wanted));
    acknowledge_all(&mut subject, &[2, 3]);

    subject.receive_ack(4, index);
    assert!(!steps(&mut subject, &wanted), "the learner lacks the entry that added it");

    let empty = RaftMessage::Appended { term, index, commit: LogIndex(0), refused: Some(position(0, 0)) };
    subject.receive(4, &empty).expect("the response is valid");
    assert_eq!(subject.group.replication_lag()[&NodeId(4)], subject.group.last().0);
}

#[test]
fn a_removed_replica_keeps_only_its_recorded_vote() {
    for (is_recorded, expected) in [(false, (Term(1), None)), (true, (Term(3), Some(NodeId(2))))] {
        let mut subject = TestReplica::new(1);
        let (last, committed) = (position(1, 1), position(1, 1));
        let campaign = RaftMessage::Campaign { pre: false, term: Term(3), last, committed, transfer: true };
        subject.receive(2, &campaign).expect("the request is valid");
        if is_recorded {
            subject.turn(true);
        }
        subject.group.destroy(&mut subject.log);
        let kept = subject.log.voted(GROUP);
        assert_eq!((kept.term, kept.vote), expected);
    }
}

#[test]
fn no_step_relies_on_a_stalled_follower() {
    for wanted in [nodes([1, 2]), nodes([2, 3])] {
        let mut subject = leader();
        let before = subject.group.last();
        let mut has_begun = |stalled: &[NodeId]| {
            assert!(!subject.group.reconfigure_despite(&wanted, EPOCH, stalled));
            subject.turn(true);
            before < subject.group.last() || subject.group.transfer_target().is_some()
        };
        assert!(!has_begun(&wanted), "{wanted:?}");
        assert!(has_begun(&[]), "{wanted:?}");
    }
}

#[test]
fn departing_leader_tries_remaining_voters_in_turn() {
    let mut subject = leader();
    for target in [2, 3, 2] {
        assert!(!steps(&mut subject, &nodes([2, 3])));
        assert_eq!(subject.group.transfer_target(), Some(NodeId(target)));
        subject.receive(target, &RaftMessage::Declined { term: Term(2) }).expect("the decline is valid");
    }
}

#[test]
fn departing_leader_transfers_to_remaining_voter() {
    let mut subject = leader();
    let wanted = nodes([3, 4]);
    // Node 4 becomes a learner, and replaces node 2 through joint consensus. The leader goes last.
    for _ in 0..3 {
        assert!(steps(&mut subject, &wanted));
        assert_eq!(subject.group.transfer_target(), None);
        acknowledge_all(&mut subject, &[2, 3, 4]);
        subject.receive_ack(4, subject.group.last());
    }
    assert_eq!(subject.group.members().voters, nodes([1, 3, 4]));
    assert!(!steps(&mut subject, &wanted));
    assert_eq!(subject.group.transfer_target(), Some(NodeId(3)));
}

#[test]
fn new_replica_is_added_as_extra_voter_if_no_voter_stays() {
    let mut subject = leader();
    let wanted = nodes([4, 5, 6]);
    assert!(steps(&mut subject, &wanted));
    acknowledge_all(&mut subject, &[2, 3, 4]);
    subject.receive_ack(4, subject.group.last());
    assert!(steps(&mut subject, &wanted));
    acknowledge_all(&mut subject, &[2, 3, 4]);
    let beside = RaftConfig { epoch: EPOCH, ..RaftConfig::of(&nodes([1, 2, 3, 4])) };
    assert_eq!(*subject.group.members(), beside);
}

#[test]
fn removed_leader_steps_down_after_leaving_joint_consensus() {
    let mut subject = TestReplica::new(1);
    elect(&mut subject);
    let steps = vec![RoleChange::Voter(NodeId(4)), RoleChange::Remove(NodeId(1))];
    subject.group.reconfigure(&ConfigChange { epoch: EPOCH, steps });
    acknowledge_all(&mut subject, &[2, 3, 4]);
    assert!(subject.group.members().is_joint());
    assert_eq!(subject.group.role(), RaftRole::Leader { term: Term(2) });
    subject.group.reconfigure(&ConfigChange { epoch: EPOCH, steps: Vec::new() });
    subject.turn(true);
    let index = subject.group.last();
    for node in [2, 3] {
        subject.receive_ack(node, index);
    }
    subject.turn(true);
    assert_eq!(subject.group.role(), RaftRole::Follower { leader: None, term: Term(2) });
}

/// The numbers of the snapshot pieces sent to node 3 since the last call.
fn pieces(subject: &mut TestReplica) -> Vec<u32> {
    let piece = |(to, wire)| match wire {
        RaftMessage::Piece { number, .. } if to == NodeId(3) => Some(number),
        _ => None,
    };
    subject.sent().into_iter().filter_map(piece).collect()
}

#[test]
fn snapshot_is_cached_while_transfers_use_it() {
    let mut subject = TestReplica::new(1);
    let term = elect(&mut subject);
    for _ in 0..6 {
        subject.group.propose(Bytes::from_static(b"a")).expect("the replica is the leader");
        acknowledge_all(&mut subject, &[2]);
    }
    let heard = |subject: &mut TestReplica, node| {
        subject
            .receive(node, &RaftMessage::HeartbeatResponse { term, commit: LogIndex(1) })
            .expect("the response is valid");
        subject.turn(true);
    };
    subject.sent();
    // The entries that node 3 lacks are compacted. Its first heartbeat response only triggers
    // preparing the snapshot.
    [3, 3].into_iter().for_each(|node| heard(&mut subject, node));
    assert_eq!((pieces(&mut subject), subject.snapshots), (vec![0, 1, 2, 3], 1));
    let index = subject.group.applied();
    for _ in 0..50 {
        subject.group.tick();
        heard(&mut subject, 2);
        subject
            .receive(3, &RaftMessage::PieceAck { term, index, taken: 1 })
            .expect("the acknowledgement is valid");
    }
    assert_eq!(pieces(&mut subject), [4], "the window size is unchanged");
    subject.group.unreachable(NodeId(3));
    heard(&mut subject, 3);
    assert_eq!(
        (pieces(&mut subject), subject.snapshots),
        (vec![0, 1, 2, 3], 1),
        "the cached snapshot is reused"
    );
    subject.group.unreachable(NodeId(3));
    for _ in 0..50 {
        subject.group.tick();
        heard(&mut subject, 2);
    }
    [3, 3].into_iter().for_each(|node| heard(&mut subject, node));
    assert_eq!(
        (pieces(&mut subject), subject.snapshots),
        (vec![0, 1, 2, 3], 2),
        "the unused snapshot was dropped and is prepared again"
    );
    subject
        .receive(2, &RaftMessage::Heartbeat { term: Term(3), commit: LogIndex(1) })
        .expect("another leader");
    subject.turn(true);
    subject
        .receive(3, &RaftMessage::PieceAck { term, index, taken: 1 })
        .expect("a delayed message is accepted");
    subject.turn(true);
    assert!(pieces(&mut subject).is_empty(), "a deposed leader sends no more pieces");
}

#[test]
fn slightly_lagging_follower_counts_as_caught_up() {
    let mut subject = leader();
    for _ in 0..64 {
        subject.group.propose(Bytes::from_static(b"a")).expect("the replica is the leader");
    }
    acknowledge_all(&mut subject, &[2]);
    assert!(subject.group.is_caught_up(NodeId(3)));
    subject.group.propose(Bytes::from_static(b"a")).expect("the replica is the leader");
    acknowledge_all(&mut subject, &[2]);
    assert!(!subject.group.is_caught_up(NodeId(3)));
    let text = format!("{:?}", subject.group);
    assert!(text.contains(&format!("{GROUP:?}")) && text.contains("Leader"), "{text}");
}

#[test]
fn configuration_round_trips_through_raft_rs() {
    let members = RaftConfig {
        outgoing: nodes([2, 3]).to_vec(),
        learners: nodes([7]).to_vec(),
        epoch: 9,
        ..RaftConfig::of(&nodes([1, 2]))
    };
    assert_eq!(members_of(&members_to_raft(&members), 9), members);
}

/// Ticks the replica until it campaigns, and returns the number of ticks.
fn ticks_until_campaign(subject: &mut TestReplica) -> usize {
    let campaigns = |subject: &mut TestReplica| {
        subject.group.tick();
        subject.turn(true);
        matches!(subject.group.role(), RaftRole::Candidate { .. })
    };
    (1..).find(|_| campaigns(subject)).expect("the replica campaigns eventually")
}

#[test]
fn campaigns_are_staggered_after_losing_leader_link() {
    let followers = [1, 3].map(|node| {
        let mut subject = TestReplica::new(node);
        subject.receive(2, &append(2, position(1, 1), 2, b"a")).expect("the append is valid");
        subject.turn(true);
        subject.group.unreachable(NodeId(2));
        ticks_until_campaign(&mut subject)
    });
    assert_eq!(followers, [5, 2]);
}

#[test]
fn campaigns_are_staggered_after_the_leader_is_removed() {
    let followers = [1, 3].map(|node| {
        let mut subject = TestReplica::new(node);
        let removal = ConfigChange { epoch: EPOCH, steps: vec![RoleChange::Remove(NodeId(2))] };
        let entries = vec![LogEntry { term: Term(2), kind: EntryKind::Members, data: removal.encode() }];
        let append =
            RaftMessage::Append { term: Term(2), previous: position(1, 1), commit: LogIndex(2), entries };
        subject.receive(2, &append).expect("the append is valid");
        subject.turn(true);
        assert_eq!(subject.group.members().voters, nodes([1, 3]));
        ticks_until_campaign(&mut subject)
    });
    assert_eq!(followers, [5, 2]);
}

#[test]
fn heartbeat_after_link_loss_restores_election_timeout() {
    let mut subject = TestReplica::new(1);
    subject.receive(2, &append(2, position(1, 1), 2, b"a")).expect("the append is valid");
    subject.group.unreachable(NodeId(3));
    subject.group.unreachable(NodeId(2));
    subject
        .receive(2, &RaftMessage::Heartbeat { term: Term(2), commit: LogIndex(2) })
        .expect("the link is back");
    subject.turn(true);
    assert!(ticks_until_campaign(&mut subject) >= 10);
}
