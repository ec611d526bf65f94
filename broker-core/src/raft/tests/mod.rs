mod fuzz;
mod heartbeats;
mod log_compaction;
mod members;
mod proposals;

use super::message::{LogPosition, RaftMessage};
use super::{CommittedItem, GroupSetup, ProposeError, RaftGroup, RaftRole, StepError};
use crate::api::Recovered;
use crate::base::ids::{LogIndex, NodeId, ShardId, Term, WriteId};
use crate::base::limits::GroupLimits;
use crate::base::time::Instant;
use crate::replication::configuration::{ConfigChange, RaftConfig, RoleChange};
use crate::replication::node_log::NodeLog;
use crate::replication::replica::{EntryKind, LogEntry, PersistentReplica, SnapshotMeta};
use bytes::Bytes;

const GROUP: ShardId = ShardId(5);

fn members() -> Vec<NodeId> {
    [1, 2, 3].map(NodeId).to_vec()
}

fn setup(node: u32) -> GroupSetup {
    let limits = GroupLimits {
        kept_entries_max: 3,
        kept_bytes_max: 1_000,
        piece_bytes_max: 1,
        append_bytes_max: 1_000,
        uncommitted_bytes_max: 2_000,
    };
    GroupSetup { group: GROUP, node: NodeId(node), seed: 1, limits }
}

/// A single replica whose fsyncs are controlled by the test.
struct TestReplica {
    log: NodeLog,
    group: RaftGroup,
    writing: Option<WriteId>,
    sent: Vec<(NodeId, RaftMessage)>,
    applied: Vec<CommittedItem>,
    /// The number of snapshots prepared for followers.
    snapshots: usize,
}

impl TestReplica {
    fn new(node: u32) -> Self {
        TestReplica::with_setup(setup(node))
    }

    fn with_setup(setup: GroupSetup) -> Self {
        let mut log = NodeLog::open(&Recovered::default()).expect("an empty log opens").log;
        let group = RaftGroup::bootstrap(setup, &members(), vec![], &mut log);
        let mut subject =
            TestReplica { log, group, writing: None, sent: Vec::new(), applied: Vec::new(), snapshots: 0 };
        subject.turn(true);
        subject
    }

    fn turn(&mut self, sync: bool) {
        self.advance();
        self.writing = self.log.take_write(Instant::ZERO).map(|write| write.id).or(self.writing);
        if sync && let Some(write) = self.writing.take() {
            self.log.persisted(write);
            self.advance();
        }
    }

    fn advance(&mut self) {
        let mut out = Vec::new();
        self.group.advance(&mut self.log, &mut out);
        self.sent.extend(
            out.into_iter()
                .map(|(to, bytes)| (to, RaftMessage::decode(&bytes).expect("outgoing messages decode"))),
        );
        self.applied.extend(std::iter::from_fn(|| self.group.next_committed()));
        if self.group.needs_snapshot() {
            self.snapshots += 1;
            self.group.provide_snapshot(&[Bytes::from_static(b"one"), Bytes::from_static(b"two")]);
        }
    }

    fn receive(&mut self, from: u32, wire: &RaftMessage) -> Result<(), StepError> {
        self.group.step(NodeId(from), &wire.encode())
    }

    /// Receives the follower `from`'s acknowledgement of the log up to `index`, in the current term.
    #[track_caller]
    fn receive_ack(&mut self, from: u32, index: LogIndex) {
        let term = self.group.term();
        let ack = RaftMessage::Appended { term, index, commit: LogIndex(1), refused: None };
        self.receive(from, &ack).expect("the response is valid");
    }

    fn sent(&mut self) -> Vec<(NodeId, RaftMessage)> {
        std::mem::take(&mut self.sent)
    }
}

fn position(index: u64, term: u64) -> LogPosition {
    LogPosition { index: LogIndex(index), term: Term(term) }
}

fn append(term: u64, previous: LogPosition, commit: u64, data: &'static [u8]) -> RaftMessage {
    let entries = vec![LogEntry { term: Term(term), kind: EntryKind::State, data: Bytes::from_static(data) }];
    RaftMessage::Append { term: Term(term), previous, commit: LogIndex(commit), entries }
}

