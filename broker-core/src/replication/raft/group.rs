//! One replica of a shard's group: what is proposed, what is said to the others and when, what is
//! committed.
//!
//! The order that everything hangs on, for each step that the crate takes:
//!
//! ```text
//!   new entries, vote ──► node's log ──► sync ──► what a follower says
//!        │                                 │
//!        └─► a leader's appends, at once   └────► entries that are committed, and on disk here
//! ```

use super::check::{self, StepError};
use super::gathered::Gathered;
use super::ids::{hard_state_of, node_of, raft_id};
use super::setup::{Commit, GroupSetup, Reader, Role, SnapshotValidator, config};
use super::tail::{GroupLog, Offer};
use super::transfer::{Arrived, Receiving, Sending};
use super::wire::{Wire, commits_configuration, entry_of_raft};
use crate::base::ids::{Index, Lsn, NodeId, Term};
use crate::replication::node_log::NodeLog;
use crate::replication::replica::{Base, EntryKind, HardState, LogEntry, Replica};
use bytes::Bytes;
use raft::eraftpb::{Entry, Message};
use raft::{RawNode, Ready, SnapshotStatus, StateRole};
use std::collections::VecDeque;
use std::fmt;

/// A step of the crate whose records may not be on disk yet.
#[derive(Debug)]
pub(super) struct Unsynced {
    /// The crate's number for it.
    ready: u64,
    /// The record that it needs, or that of the step before it.
    needs: Lsn,
    /// Messages to send when it is on disk.
    messages: Vec<Message>,
    /// The machine with which it continues.
    pub(super) machine: Option<(Index, Vec<Bytes>)>,
    /// Whether it records that a configuration change is committed.
    pub(super) reconfigures: bool,
}

/// What the crate has handed out and that is not applied yet.
#[derive(Debug)]
pub(super) enum Handed {
    Entry(Entry),
    Machine { index: Index, chunks: Vec<Bytes> },
}

/// One replica of a shard's group.
pub struct RaftGroup {
    pub(super) setup: GroupSetup,
    pub(super) raw: RawNode<GroupLog>,
    /// The hard state recorded last.
    pub(super) hard: HardState,
    pub(super) recorded: Lsn,
    pub(super) unsynced: VecDeque<Unsynced>,
    pub(super) commits: VecDeque<Handed>,
    /// New entries since the last question, as runs. Each run replaces everything from its first
    /// entry on.
    appended: Vec<(Index, Index)>,
    applied: Index,
    pub(super) sending: Sending,
    pub(super) receiving: Option<Receiving>,
    /// A complete machine with which the crate continues in its next step.
    pub(super) received: Option<(Base, Vec<Bytes>)>,
    /// The sender of the last machine.
    pub(super) sender: Option<NodeId>,
    /// Messages that arose while another one was handled.
    pub(super) outbox: Vec<(NodeId, Bytes)>,
    /// Whether the members have changed, so that messages wait since [`RaftGroup::advance`].
    unsaid: bool,
    /// Whether it leads only if nobody else does, and how many ticks it has waited for that.
    pub(super) reluctant: bool,
    pub(super) held_back_ticks: usize,
    /// What was proposed in this turn.
    pub(super) gathered: Gathered,
    /// Whether its node has no room for new requests.
    is_full: bool,
    /// The term and the last entry that it told all others of with its last heartbeats, if they have all.
    pub(super) told: Option<(Term, Index)>,
    /// Whether the link to its leader is lost, so that it campaigns in its turn and not at random.
    pub(super) is_orphaned: bool,
    /// Whether it declines to take over from another leader.
    pub(super) declines: bool,
    /// What can be applied: everything, unless set.
    pub(super) reader: Option<Reader>,
    /// Whether a received snapshot can be restored, beyond the check of `reader`.
    pub(super) validate_snapshot: Option<SnapshotValidator>,
    /// See [`RaftGroup::quarantine`].
    pub(super) is_quarantined: bool,
}

impl RaftGroup {
    /// Opens a replica from the log. Its machine comes first from [`RaftGroup::next_committed`].
    pub fn open(setup: GroupSetup, replica: Replica, log: &NodeLog) -> Self {
        let recorded = log.durable();
        RaftGroup::new(setup, replica, recorded)
    }

    /// Begins a group with this machine (without chunks: a new one), as one of its first `voters`,
    /// and records that. The machine comes first from [`RaftGroup::next_committed`].
    pub fn found(setup: GroupSetup, voters: &[NodeId], machine: Vec<Bytes>, log: &mut NodeLog) -> Self {
        RaftGroup::begin(setup, Base::of_new_group(voters), machine, log)
    }

