//! Tests the state monitor: runs scenarios on brokers with seeded bugs, and feeds single checks with faulty
//! data.

use super::difference::FirstDifference;
use super::group::{GroupHistory, names_group, reconfigured};
use super::journal::WalJournal;
use super::membership;
use super::reference::GroupStateMachine;
use super::replica::{BaseStateOrigin, ReplicaTracker};
use crate::history::{EventKind, QoS, StateInvariant, StateViolation, Subscription, Version};
use crate::scenario::{Action, ClientSpec, FaultKind, PublishSpec, Scenario, Trigger};
use crate::{BrokerFactory, CoreFactory, RunOptions};
use broker_core::broker::OpenOptions;
use broker_core::ids::{LogIndex, Lsn, NodeId, ShardId, Term};
use broker_core::internal::inspect;
use broker_core::internal::replication::configuration::{ConfigChange, RaftConfig, RoleChange};
use broker_core::internal::replication::replica::{EntryKind, LogEntry, SnapshotMeta};
use broker_core::internal::shard::ShardState;
use broker_core::time::Instant;
use broker_core::wal::{Recovered, WalRecord};
use broker_core::{Broker, Input, Output, Setup};
use bytes::Bytes;

#[derive(Clone, Copy, PartialEq)]
enum SeededBug {
    None,
    /// The seeded bug reports each write as synced immediately.
    EarlySync,
    /// Recovery omits the last record.
    ShortReplay,
    /// Recovery restores the empty state from every snapshot.
    EmptyRestore,
    /// Every snapshot holds the empty state.
    EmptySnapshot,
    /// Every snapshot claims one record fewer than its state includes.
    EarlySnapshotIndex,
    /// Snapshots are never stored.
    NoSnapshot,
    /// Node 3 ignores the Raft messages of shard 0.
    DeafReplica,
}

struct FaultyBroker {
    core: Box<dyn Broker>,
    bug: SeededBug,
    node: NodeId,
    now: Instant,
}

impl BrokerFactory for SeededBug {
    fn open(
        &self,
        options: OpenOptions,
        setup: Setup,
        mut recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        match (self, &mut recovered.snapshot) {
            (SeededBug::ShortReplay, _) => drop(recovered.records.pop()),
            (SeededBug::EmptyRestore, Some(snapshot)) => {
                snapshot.chunks = ShardState::standalone().snapshot();
            }
            _ => {}
        }
        let node = setup.node;
        Ok(Box::new(FaultyBroker {
            core: CoreFactory.open(options, setup, recovered, now)?,
            bug: *self,
            node,
            now,
        }))
    }
}

impl Broker for FaultyBroker {
    fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        match (&input, self.bug) {
            (Input::Persisted { .. }, SeededBug::EarlySync) => {}
            (Input::PeerFrame { frame, .. }, SeededBug::DeafReplica)
                if self.node == NodeId(3) && matches!(inspect::raft_claim(frame), Some((ShardId(0), ..))) => {
            }
            _ => self.core.handle(now, input),
        }
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        self.core.drain(out);
        out.retain(|output| self.bug != SeededBug::NoSnapshot || !matches!(output, Output::Snapshot(_)));
        for output in out {
            match (output, self.bug) {
                (Output::Persist { write, .. }, SeededBug::EarlySync) => {
                    self.core.handle(self.now, Input::Persisted { write: *write });
                }
                (Output::Snapshot(snapshot), SeededBug::EmptySnapshot) => {
                    snapshot.chunks = ShardState::standalone().snapshot();
                }
                (Output::Snapshot(snapshot), SeededBug::EarlySnapshotIndex) => {
                    snapshot.upto = Lsn(snapshot.upto.0.saturating_sub(1));
                }
                _ => {}
            }
        }
    }

    crate::forward_broker!(core: set_wall, deadline, metadata, inspect);
}

/// Adds traffic, frequent snapshots and a restart of node 1.
fn busy(mut scenario: Scenario) -> Scenario {
    scenario.topology.nodes.iter_mut().for_each(|node| node.snapshot_log_bytes = 1_000);
    let subscriber = scenario.client(ClientSpec::durable("subscriber", Version::V5));
    let publisher = scenario.client(ClientSpec::durable("publisher", Version::V5));
    let at = |ms| Trigger::At(Instant::from_millis(ms));
    let filters = vec![Subscription::plain("t/#", QoS::ExactlyOnce)];
    scenario.step(at(2_500), subscriber, Action::Subscribe { filters, subscription_id: None });
    for number in 0..120 {
        let publish = PublishSpec::new(&format!("t/{}", number % 4), QoS::ExactlyOnce);
        scenario.step(at(3_000 + 25 * number), publisher, Action::Publish(publish));
    }
    scenario.fault(4_000, 4_200, FaultKind::Kill { node: NodeId(1) });
    scenario.phases.safety_ms = 6_500;
    scenario
}

