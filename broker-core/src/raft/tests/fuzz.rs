//! Feeds a replica random messages and inputs.

use super::{
    Bytes, CommittedItem, ConfigChange, EntryKind, LogEntry, LogIndex, NodeId, RaftConfig, RaftGroup,
    RaftMessage, RaftRole, RoleChange, SnapshotMeta, Term, TestReplica, members, position,
};
use crate::base::rng::Rng;

/// No sequence of messages from members may make a replica panic, even if it stops making progress.
#[test]
fn arbitrary_messages_never_panic() {
    let (mut installs, mut refused) = (0, 0);
    for seed in 0..300 {
        let mut rng = Rng::from_seed(seed);
        let mut subject = TestReplica::new(1);
        for _ in 0..400 {
            match rng.below(13) {
                12 => subject.group.reconfigure(&any_change(&mut rng)),
                0 => subject.group.tick(),
                1 => (0..25).for_each(|_| subject.group.tick()),
                2 => drop(subject.group.propose(Bytes::from_static(b"mine"))),
                3 => subject.group.transfer_leader(NodeId(2)),
                4 => subject.group.unreachable(NodeId(2)),
                5 => subject.turn(rng.chance(1, 2)),
                6 => drop(subject.group.replica(Vec::new)),
                _ => {
                    let from = u32::try_from(rng.between(2, 3)).expect("a small number");
                    let wire = random_message(&mut rng, &subject.group);
                    refused += usize::from(subject.receive(from, &wire).is_err());
                }
            }
        }
        subject.turn(true);
        installs +=
            subject.applied.iter().filter(|commit| matches!(commit, CommittedItem::State { .. })).count();
    }
    assert!(installs > 100, "only {installs} snapshots were installed");
    assert!(refused > 1_000, "{refused} messages were refused");
}

/// A random message whose term and indices are close to those of the group.
fn random_message(rng: &mut Rng, group: &RaftGroup) -> RaftMessage {
    let applied = group.applied().0;
    let near = |rng: &mut Rng| (applied + rng.below(6)).saturating_sub(2);
    let now = match group.role() {
        RaftRole::Leader { term } | RaftRole::Candidate { term } | RaftRole::Follower { term, .. } => term.0,
    };
    let term = Term((now + rng.below(4)).saturating_sub(1));
    let earlier = |rng: &mut Rng| term.0.saturating_sub(rng.below(3));
    let (index, commit) = (LogIndex(near(rng)), LogIndex(near(rng)));
    let somewhere = position(near(rng), earlier(rng));
    let committed = position(near(rng), earlier(rng));
    match rng.below(13) {
        0 | 1 => {
            let entries = (0..rng.below(4)).map(|_| {
                let term = Term(if rng.chance(3, 4) { term.0 } else { earlier(rng) });
                match rng.below(4) {
                    0 => LogEntry { term, kind: EntryKind::Members, data: any_change(rng).encode() },
                    _ => LogEntry { term, kind: EntryKind::State, data: Bytes::from_static(b"theirs") },
                }
            });
            RaftMessage::Append { term, entries: entries.collect(), previous: somewhere, commit }
        }
        2 => RaftMessage::Appended { term, index, commit, refused: rng.chance(1, 2).then_some(somewhere) },
        3 => RaftMessage::Heartbeat { term, commit },
        4 => RaftMessage::HeartbeatResponse { term, commit },
        5 => {
            let (pre, transfer) = (rng.chance(1, 2), rng.chance(1, 4));
            RaftMessage::Campaign { pre, term, last: somewhere, committed, transfer }
        }
        6 | 7 => RaftMessage::Vote { pre: rng.chance(1, 2), term, granted: rng.chance(3, 4), committed },
        8 => RaftMessage::TakeOver { term },
        9 => RaftMessage::Declined { term },
        10 | 11 => {
            let base = SnapshotMeta { index, term: Term(earlier(rng)), members: RaftConfig::of(&members()) };
            let count = u32::try_from(rng.between(1, 2)).expect("a small number");
            let number = u32::try_from(rng.below(3)).expect("a small number");
            RaftMessage::Piece { term, base, number, count, piece: Bytes::from_static(b"piece") }
        }
        _ => {
            RaftMessage::PieceAck { term, index, taken: u32::try_from(rng.below(4)).expect("a small number") }
        }
    }
}

fn any_change(rng: &mut Rng) -> ConfigChange {
    let steps = (0..rng.below(3)).map(|_| {
        let node = NodeId(u32::try_from(rng.between(1, 4)).expect("a small number"));
        match rng.below(3) {
            0 => RoleChange::Learner(node),
            1 => RoleChange::Voter(node),
            _ => RoleChange::Remove(node),
        }
    });
    ConfigChange { epoch: 1, steps: steps.collect() }
}