#[test]
fn follower_does_not_acknowledge_entry_before_fsync() {
    let mut subject = TestReplica::new(1);
    subject.receive(2, &append(2, position(1, 1), 2, b"a")).expect("the append is valid");
    subject.turn(false);
    assert_eq!((subject.sent(), &subject.applied[..]), (vec![], &[][..]));
    // A duplicate append must not be acknowledged before the fsync either.
    subject.receive(2, &append(2, position(1, 1), 2, b"a")).expect("the append is valid");
    subject.turn(false);
    assert_eq!((subject.sent(), &subject.applied[..]), (vec![], &[][..]));
    subject.receive(2, &append(2, position(2, 2), 2, b"b")).expect("the append is valid");
    subject.turn(true);
    let taken = |index| RaftMessage::Appended {
        term: Term(2),
        index: LogIndex(index),
        commit: LogIndex(2),
        refused: None,
    };
    assert_eq!(subject.sent(), [2, 2, 3].map(|index| (NodeId(2), taken(index))));
    let entry = CommittedItem::Entry { index: LogIndex(2), term: Term(2), data: Bytes::from_static(b"a") };
    assert_eq!(subject.applied, [entry]);
    assert_eq!((subject.group.applied(), subject.group.last()), (LogIndex(2), LogIndex(3)));
}

#[test]
fn removed_replica_keeps_its_vote() {
    let mut subject = TestReplica::new(1);
    subject.receive(2, &append(2, position(1, 1), 1, b"a")).expect("the append is valid");
    subject.turn(true);
    subject.group.destroy(&mut subject.log);
    assert!(subject.log.was_replica_removed(GROUP));
    assert_eq!(subject.log.voted(GROUP).term, Term(2));
}

#[test]
fn backpressure_starts_at_half_of_uncommitted_limit() {
    let mut subject = TestReplica::new(1);
    elect(&mut subject);
    subject.group.propose(Bytes::from(vec![1; 1_000])).expect("the replica is the leader");
    assert!(subject.group.has_capacity());
    subject.group.propose(Bytes::from_static(b"1")).expect("the proposal is within the limit");
    assert!(!subject.group.has_capacity());
    subject.turn(true);
    subject.receive_ack(2, subject.group.last());
    subject.turn(true);
    assert!(subject.group.has_capacity());
}

#[test]
fn vote_is_synced_before_it_is_sent() {
    let mut subject = TestReplica::new(1);
    let campaign = RaftMessage::Campaign {
        pre: false,
        term: Term(3),
        last: position(1, 1),
        committed: position(1, 1),
        transfer: false,
    };
    subject.receive(2, &campaign).expect("a candidate");
    subject.turn(false);
    assert_eq!(subject.sent(), []);
    subject.receive(3, &campaign).expect("another candidate");
    subject.turn(true);
    let votes: Vec<(NodeId, bool)> = subject
        .sent()
        .into_iter()
        .filter_map(|(to, wire)| match wire {
            RaftMessage::Vote { granted, .. } => Some((to, granted)),
            _ => None,
        })
        .collect();
    assert_eq!(votes, [(NodeId(2), true), (NodeId(3), false)]);
}

#[test]
fn sole_voter_syncs_its_term_before_it_replicates_to_a_learner() {
    let mut base = SnapshotMeta::of_new_group(&[NodeId(1)]);
    base.members.learners.push(NodeId(2));
    let mut subject = TestReplica::new(1);
    subject.group = RaftGroup::open(setup(1), PersistentReplica::at(base, Vec::new()), &subject.log);
    for _ in 0..100 {
        subject.group.tick();
        subject.turn(false);
        if subject.group.role() == (RaftRole::Leader { term: Term(2) }) {
            break;
        }
    }
    assert_eq!(subject.group.role(), RaftRole::Leader { term: Term(2) });
    assert_eq!(subject.sent(), []);
    subject.turn(true);
    assert_eq!(sent_entries(&subject.sent(), NodeId(2)), [(LogIndex(1), 1)]);
}