    /// Begins a replica that joins a group, and records that. It is empty until the leader sends
    /// the machine, but keeps the votes of an earlier replica of the group on this node.
    pub fn join(setup: GroupSetup, log: &mut NodeLog) -> Self {
        RaftGroup::begin(setup, Base::of_joining(), Vec::new(), log)
    }

    fn begin(setup: GroupSetup, base: Base, machine: Vec<Bytes>, log: &mut NodeLog) -> Self {
        let voted = log.voted(setup.group);
        let recorded = log.base(setup.group, &base, &machine);
        let mut replica = Replica::at(base, machine);
        if voted.term >= replica.hard.term {
            (replica.hard.term, replica.hard.vote) = (voted.term, voted.vote);
        }
        RaftGroup::new(setup, replica, recorded)
    }

    fn new(setup: GroupSetup, replica: Replica, recorded: Lsn) -> Self {
        let (hard, applied) = (replica.hard, replica.base.index);
        let mut commits = VecDeque::new();
        if !replica.machine.is_empty() {
            commits.push_back(Handed::Machine { index: applied, chunks: replica.machine.clone() });
        }
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let config = config(&setup, applied);
        let raw = RawNode::new(&config, GroupLog::new(replica, setup.limits), &logger);
        RaftGroup {
            setup,
            raw: raw.expect("the settings are sound, and the tail always answers"),
            hard,
            recorded,
            unsynced: VecDeque::new(),
            commits,
            appended: Vec::new(),
            applied,
            sending: Sending::default(),
            receiving: None,
            received: None,
            sender: None,
            outbox: Vec::new(),
            unsaid: false,
            declines: false,
            reader: None,
            validate_snapshot: None,
            is_quarantined: false,
            reluctant: false,
            held_back_ticks: 0,
            gathered: Gathered::default(),
            is_full: false,
            told: None,
            is_orphaned: false,
        }
    }

    /// From now on accepts only what `reader` can apply. Everything that it has must be of that
    /// kind.
    pub fn take_only(&mut self, reader: Reader) {
        self.reader = Some(reader);
    }

    /// Ends the replica, and records that. Its group continues without it.
    pub fn give_up(self, log: &mut NodeLog) {
        log.give_up(self.setup.group, hard_state_of(&self.raw.raft.hard_state()));
    }

    /// The node that this replica is on.
    pub fn node(&self) -> NodeId {
        self.setup.node
    }

    /// The latest term that it knows.
    pub fn term(&self) -> Term {
        Term(self.raw.raft.term)
    }

    /// What this replica is to its group now.
    pub fn role(&self) -> Role {
        let term = self.term();
        match self.raw.raft.state {
            StateRole::Leader => Role::Leader { term },
            StateRole::Follower => Role::Follower { leader: node_of(self.raw.raft.leader_id), term },
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate { term },
        }
    }

    /// The last entry that was handed out, or that the machine included from the start.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The last entry that it has.
    pub fn last(&self) -> Index {
        Index(self.raw.raft.raft_log.last_index())
    }

    /// Sets whether its node has no room for new requests.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Whether its node has no room for new requests.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Handles a message of another replica.
    ///
    /// # Errors
    /// Why it was refused. The group is unchanged then.
    pub fn step(&mut self, from: NodeId, message: &[u8]) -> Result<(), StepError> {
        // The leader may have become a member by entries that have not come here yet.
        if from == self.setup.node {
            return Err(StepError::Own);
        }
        if self.is_quarantined {
            return Ok(());
        }
        let wire = Wire::decode(message)
            .map_err(|version| version.map_or(StepError::Malformed, StepError::Version))?;
        check::check(&wire, &self.raw)?;
        if let Some(conflict) = self.find_conflict(&wire) {
            return if conflict.is_committed {
                Err(StepError::Diverged { index: conflict.index })
            } else {
                Ok(())
            };
        }
        if let Wire::Vote { granted: false, committed, .. } = &wire {
            self.abandon_campaign_if_behind(committed.index);
        }
        // A stored entry is applied one day. A node that cannot do that could not start any more.
        if let (Some(reader), Wire::Append { entries, .. }) = (self.reader, &wire) {
            entries.iter().try_for_each(|entry| reader.check_entry(entry)).map_err(StepError::from)?;
        }
        match wire {
            Wire::Piece { term, base, number, count, piece } => {
                return self.on_piece(from, term, base, (number, count), piece);
            }
            Wire::Taken { term, index, taken } => {
                if self.sending.on_taken(from, term, index, taken, &mut self.outbox) == Some(Arrived::Whole) {
                    self.raw.report_snapshot(raft_id(from), SnapshotStatus::Finish);
                }
            }
            // Its request waits for the sync of what it has.
            Wire::Vote { pre: false, term, .. } if self.cannot_have_campaigned(term) => {
                return Err(StepError::Impossible("a vote that was not asked for"));
            }
            // It does not know what it had before it was given up. A candidate without those
            // entries could win with this vote.
            Wire::Campaign { .. } if self.is_joining() => {}
            Wire::TakeOver { term } => self.take_over(from, term),
            Wire::Declined { term } => self.on_declined(from, term),
            wire => {
                let message =
                    wire.into_raft(from, self.setup.node).expect("all that is not ours is the crate's");
                match self.raw.step(message) {
                    // An answer of a node that is no longer a member.
                    Ok(()) | Err(raft::Error::StepPeerNotFound) => {}
                    Err(error) => unreachable!("messages that are possible are taken: {error}"),
                }
            }
        }
        Ok(())
    }

