//! Tick-driven behaviour: heartbeats and election timing.

use super::convert::{hard_state_of, node_of, raft_id};
use super::group::RaftGroup;
use super::message::{LogPosition, RaftMessage};
use super::setup::{GroupSetup, HEARTBEAT_TICKS, RaftRole, election_ticks, election_ticks_end};
use crate::base::ids::{NodeId, Term};
use crate::base::rng::mix;
use raft::{SnapshotStatus, StateRole};

/// Ticks (4 s) for which a replica that avoids leadership delays its campaign, so that another
/// replica can win. Long enough for two elections.
const CAMPAIGN_DELAY_TICKS: usize = 40;

/// Minimum ticks between losing the link to the leader and the first campaign. Long enough for the
/// other replicas to notice the loss too.
const LEADER_LOST_TICKS: usize = 1;
/// After the link to the leader is lost, the replicas campaign one after another, this many ticks
/// apart. Long enough for one election.
const CAMPAIGN_STAGGER_TICKS: usize = 3;

impl RaftGroup {
    /// Advances the Raft timers by one [`TICK`](super::TICK).
    pub fn tick(&mut self) {
        for to in self.sending.tick() {
            self.raw.report_snapshot(raft_id(to), SnapshotStatus::Failure);
        }
        let needed = !self.sending.is_empty();
        self.raw.mut_store().age_prepared_snapshot(needed);
        // A quarantined replica never campaigns. Nor does a replica that is installing a snapshot,
        // because its vote request would claim a log position that is not synced yet.
        if self.is_installing() || self.is_quarantined {
            return;
        }
        if self.delays_campaign() {
            return;
        }
        self.has_lost_leader &= self.raw.raft.election_elapsed >= election_ticks();
        let timeout = self.election_timeout();
        self.raw.raft.set_randomized_election_timeout(timeout);
        self.raw.tick();
    }

    /// Fast path for ticks at a follower with a live leader: only advances the election timer. If
    /// this returns false, the caller must call [`RaftGroup::tick_in_step`] instead.
    pub(crate) fn try_fast_tick(&mut self, ticks: u32) -> bool {
        let is_quiet = !self.has_lost_leader && self.delayed_ticks == 0 && !self.is_installing();
        let raft = &mut self.raw.raft;
        let elapsed = raft.election_elapsed + ticks as usize;
        let can_skip = is_quiet && raft.state == StateRole::Follower && elapsed < election_ticks();
        if can_skip {
            raft.election_elapsed = elapsed;
        }
        can_skip
    }

    /// Whether this leader's next heartbeat can be coalesced into the one message per node that
    /// lists all groups the node still leads (see [`RaftGroup::on_coalesced_heartbeat`]).
    ///
    /// A coalesced heartbeat suffices while every follower is in `linked` (the connected nodes),
    /// has every entry, and knows that all are committed. Returns false if the leader has anything
    /// new to send, and once a second for the quorum check. The caller must then call
    /// [`RaftGroup::tick_in_step`].
    pub(crate) fn try_coalesce_heartbeat(&mut self, linked: &[NodeId]) -> bool {
        if !self.is_leader() {
            return false;
        }
        let is_idle = self.sending.is_empty()
            && self.transfer_target().is_none()
            && self.raw.store().prepared().is_none();
        let (position, elapsed) =
            ((self.term(), self.last()), self.raw.raft.election_elapsed + HEARTBEAT_TICKS);
        let can_coalesce = is_idle && self.idle_at == Some(position) && elapsed < election_ticks();
        if can_coalesce {
            self.raw.raft.election_elapsed = elapsed;
        } else {
            let raft = &self.raw.raft;
            let is_fully_replicated = raft.raft_log.committed == position.1.0
                && raft.prs().iter().all(|(_, progress)| progress.matched == position.1.0)
                && self.followers().all(|follower| linked.contains(&follower));
            self.idle_at = is_fully_replicated.then_some(position);
        }
        can_coalesce
    }

    /// All other replicas that the leader tracks, including learners.
    pub(crate) fn followers(&self) -> impl Iterator<Item = NodeId> {
        let known = self.raw.raft.prs().iter().filter_map(|(id, _)| node_of(*id));
        known.filter(|known| *known != self.node())
    }

    /// Handles a coalesced heartbeat from `leader`: resets the election timer if that is the
    /// current leader.
    pub(crate) fn on_coalesced_heartbeat(&mut self, leader: NodeId) {
        // The frame has no term, so only the leader that raft-rs has accepted may postpone an election.
        if matches!(self.role(), RaftRole::Follower { leader: Some(known), .. } if known == leader) {
            self.raw.raft.election_elapsed = 0;
        }
    }

    /// Advances the Raft timers in step with the other groups on this node. A non-leader advances
    /// by `ticks`. A leader advances only when `beats` is true (every second tick), by a whole
    /// heartbeat interval, so that all leaders on the node send their heartbeats together.
    pub(crate) fn tick_in_step(&mut self, ticks: u32, beats: bool) {
        let ticks = if !self.is_leader() {
            ticks as usize
        } else if beats {
            HEARTBEAT_TICKS
        } else {
            0
        };
        (0..ticks).for_each(|_| self.tick());
    }

