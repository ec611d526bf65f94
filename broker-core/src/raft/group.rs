//! One replica of a shard's Raft group. Drives raft-rs: persists its state, sends its messages and
//! returns committed entries.
//!
//! Safety depends on this order for each `Ready` that raft-rs produces:
//!
//! ```text
//!   new entries, vote ──► node's WAL ──► fsync ─► a follower's responses
//!        │                                 │
//!        └─► a leader's appends, at once   └────► apply entries that are committed and synced here
//! ```

use super::convert::{hard_state_of, node_of, raft_id};
use super::log_storage::{GroupLog, PreparedSnapshot};
use super::message::{RaftMessage, commits_configuration, entry_of_raft};
use super::proposal_batch::ProposalBatch;
use super::setup::{CommittedItem, FormatValidator, GroupSetup, ProposeError, RaftRole, config};
use super::snapshot_transfer::{IncomingSnapshot, SnapshotSender, TransferProgress};
use super::sync_state::DeferredSyncs;
use super::unsynced::UnsyncedReady;
use super::validate::{self, StepError};
use crate::base::format::{ByteArena, FormatError};
use crate::base::ids::{LogIndex, Lsn, NodeId, Term};
use crate::replication::node_log::NodeLog;
use crate::replication::replica::{EntryKind, HardState, LogEntry, PersistentReplica, SnapshotMeta};
use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{RawNode, Ready, SnapshotStatus, StateRole};
use std::collections::VecDeque;

/// Validates a received entry, which would get the given index.
type EntryCheck<'a> = dyn FnMut(FormatValidator, LogIndex, &LogEntry) -> Result<(), FormatError> + 'a;

/// A committed entry or a snapshot that is waiting to be applied.
#[derive(Debug)]
pub(super) enum PendingCommit {
    Entry(Entry),
    Snapshot { index: LogIndex, chunks: Vec<Bytes> },
}

/// One replica of a shard's Raft group.
pub struct RaftGroup {
    pub(super) setup: GroupSetup,
    pub(super) raw: RawNode<GroupLog>,
    /// The hard state last appended to the WAL.
    pub(super) hard: HardState,
    pub(super) recorded: Lsn,
    /// The WAL record that last changed the term or the vote.
    pub(super) vote_record: Lsn,
    pub(super) syncs: DeferredSyncs,
    pub(super) unsynced: VecDeque<UnsyncedReady>,
    pub(super) commits: VecDeque<PendingCommit>,
    /// The first and last index of each append since `take_appended`; appends may overwrite
    /// entries.
    appended: Vec<(LogIndex, LogIndex)>,
    applied: LogIndex,
    /// The index of the last configuration change applied since this replica was opened, or 0.
    pub(super) reconfigured_at: LogIndex,
    /// The term and target of the last leadership transfer that this replica started in order to leave.
    pub(super) last_successor: Option<(Term, NodeId)>,
    /// Whether a leadership transfer waits for [`RaftGroup::start_pending_transfer`].
    pub(super) delays_transfers: bool,
    /// The term and target of the leadership transfer that waits.
    pub(super) pending_transfer: Option<(Term, NodeId)>,
    /// The highest commit index that a leader has sent since this replica was opened, or 0.
    leader_commit: LogIndex,
    /// For how many more heartbeats or snapshot pieces [`RaftGroup::awaits_append`] holds.
    pub(super) append_wait: u8,
    pub(super) sending: SnapshotSender,
    pub(super) receiving: IncomingSnapshot,
    /// A fully received snapshot, to be installed with the next `Ready`.
    pub(super) received: Option<(SnapshotMeta, Vec<Bytes>)>,
    /// The node that sent the most recent snapshot.
    pub(super) sender: Option<NodeId>,
    /// Messages produced while handling an incoming message, sent by the next `advance`.
    pub(super) outbox: Vec<(NodeId, Bytes)>,
    /// Whether the membership has changed since the last [`RaftGroup::advance`], which may have
    /// produced new messages.
    is_dirty: bool,
    /// Whether this replica delays campaigning so that another replica becomes the leader.
    /// `delayed_ticks` counts the ticks of the delay so far.
    pub(super) avoids_leadership: bool,
    pub(super) delayed_ticks: usize,
    /// The proposals of the current event-loop turn.
    pub(super) proposals: ProposalBatch,
    /// Memory for the payloads of proposals.
    pub(crate) arena: ByteArena,
    /// Whether this node has too little disk space to accept new requests.
    is_full: bool,
    /// The term and last index at this leader's last uncoalesced heartbeat, if all followers were
    /// connected and up to date then.
    pub(super) idle_at: Option<(Term, LogIndex)>,
    /// Whether the link to the leader is down, so that this replica campaigns after a fixed,
    /// staggered delay instead of a random timeout.
    pub(super) has_lost_leader: bool,
    /// Whether this replica declines leadership transfers.
    pub(super) declines_leadership: bool,
    /// Checks that received entries and snapshots can be applied. If `None`, all are accepted.
    pub(super) reader: Option<FormatValidator>,
    /// Whether the caller checks that a received snapshot can be restored, after the check by `reader`.
    pub(super) validates_snapshots: bool,
    /// Whether this replica has diverged and was stopped by [`RaftGroup::quarantine`].
    pub(super) is_quarantined: bool,
}