#[test]
fn unsolicited_vote_is_rejected() {
    let mut subject = TestReplica::new(1);
    let vote = |pre| RaftMessage::Vote { pre, term: Term(2), granted: true, committed: position(1, 1) };
    while !matches!(subject.group.role(), RaftRole::Candidate { .. }) {
        subject.group.tick();
        subject.turn(true);
    }
    subject.receive(3, &vote(true)).expect("the pre-vote is valid");
    subject.turn(false);
    assert!(
        matches!(subject.receive(3, &vote(false)), Err(StepError::Impossible(_))),
        "the candidate's own vote is not synced"
    );
    subject.turn(true);
    subject.receive(3, &vote(false)).expect("the vote request has been sent");
    assert_eq!(subject.group.role(), RaftRole::Leader { term: Term(2) });
}

#[test]
fn joining_replica_does_not_vote_before_first_snapshot() {
    let mut subject = TestReplica::new(4);
    subject.group = RaftGroup::join(setup(4), &mut subject.log);
    let (last, committed) = (position(9, 2), position(9, 2));
    let campaign = RaftMessage::Campaign { pre: false, term: Term(3), last, committed, transfer: true };
    subject.receive(2, &campaign).expect("a candidate");
    subject.turn(true);
    assert_eq!(
        (subject.sent(), subject.group.role()),
        (vec![], RaftRole::Follower { leader: None, term: Term(0) })
    );
}

#[test]
fn group_is_settled_while_only_waiting_for_fsync() {
    let mut subject = TestReplica::new(1);
    assert!(subject.group.is_settled(&subject.log));
    subject.receive(2, &append(2, position(1, 1), 2, b"a")).expect("the append is valid");
    assert!(!subject.group.is_settled(&subject.log), "the entry must still be appended to the WAL");
    subject.turn(false);
    subject.group.take_appended();
    assert!(subject.group.is_settled(&subject.log));
    subject.log.persisted(subject.writing.take().expect("the entry is being written"));
    assert!(!subject.group.is_settled(&subject.log), "the acknowledgement must still be sent");
    subject.turn(true);
    assert!(subject.group.is_settled(&subject.log));
}

#[test]
fn entries_in_flight_on_lost_link_are_resent() {
    let mut subject = TestReplica::new(1);
    let term = elect(&mut subject);
    subject.receive_ack(2, LogIndex(2));
    subject.turn(true);
    assert!(subject.group.is_caught_up(NodeId(2)) && !subject.group.is_caught_up(NodeId(3)));
    subject.sent();
    for data in [b"a", b"b"] {
        subject.group.propose(Bytes::from_static(data)).expect("the replica is the leader");
        subject.turn(true);
    }
    assert_eq!(sent_entries(&subject.sent(), NodeId(2)), [(LogIndex(2), 1), (LogIndex(3), 1)]);
    subject.group.unreachable(NodeId(2));
    subject
        .receive(2, &RaftMessage::HeartbeatResponse { term, commit: LogIndex(2) })
        .expect("the link is back");
    subject.turn(true);
    assert_eq!(
        sent_entries(&subject.sent(), NodeId(2)),
        [(LogIndex(2), 2)],
        "both unacknowledged entries are resent"
    );
    subject
        .receive(2, &RaftMessage::Appended { term, index: LogIndex(4), commit: LogIndex(2), refused: None })
        .expect("the response is valid");
    subject.group.transfer_leader(NodeId(2));
    subject.turn(true);
    assert!(subject.sent().contains(&(NodeId(2), RaftMessage::TakeOver { term })));
    assert_eq!(subject.group.propose(Bytes::from_static(b"c")), Err(ProposeError::Busy));
}

