use super::{
    Configuration, GROUP, Index, MemberStep, NodeId, One, Reconfigure, Role, Term, Wire, append, lead, place,
};
use crate::raft::convert::{members_of, members_to_raft};
use bytes::Bytes;

const EPOCH: u64 = 1;

fn nodes<const N: usize>(numbers: [u32; N]) -> [NodeId; N] {
    numbers.map(NodeId)
}

/// Makes the nodes in `from` acknowledge the leader's whole log, until it stops growing.
fn acknowledge_all(one: &mut One, from: &[u32]) {
    let mut taken = Index(0);
    while taken < one.group.last() {
        taken = one.group.last();
        one.turn(true);
        for node in from {
            let Role::Leader { term } = one.group.role() else { panic!("it leads") };
            let answer = Wire::Appended { term, index: taken, commit: Index(1), refused: None };
            one.hear(*node, &answer).expect("an answer");
        }
        one.turn(true);
    }
}

/// Takes one step towards the membership `wanted`. True if that appended an entry.
fn steps(one: &mut One, wanted: &[NodeId]) -> bool {
    let before = one.group.last();
    assert!(!one.group.steer(wanted, EPOCH), "it is not there yet");
    one.turn(true);
    before < one.group.last()
}

#[test]
fn replica_is_replaced_in_three_steps() {
    let mut one = One::new(1);
    let wanted = nodes([1, 2, 4]);
    assert!(!one.group.steer(&nodes([1, 2, 3]), EPOCH), "it does not lead");
    lead(&mut one);
    acknowledge_all(&mut one, &[2, 3]);

    assert!(steps(&mut one, &wanted));
    let last = one.group.last();
    one.hear(2, &Wire::Appended { term: Term(2), index: last, commit: Index(1), refused: None })
        .expect("an answer");
    one.turn(false);
    assert!(one.group.is_unsaid(), "there is somebody new to talk to");
    one.turn(true);
    assert!(!one.group.is_unsaid());
    let learning =
        Configuration { learners: vec![NodeId(4)], epoch: EPOCH, ..Configuration::of(&nodes([1, 2, 3])) };
    assert_eq!(*one.group.members(), learning);
    assert!(!steps(&mut one, &wanted), "it has nothing yet");

    acknowledge_all(&mut one, &[4]);
    one.hear(4, &Wire::Appended { term: Term(2), index: last, commit: Index(1), refused: None })
        .expect("an answer");
    assert!(one.group.is_caught_up(NodeId(4)) && !one.group.can_hand_over_to(NodeId(4)), "it has no vote");
    assert!(steps(&mut one, &wanted));
    acknowledge_all(&mut one, &[2, 3, 4]);
    assert_eq!(one.group.members().outgoing, nodes([1, 2, 3]));
    assert!(steps(&mut one, &wanted));
    acknowledge_all(&mut one, &[2, 4]);
    assert_eq!(*one.group.members(), Configuration { epoch: EPOCH, ..Configuration::of(&wanted) });

    let last = one.group.last();
    assert!(one.group.steer(&wanted, EPOCH));
    assert!(!one.group.steer(&nodes([1, 2, 3]), EPOCH - 1), "that was wanted before");
    assert_eq!(one.group.last(), last);
}

#[test]
fn a_voter_is_not_removed_if_the_others_would_lack_a_quorum() {
    let mut one = One::new(1);
    lead(&mut one);
    acknowledge_all(&mut one, &[2]);
    assert!(!steps(&mut one, &nodes([1, 3])), "node 3 does not answer");
    assert!(steps(&mut one, &nodes([1])));
    acknowledge_all(&mut one, &[2]);
    assert_eq!(one.group.members().voters, nodes([1, 2]), "the silent voter goes first");
}

#[test]
fn a_group_settles_only_when_its_configuration_is_durable() {
    let mut one = One::new(1);
    let term = lead(&mut one);
    acknowledge_all(&mut one, &[2, 3]);
    let wanted = nodes([1, 2]);
    assert!(steps(&mut one, &wanted));
    let index = one.group.last();
    one.hear(2, &Wire::Appended { term, index, commit: Index(1), refused: None }).expect("an answer");
    one.turn(false);
    assert!(one.group.members().is_exactly(&wanted) && !one.group.steer(&wanted, EPOCH));
    one.turn(true);
    assert!(one.group.steer(&wanted, EPOCH));
}

#[test]
fn departing_leader_transfers_to_remaining_voter() {
    let mut one = One::new(1);
    lead(&mut one);
    acknowledge_all(&mut one, &[2, 3]);
    let wanted = nodes([3, 4]);
    assert!(steps(&mut one, &wanted));
    acknowledge_all(&mut one, &[2, 3, 4]);
    let index = one.group.last();
    one.hear(4, &Wire::Appended { term: Term(2), index, commit: Index(1), refused: None })
        .expect("an answer");
    assert!(!steps(&mut one, &wanted));
    assert_eq!(one.group.handing_over_to(), Some(NodeId(3)));
}

#[test]
fn new_replica_is_added_as_extra_voter_if_no_voter_stays() {
    let mut one = One::new(1);
    lead(&mut one);
    acknowledge_all(&mut one, &[2, 3]);
    let wanted = nodes([4, 5, 6]);
    assert!(steps(&mut one, &wanted));
    acknowledge_all(&mut one, &[2, 3, 4]);
    let index = one.group.last();
    one.hear(4, &Wire::Appended { term: Term(2), index, commit: Index(1), refused: None })
        .expect("an answer");
    assert!(steps(&mut one, &wanted));
    acknowledge_all(&mut one, &[2, 3, 4]);
    let beside = Configuration { epoch: EPOCH, ..Configuration::of(&nodes([1, 2, 3, 4])) };
    assert_eq!(*one.group.members(), beside);
}