impl RaftGroup {
    /// Opens a replica recovered from the WAL. [`RaftGroup::next_committed`] returns its snapshot
    /// first, if it has one.
    pub fn open(setup: GroupSetup, replica: PersistentReplica, log: &NodeLog) -> Self {
        let recorded = log.durable();
        RaftGroup::new(setup, replica, recorded)
    }

    /// Bootstraps a group, as one of its initial `voters`, and records that in the WAL. `snapshot`
    /// is the initial snapshot. Unless it is empty, [`RaftGroup::next_committed`] returns it first.
    pub fn bootstrap(setup: GroupSetup, voters: &[NodeId], snapshot: Vec<Bytes>, log: &mut NodeLog) -> Self {
        RaftGroup::begin(setup, SnapshotMeta::of_new_group(voters), snapshot, log)
    }

    /// Creates a replica that joins an existing group, and records that in the WAL. It is empty
    /// until the leader sends a snapshot, but keeps the term and vote of any earlier replica of the
    /// group on this node.
    pub fn join(setup: GroupSetup, log: &mut NodeLog) -> Self {
        RaftGroup::begin(setup, SnapshotMeta::of_joining(), Vec::new(), log)
    }

    fn begin(setup: GroupSetup, base: SnapshotMeta, snapshot: Vec<Bytes>, log: &mut NodeLog) -> Self {
        let voted = log.voted(setup.group);
        let recorded = log.append_snapshot(setup.group, &base, &snapshot);
        let mut replica = PersistentReplica::at(base, snapshot);
        // Keep the vote of a removed replica, or this node could vote twice in that term.
        if voted.term >= replica.hard.term {
            (replica.hard.term, replica.hard.vote) = (voted.term, voted.vote);
        }
        RaftGroup::new(setup, replica, recorded)
    }

    fn new(setup: GroupSetup, replica: PersistentReplica, recorded: Lsn) -> Self {
        let (hard, applied) = (replica.hard, replica.base.index);
        let mut commits = VecDeque::new();
        if !replica.state.is_empty() {
            commits.push_back(PendingCommit::Snapshot { index: applied, chunks: replica.state.clone() });
        }
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let config = config(&setup, applied);
        let raw = RawNode::new(&config, GroupLog::new(replica, setup.limits), &logger);
        RaftGroup {
            setup,
            raw: raw.expect("the configuration is valid and the log storage cannot fail"),
            hard,
            recorded,
            vote_record: Lsn(0),
            syncs: DeferredSyncs::default(),
            unsynced: VecDeque::new(),
            commits,
            appended: Vec::new(),
            applied,
            reconfigured_at: LogIndex(0),
            last_successor: None,
            delays_transfers: false,
            pending_transfer: None,
            leader_commit: LogIndex(0),
            append_wait: 0,
            sending: SnapshotSender::default(),
            receiving: IncomingSnapshot::default(),
            received: None,
            sender: None,
            outbox: Vec::new(),
            is_dirty: false,
            declines_leadership: false,
            reader: None,
            validates_snapshots: false,
            is_quarantined: false,
            avoids_leadership: false,
            delayed_ticks: 0,
            proposals: ProposalBatch::default(),
            arena: ByteArena::default(),
            is_full: false,
            idle_at: None,
            has_lost_leader: false,
        }
    }