    /// The link to `peer` is lost, with everything that was on its way.
    pub fn unreachable(&mut self, peer: NodeId) {
        if self.sending.cancel(peer) {
            self.raw.report_snapshot(raft_id(peer), SnapshotStatus::Failure);
        }
        self.raw.report_unreachable(raft_id(peer));
        self.told = None;
        if self.handing_over_to() == Some(peer) {
            self.raw.raft.abort_leader_transfer();
        }
        self.note_lost_leader(peer);
    }

    /// Ends the turn: records what is new, and sends what may be sent. Call it again when
    /// [`NodeLog::persisted`] names this group.
    pub fn advance(&mut self, log: &mut NodeLog, out: &mut Vec<(NodeId, Bytes)>) {
        self.unsaid = false;
        out.append(&mut self.outbox);
        self.submit();
        loop {
            self.release(log, out);
            if !self.raw.has_ready() {
                break;
            }
            self.take_ready(log, out);
        }
        if !self.is_leader() {
            self.sending.clear();
            self.raw.mut_store().set_offer(None);
        }
        // The machine is no longer needed: the entries came instead.
        let committed = Index(self.raw.raft.raft_log.committed);
        self.receiving.take_if(|receiving| receiving.index() <= committed);
    }

    /// Whether [`RaftGroup::advance`] has nothing to do until something new happens.
    pub fn is_settled(&self, log: &NodeLog) -> bool {
        let durable = log.durable();
        !self.is_unsaid()
            && self.outbox.is_empty()
            && self.commits.is_empty()
            && self.appended.is_empty()
            && self.unsynced.front().is_none_or(|step| step.needs > durable)
            && !self.raw.has_ready()
    }

    /// Whether [`RaftGroup::advance`] must be called again in this turn: the members have changed,
    /// or something was proposed.
    pub fn is_unsaid(&self) -> bool {
        self.unsaid || self.has_gathered()
    }

    pub(super) fn note_unsaid(&mut self) {
        self.unsaid = true;
    }

    /// Entries appended since the last call, as runs. Each replaces everything from its first on.
    pub fn take_appended(&mut self) -> Vec<(Index, Index)> {
        std::mem::take(&mut self.appended)
    }

    /// The next thing to apply, before anything else is asked for.
    pub fn next_committed(&mut self) -> Option<Commit> {
        loop {
            match self.commits.pop_front()? {
                Handed::Machine { index, chunks } => {
                    self.applied = index;
                    return Some(Commit::Machine { index, chunks });
                }
                Handed::Entry(entry) => {
                    let index = Index(entry.index);
                    let entry = entry_of_raft(entry);
                    if entry.kind == EntryKind::Members {
                        self.apply_members(&entry.data);
                    }
                    self.applied = index;
                    self.raw.advance_apply_to(index.0);
                    self.raw.mut_store().trim(index);
                    if entry.kind == EntryKind::Machine && !entry.data.is_empty() {
                        return Some(Commit::Entry { index, term: entry.term, data: entry.data });
                    }
                }
            }
        }
    }

    /// Whether a follower needs the machine, from [`RaftGroup::offer_machine`].
    pub fn wants_machine(&self) -> bool {
        self.is_leader() && self.raw.store().wants_offer()
    }

