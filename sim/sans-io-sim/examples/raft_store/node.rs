//! A Raft node: its state, its timers, the dispatch of messages, and leader election (§5.2).
//!
//! `replication.rs` adds log replication, and `requests.rs` adds client requests.

use super::bugs::Bug;
use super::kv::{Answer, KvState, Request};
use super::leader::{FollowerProgress, LeaderState, PendingRequest};
use super::message::{EntryId, Index, Message, MessageBody, Term};
use super::storage::Storage;
use sans_io_sim::disk::CrashModel;
use sans_io_sim::{Duration, Input, Instant, Io, Machine, Node, ProcessError, RequestId};
use std::collections::{BTreeMap, BTreeSet};

/// The period of heartbeats and retransmissions.
const TICK: Duration = Duration::from_millis(40);
/// An election timeout is between this duration and twice this duration.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(100);
/// A new cluster has no leader to wait for, so its first timeout is shorter.
const BOOTSTRAP_TIMEOUT_MIN: Duration = Duration::from_millis(10);

pub(crate) struct Store {
    pub(super) bug: Option<Bug>,
    pub(super) storage: Storage,
    pub(super) role: Role,
    /// The leader of the current term, if known.
    pub(super) leader: Option<Node>,
    /// The last committed entry. Entries are applied to `state` as soon as they are committed.
    pub(super) commit: EntryId,
    pub(super) state: KvState,
    /// The unanswered requests of this node's clients, each with the time of its next retry.
    pub(super) pending: BTreeMap<RequestId, (Request, Instant)>,
    /// The writes that this node has appended as leader. They may still commit after it steps down.
    pub(super) proposals: BTreeMap<Index, PendingRequest>,
    tick_at: Instant,
    election_at: Instant,
    /// Until this time the node assumes that a leader is alive, and ignores candidates (§6).
    leader_alive_until: Instant,
}

pub(super) enum Role {
    Follower,
    Candidate { votes: BTreeSet<Node> },
    Leader(LeaderState),
}

impl Machine for Store {
    type Message = Message;
    type Request = Request;
    type Answer = Answer;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        let bug = *io.config::<Option<Bug>>();
        io.disk().set_crash_model(CrashModel::HARSH);
        let storage = Storage::open(io.disk().clone(), bug)?;
        let mut store = Store {
            bug,
            role: Role::Follower,
            leader: None,
            commit: storage.snapshot().last,
            state: storage.snapshot().state.clone(),
            storage,
            pending: BTreeMap::new(),
            proposals: BTreeMap::new(),
            tick_at: io.now() + TICK,
            election_at: random_deadline(BOOTSTRAP_TIMEOUT_MIN, io),
            leader_alive_until: Instant::ZERO,
        };
        if store.term() > 0 {
            // The previous process may have heard from a leader just before it died.
            store.wait_for_leader(io);
        }
        io.wake_at(store.next_deadline());
        Ok(store)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, request) => self.submit(id, request, io)?,
            Input::Message(from, message) => self.on_message(from, message, io)?,
            Input::Wake => self.on_wake(io)?,
            // Raft tolerates lost messages, so the next tick repairs the effects of a lost link.
            Input::LinkUp(_) | Input::LinkDown(_) => {}
        }
        io.wake_at(self.next_deadline());
        Ok(())
    }

    fn role(&self) -> &'static str {
        match self.role {
            Role::Follower => "follower",
            Role::Candidate { .. } => "candidate",
            Role::Leader(_) => "leader",
        }
    }

    fn describe(&self) -> Vec<(&'static str, String)> {
        let name = |node: Option<Node>| node.map_or_else(|| "none".to_owned(), |node| format!("node {node}"));
        vec![
            ("term", self.term().to_string()),
            ("voted for", name(self.storage.voted_for())),
            ("leader", name(self.leader)),
            ("commit", format!("{:?}", self.commit)),
            ("snapshot", format!("{:?}", self.storage.snapshot())),
            ("log", format!("{:?}", self.storage.entries_after(0))),
            ("values", format!("{:?}", self.state.values)),
        ]
    }
}

impl Store {
    pub(super) fn term(&self) -> Term {
        self.storage.term()
    }

    pub(super) fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub(super) fn send(&self, to: Node, body: MessageBody, io: &mut Io<'_, Self>) {
        io.send(to, Message { term: self.term(), body });
    }

    fn next_deadline(&self) -> Instant {
        if self.is_leader() { self.tick_at } else { self.tick_at.min(self.election_at) }
    }

    fn on_wake(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if !self.is_leader() && io.now() >= self.election_at {
            return self.start_election(io);
        }
        if io.now() >= self.tick_at {
            self.tick_at = io.now() + TICK;
            match self.role {
                Role::Follower => self.retry_overdue(io)?,
                Role::Candidate { .. } => self.request_votes(io),
                Role::Leader(_) => self.send_heartbeats(io),
            }
            if self.bug == Some(Bug::AckBeforeFsync) {
                self.storage.sync_log()?;
            }
        }
        Ok(())
    }