fn single_node() -> Scenario {
    busy(Scenario::single_node("monitor", 1))
}

fn cluster() -> Scenario {
    busy(Scenario::cluster("monitor", 1, 3, 2, 3))
}

fn finding(scenario: &Scenario, bug: SeededBug) -> Option<StateViolation> {
    let records = crate::run(scenario, &bug, RunOptions::default()).history.records;
    records.into_iter().find_map(|record| match record.kind {
        EventKind::StateViolation(violation) => Some(*violation),
        _ => None,
    })
}

#[track_caller]
fn assert_finds(found: Option<StateViolation>, invariant: StateInvariant, phrases: &[&str]) {
    let found = found.expect("the monitor finds a violation");
    assert_eq!(found.invariant, invariant, "{}", found.message);
    assert!(phrases.iter().all(|phrase| found.message.contains(phrase)), "{}", found.message);
}

#[test]
fn a_correct_core_violates_nothing() {
    assert_eq!(finding(&single_node(), SeededBug::None), None);
    assert_eq!(finding(&cluster(), SeededBug::None), None);
}

#[test]
fn an_early_sync_is_found_without_a_power_loss() {
    assert_finds(finding(&single_node(), SeededBug::EarlySync), StateInvariant::DurableCommit, &["node 1"]);
    assert_finds(
        finding(&cluster(), SeededBug::EarlySync),
        StateInvariant::DurableBeforeSend,
        &["the disk has"],
    );
}

#[test]
fn a_short_replay_is_found_at_the_restart() {
    let mut scenario = single_node();
    scenario.topology.nodes[0].snapshot_log_bytes = 1 << 30;
    assert_finds(
        finding(&scenario, SeededBug::ShortReplay),
        StateInvariant::RecoveryComplete,
        &["does not replay"],
    );
}

#[test]
fn a_wrong_restore_names_the_field_and_the_origin_of_the_state() {
    let phrases = [
        "on node 1 differs",
        " in `",
        "after a restart",
        "expected `",
        "restarted from its snapshot at index",
    ];
    assert_finds(finding(&single_node(), SeededBug::EmptyRestore), StateInvariant::ReplicasAgree, &phrases);
}

#[test]
fn a_wrong_snapshot_is_found_without_a_restart() {
    let mut scenario = single_node();
    scenario.faults.clear();
    assert_finds(
        finding(&scenario, SeededBug::EmptySnapshot),
        StateInvariant::SnapshotRestores,
        &["restore `time`"],
    );
}

#[test]
fn a_snapshot_of_another_index_is_not_blamed_on_a_field() {
    let mut scenario = single_node();
    scenario.faults.clear();
    let phrases = ["does not hold the state", "every field equals the state at index"];
    assert_finds(
        finding(&scenario, SeededBug::EarlySnapshotIndex),
        StateInvariant::SnapshotRestores,
        &phrases,
    );
}

#[test]
fn a_wrong_membership_names_the_transition_and_the_wrong_copy() {
    let (node, state) = (NodeId(1), GroupStateMachine::Shard(Box::new(ShardState::standalone())));
    let base = SnapshotMeta::of_new_group(&[node, NodeId(2)]);
    let history = GroupHistory::new(ShardId(0), &base, state);
    let (right, wrong, empty) =
        (&base.members, &RaftConfig::of(&[node]), &SnapshotMeta::of_joining().members);
    let check = |tracker: &ReplicaTracker, copies: [&RaftConfig; 2], phrases: &[&str]| {
        let found = membership::divergence(node, tracker.applied, copies, tracker, &history);
        assert_finds(Some(found), StateInvariant::MembershipAgrees, phrases);
    };
    let mut tracker = ReplicaTracker::new(BaseStateOrigin::Log, LogIndex(0), LogIndex(0));
    tracker.installing = Some(LogIndex(5));
    tracker.advance(LogIndex(5));
    let kept = "keeps its previous Raft membership of shard 0 after installing a leader's snapshot";
    check(&tracker, [empty, right], &[kept, "applied no entry", "only the membership in the log storage"]);

    tracker.on_members_agree(LogIndex(5));
    tracker.advance(LogIndex(7));
    check(&tracker, [wrong, wrong], &["log after applying entries", "still agreed at index 5", "both"]);

    let restarted = ReplicaTracker::new(BaseStateOrigin::Restart(LogIndex(5)), LogIndex(5), LogIndex(5));
    check(&restarted, [right, wrong], &["log after a restart", "only the membership in raft-rs"]);
}

