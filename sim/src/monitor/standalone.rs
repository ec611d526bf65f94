//! Checks a node that stores its state alone: a single node, or a node of a federation.

use super::CheckResult;
use super::journal::WalJournal;
use super::reference::{GroupStateMachine, ReferenceReplay, operation_name};
use super::replica::{BaseStateOrigin, ReplicaTracker};
use super::snapshots::SnapshotCheck;
use crate::history::{StateInvariant, StateViolation};
use broker_core::ids::{LogIndex, Lsn, NodeId, ShardId};
use broker_core::internal::inspect::ReplicaView;
use broker_core::internal::replication::local;
use broker_core::internal::shard::{Op, ShardState};
use broker_core::membership::ShardMap;
use broker_core::wal::Recovered;
use broker_core::{Durability, Output};

#[derive(Debug)]
pub(super) struct StandaloneMonitor {
    node: NodeId,
    durability: Durability,
    /// The expected state, from a replay of the node's WAL. The index of an entry is its LSN.
    reference: ReferenceReplay,
    tracker: ReplicaTracker,
}

impl StandaloneMonitor {
    pub(super) fn new(node: NodeId, durability: Durability) -> Self {
        let state = GroupStateMachine::Shard(Box::new(ShardState::standalone()));
        let reference = ReferenceReplay::new("the shard".to_owned(), LogIndex(0), state);
        StandaloneMonitor { node, durability, reference, tracker: ReplicaTracker::default() }
    }

    /// Checks the state that a restarted node has recovered. `journal` must already be reset to the recovered
    /// data.
    pub(super) fn on_start(
        &mut self,
        recovered: &Recovered,
        journal: &WalJournal,
        replica: ReplicaView<'_>,
    ) -> CheckResult {
        let (node, last) = (self.node, LogIndex(journal.last().0));
        self.reference.truncate(last);
        if replica.applied != last {
            let applied = replica.applied;
            let message =
                format!("node {node} does not replay all recovered records; it is at {applied} of {last}");
            return Err(StateViolation::new(StateInvariant::RecoveryComplete, message));
        }
        let snapshot = LogIndex(recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.upto.0));
        let origin =
            if last == LogIndex(0) { BaseStateOrigin::Log } else { BaseStateOrigin::Restart(snapshot) };
        self.tracker = ReplicaTracker::new(origin, last, last);
        self.compare(replica)
    }

    /// Checks the node after an event loop iteration. `journal` already includes the WAL records in
    /// `outputs`.
    pub(super) fn on_turn(
        &mut self,
        outputs: &[Output],
        journal: &WalJournal,
        replica: ReplicaView<'_>,
    ) -> CheckResult {
        while let Some(body) = journal.body(Lsn(self.reference.last().0 + 1)) {
            self.reference.push(Some(body.clone()));
        }
        if replica.applied != self.tracker.applied {
            self.check_applied(journal, replica.applied)?;
            self.tracker.advance(replica.applied);
            if self.tracker.is_due() {
                self.compare(replica)?;
            }
        }
        for output in outputs {
            if let Output::Snapshot(snapshot) = output {
                let subject = format!("the snapshot that node {} writes", self.node);
                let check = SnapshotCheck { subject, placement: ShardMap::new(1) };
                check.state(ShardId(0), LogIndex(snapshot.upto.0), &snapshot.chunks, &mut self.reference)?;
            }
        }
        Ok(())
    }

    pub(super) fn compare(&mut self, replica: ReplicaView<'_>) -> CheckResult {
        self.tracker.compare(self.node, replica, &mut self.reference)
    }

    fn check_applied(&self, journal: &WalJournal, applied: LogIndex) -> CheckResult {
        let (node, before, last) = (self.node, self.tracker.applied, self.reference.last());
        if !(before..=last).contains(&applied) {
            let message = format!(
                "node {node} applies entries out of order; it went from {before} to {applied} of {last}"
            );
            return Err(StateViolation::new(StateInvariant::LogMatching, message));
        }
        let durable = journal.durable;
        let unsynced =
            (before.0.max(durable.0) + 1..=applied.0).filter(|_| self.durability == Durability::Sync);
        for (lsn, body) in unsynced.filter_map(|lsn| Some((lsn, journal.body(Lsn(lsn))?))) {
            if !local::decode_entry(body).is_ok_and(|entry| may_commit_lazily(&entry.op)) {
                let message = format!(
                    "node {node} commits an entry before it is durable; record {lsn} holds {}, and the WAL is synced \
                     up to record {durable}",
                    operation_name(body)
                );
                return Err(StateViolation::new(StateInvariant::DurableCommit, message));
            }
        }
        Ok(())
    }
}

/// Whether `op` may be the connect or the disconnect of a session without durable state.
fn may_commit_lazily(op: &Op) -> bool {
    match op {
        Op::Attach(attach) | Op::AttachAs { attach, .. } => attach.expiry_s == 0 && attach.will.is_none(),
        Op::Detach(_) => true,
        _ => false,
    }
}
