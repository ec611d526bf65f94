//! Checks the members of a cluster against Raft's invariants and against each other.

use super::appends::GroupRecords;
use super::difference::FirstDifference;
use super::group::{GroupHistory, HighestCommit, describe, names_group};
use super::image::{ReplayedNode, ReplayedReplica, describe_vote};
use super::journal::position;
use super::prefixes::{RecordKind, TruncationKind};
use super::reference::GroupStateMachine;
use super::replica::{BaseStateOrigin, ReplicaTracker, check_applied};
use super::snapshots::SnapshotCheck;
use super::{CheckResult, elections, membership};
use crate::history::StateInvariant::{
    DurableBeforeSend, DurableCommit, ElectionSafety, LogMatching, MembershipAgrees, RecoveryComplete,
    SnapshotRestores, StateConsistent,
};
use crate::history::{StateViolation, group_name};
use broker_core::Output;
use broker_core::ids::{LogIndex, Lsn, NodeId, ShardId, Term};
use broker_core::internal::inspect::{
    self, MemberRecord, MemberSnapshot, RaftView, ReplicaView, SenderStateClaim,
};
use broker_core::internal::replication::replica::SnapshotMeta;
use broker_core::membership::{ClusterMetadata, META, ShardMap};
use broker_core::time::{Duration, Instant};
use broker_core::wal::{Snapshot, WalRecord};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The index at which a group is bootstrapped.
const BOOTSTRAP: LogIndex = LogIndex(1);

#[derive(Debug)]
pub(super) struct ClusterMonitor {
    placement: ShardMap,
    pub(super) groups: BTreeMap<ShardId, GroupHistory>,
    members: BTreeMap<NodeId, MonitoredMember>,
    /// Each version of the cluster metadata (members and shard assignments), with the first node that had
    /// it.
    metadata_versions: BTreeMap<u64, (NodeId, ClusterMetadata)>,
    /// Whether the newest cluster metadata needs further rebalancing, although no replica is moving.
    pub(super) awaits_planner: bool,
}

#[derive(Debug, Default)]
struct MonitoredMember {
    /// The decoded WAL.
    records: Vec<MemberRecord>,
    /// The node's state according to its synced WAL records.
    durable: ReplayedNode,
    /// The state that the latest snapshot must hold.
    snapshotted: ReplayedNode,
    /// The pieces of the snapshot that is being appended to the WAL.
    pieces: Vec<Bytes>,
    trackers: BTreeMap<ShardId, ReplicaTracker>,
    metadata_version: u64,
    /// The kinds of the last two WAL records that the node has written since its latest start.
    last_kinds: [Option<RecordKind>; 2],
    next_raft_check: Instant,
}

impl MonitoredMember {
    fn appends(&self, group: ShardId) -> GroupRecords<'_> {
        GroupRecords { group, records: &self.records, synced: self.durable.records }
    }
}

impl ClusterMonitor {
    pub(super) fn new(placement: ShardMap) -> Self {
        ClusterMonitor {
            placement,
            groups: BTreeMap::new(),
            members: BTreeMap::new(),
            metadata_versions: BTreeMap::new(),
            awaits_planner: false,
        }
    }

    /// The newest cluster metadata (members and shard assignments) that any node has had.
    pub(super) fn metadata(&self) -> Option<&ClusterMetadata> {
        self.metadata_versions.last_key_value().map(|(_, (_, metadata))| metadata)
    }

    /// Notes that the WAL of `node` is synced up to `durable`.
    pub(super) fn on_synced(&mut self, node: NodeId, durable: Lsn) -> CheckResult {
        let MonitoredMember { records, durable: image, .. } = self.members.entry(node).or_default();
        for record in records.iter().take(position(durable)).skip(image.records) {
            let result = image.apply(record);
            let MemberRecord::Update { group, first, entries, .. } = record else { continue };
            result.map_err(|problem| {
                let invariant = if problem.starts_with("forgets") { ElectionSafety } else { LogMatching };
                StateViolation::new(
                    invariant,
                    format!(
                        "a WAL record of node {node} for {} {problem}; its LSN is {}",
                        group_name(*group),
                        image.records
                    ),
                )
            })?;
            let Some(history) = self.groups.get_mut(group) else { continue };
            for (index, entry) in (first.0..).zip(entries) {
                history.on_stored(node, LogIndex(index), entry)?;
            }
        }
        Ok(())
    }