#[test]
fn leadership_transfer_aborts_on_decline_or_link_loss() {
    let mut subject = TestReplica::new(1);
    let term = elect(&mut subject);
    for from in [2, 3] {
        subject.receive_ack(from, LogIndex(2));
    }
    subject.turn(true);
    assert!(subject.group.can_transfer_to(NodeId(2)) && subject.group.can_transfer_to(NodeId(3)));
    assert!(!subject.group.can_transfer_to(NodeId(1)) && !subject.group.can_transfer_to(NodeId(4)));
    subject.group.transfer_leader(NodeId(2));
    for (from, term) in [(3, term), (2, Term(1))] {
        subject.receive(from, &RaftMessage::Declined { term }).expect("an unrelated decline is ignored");
        assert_eq!(subject.group.transfer_target(), Some(NodeId(2)));
    }
    subject.receive(2, &RaftMessage::Declined { term }).expect("the decline is valid");
    assert_eq!(
        (subject.group.transfer_target(), subject.group.propose(Bytes::from_static(b"a"))),
        (None, Ok(()))
    );
    subject.group.transfer_leader(NodeId(3));
    subject.group.unreachable(NodeId(2));
    assert_eq!(subject.group.transfer_target(), Some(NodeId(3)));
    subject.group.unreachable(NodeId(3));
    assert_eq!(subject.group.transfer_target(), None);
}

#[test]
fn transfer_target_campaigns_or_declines() {
    for declines_leadership in [false, true] {
        let mut subject = TestReplica::new(1);
        subject.receive(2, &append(2, position(1, 1), 2, b"a")).expect("the append is valid");
        if declines_leadership {
            subject.group.decline_to_lead();
        }
        subject.turn(true);
        subject.sent();
        subject.receive(2, &RaftMessage::TakeOver { term: Term(2) }).expect("the transfer request is valid");
        subject.turn(true);
        let sent: Vec<RaftMessage> = subject.sent().into_iter().map(|(_, wire)| wire).collect();
        let campaigns = |wire: &RaftMessage| {
            matches!(wire, RaftMessage::Campaign { pre: false, term: Term(3), transfer: true, .. })
        };
        assert_eq!(
            sent.iter().filter(|wire| campaigns(wire)).count(),
            if declines_leadership { 0 } else { 2 }
        );
        assert_eq!(sent.contains(&RaftMessage::Declined { term: Term(2) }), declines_leadership);
    }
}

/// Makes the replica campaign and win the election.
fn elect(subject: &mut TestReplica) -> Term {
    while !matches!(subject.group.role(), RaftRole::Candidate { .. }) {
        subject.group.tick();
        subject.turn(true);
    }
    for pre in [true, false] {
        let vote = RaftMessage::Vote { pre, term: Term(2), granted: true, committed: position(1, 1) };
        subject.receive(3, &vote).expect("a vote");
        subject.turn(true);
    }
    assert_eq!(subject.group.role(), RaftRole::Leader { term: Term(2) });
    Term(2)
}

/// The previous index and the entry count of each append sent to `to`.
fn sent_entries(sent: &[(NodeId, RaftMessage)], to: NodeId) -> Vec<(LogIndex, usize)> {
    let append = |(other, wire): &(NodeId, RaftMessage)| match wire {
        RaftMessage::Append { previous, entries, .. } if *other == to => {
            Some((previous.index, entries.len()))
        }
        _ => None,
    };
    sent.iter().filter_map(append).collect()
}

#[test]
fn synced_snapshot_supersedes_unapplied_entries() {
    let mut subject = TestReplica::new(1);
    subject.receive(2, &append(2, position(1, 1), 2, b"a")).expect("the append is valid");
    let write = |subject: &mut TestReplica| {
        subject.group.advance(&mut subject.log, &mut Vec::new());
        subject.log.take_write(Instant::ZERO).expect("a write is pending").id
    };
    let entry = write(&mut subject);
    subject.log.persisted(entry);
    // The entry is now committed, but not yet taken by `next_committed`.
    subject.group.advance(&mut subject.log, &mut Vec::new());
    let base = SnapshotMeta { index: LogIndex(9), term: Term(2), members: RaftConfig::of(&members()) };
    let piece = Bytes::from_static(b"machine");
    let whole =
        RaftMessage::Piece { term: Term(2), base: base.clone(), number: 0, count: 1, piece: piece.clone() };
    subject.receive(2, &whole).expect("the snapshot piece is valid");
    let snapshot = write(&mut subject);
    assert_eq!(subject.group.next_committed(), None, "the snapshot is not synced yet");
    let replica = subject.group.replica(|| panic!("the pending snapshot supersedes the applied state"));
    assert_eq!((replica.base, replica.state), (base, vec![piece.clone()]));
    subject.log.persisted(snapshot);
    subject.group.advance(&mut subject.log, &mut Vec::new());
    assert_eq!(
        subject.group.next_committed(),
        Some(CommittedItem::State { index: LogIndex(9), chunks: vec![piece] })
    );
    assert_eq!((subject.group.next_committed(), subject.group.applied()), (None, LogIndex(9)));
}