    /// From now on, accepts only entries and snapshots that `reader` can apply. The replica's
    /// existing state must already pass that check.
    pub(crate) fn set_reader(&mut self, reader: FormatValidator) {
        self.reader = Some(reader);
    }

    /// Removes this replica from the node, and records that in the WAL. The group continues without
    /// it. Only the recorded term and vote are kept, because a later replica assumes that they are durable.
    pub fn destroy(self, log: &mut NodeLog) {
        log.remove_replica(self.setup.group, self.hard);
    }

    /// The node that hosts this replica.
    pub fn node(&self) -> NodeId {
        self.setup.node
    }

    /// The current term of this replica.
    pub(crate) fn term(&self) -> Term {
        Term(self.raw.raft.term)
    }

    /// The current Raft role of this replica.
    pub fn role(&self) -> RaftRole {
        let term = self.term();
        match self.raw.raft.state {
            StateRole::Leader => RaftRole::Leader { term },
            StateRole::Follower => RaftRole::Follower { leader: node_of(self.raw.raft.leader_id), term },
            StateRole::Candidate | StateRole::PreCandidate => RaftRole::Candidate { term },
        }
    }

    /// The applied index: the last entry or snapshot consumed through `next_committed`, or
    /// initially the snapshot index.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The leader's commit index, as far as this replica knows it. `None` until a leader has sent one.
    pub(crate) fn leader_commit(&self) -> Option<LogIndex> {
        let commit =
            if self.is_leader() { LogIndex(self.raw.raft.raft_log.committed) } else { self.leader_commit };
        (commit > LogIndex(0)).then_some(commit)
    }