#[test]
fn removed_leader_steps_down_after_leaving_joint_consensus() {
    let mut one = One::new(1);
    lead(&mut one);
    let steps = vec![MemberStep::Voter(NodeId(4)), MemberStep::Remove(NodeId(1))];
    one.group.reconfigure(&Reconfigure { epoch: EPOCH, steps });
    acknowledge_all(&mut one, &[2, 3, 4]);
    assert!(one.group.members().is_joint());
    assert_eq!(one.group.role(), Role::Leader { term: Term(2) });
    one.group.reconfigure(&Reconfigure { epoch: EPOCH, steps: Vec::new() });
    one.turn(true);
    let index = one.group.last();
    for node in [2, 3] {
        let answer = Wire::Appended { term: Term(2), index, commit: Index(1), refused: None };
        one.hear(node, &answer).expect("an answer");
    }
    one.turn(true);
    assert_eq!(one.group.role(), Role::Follower { leader: None, term: Term(2) });
}

/// The numbers of the snapshot pieces sent to node 3 since the last call.
fn pieces(one: &mut One) -> Vec<u32> {
    let piece = |(to, wire)| match wire {
        Wire::Piece { number, .. } if to == NodeId(3) => Some(number),
        _ => None,
    };
    one.said().into_iter().filter_map(piece).collect()
}

#[test]
fn snapshot_is_cached_while_transfers_use_it() {
    let mut one = One::new(1);
    let term = lead(&mut one);
    for _ in 0..6 {
        one.group.propose(Bytes::from_static(b"a")).expect("it leads");
        acknowledge_all(&mut one, &[2]);
    }
    let heard = |one: &mut One, node| {
        one.hear(node, &Wire::Heard { term, commit: Index(1) }).expect("a member");
        one.turn(true);
    };
    one.said();
    // The entries that node 3 lacks are compacted. Its first heartbeat response only triggers
    // preparing the snapshot.
    [3, 3].into_iter().for_each(|node| heard(&mut one, node));
    assert_eq!((pieces(&mut one), one.machines), (vec![0, 1, 2, 3], 1));
    let index = one.group.applied();
    for _ in 0..50 {
        one.group.tick();
        heard(&mut one, 2);
        one.hear(3, &Wire::Taken { term, index, taken: 1 }).expect("it is busy");
    }
    assert_eq!(pieces(&mut one), [4], "as many are on the way as before");
    one.group.unreachable(NodeId(3));
    heard(&mut one, 3);
    assert_eq!((pieces(&mut one), one.machines), (vec![0, 1, 2, 3], 1), "the same again");
    one.group.unreachable(NodeId(3));
    for _ in 0..50 {
        one.group.tick();
        heard(&mut one, 2);
    }
    [3, 3].into_iter().for_each(|node| heard(&mut one, node));
    assert_eq!((pieces(&mut one), one.machines), (vec![0, 1, 2, 3], 2), "nobody had needed it");
    one.hear(2, &Wire::Heartbeat { term: Term(3), commit: Index(1) }).expect("another leader");
    one.turn(true);
    one.hear(3, &Wire::Taken { term, index, taken: 1 }).expect("it was on its way");
    one.turn(true);
    assert_eq!(pieces(&mut one), [], "that is the other one's business now");
}

#[test]
fn slightly_lagging_follower_counts_as_caught_up() {
    let mut one = One::new(1);
    lead(&mut one);
    acknowledge_all(&mut one, &[2, 3]);
    for _ in 0..64 {
        one.group.propose(Bytes::from_static(b"a")).expect("it leads");
    }
    acknowledge_all(&mut one, &[2]);
    assert!(one.group.is_caught_up(NodeId(3)));
    one.group.propose(Bytes::from_static(b"a")).expect("it leads");
    acknowledge_all(&mut one, &[2]);
    assert!(!one.group.is_caught_up(NodeId(3)));
    let told = format!("{:?}", one.group);
    assert!(told.contains(&format!("{GROUP:?}")) && told.contains("Leader"), "{told}");
}

#[test]
fn configuration_round_trips_through_raft_rs() {
    let members = Configuration {
        outgoing: nodes([2, 3]).to_vec(),
        learners: nodes([7]).to_vec(),
        epoch: 9,
        ..Configuration::of(&nodes([1, 2]))
    };
    assert_eq!(members_of(&members_to_raft(&members), 9), members);
}

/// Ticks the replica until it campaigns, and returns the number of ticks.
fn ticks_until_campaign(one: &mut One) -> usize {
    let campaigns = |one: &mut One| {
        one.group.tick();
        one.turn(true);
        matches!(one.group.role(), Role::Candidate { .. })
    };
    (1..).find(|_| campaigns(one)).expect("it does at some time")
}

#[test]
fn campaigns_are_staggered_after_losing_leader_link() {
    let followers = [1, 3].map(|node| {
        let mut one = One::new(node);
        one.hear(2, &append(2, place(1, 1), 2, b"a")).expect("a leader's entry");
        one.turn(true);
        one.group.unreachable(NodeId(2));
        ticks_until_campaign(&mut one)
    });
    assert_eq!(followers, [5, 2]);
}

#[test]
fn heartbeat_after_link_loss_restores_election_timeout() {
    let mut one = One::new(1);
    one.hear(2, &append(2, place(1, 1), 2, b"a")).expect("a leader's entry");
    one.group.unreachable(NodeId(3));
    one.group.unreachable(NodeId(2));
    one.hear(2, &Wire::Heartbeat { term: Term(2), commit: Index(2) }).expect("the link is back");
    one.turn(true);
    assert!(ticks_until_campaign(&mut one) >= 10);
}