    /// Whether this replica can tolerate a delayed tick: it is a leader with no snapshot or
    /// leadership transfer in progress, or a follower with a live leader.
    pub fn is_idle(&self) -> bool {
        match self.role() {
            RaftRole::Leader { .. } => self.sending.is_empty() && self.transfer_target().is_none(),
            RaftRole::Follower { leader: Some(_), .. } => {
                let has_recent_heartbeat = self.raw.raft.election_elapsed <= 2 * HEARTBEAT_TICKS;
                has_recent_heartbeat && !self.has_lost_leader && !self.is_installing()
            }
            RaftRole::Follower { leader: None, .. } | RaftRole::Candidate { .. } => false,
        }
    }

    /// A deterministic election timeout in ticks. It overrides the one that raft-rs draws from
    /// system randomness at every state change.
    pub(super) fn election_timeout(&self) -> usize {
        if self.avoids_leadership || self.has_lost_leader {
            return election_ticks_end() - 1;
        }
        let GroupSetup { group, node, seed, .. } = &self.setup;
        let state = self.raw.raft.state as u64;
        let salts = [u64::from(node.0), u64::from(group.0), self.raw.raft.term, state];
        let drawn = salts.into_iter().fold(*seed, |drawn, salt| mix(drawn ^ mix(salt)));
        let range = (election_ticks_end() - election_ticks()) as u64;
        election_ticks() + usize::try_from(drawn % range).expect("the value is below the timeout range")
    }

    /// Whether this replica, if it avoids leadership, should skip this tick so that other replicas
    /// campaign first. Ticks are skipped only after the minimum election timeout has passed,
    /// because until then raft-rs ignores the vote requests of those replicas.
    pub(super) fn delays_campaign(&mut self) -> bool {
        let raft = &self.raw.raft;
        if !self.avoids_leadership || self.is_leader() || raft.election_elapsed <= election_ticks() {
            self.delayed_ticks = 0;
            return false;
        }
        self.delayed_ticks += 1;
        self.delayed_ticks <= CAMPAIGN_DELAY_TICKS
    }

    /// Hastens this replica's campaign if a candidate's log, which ends at `last`, is outdated. This replica may then
    /// be the only one that can win. Among three voters without a leader it is, so it campaigns at once.
    pub(super) fn campaign_if_ahead(&mut self, last: LogPosition) {
        let has_rivals = self.members().voters.len() > 3;
        let raft = &mut self.raw.raft;
        if raft.raft_log.is_up_to_date(last.index.0, last.term.0) {
            return;
        }
        let misses_leader = raft.state == StateRole::Follower && raft.election_elapsed >= election_ticks();
        if self.delayed_ticks > 0 {
            self.delayed_ticks = CAMPAIGN_DELAY_TICKS;
        } else if misses_leader && !has_rivals && !self.avoids_leadership {
            raft.election_elapsed = election_ticks_end();
            self.tick();
        }
    }

    /// Speeds up the election if `peer`, whose link is down, is the leader. The leader's process
    /// has probably exited, so all followers lose their links at about the same time. They campaign
    /// in a fixed, staggered order without waiting for the election timeout. If the leader is still
    /// alive, the other replicas reject the pre-vote. The same applies if a configuration change has
    /// removed `peer`.
    pub(super) fn note_lost_leader(&mut self, peer: NodeId) {
        if self.role() != (RaftRole::Follower { leader: Some(peer), term: Term(self.raw.raft.term) }) {
            return;
        }
        let others = self.members().voters.iter().filter(|voter| **voter != peer);
        let (count, position) =
            (others.clone().count(), others.clone().position(|voter| *voter == self.node()));
        let Some(position) = position else { return };
        // Rotate the order per group, so that the failed node's leaderships spread over the other
        // nodes.
        let turn = (position + usize::from(self.setup.group.0)) % count;
        let wait = LEADER_LOST_TICKS + turn * CAMPAIGN_STAGGER_TICKS;
        let elapsed = (election_ticks_end() - 2).saturating_sub(wait).max(election_ticks());
        self.raw.raft.election_elapsed = elapsed;
        marker!(LeaderLinkLost);
        self.has_lost_leader = true;
    }

    /// Handles a leadership transfer to this replica (`MsgTimeoutNow`).
    pub(super) fn on_timeout_now(&mut self, from: NodeId, term: Term) {
        // A joining or installing replica must not campaign: its log is empty or being replaced.
        if !self.declines_leadership && !self.avoids_leadership && !self.is_joining() && !self.is_installing()
        {
            let message = RaftMessage::TakeOver { term }
                .into_raft(from, self.node())
                .expect("TakeOver is a raft-rs message");
            self.raw.step(message).expect("raft-rs accepts MsgTimeoutNow");
        }
        // raft-rs does not report whether it campaigned. A campaign raises the term, so an
        // unchanged term means that it did not.
        if term.0 >= self.raw.raft.term {
            marker!(LeadershipDeclined);
            self.outbox.push((from, RaftMessage::Declined { term }.encode()));
        }
    }

    /// Whether this replica is a candidate in `term` whose log or own vote is not synced yet, so
    /// that it cannot have sent any vote request.
    pub(super) fn cannot_have_campaigned(&self, term: Term) -> bool {
        let hard = hard_state_of(&self.raw.raft.hard_state());
        let on_disk = self.unsynced.is_empty() && (hard.term, hard.vote) == (self.hard.term, self.hard.vote);
        self.raw.raft.state == StateRole::Candidate && hard.term == term && !on_disk
    }
}