    /// The last index in this replica's log.
    pub(crate) fn last(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.last_index())
    }

    /// The state machine's entries after the applied index, committed or not. No received snapshot may be
    /// waiting to be applied, which holds for a leader.
    pub(crate) fn unapplied_entries(&self) -> impl Iterator<Item = Bytes> {
        let entries = self.raw.store().after(self.applied).into_iter();
        entries
            .filter(|entry| entry.kind == EntryKind::State && !entry.data.is_empty())
            .map(|entry| entry.data)
    }

    /// Sets whether this node has too little disk space to accept new requests.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Whether this node has too little disk space to accept new requests.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Handles a Raft message from another replica.
    ///
    /// # Errors
    /// If the message is rejected. The replica's term, vote and log are unchanged in that case.
    pub fn step(&mut self, from: NodeId, message: &[u8]) -> Result<(), StepError> {
        self.step_with(from, message, &mut |reader, _, entry| reader.check_entry(entry))
    }

    /// Like [`RaftGroup::step`], but `check` validates each received entry, and may keep its decoded form.
    pub(crate) fn step_with(
        &mut self,
        from: NodeId,
        message: &[u8],
        check: &mut EntryCheck<'_>,
    ) -> Result<(), StepError> {
        // Non-members are not rejected: the leader may have joined through entries that this
        // replica has not received yet.
        if from == self.setup.node {
            return Err(StepError::Own);
        }
        if self.is_quarantined {
            return Ok(());
        }
        let mut wire = RaftMessage::decode(message)
            .map_err(|version| version.map_or(StepError::Malformed, StepError::Version))?;
        self.syncs.on_message(&wire);
        // A heartbeat's commit index may refer to a removed replica. Its empty successor still responds, so
        // that the leader probes its log.
        if let RaftMessage::Heartbeat { commit, .. } = &mut wire
            && self.last() == LogIndex(0)
        {
            *commit = LogIndex(0);
        }
        validate::check(&wire, &self.raw)?;
        self.reset_progress_if_empty(from, &wire);
        // After a rollback of the other replicas, these committed entries may be the only copy.
        if let Some(conflict) = self.find_conflict(&wire) {
            return if conflict.is_committed {
                Err(StepError::Diverged { index: conflict.index })
            } else {
                Ok(())
            };
        }
        match &wire {
            RaftMessage::Vote { granted: false, committed, .. } => {
                self.abandon_campaign_if_behind(committed.index);
            }
            RaftMessage::Campaign { last, .. } => self.campaign_if_ahead(*last),
            _ => {}
        }
        // Never store an entry that this binary cannot apply: the node would then be unable to
        // start.
        if let (Some(reader), RaftMessage::Append { previous, entries, .. }) = (self.reader, &wire) {
            for (entry, index) in entries.iter().zip(previous.index.0 + 1..) {
                check(reader, LogIndex(index), entry)?;
            }
        }
        // A heartbeat's commit index is capped at the match index, which a leader resets to 0 when this node
        // restarts. So the first value comes from an append or a snapshot.
        if let RaftMessage::Append { commit, .. }
        | RaftMessage::Heartbeat { commit, .. }
        | RaftMessage::Piece { base: SnapshotMeta { index: commit, .. }, .. } = &wire
        {
            self.leader_commit = self.leader_commit.max(*commit);
            match &wire {
                RaftMessage::Append { .. } => self.append_wait = 0,
                _ => self.append_wait = self.append_wait.saturating_sub(1),
            }
        }
        match wire {
            RaftMessage::Piece { term, base, number, count, piece } => {
                return self.on_piece(from, term, base, number, count, piece);
            }
            RaftMessage::PieceAck { term, index, taken } => {
                if self.sending.on_piece_ack(from, term, index, taken, &mut self.outbox)
                    == Some(TransferProgress::Complete)
                {
                    self.raw.report_snapshot(raft_id(from), SnapshotStatus::Finish);
                }
            }
            // Our vote request is still waiting for fsync, so no genuine response can exist yet.
            RaftMessage::Vote { pre: false, term, .. } if self.cannot_have_campaigned(term) => {
                return Err(StepError::Impossible("received a vote before the vote request was sent"));
            }
            // A joining replica does not vote. It may have acknowledged entries before it was
            // removed and recreated, and its vote could elect a candidate that lacks them.
            RaftMessage::Campaign { .. } if self.is_joining() => {}
            RaftMessage::TakeOver { term } => self.on_timeout_now(from, term),
            RaftMessage::Declined { term } => self.on_declined(from, term),
            wire => {
                let message = wire
                    .into_raft(from, self.setup.node)
                    .expect("the remaining variants are raft-rs messages");
                match self.raw.step(message) {
                    // `StepPeerNotFound` is a response from a node that is no longer a member.
                    Ok(()) | Err(raft::Error::StepPeerNotFound) => {}
                    Err(error) => unreachable!("raft-rs rejected a validated message: {error}"),
                }
            }
        }
        Ok(())
    }

    /// Aborts the snapshot transfer to `peer`, if any. The next heartbeat response starts another. Call this
    /// for each new link, because a transfer that began without a link has lost its pieces.
    pub(crate) fn abort_snapshot_transfer(&mut self, peer: NodeId) {
        if self.sending.cancel(peer) {
            self.raw.report_snapshot(raft_id(peer), SnapshotStatus::Failure);
        }
    }

    /// Handles the loss of the link to `peer`, including all messages in flight.
    pub fn unreachable(&mut self, peer: NodeId) {
        self.abort_snapshot_transfer(peer);
        self.raw.report_unreachable(raft_id(peer));
        self.idle_at = None;
        if self.transfer_target() == Some(peer) {
            self.pending_transfer = None;
            self.raw.raft.abort_leader_transfer();
        }
        self.note_lost_leader(peer);
    }

    /// Finishes an event-loop turn: appends new state to the WAL, and adds to `out` the messages
    /// that are ready to send. Call it again when [`NodeLog::persisted`] returns this group.
    pub fn advance(&mut self, log: &mut NodeLog, out: &mut Vec<(NodeId, Bytes)>) {
        self.is_dirty = false;
        out.append(&mut self.outbox);
        self.submit();
        self.request_follower_syncs();
        loop {
            self.release(log, out);
            if !self.raw.has_ready() {
                break;
            }
            self.take_ready(log, out);
        }
        self.review_held_append(out);
        if !self.is_leader() {
            self.sending.clear();
            self.raw.mut_store().set_prepared_snapshot(None);
        }
        self.discard_stale_snapshot();
        self.request_own_sync(log);
        for response in self.take_heartbeat_responses(log) {
            self.send(response, out);
        }
    }

    /// Whether there is nothing to advance or apply until the next input or fsync.
    pub fn is_settled(&self, log: &NodeLog) -> bool {
        let durable = log.durable();
        !self.needs_advance()
            && self.outbox.is_empty()
            && self.commits.is_empty()
            && self.appended.is_empty()
            && self.unsynced.front().is_none_or(|step| step.needs > durable)
            && !self.raw.has_ready()
    }

    /// Whether [`RaftGroup::advance`] must be called again in this event-loop turn, because the
    /// membership has changed or there are new proposals.
    pub fn needs_advance(&self) -> bool {
        self.is_dirty || self.has_buffered_proposals()
    }

    pub(super) fn mark_needs_advance(&mut self) {
        self.is_dirty = true;
    }

    /// Takes the first and last index of each batch of entries appended since the last call. A
    /// batch overwrites any existing entries from its first index on.
    pub(crate) fn take_appended(&mut self) -> Vec<(LogIndex, LogIndex)> {
        std::mem::take(&mut self.appended)
    }

    /// Takes the next committed entry or snapshot. The caller must apply it before using the group
    /// again.
    pub fn next_committed(&mut self) -> Option<CommittedItem> {
        loop {
            match self.commits.pop_front()? {
                PendingCommit::Snapshot { index, chunks } => {
                    self.applied = index;
                    return Some(CommittedItem::State { index, chunks });
                }
                PendingCommit::Entry(entry) => {
                    let index = LogIndex(entry.index);
                    let entry = entry_of_raft(&entry);
                    if entry.kind == EntryKind::Members {
                        self.apply_members(&entry.data);
                        self.reconfigured_at = index;
                    }
                    self.applied = index;
                    self.raw.advance_apply_to(index.0);
                    if !matches!(self.commits.front(), Some(PendingCommit::Entry(_))) {
                        self.raw.mut_store().trim(index);
                    }
                    if entry.kind == EntryKind::State && !entry.data.is_empty() {
                        return Some(CommittedItem::Entry { index, term: entry.term, data: entry.data });
                    }
                }
            }
        }
    }

    /// Whether a follower needs a snapshot, which the caller supplies through
    /// [`RaftGroup::provide_snapshot`].
    pub fn needs_snapshot(&self) -> bool {
        self.is_leader() && self.raw.store().needs_snapshot()
    }

    /// Supplies a snapshot for lagging followers, taken at the current applied index.
    pub fn provide_snapshot(&mut self, chunks: &[Bytes]) {
        let base = self.begin_snapshot();
        self.provide_snapshot_at(base, chunks);
    }

    /// Begins a snapshot at the current applied index and returns its base, to be passed to
    /// [`RaftGroup::provide_snapshot_at`]. Until then, later entries are not compacted.
    pub(crate) fn begin_snapshot(&mut self) -> SnapshotMeta {
        self.raw.mut_store().retain_entries_after(self.applied);
        self.raw.store().base_at(self.applied)
    }

    /// Supplies the snapshot taken at `base` for lagging followers. Ignored if this replica is no
    /// longer the leader.
    pub(crate) fn provide_snapshot_at(&mut self, base: SnapshotMeta, chunks: &[Bytes]) {
        if !self.is_leader() {
            return;
        }
        self.raw.mut_store().set_prepared_snapshot(Some(PreparedSnapshot::split(
            base,
            chunks,
            self.setup.limits.piece_bytes_max,
        )));
    }

    /// The persistent state of this replica, for the node's snapshot. `snapshot` must encode the
    /// state at the applied index. Call this at the end of an event-loop turn, after advancing the
    /// group and taking the WAL write.
    pub fn replica(&self, snapshot: impl FnOnce() -> Vec<Bytes>) -> PersistentReplica {
        let hard = hard_state_of(&self.raw.raft.hard_state());
        let installing = self.unsynced.iter().rev().find_map(|step| step.snapshot.as_ref());
        let queued = self.commits.iter().rev().find_map(|commit| match commit {
            PendingCommit::Snapshot { index, chunks } => Some((*index, chunks)),
            PendingCommit::Entry(_) => None,
        });
        // A snapshot that is waiting to be applied supersedes the current state.
        let (index, snapshot) = match installing.map(|(index, chunks)| (*index, chunks)).or(queued) {
            Some((index, chunks)) => (index, chunks.clone()),
            None => (self.applied, snapshot()),
        };
        let log = self.raw.store();
        PersistentReplica { hard, base: log.base_at(index), state: snapshot, entries: log.after(index) }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Whether this replica is a candidate that has passed or skipped the pre-vote, and so may lead soon.
    pub(crate) fn is_requesting_votes(&self) -> bool {
        self.raw.raft.state == StateRole::Candidate
    }

    /// Whether this replica has joined the group but not yet received its first snapshot.
    pub(super) fn is_joining(&self) -> bool {
        self.raw.raft.raft_log.committed == 0
    }

    /// Processes one `Ready`: appends its state to the WAL and sends the messages that need not
    /// wait for fsync.
    fn take_ready(&mut self, log: &mut NodeLog, out: &mut Vec<(NodeId, Bytes)>) {
        let mut ready = self.raw.ready();
        let snapshot = if ready.snapshot().is_empty() { None } else { self.install(log) };
        let reconfigures = commits_configuration(&ready);
        // Record the commit of a configuration change, or a restart would return to the old quorums.
        self.record(&mut ready, snapshot.is_some() || reconfigures, log);
        // Votes and append responses wait for the fsync: a crash must not undo what a peer has counted.
        let mut messages = ready.take_persisted_messages();
        // A sole voter leads before its term is synced. If its learners received entries now, a crash
        // could make it lead the same term again, with other entries.
        if log.durable() < self.vote_record {
            messages.extend(ready.take_messages());
        } else {
            self.send_before_fsync(ready.take_messages(), out);
        }
        self.commits.extend(ready.take_committed_entries().into_iter().map(PendingCommit::Entry));
        // A `Ready` that writes nothing waits for the previous one's fsync: its messages may depend on that.
        let step =
            UnsyncedReady { ready: ready.number(), needs: self.recorded, messages, snapshot, reconfigures };
        step.append_to(&mut self.unsynced);
        self.raw.advance_append_async(ready);
    }

    fn record(&mut self, ready: &mut Ready, must_record: bool, log: &mut NodeLog) {
        let hard = hard_state_of(&self.raw.raft.hard_state());
        let entries = ready.take_entries();
        // A new term or vote is recorded even without entries, or a restarted replica could vote twice.
        let voted = (hard.term, hard.vote) != (self.hard.term, self.hard.vote);
        // A new commit index alone is not worth a write, because the leader sends it again.
        if entries.is_empty() && !voted && !must_record {
            return;
        }
        let hard = (hard != self.hard).then(|| {
            self.hard = hard;
            hard
        });
        let first = LogIndex(entries.first().map_or(0, |entry| entry.index));
        if let Some(last) = entries.last() {
            self.appended.push((first, LogIndex(last.index)));
        }
        let recorded: Vec<LogEntry> = entries.iter().map(entry_of_raft).collect();
        self.recorded = log.append_update(self.setup.group, hard, first, recorded);
        if voted {
            self.vote_record = self.recorded;
        }
        self.raw.mut_store().append(entries);
    }

    /// Completes each `Ready` whose records are now synced: notifies raft-rs and sends the deferred
    /// messages.
    fn release(&mut self, log: &NodeLog, out: &mut Vec<(NodeId, Bytes)>) {
        let durable = log.durable();
        while let Some(step) = self.unsynced.pop_front_if(|step| step.needs <= durable) {
            // Only now may a leader count its own log towards the quorum.
            self.raw.on_persist_ready(step.ready);
            if let Some((index, chunks)) = step.snapshot {
                self.raw.advance_apply_to(index.0);
                self.commits.push_back(PendingCommit::Snapshot { index, chunks });
            }
            for message in step.messages {
                self.send(message, out);
            }
        }
    }

    /// Proposes an entry. Proposals are buffered until the end of the event-loop turn, so that each follower
    /// receives one append and responds once. An entry is committed when [`RaftGroup::next_committed`]
    /// returns it, which may never happen if the leader changes.
    ///
    /// # Errors
    /// If this replica is not the leader, is transferring leadership, or has too much uncommitted
    /// data.
    ///
    /// # Panics
    /// If `data` is empty, which is reserved for the no-op entry of a new leader.
    pub fn propose(&mut self, data: Bytes) -> Result<(), ProposeError> {
        assert!(!data.is_empty(), "empty entries are reserved for a new leader's no-op");
        if !self.is_leader() {
            return Err(ProposeError::NotLeader { leader: node_of(self.raw.raft.leader_id) });
        }
        self.proposals.begin(Term(self.raw.raft.term));
        let (uncommitted, limit) = (self.uncommitted_bytes() as u64, self.setup.limits.uncommitted_bytes_max);
        // Refused requests are resent at half of the limit, so an entry of any size must fit then. Otherwise
        // small entries, such as the leader's own, could starve a large one.
        let fits = uncommitted <= limit / 2 || uncommitted + data.len() as u64 <= limit;
        if !fits || self.raw.raft.lead_transferee.is_some() {
            return Err(ProposeError::Busy);
        }
        self.proposals.add(data);
        Ok(())
    }

    /// The latest buffered proposal, with the index that it is expected to get.
    pub(crate) fn last_proposal(&self) -> Option<(LogIndex, &Bytes)> {
        let entries = self.proposals.entries();
        Some((LogIndex(self.last().0 + entries.len() as u64), &entries.last()?.data))
    }

    /// Whether an fsync alone would change nothing, because this leader also waits for a follower to confirm
    /// its unsynced entries.
    pub(crate) fn awaits_followers(&self) -> bool {
        let raft = &self.raw.raft;
        self.is_leader()
            && self.members().voters.len() > 1
            && self.unsynced.iter().all(|step| step.messages.is_empty() && !step.reconfigures)
            && raft.prs().iter().all(|(_, progress)| progress.matched <= raft.raft_log.persisted)
    }

    /// Whether the group can accept new requests: the disk is not full, and uncommitted data is at
    /// most half of its limit.
    pub(crate) fn has_capacity(&self) -> bool {
        !self.is_full() && self.uncommitted_bytes() as u64 <= self.setup.limits.uncommitted_bytes_max / 2
    }

    /// Whether there are buffered proposals not yet submitted to raft-rs.
    pub(super) fn has_buffered_proposals(&self) -> bool {
        !self.proposals.is_empty()
    }

    /// Submits the buffered proposals to raft-rs, in batches that each fit one message. Call this
    /// before any operation that makes raft-rs reject proposals. If this replica has stepped down
    /// in the meantime, they are lost, like entries that reached no follower.
    pub(super) fn submit(&mut self) {
        let term = Term(self.raw.raft.term);
        for run in self.proposals.take(term, self.setup.limits.append_bytes_max) {
            if self.is_leader() {
                self.submit_batch(run);
            }
        }
    }

    fn submit_batch(&mut self, run: Vec<Entry>) {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(run.into());
        // The batch fits one message. If no follower needs earlier entries too, raft-rs need not measure it.
        let (raft, next) = (&self.raw.raft, self.last().0 + 1);
        if raft.prs().iter().all(|(id, progress)| *id == raft.id || progress.next_idx == next) {
            self.raw.raft.max_msg_size = raft::NO_LIMIT;
        }
        // The proposal fails only if this leader was removed from the group. The error is ignored,
        // because a removed leader steps down.
        drop(self.raw.step(message));
        self.raw.raft.max_msg_size = self.setup.limits.append_bytes_max;
    }

    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.raw.raft.uncommitted_size() + self.proposals.bytes()
    }

    /// Counts a heartbeat response for the leader's quorum check, without sending entries in return. Returns
    /// false for any other message, which the caller must then pass to [`RaftGroup::step`].
    pub(crate) fn note_responsive(&mut self, from: NodeId, message: &[u8]) -> bool {
        let is_current = self.is_leader()
            && matches!(RaftMessage::decode(message), Ok(RaftMessage::HeartbeatResponse { term, .. }) if term == self.term());
        let Some(progress) = self.raw.raft.mut_prs().get_mut(raft_id(from)).filter(|_| is_current) else {
            return false;
        };
        progress.recent_active = true;
        true
    }

    /// Keeps a snapshot transfer to `to` from timing out.
    pub(crate) fn extend_snapshot_deadline(&mut self, to: NodeId) {
        self.sending.extend_deadline(to);
    }

    /// Sends the messages that need not wait for fsync. Most are identical appends to each
    /// follower, which are encoded only once.
    pub(super) fn send_before_fsync(&mut self, messages: Vec<Message>, out: &mut Vec<(NodeId, Bytes)>) {
        let mut last = None;
        for message in messages {
            let Some(message) = self.hold_for_standby(message, out) else { continue };
            if message.get_msg_type() != MessageType::MsgAppend {
                self.send(message, out);
                continue;
            }
            let to = node_of(message.to).expect("raft-rs addresses every message");
            let content =
                (message.term, message.log_term, message.index, message.entries.len(), message.commit);
            let bytes = match last.take() {
                Some((same, bytes)) if same == content => bytes,
                _ => RaftMessage::of_raft(message).encode(),
            };
            out.push((to, Bytes::clone(&bytes)));
            last = Some((content, bytes));
        }
    }

    pub(super) fn send(&mut self, message: Message, out: &mut Vec<(NodeId, Bytes)>) {
        marker!(VoteRequested, if message.get_msg_type() == MessageType::MsgRequestVote);
        let to = node_of(message.to).expect("raft-rs addresses every message");
        marker!(VoteGranted, if message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject);
        marker!(AppendRejected, if message.get_msg_type() == MessageType::MsgAppendResponse && message.reject);
        if message.get_msg_type() != MessageType::MsgSnapshot {
            return out.push((to, RaftMessage::of_raft(message).encode()));
        }
        match self.raw.store().prepared().cloned().filter(|_| self.is_leader()) {
            Some(prepared) => self.sending.begin(to, Term(message.term), prepared, out),
            // The snapshot was discarded during this event-loop turn, or this replica is no longer
            // the leader.
            None => self.raw.report_snapshot(message.to, SnapshotStatus::Failure),
        }
    }
}