#[test]
fn a_group_is_not_named_by_a_longer_number() {
    assert!(names_group("shard 12 and shard 1", ShardId(1)));
    assert!(!names_group("an entry of shard 12", ShardId(1)));
}

#[test]
fn a_log_that_is_never_compacted_is_a_leak() {
    assert_finds(
        finding(&single_node(), SeededBug::NoSnapshot),
        StateInvariant::NoLeak,
        &["without a snapshot"],
    );
}

#[test]
fn a_replica_that_stays_behind_is_found_although_clients_are_served() {
    let phrases = ["shard 0 on node 3"];
    assert_finds(finding(&cluster(), SeededBug::DeafReplica), StateInvariant::ReplicasCatchUp, &phrases);
}

#[test]
fn a_group_history_rejects_second_votes_and_changed_entries() {
    let [one, two, three] = [1, 2, 3].map(NodeId);
    let state = GroupStateMachine::Shard(Box::new(ShardState::standalone()));
    let mut group = GroupHistory::new(ShardId(0), &SnapshotMeta::of_new_group(&[one, two, three]), state);
    assert_eq!(group.on_vote(one, Term(2), two).and(group.on_vote(one, Term(3), three)), Ok(()));
    assert_finds(group.on_vote(one, Term(2), three).err(), StateInvariant::ElectionSafety, &["voted twice"]);

    let entry =
        |term, data| LogEntry { term: Term(term), kind: EntryKind::State, data: Bytes::from_static(data) };
    let index = LogIndex(2);
    assert_eq!(
        group.on_stored(one, index, &entry(2, b"a")).and(group.on_stored(two, index, &entry(3, b"b"))),
        Ok(())
    );
    assert_finds(
        group.on_stored(three, index, &entry(2, b"b")).err(),
        StateInvariant::LogMatching,
        &["different"],
    );
    assert_eq!(group.on_applied(one, index, Term(2)), Ok(()));
    assert_finds(group.on_applied(two, index, Term(3)).err(), StateInvariant::LogMatching, &["has changed"]);
}

#[test]
fn a_swap_of_voters_passes_through_joint_consensus() {
    let [one, two, three] = [1, 2, 3].map(NodeId);
    let change = |steps: &[RoleChange]| ConfigChange { epoch: 7, steps: steps.to_vec() };
    let swap = change(&[RoleChange::Voter(three), RoleChange::Remove(one)]);
    let joint = reconfigured(&RaftConfig::of(&[one, two]), &swap).expect("the change is valid");
    assert_eq!((&joint.voters[..], &joint.outgoing[..]), (&[two, three][..], &[one, two][..]));
    assert_eq!(reconfigured(&joint, &change(&[RoleChange::Remove(two)])), None);
    let expected = RaftConfig { epoch: 7, ..RaftConfig::of(&[two, three]) };
    assert_eq!(reconfigured(&joint, &change(&[])), Some(expected));
}

#[test]
fn recovery_may_lose_only_unsynced_records() {
    let record = |lsn, body| WalRecord { lsn: Lsn(lsn), body: Bytes::from_static(body) };
    let written = [record(1, b"a"), record(2, b"b"), record(3, b"c")];
    let mut journal = WalJournal::default();
    written.iter().for_each(|record| journal.push(record));
    journal.durable = Lsn(2);
    let recovered = |records: &[WalRecord]| Recovered { snapshot: None, records: records.to_vec() };
    assert_eq!(journal.check(&recovered(&written[..2])), Ok(()));
    assert!(journal.check(&recovered(&written[..1])).is_err_and(|problem| problem.contains("loses synced")));
    assert!(journal.check(&recovered(&written[1..])).is_err_and(|problem| problem.contains("gap")));
    journal.restart(&recovered(&written[..2]));
    assert!(journal.check(&recovered(&written)).is_err_and(|problem| problem.contains("discarded")));
}

#[test]
fn a_difference_names_the_innermost_field() {
    let meta = |learners: &[u32]| SnapshotMeta {
        members: RaftConfig {
            learners: learners.iter().copied().map(NodeId).collect(),
            ..RaftConfig::of(&[NodeId(1)])
        },
        ..SnapshotMeta::of_joining()
    };
    let difference = FirstDifference::between("base", &meta(&[2, 3]), &meta(&[2]));
    assert_eq!(difference.field, "base.members.learners");
    assert_eq!(
        difference.values,
        "expected `learners: [NodeId(2), NodeId(3)]`, found `learners: [NodeId(2)]`"
    );
    let difference = FirstDifference::between("base", &meta(&[2]), &meta(&[2, 3]));
    assert_eq!(difference.field, "base.members.learners");
}
