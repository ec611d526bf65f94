//! Log replication (§5.3), commitment (§5.4) and snapshots (§7).

use super::bugs::Bug;
use super::kv::Request;
use super::message::{Entry, EntryId, HeartbeatRound, Index, Message, MessageBody, Snapshot};
use super::node::{Role, Store};
use sans_io_sim::{Io, Node, ProcessError, RequestId};

/// The maximum number of entries in one message.
const BATCH_MAX: usize = 4;
/// The number of applied entries that triggers a snapshot. It is small so that short runs compact.
const SNAPSHOT_INTERVAL: Index = 10;

/// The leader's side of log replication.
impl Store {
    /// Appends an entry to the leader's log and starts to replicate it.
    pub(super) fn propose(
        &mut self,
        command: Option<(RequestId, Request)>,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        let id = EntryId { term: self.term(), index: self.storage.last().index + 1 };
        self.append_durably(&[Entry { id, command }], io)?;
        for peer in io.peers() {
            self.replicate(peer, io);
        }
        self.advance_commit(io)
    }

    /// Begins a new heartbeat round. The replies confirm leadership and reveal lost batches.
    pub(super) fn send_heartbeats(&mut self, io: &mut Io<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.round += 1;
        leader.round_wall_ms = io.wall_ms();
        for (peer, progress) in &leader.followers {
            let prev = self.storage.id_at(progress.next - 1).unwrap_or(self.storage.snapshot().last);
            let body =
                MessageBody::Append { prev, entries: vec![], commit: self.commit.index, round: leader.round };
            io.send(*peer, Message { term: self.storage.term(), body });
        }
    }

    /// Handles a follower's reply to an append: its matched index if it accepted the entries, or the index to
    /// retry from if it rejected them.
    pub(super) fn on_append_reply(
        &mut self,
        from: Node,
        result: Result<Index, Index>,
        round: HeartbeatRound,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let progress = leader.followers.get_mut(&from).expect("every peer is a follower");
        let next_before = progress.next;
        match result {
            Ok(matched) => {
                progress.matched = progress.matched.max(matched);
                progress.next = progress.next.max(matched + 1);
            }
            // A delayed rejection must not undo a later acknowledgement.
            Err(next) => progress.next = progress.next.min(next).max(progress.matched + 1),
        }
        // Allow the next batch once the follower has answered the batch in flight, or a later heartbeat.
        progress.in_flight.take_if(|sent| progress.next != next_before || round > *sent);
        progress.round = progress.round.max(round);
        if leader.confirmed_round() == leader.round {
            leader.confirmed_wall_ms = leader.round_wall_ms;
        }
        self.advance_commit(io)?;
        self.serve_reads(io);
        self.replicate(from, io);
        Ok(())
    }

    /// Sends the next batch to a follower, or the snapshot if that batch is compacted.
    fn replicate(&mut self, peer: Node, io: &mut Io<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let progress = leader.followers.get_mut(&peer).expect("every peer is a follower");
        if progress.in_flight.is_some() || progress.next > self.storage.last().index {
            return;
        }
        let round = leader.round;
        progress.in_flight = Some(round);
        let body = match self.storage.id_at(progress.next - 1) {
            Some(prev) => {
                // Until the logs are known to match, a full batch would often be wasted.
                let probing = progress.matched == 0;
                let count = if probing || io.buggify("short batch") { 1 } else { BATCH_MAX };
                let entries = self.storage.entries_after(prev.index).iter().take(count).copied().collect();
                MessageBody::Append { prev, entries, commit: self.commit.index, round }
            }
            None => MessageBody::InstallSnapshot { snapshot: self.storage.snapshot().clone(), round },
        };
        self.send(peer, body, io);
    }

    fn advance_commit(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        let index = leader.replicated(self.storage.last().index);
        // §5.4.2: an entry of an earlier term can be overwritten even after a majority has stored it.
        let own_term = self.storage.id_at(index).is_some_and(|id| id.term == self.term());
        if index > self.commit.index && (own_term || self.bug == Some(Bug::Figure8)) {
            io.marker("leader commits");
            self.commit_up_to(index, io)?;
        }
        Ok(())
    }
}

/// The follower's side of log replication.
impl Store {
    pub(super) fn on_append(
        &mut self,
        leader: Node,
        prev: EntryId,
        entries: &[Entry],
        leader_commit: Index,
        round: HeartbeatRound,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        if !self.storage.contains(prev) {
            self.send(leader, MessageBody::Rejected { next: self.retry_index(prev), round }, io);
            return Ok(());
        }
        // Truncate only on a conflict: a delayed append may end before already acknowledged entries.
        if self.bug == Some(Bug::TruncateWithoutConflict) {
            self.storage.truncate_after(prev.index)?;
        }
        if let Some(new) = entries.iter().position(|entry| !self.storage.contains(entry.id)) {
            let kept = entries[new].id.index - 1;
            io.sometimes("a follower deletes conflicting entries", kept < self.storage.last().index);
            self.storage.truncate_after(kept)?;
            self.append_durably(&entries[new..], io)?;
        }
        let matched = prev.index + entries.len() as Index;
        self.send(leader, MessageBody::Accepted { matched, round }, io);
        // Entries after `matched` may be left over from a deposed leader.
        let verified = if self.bug == Some(Bug::CommitUnverified) { Index::MAX } else { matched };
        self.commit_up_to(leader_commit.min(verified), io)
    }

    pub(super) fn on_install_snapshot(
        &mut self,
        leader: Node,
        snapshot: Snapshot,
        round: HeartbeatRound,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        let matched = snapshot.last.index;
        io.sometimes("a follower installs a snapshot", matched > self.commit.index);
        if matched > self.commit.index {
            (self.commit, self.state) = (snapshot.last, snapshot.state.clone());
            self.proposals.retain(|index, _| *index > matched);
            self.storage.save_snapshot(snapshot)?;
        }
        self.send(leader, MessageBody::Accepted { matched, round }, io);
        Ok(())
    }

    /// The index from which the leader should retry after a mismatch at `prev`: the end of a short log,
    /// or the first uncommitted entry of the conflicting term.
    fn retry_index(&self, prev: EntryId) -> Index {
        let Some(conflict) = self.storage.id_at(prev.index) else { return self.storage.last().index + 1 };
        let mut uncommitted = self.storage.entries_after(self.commit.index).iter();
        uncommitted.find(|entry| entry.id.term == conflict.term).map_or(prev.index, |entry| entry.id.index)
    }
}

/// Code that both leaders and followers use.
impl Store {
    fn append_durably(&mut self, entries: &[Entry], io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        self.storage.append(entries)?;
        io.marker("log written");
        if self.bug != Some(Bug::AckBeforeFsync) {
            self.storage.sync_log()?;
        }
        Ok(())
    }

    /// Applies the log's entries up to `index`, and compacts the log when a snapshot is due.
    fn commit_up_to(&mut self, index: Index, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let commit_before = self.commit;
        while let Some(&entry) = self.storage.entries_after(self.commit.index).first()
            && entry.id.index <= index
        {
            self.commit = entry.id;
            self.apply(entry, io);
        }
        let due = self.commit.index >= self.storage.snapshot().last.index + SNAPSHOT_INTERVAL;
        if self.commit != commit_before && (due || io.buggify("early snapshot")) {
            self.storage.save_snapshot(Snapshot { last: self.commit, state: self.state.clone() })?;
            io.marker("log compacted");
        }
        Ok(())
    }
}