#[test]
fn snapshot_from_stale_leader_is_ignored() {
    let mut subject = TestReplica::new(1);
    let base = SnapshotMeta { index: LogIndex(9), term: Term(2), members: RaftConfig::of(&members()) };
    let piece =
        RaftMessage::Piece { term: Term(3), base, number: 0, count: 2, piece: Bytes::from_static(b"half") };
    subject.receive(2, &piece).expect("the snapshot piece is valid");
    subject.turn(true);
    assert_eq!(
        subject.sent(),
        [(NodeId(2), RaftMessage::PieceAck { term: Term(3), index: LogIndex(9), taken: 1 })]
    );
    subject
        .receive(3, &RaftMessage::Heartbeat { term: Term(4), commit: LogIndex(1) })
        .expect("a later leader");
    subject.turn(true);
    subject.sent();
    subject.receive(2, &piece).expect("a delayed message is accepted");
    subject.turn(true);
    assert_eq!(subject.sent(), []);
}

#[test]
fn inconsistent_messages_are_rejected() {
    let mut subject = TestReplica::new(1);
    let heartbeat = |commit| RaftMessage::Heartbeat { term: Term(2), commit: LogIndex(commit) };
    let lost = StepError::LostEntries { last: LogIndex(1), had: LogIndex(7) };
    assert_eq!(subject.receive(2, &heartbeat(7)), Err(lost));
    assert_eq!(subject.receive(1, &heartbeat(1)), Err(StepError::Own));
    assert_eq!(subject.group.step(NodeId(2), &[]), Err(StepError::Malformed));
    assert_eq!(subject.group.step(NodeId(2), &[200, 1]), Err(StepError::Version(200)));
    let no_term = RaftMessage::Heartbeat { term: Term(0), commit: LogIndex(1) };
    assert!(matches!(subject.receive(2, &no_term), Err(StepError::Impossible(_))));
    assert_eq!(subject.receive(2, &heartbeat(1)), Ok(()));
    assert!(lost.to_string().contains("entry 7, but its log now ends at entry 1"), "{lost}");
    let mut far = append(2, position(1, 1), 1 << 61, b"a");
    assert!(matches!(subject.receive(2, &far), Err(StepError::Impossible(_))));
    let RaftMessage::Append { commit, previous, .. } = &mut far else {
        unreachable!("the message is an append")
    };
    (*commit, previous.index) = (LogIndex(1), LogIndex(1 << 61));
    assert!(matches!(subject.receive(2, &far), Err(StepError::Impossible(_))));
    let base = SnapshotMeta { index: LogIndex(9), term: Term(2), members: RaftConfig::of(&members()) };
    let beyond = RaftMessage::Piece { term: Term(2), base, number: 1, count: 1, piece: Bytes::new() };
    assert!(matches!(subject.receive(2, &beyond), Err(StepError::Impossible(_))));
}

#[test]
fn only_current_leader_rejects_acknowledgement_beyond_its_log() {
    let taken = |term, index, refused: Option<u64>| RaftMessage::Appended {
        term,
        index: LogIndex(index),
        commit: LogIndex(1),
        refused: refused.map(|index| position(index, 1)),
    };
    let mut subject = TestReplica::new(1);
    assert_eq!(subject.receive(2, &taken(Term(1), 9, None)), Ok(()), "a follower ignores acknowledgements");
    let term = elect(&mut subject);
    assert_eq!(
        subject.receive(2, &taken(Term(1), 9, None)),
        Ok(()),
        "the acknowledgement is from an earlier term"
    );
    assert_eq!(subject.receive(2, &taken(term, 2, None)), Ok(()));
    for (index, refused) in [(3, None), (2, Some(3)), (3, Some(2))] {
        let answer = subject.receive(2, &taken(term, index, refused));
        assert!(matches!(answer, Err(StepError::Impossible(_))), "{index} {refused:?}");
    }
}