    fn on_message(
        &mut self,
        from: Node,
        message: Message,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        let Message { term, body } = message;
        if matches!(body, MessageBody::RequestVote { .. }) && io.now() < self.leader_alive_until {
            return Ok(());
        }
        if term > self.term() {
            self.step_down(term, io)?;
        }
        let stale = term < self.term();
        match body {
            // The refusal carries this node's newer term, which makes the sender step down.
            MessageBody::RequestVote { .. } if stale => {
                self.send(from, MessageBody::Vote { granted: false }, io);
            }
            MessageBody::Append { .. } | MessageBody::InstallSnapshot { .. } if stale => {
                self.send(from, MessageBody::Rejected { next: Index::MAX, round: 0 }, io);
            }
            MessageBody::Vote { .. } | MessageBody::Accepted { .. } | MessageBody::Rejected { .. }
                if stale && self.bug != Some(Bug::OldTermReply) => {}

            MessageBody::RequestVote { last } => self.on_request_vote(from, last, io)?,
            MessageBody::Vote { granted: true } => self.count_vote(from, io)?,
            MessageBody::Vote { granted: false } => {}
            MessageBody::Append { prev, entries, commit, round } => {
                self.follow(from, io)?;
                self.on_append(from, prev, &entries, commit, round, io)?;
            }
            MessageBody::InstallSnapshot { snapshot, round } => {
                self.follow(from, io)?;
                self.on_install_snapshot(from, snapshot, round, io)?;
            }
            MessageBody::Accepted { matched, round } => self.on_append_reply(from, Ok(matched), round, io)?,
            MessageBody::Rejected { next, round } => self.on_append_reply(from, Err(next), round, io)?,
            MessageBody::Forward(id, request) => {
                self.serve(PendingRequest { node: from, id }, request, io)?;
            }
            MessageBody::Reply(id, answer) => self.reply(PendingRequest { node: io.node(), id }, answer, io),
        }
        Ok(())
    }

    /// Enters a later term as a follower (§5.1).
    fn step_down(&mut self, term: Term, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        self.storage.save_vote(term, None)?;
        if self.is_leader() {
            self.election_at = random_deadline(ELECTION_TIMEOUT_MIN, io);
        }
        (self.role, self.leader) = (Role::Follower, None);
        Ok(())
    }

    /// Recognizes the leader of the current term.
    fn follow(&mut self, leader: Node, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        self.role = Role::Follower;
        self.wait_for_leader(io);
        if self.leader.replace(leader) != Some(leader) {
            self.retry_all(io)?;
        }
        Ok(())
    }

    fn wait_for_leader(&mut self, io: &mut Io<'_, Self>) {
        self.leader_alive_until = io.now() + ELECTION_TIMEOUT_MIN;
        self.election_at = random_deadline(ELECTION_TIMEOUT_MIN, io);
    }

    fn start_election(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        self.storage.save_vote(self.term() + 1, Some(io.node()))?;
        (self.role, self.leader) = (Role::Candidate { votes: BTreeSet::new() }, None);
        self.election_at = random_deadline(ELECTION_TIMEOUT_MIN, io);
        self.tick_at = io.now() + TICK;
        self.request_votes(io);
        self.count_vote(io.node(), io)
    }

    fn request_votes(&self, io: &mut Io<'_, Self>) {
        for peer in io.peers() {
            self.send(peer, MessageBody::RequestVote { last: self.storage.last() }, io);
        }
    }

    fn on_request_vote(
        &mut self,
        from: Node,
        last: EntryId,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        // §5.4.1: vote only for an up-to-date log, so that the winner has every committed entry.
        let up_to_date = last >= self.storage.last() || self.bug == Some(Bug::VoteWithoutLogCheck);
        if up_to_date && self.storage.voted_for().is_none() {
            self.storage.save_vote(self.term(), Some(from))?;
            self.election_at = random_deadline(ELECTION_TIMEOUT_MIN, io);
            io.marker("vote granted");
        }
        self.send(from, MessageBody::Vote { granted: self.storage.voted_for() == Some(from) }, io);
        Ok(())
    }

    fn count_vote(&mut self, from: Node, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let Role::Candidate { votes } = &mut self.role else { return Ok(()) };
        votes.insert(from);
        let nodes = io.peers().count() + 1;
        if votes.len() > nodes / 2 { self.become_leader(io) } else { Ok(()) }
    }

    fn become_leader(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        io.log(format_args!("elected in term {}", self.term()));
        let next = self.storage.last().index + 1;
        let followers =
            io.peers().map(|peer| (peer, FollowerProgress { next, ..FollowerProgress::default() })).collect();
        self.role = Role::Leader(LeaderState { followers, ..LeaderState::default() });
        self.leader = Some(io.node());
        // §8: committing a no-op also commits the entries of earlier terms.
        self.propose(None, io)?;
        self.retry_all(io)
    }
}

/// A time between `min` and twice `min` from now. Random timeouts resolve split votes.
fn random_deadline(min: Duration, io: &mut Io<'_, Store>) -> Instant {
    io.now() + min + min * (io.random() % 1_000) as u32 / 1_000
}
