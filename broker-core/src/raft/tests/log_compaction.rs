//! Tests of the entries that a leader keeps in memory for its followers.

use super::{GroupLimits, GroupSetup, RaftMessage, TestReplica, elect, setup};
use crate::base::ids::{LogIndex, NodeId, Term};
use bytes::Bytes;
use raft::Storage as _;

const ENTRIES: u64 = 100;
const ENTRY_BYTES: usize = 20_000;

/// Makes node 1 the leader, with default limits and about 2 MB of entries in its log.
fn leader() -> (TestReplica, Term) {
    let mut subject = TestReplica::with_setup(GroupSetup { limits: GroupLimits::default(), ..setup(1) });
    let term = elect(&mut subject);
    (0..ENTRIES).for_each(|_| {
        subject.group.propose(Bytes::from(vec![1; ENTRY_BYTES])).expect("the replica is the leader");
    });
    subject.turn(true);
    (subject, term)
}

fn take(subject: &mut TestReplica, from: u32, index: u64) {
    subject.receive_ack(from, LogIndex(index));
    subject.turn(true);
}

fn kept(subject: &mut TestReplica) -> usize {
    subject.group.compact_log(0);
    let store = subject.group.raw.store();
    usize::try_from(
        store.last_index().expect("the log storage cannot fail") + 1
            - store.first_index().expect("the log storage cannot fail"),
    )
    .expect("the count fits usize")
}

#[test]
fn entries_are_kept_for_lagging_follower_while_it_responds() {
    let (mut subject, term) = leader();
    let last = subject.group.last().0;
    take(&mut subject, 3, 10);
    take(&mut subject, 2, last);
    assert_eq!(subject.group.applied(), LogIndex(last));
    assert_eq!(kept(&mut subject) as u64, last - 10, "the entries that node 3 lacks are kept");
    subject.group.unreachable(NodeId(3));
    assert_eq!(kept(&mut subject) as u64, last - 10, "a briefly unreachable follower keeps its entries");
    // Node 2 keeps responding while node 3 stays silent.
    for _ in 0..30 {
        subject.group.tick();
        take(&mut subject, 2, last);
    }
    let few = kept(&mut subject);
    assert!((20..30).contains(&few), "{few} entries are kept for a silent follower");
    assert_eq!(subject.snapshots, 0);
    subject
        .receive(3, &RaftMessage::HeartbeatResponse { term, commit: LogIndex(10) })
        .expect("the response is valid");
    subject.turn(true);
    assert_eq!(subject.snapshots, 1, "the returning follower is sent a snapshot");
}
