//! Tests of the entries that a leader keeps in memory for its followers.

use super::{GroupLimits, GroupSetup, One, RaftGroup, Wire, empty_log, lead, members, setup};
use crate::base::ids::{Index, NodeId, Term};
use bytes::Bytes;
use raft::Storage as _;

const ENTRIES: u64 = 100;
const ENTRY_BYTES: usize = 20_000;

/// Makes node 1 the leader, with default limits and about 2 MB of entries in its log.
fn leader() -> (One, Term) {
    let setup = GroupSetup { limits: GroupLimits::default(), ..setup(1) };
    let mut log = empty_log();
    let group = RaftGroup::found(setup, &members(), vec![], &mut log);
    let mut one = One { log, group, writing: None, said: Vec::new(), applied: Vec::new(), machines: 0 };
    one.turn(true);
    let term = lead(&mut one);
    (0..ENTRIES).for_each(|_| one.group.propose(Bytes::from(vec![1; ENTRY_BYTES])).expect("it leads"));
    one.turn(true);
    (one, term)
}

fn take(one: &mut One, from: u32, term: Term, index: u64) {
    let taken = Wire::Appended { term, index: Index(index), commit: Index(1), refused: None };
    one.hear(from, &taken).expect("an answer");
    one.turn(true);
}

fn kept(one: &mut One) -> usize {
    one.group.give_back(0);
    let store = one.group.raw.store();
    usize::try_from(store.last_index().expect("it tells") + 1 - store.first_index().expect("it tells"))
        .expect("few")
}

#[test]
fn entries_are_kept_for_lagging_follower_while_it_responds() {
    let (mut one, term) = leader();
    let last = one.group.last().0;
    take(&mut one, 3, term, 10);
    take(&mut one, 2, term, last);
    assert_eq!(one.group.applied(), Index(last));
    assert_eq!(kept(&mut one) as u64, last - 10, "what node 3 lacks");
    one.group.unreachable(NodeId(3));
    assert_eq!(kept(&mut one) as u64, last - 10, "it may be back at once");
    // Node 2 keeps responding while node 3 stays silent.
    for _ in 0..30 {
        one.group.tick();
        take(&mut one, 2, term, last);
    }
    let few = kept(&mut one);
    assert!((20..30).contains(&few), "{few} are kept for who was away for a moment");
    assert_eq!(one.machines, 0);
    one.hear(3, &Wire::Heard { term, commit: Index(10) }).expect("an answer");
    one.turn(true);
    assert_eq!(one.machines, 1, "it is back, and is sent the machine");
}
