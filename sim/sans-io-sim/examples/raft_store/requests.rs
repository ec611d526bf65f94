//! Client requests (§8).
//!
//! Any node accepts a request and forwards it to the leader, repeatedly, until an answer arrives. Writes
//! go through the log. Reads bypass the log and wait for one round of heartbeats (ReadIndex).

use super::bugs::Bug;
use super::kv::{Answer, Key, Request};
use super::leader::{PendingRead, PendingRequest};
use super::message::{Entry, MessageBody};
use super::node::{Role, Store};
use sans_io_sim::{Duration, Instant, Io, ProcessError, RequestId};

/// How long a follower waits for the leader's answer before it forwards a request again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The leader's read lease in the seeded bug [`Bug::WallClockLease`]. Followers ignore candidates for much
/// longer after a heartbeat, so the lease would be safe on a clock without jumps or large drift.
const LEASE_MS: u64 = 60;

/// Request handling on the node that received the client's request.
impl Store {
    /// Passes a request to the leader. Without a known leader, the request waits for an election.
    pub(super) fn submit(
        &mut self,
        id: RequestId,
        request: Request,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        self.pending.insert(id, (request, io.now() + RETRY_INTERVAL));
        match self.leader {
            Some(node) if node == io.node() => self.serve(PendingRequest { node, id }, request, io)?,
            Some(leader) => self.send(leader, MessageBody::Forward(id, request), io),
            None => {}
        }
        Ok(())
    }

    pub(super) fn retry_overdue(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let now = io.now();
        self.retry(|due| due <= now, io)
    }

    pub(super) fn retry_all(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        self.retry(|_| true, io)
    }

    fn retry(&mut self, is_due: impl Fn(Instant) -> bool, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let due: Vec<_> = self.pending.extract_if(.., |_, (_, at)| is_due(*at)).collect();
        due.into_iter().try_for_each(|(id, (request, _))| self.submit(id, request, io))
    }

    /// Answers the client, directly or through the node that forwarded the request.
    pub(super) fn reply(&mut self, caller: PendingRequest, answer: Answer, io: &mut Io<'_, Self>) {
        if caller.node != io.node() {
            self.send(caller.node, MessageBody::Reply(caller.id, answer), io);
        } else if self.pending.remove(&caller.id).is_some() {
            io.answer(caller.id, answer);
        }
    }
}

/// Request handling on the leader.
impl Store {
    /// Starts a read or a write. A deposed leader drops the request, and the caller retries.
    pub(super) fn serve(
        &mut self,
        caller: PendingRequest,
        request: Request,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        match request {
            _ if !self.is_leader() => {}
            Request::Get(key) => self.start_read(caller, key, io),
            Request::Put(..) | Request::Cas { .. } => {
                self.proposals.insert(self.storage.last().index + 1, caller);
                self.propose(Some((caller.id, request)), io)?;
            }
        }
        Ok(())
    }

    fn start_read(&mut self, caller: PendingRequest, key: Key, io: &mut Io<'_, Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        // Another leader may have been elected unnoticed. Only a new heartbeat round rules that out.
        let skip_confirmation = match self.bug {
            Some(Bug::StaleRead) => true,
            Some(Bug::WallClockLease) => io.wall_ms() < leader.confirmed_wall_ms + LEASE_MS,
            _ => false,
        };
        if skip_confirmation {
            leader.reads.push_front(PendingRead { caller, key, round: 0 });
        } else {
            leader.reads.push_back(PendingRead { caller, key, round: leader.round + 1 });
            self.send_heartbeats(io);
        }
        self.serve_reads(io);
    }

    /// Answers the pending reads whose heartbeat round a majority has confirmed.
    pub(super) fn serve_reads(&mut self, io: &mut Io<'_, Self>) {
        // Before its first commit, a leader may not have applied all writes of its predecessors.
        if self.commit.term != self.term() && self.bug != Some(Bug::ReadBeforeCommit) {
            return;
        }
        while let Role::Leader(leader) = &mut self.role
            && leader.reads.front().is_some_and(|read| read.round <= leader.confirmed_round())
            && let Some(read) = leader.reads.pop_front()
        {
            self.reply(read.caller, Answer::Value(self.state.get(read.key)), io);
        }
    }
}

/// Applying committed requests, which every node does.
impl Store {
    /// Applies a committed entry, and answers its caller if this node proposed it.
    pub(super) fn apply(&mut self, entry: Entry, io: &mut Io<'_, Self>) {
        io.applied(entry.id.index, &entry);
        let caller = self.proposals.remove(&entry.id.index);
        let Some((id, request)) = entry.command else { return };
        let earlier_answer = self.state.answers.get(&id).copied();
        io.sometimes("a retried write is in the log twice", earlier_answer.is_some());
        let answer = match earlier_answer {
            Some(answer) if self.bug != Some(Bug::RetryAppliedTwice) => answer,
            _ => self.state.execute(id, request),
        };
        // A later leader may have put a different entry at the index of the proposal.
        if let Some(caller) = caller
            && (caller.id == id || self.bug == Some(Bug::AnswerOverwritten))
        {
            self.reply(caller, answer, io);
        }
    }
}