    /// The machine, with everything applied that was handed out.
    pub fn offer_machine(&mut self, chunks: &[Bytes]) {
        let base = self.begin_offer();
        self.offer_machine_at(base, chunks);
    }

    /// The place of the machine as it is now, with everything applied that was handed out. It is to
    /// be told to [`RaftGroup::offer_machine_at`]; until then all entries behind it are kept.
    pub fn begin_offer(&mut self) -> Base {
        self.raw.mut_store().hold_from(self.applied);
        self.raw.store().base_at(self.applied)
    }

    /// The machine as it was at `base`. Nobody needs it if this replica does not lead any more.
    pub fn offer_machine_at(&mut self, base: Base, chunks: &[Bytes]) {
        if !self.is_leader() {
            return;
        }
        self.raw.mut_store().set_offer(Some(Offer::cut(base, chunks, self.setup.limits.piece_bytes_max)));
    }

    /// All of this replica, for the node's snapshot: `machine` with everything applied that was
    /// handed out. It is to be taken at the end of a turn, when this group was advanced and the
    /// turn is written.
    pub fn replica(&self, machine: impl FnOnce() -> Vec<Bytes>) -> Replica {
        let hard = hard_state_of(&self.raw.raft.hard_state());
        let installing = self.unsynced.iter().rev().find_map(|step| step.machine.as_ref());
        let handed_out = self.commits.iter().rev().find_map(|commit| match commit {
            Handed::Machine { index, chunks } => Some((*index, chunks)),
            Handed::Entry(_) => None,
        });
        // A machine that is to come takes the place of the one that is there.
        let (index, machine) = match installing.map(|(index, chunks)| (*index, chunks)).or(handed_out) {
            Some((index, chunks)) => (index, chunks.clone()),
            None => (self.applied, machine()),
        };
        let tail = self.raw.store();
        Replica { hard, base: tail.base_at(index), machine, entries: tail.after(index) }
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Whether it has nothing yet of what its group has.
    pub(super) fn is_joining(&self) -> bool {
        self.raw.raft.raft_log.committed == 0
    }

    /// Carries out one step of the crate: records what is new, sends what may go before the sync.
    fn take_ready(&mut self, log: &mut NodeLog, out: &mut Vec<(NodeId, Bytes)>) {
        let mut ready = self.raw.ready();
        let machine = if ready.snapshot().is_empty() { None } else { self.install(log) };
        let reconfigures = commits_configuration(&ready);
        self.record(&mut ready, machine.is_some() || reconfigures, log);
        self.send_at_once(ready.take_messages(), out);
        self.commits.extend(ready.take_committed_entries().into_iter().map(Handed::Entry));
        self.unsynced.push_back(Unsynced {
            ready: ready.number(),
            needs: self.recorded,
            messages: ready.take_persisted_messages(),
            machine,
            reconfigures,
        });
        self.raw.advance_append_async(ready);
    }

    fn record(&mut self, ready: &mut Ready, must_record: bool, log: &mut NodeLog) {
        let hard = hard_state_of(&self.raw.raft.hard_state());
        let entries = ready.take_entries();
        let voted = (hard.term, hard.vote) != (self.hard.term, self.hard.vote);
        // What is committed is told again by a leader: it is written with other things only.
        if entries.is_empty() && !voted && !must_record {
            return;
        }
        let hard = (hard != self.hard).then(|| {
            self.hard = hard;
            hard
        });
        let first = Index(entries.first().map_or(0, |entry| entry.index));
        if let Some(last) = entries.last() {
            self.appended.push((first, Index(last.index)));
        }
        let recorded: Vec<LogEntry> = entries.iter().cloned().map(entry_of_raft).collect();
        self.recorded = log.turn(self.setup.group, hard, first, &recorded);
        self.raw.mut_store().append(entries);
    }

    /// Says what waited for the sync, and takes note of what is on disk.
    fn release(&mut self, log: &NodeLog, out: &mut Vec<(NodeId, Bytes)>) {
        let durable = log.durable();
        while let Some(step) = self.unsynced.pop_front_if(|step| step.needs <= durable) {
            self.raw.on_persist_ready(step.ready);
            if let Some((index, chunks)) = step.machine {
                self.raw.advance_apply_to(index.0);
                self.commits.push_back(Handed::Machine { index, chunks });
            }
            for message in step.messages {
                self.send(message, out);
            }
        }
    }
}

impl fmt::Debug for RaftGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftGroup")
            .field("group", &self.setup.group)
            .field("role", &self.role())
            .field("applied", &self.applied)
            .finish_non_exhaustive()
    }
}