    /// Checks that the state of a restarted node matches the WAL records that it has recovered, up to `last`.
    pub(super) fn on_start(
        &mut self,
        node: NodeId,
        last: Lsn,
        boot_epoch: u64,
        metadata: &ClusterMetadata,
        replicas: &[ReplicaView<'_>],
    ) -> CheckResult {
        self.on_synced(node, last)?;
        let member = self.members.entry(node).or_default();
        member.records.truncate(position(last));
        if member.snapshotted.records > member.records.len() {
            member.snapshotted = ReplayedNode::default();
        }
        member.trackers.clear();
        (member.metadata_version, member.last_kinds) = (0, [None; 2]);
        let violation = |problem| {
            StateViolation::new(RecoveryComplete, format!("after its restart, node {node} {problem}"))
        };
        let own_state = &member.durable.own_state;
        if boot_epoch <= own_state.boot_epoch {
            return Err(violation(format!(
                "reuses a boot epoch; it has {boot_epoch}, and recorded {}",
                own_state.boot_epoch
            )));
        }
        if let Some(recorded) = own_state.metadata.as_ref().filter(|recorded| *recorded != metadata) {
            let FirstDifference { field, values } = FirstDifference::between("directory", recorded, metadata);
            return Err(violation(format!("differs from its WAL in `{field}`; {values}")));
        }
        for replica in replicas {
            let (Some(raft), Some(image)) = (replica.raft, member.durable.replicas.get(&replica.group))
            else {
                continue;
            };
            let result = image.check_recovered(raft);
            result.map_err(|problem| violation(format!("in {} {problem}", group_name(replica.group))))?;
            let snapshot = if replica.applied > BOOTSTRAP { replica.applied } else { LogIndex(0) };
            let tracker =
                ReplicaTracker::new(BaseStateOrigin::Restart(snapshot), replica.applied, raft.last());
            member.trackers.insert(replica.group, tracker);
        }
        Ok(())
    }

    /// Notes a record that `node` is about to write.
    pub(super) fn on_record(&mut self, node: NodeId, record: &WalRecord) -> CheckResult {
        let decoded = MemberRecord::decode(record).map_err(|error| {
            StateViolation::new(RecoveryComplete, format!("node {node} writes an unreadable record; {error}"))
        })?;
        let member = self.members.entry(node).or_default();
        member.last_kinds = [member.last_kinds[1], Some(RecordKind::of(&decoded, &member.durable))];
        match &decoded {
            MemberRecord::Piece { piece, .. } => member.pieces.push(piece.clone()),
            MemberRecord::Base { group, base, pieces } => {
                let mut chunks = std::mem::take(&mut member.pieces);
                chunks.drain(..chunks.len().saturating_sub(*pieces as usize));
                self.on_base(node, *group, base, &chunks)?;
            }
            MemberRecord::Removed { group } => self.on_removed(node, *group)?,
            MemberRecord::Update { group, entries, .. } => {
                let history = self.groups.get(group);
                history.map_or(Ok(()), |history| membership::check_promotions(node, entries, history))?;
            }
            MemberRecord::Metadata(_) => {}
        }
        self.members.entry(node).or_default().records.push(decoded);
        Ok(())
    }

    /// The kinds of the last two WAL records of `node`, between which a power loss could cut the log.
    pub(super) fn last_cut(&self, node: NodeId) -> Option<TruncationKind> {
        let [kept, lost] = self.members.get(&node)?.last_kinds;
        kept.zip(lost)
    }

    /// Rate-limits the check of the volatile Raft state of `node`: returns true at most once per `interval`.
    pub(super) fn is_raft_check_due(&mut self, node: NodeId, now: Instant, interval: Duration) -> bool {
        let due = self.members.get_mut(&node).filter(|member| member.next_raft_check <= now);
        let Some(member) = due else { return false };
        member.next_raft_check = now + interval;
        true
    }

    /// The state that the records of `node` up to `last` describe. `None` if later records are synced, or
    /// if the records are inconsistent, which [`ClusterMonitor::on_synced`] reports.
    pub(super) fn image_at(&self, node: NodeId, last: Lsn) -> Option<ReplayedNode> {
        let MonitoredMember { records, durable, .. } = self.members.get(&node)?;
        let mut image = durable.clone();
        for record in records.get(image.records..position(last))? {
            image.apply(record).ok()?;
        }
        Some(image)
    }

    /// Checks one replica after an iteration of its node's event loop.
    pub(super) fn on_replica(&mut self, node: NodeId, replica: ReplicaView<'_>) -> CheckResult {
        let (Some(raft), Some(member)) = (replica.raft, self.members.get_mut(&node)) else { return Ok(()) };
        let tracker = member.trackers.entry(replica.group).or_default();
        let (before, status) = (tracker.applied, (raft.commit(), raft.leader_term()));
        if replica.applied == before && status == tracker.raft {
            return Ok(());
        }
        let (_, led_before) = std::mem::replace(&mut tracker.raft, status);
        let Some(history) = self.groups.get_mut(&replica.group) else { return Ok(()) };
        if let Some(term) = raft.leader_term().filter(|term| led_before != Some(*term)) {
            history.on_leader(node, term, raft)?;
            elections::check_quorum_of_votes(node, term, before, history)?;
        }
        if replica.applied != before {
            let appends = GroupRecords {
                group: replica.group,
                records: &member.records,
                synced: member.durable.records,
            };
            let durable = member.durable.replicas.get(&replica.group);
            check_applied(node, before, replica.applied, raft, durable, appends, history)?;
            tracker.advance(replica.applied);
        }
        let is_due = tracker.is_due();
        if raft.commit() > history.commit.index {
            self.check_commit(node, before, replica, raft)?;
        }
        self.compare(node, replica, is_due)
    }

    /// Compares the membership of a replica with the committed log, and also its state if
    /// `with_state` is set.
    pub(super) fn compare(
        &mut self,
        node: NodeId,
        replica: ReplicaView<'_>,
        with_state: bool,
    ) -> CheckResult {
        let raft = replica.raft.filter(|raft| !raft.is_applying() && replica.applied >= BOOTSTRAP);
        let (Some(raft), Some(history)) = (raft, self.groups.get_mut(&replica.group)) else { return Ok(()) };
        let (name, index) = (&history.reference.name, replica.applied);
        if index > history.reference.last() {
            let last = history.reference.last();
            let message = format!(
                "node {node} is at index {index} of {name}, but no replica has applied beyond {last}"
            );
            return Err(StateViolation::new(LogMatching, message));
        }
        let expected = history.configuration_at(index);
        let tracker = self.members.entry(node).or_default().trackers.entry(replica.group).or_default();
        if raft.members() != expected || (with_state && raft.quorum_members() != *expected) {
            return Err(membership::divergence(
                node,
                index,
                [raft.members(), &raft.quorum_members()],
                tracker,
                history,
            ));
        }
        tracker.on_members_agree(index);
        if !with_state {
            return Ok(());
        }
        tracker.compare(node, replica, &mut history.reference)
    }

    /// Checks a peer message or a snapshot that `node` emits.
    pub(super) fn on_output(&mut self, node: NodeId, output: &Output) -> CheckResult {
        match output {
            Output::SendPeer { peer, frame } => {
                let (batch, single) = (inspect::batched_frames(frame), [&frame[..]]);
                let frames = batch.as_deref().unwrap_or(&single);
                frames.iter().try_for_each(|frame| self.check_obsolete(node, *peer, frame))?;
                let mut claims = frames.iter().filter_map(|frame| inspect::raft_claim(frame));
                claims.try_for_each(|(group, term, claim)| self.check_claim(node, *peer, group, term, claim))
            }
            Output::Snapshot(snapshot) => self.check_snapshot(node, snapshot),
            _ => Ok(()),
        }
    }

    /// Checks that all nodes have the same cluster metadata at each version, and that no node's version
    /// decreases.
    pub(super) fn on_metadata(&mut self, node: NodeId, metadata: &ClusterMetadata) -> CheckResult {
        let version = metadata.version();
        let before = std::mem::replace(&mut self.members.entry(node).or_default().metadata_version, version);
        if version == before {
            return Ok(());
        }
        if version < before {
            let message =
                format!("node {node} goes back from version {before} of the directory to version {version}");
            return Err(StateViolation::new(MembershipAgrees, message));
        }
        if self.metadata().is_none_or(|newest| newest.version() < version) {
            membership::check_metadata(self.metadata(), metadata, &self.groups)?;
            let is_settled = metadata.assignments().values().all(|assignment| assignment.settled);
            self.awaits_planner = is_settled && !metadata.is_at_rest();
        }
        let (other, known) =
            self.metadata_versions.entry(version).or_insert_with(|| (node, metadata.clone()));
        if known != metadata {
            let FirstDifference { field, values } = FirstDifference::between("directory", known, metadata);
            let message =
                format!("node {other} and node {node} disagree on `{field}` at version {version}; {values}");
            return Err(StateViolation::new(MembershipAgrees, message));
        }
        Ok(())
    }

    /// Checks that each shard's copy of a session agrees with the shard that owns the session (its home
    /// shard).
    pub(super) fn check_across_shards(&mut self) -> CheckResult {
        let mut shards = Vec::new();
        for (_, history) in self.groups.iter_mut().filter(|(group, _)| **group != META) {
            if let GroupStateMachine::Shard(state) = history.reference.state_at(history.reference.last())? {
                shards.push(state);
            }
        }
        for shard in &shards {
            for home in shards.iter().filter(|home| home.shard() != shard.shard()) {
                shard
                    .check_against_home(home)
                    .map_err(|message| StateViolation::new(StateConsistent, message))?;
            }
        }
        Ok(())
    }

    /// Appends to `violation` the first WAL record whose index contradicts the Raft log, if any. The records
    /// of `node` are compared with its `replicas`, and those of other nodes with the committed log.
    pub(super) fn explain(
        &self,
        violation: StateViolation,
        node: NodeId,
        replicas: &[ReplicaView<'_>],
    ) -> StateViolation {
        let StateViolation { invariant, message } = &violation;
        if !matches!(
            invariant,
            LogMatching | DurableCommit | DurableBeforeSend | SnapshotRestores | RecoveryComplete
        ) {
            return violation;
        }
        for (writer, member) in &self.members {
            for (group, history) in self.groups.iter().filter(|(group, _)| names_group(message, **group)) {
                let replica = replicas.iter().find(|replica| *writer == node && replica.group == *group);
                let raft = replica.and_then(|replica| replica.raft);
                let last = raft.map_or(history.reference.last(), RaftView::last);
                let term_at = |index| raft.and_then(|raft| raft.term_at(index)).or(history.term_at(index));
                let Some(record) = member.appends(*group).find_wrong_index(last, term_at) else { continue };
                let name = &history.reference.name;
                let message = format!("{message}; in the WAL of node {writer} for {name}, {record}");
                return StateViolation::new(*invariant, message);
            }
        }
        violation
    }

    /// Checks and tracks a WAL record that creates a replica or replaces its state with a snapshot.
    fn on_base(
        &mut self,
        node: NodeId,
        group: ShardId,
        base: &SnapshotMeta,
        chunks: &[Bytes],
    ) -> CheckResult {
        let trackers = &mut self.members.entry(node).or_default().trackers;
        match trackers.get_mut(&group) {
            Some(tracker) if base.index > LogIndex(0) => tracker.installing = Some(base.index),
            _ => drop(trackers.insert(
                group,
                ReplicaTracker::new(BaseStateOrigin::Log, base.index.min(BOOTSTRAP), LogIndex(0)),
            )),
        }
        if base.index == LogIndex(0) {
            return Ok(());
        }
        let verb = if base.index == BOOTSTRAP { "bootstraps from" } else { "installs from a leader" };
        let check = SnapshotCheck {
            subject: format!("the snapshot that node {node} {verb}"),
            placement: self.placement,
        };
        if let Some(history) = self.groups.get_mut(&group) {
            return check.raft(group, base, chunks, history);
        }
        let initial = GroupStateMachine::restore(group, self.placement, chunks)
            .ok()
            .filter(|_| base.index == BOOTSTRAP);
        let initial = initial
            .ok_or_else(|| check.violation(format!("is no initial state of {}", group_name(group))))?;
        self.groups.insert(group, GroupHistory::new(group, base, initial));
        Ok(())
    }

    /// Checks that a replica is deleted only after a committed change has taken its vote away.
    fn on_removed(&mut self, node: NodeId, group: ShardId) -> CheckResult {
        let tracker = self.members.entry(node).or_default().trackers.remove(&group);
        let (Some(tracker), Some(history)) = (tracker, self.groups.get(&group)) else { return Ok(()) };
        let mut configurations = history.configurations_from(tracker.applied).iter();
        if configurations.all(|(_, members)| members.voting().any(|voter| voter == node)) {
            let (name, members) = (&history.reference.name, describe(history.configuration()));
            let message = format!(
                "node {node} deletes its replica of {name} while it is a voter; the group has {members}"
            );
            return Err(StateViolation::new(MembershipAgrees, message));
        }
        Ok(())
    }

    /// Checks that the entry at a new highest commit index is durable on a quorum. Any configuration that the
    /// replica has had since the applied index `before` may supply the quorum.
    fn check_commit(
        &mut self,
        node: NodeId,
        before: LogIndex,
        replica: ReplicaView<'_>,
        raft: RaftView<'_>,
    ) -> CheckResult {
        let Some(history) = self.groups.get_mut(&replica.group) else { return Ok(()) };
        let (index, term) = (raft.commit(), raft.term_at(raft.commit()).unwrap_or_default());
        let holds = |node: NodeId| {
            let image =
                self.members.get(&node).and_then(|member| member.durable.replicas.get(&replica.group));
            image.is_some_and(|image| image.holds(index, term))
        };
        let mut used =
            history.configurations_from(before).iter().filter(|(from, _)| *from <= replica.applied);
        if !used.any(|(_, members)| members.is_majority(holds)) {
            let holders: Vec<u32> =
                self.members.keys().filter(|node| holds(**node)).map(|node| node.0).collect();
            let (name, members) = (&history.reference.name, describe(history.configuration_at(before)));
            let message = format!(
                "node {node} commits an entry of {name} that is not durable on a quorum; entry {index} of term {term} is \
                 synced on the nodes {holders:?}, and the group has {members}"
            );
            return Err(StateViolation::new(DurableCommit, message));
        }
        history.commit = HighestCommit { index, term, in_term: raft.term_and_vote().0 };
        Ok(())
    }

    /// Checks that the term, vote or entries that a Raft message reports are durable when `node` sends it.
    fn check_claim(
        &mut self,
        node: NodeId,
        peer: NodeId,
        group: ShardId,
        term: Term,
        claim: SenderStateClaim,
    ) -> CheckResult {
        let empty = ReplayedReplica::default();
        let image =
            self.members.get(&node).and_then(|member| member.durable.replicas.get(&group)).unwrap_or(&empty);
        let (message, is_durable) = match claim {
            SenderStateClaim::Term => ("a Raft message", true),
            SenderStateClaim::VoteRequest => ("a vote request", image.vote == Some(node)),
            SenderStateClaim::Vote => ("a vote", image.vote == Some(peer)),
            SenderStateClaim::Stored(index) => {
                let last = if image.exists { image.last() } else { image.removed_at };
                ("an acknowledgement of entries", index <= last)
            }
        };
        // A later term supersedes the vote, and its leader may have replaced the entries.
        if image.term < term || (image.term == term && !is_durable) {
            let message = format!(
                "node {node} sends {message} in {} before its state is durable; the message to node {peer} claims \
                 {claim:?} in term {term}, but the disk has {} and entries up to {}",
                group_name(group),
                describe_vote(image.term, image.vote),
                image.last()
            );
            return Err(StateViolation::new(DurableBeforeSend, message));
        }
        let history = self.groups.get_mut(&group);
        history.map_or(Ok(()), |history| elections::on_claim((node, peer), term, claim, image.end(), history))
    }

    /// Checks that the newest state of a shard does not refer to a segment that `frame` reports as obsolete.
    /// The receiver never requests such a file again.
    fn check_obsolete(&mut self, node: NodeId, peer: NodeId, frame: &[u8]) -> CheckResult {
        let Some((shard, id)) = inspect::obsolete_claim(frame) else { return Ok(()) };
        let Some(history) = self.groups.get_mut(&shard) else { return Ok(()) };
        let last = history.reference.last();
        match history.reference.state_at(last)? {
            GroupStateMachine::Shard(state) if state.refers_to_segment(id) => {
                let message = format!(
                    "node {node} tells node {peer} that a live segment of {} is obsolete; the state at index \
                     {last} refers to {id:?}",
                    group_name(shard)
                );
                Err(StateViolation::new(StateConsistent, message))
            }
            _ => Ok(()),
        }
    }

    fn check_snapshot(&mut self, node: NodeId, snapshot: &Snapshot) -> CheckResult {
        let check = SnapshotCheck {
            subject: format!("the snapshot that node {node} writes"),
            placement: self.placement,
        };
        let decoded = MemberSnapshot::decode(snapshot)
            .map_err(|error| check.violation(format!("is unreadable; {error}")))?;
        let MonitoredMember { records, snapshotted, .. } = self.members.entry(node).or_default();
        for record in records.iter().take(position(snapshot.upto)).skip(snapshotted.records) {
            snapshotted
                .apply(record)
                .map_err(|problem| check.violation(format!("covers a record that {problem}")))?;
        }
        check.member(&decoded, snapshotted, &mut self.groups)
    }
}
