//! What passes with time: heartbeats, and when a replica campaigns.

use super::group::RaftGroup;
use super::ids::{hard_state_of, node_of, raft_id};
use super::setup::{ELECTION_TICKS, ELECTION_TICKS_END, GroupSetup, HEARTBEAT_TICKS, Role};
use super::wire::Wire;
use crate::base::ids::{NodeId, Term};
use crate::base::rng::mix;
use raft::{SnapshotStatus, StateRole};

/// Ticks, four seconds, that a replica lets pass for others to lead if its node has little room:
/// enough for two elections.
const RELUCTANT_TICKS: usize = 40;

/// Ticks, at least, between the loss of the link to the leader and the first campaign: long enough
/// for the other replicas to have lost theirs.
const ORPHANED_TICKS: usize = 1;
/// Ticks between the campaigns of one replica and of the next: enough for an election.
const TURN_TICKS: usize = 3;

impl RaftGroup {
    /// A [`TICK`](super::TICK) has passed.
    pub fn tick(&mut self) {
        for to in self.sending.tick() {
            self.raw.report_snapshot(raft_id(to), SnapshotStatus::Failure);
        }
        let needed = !self.sending.is_empty();
        self.raw.mut_store().age_offer(needed);
        // While a snapshot is installed, the entries with which it would campaign are not on disk.
        if self.is_installing() || self.is_quarantined {
            return;
        }
        if self.holds_back() {
            return;
        }
        self.is_orphaned &= self.raw.raft.election_elapsed >= ELECTION_TICKS;
        let timeout = self.election_timeout();
        self.raw.raft.set_randomized_election_timeout(timeout);
        self.raw.tick();
    }

    /// Lets ticks pass at a follower that hears its leader. False if more hangs on them: then
    /// [`RaftGroup::tick_in_step`] is to be called.
    pub fn pass_quietly(&mut self, ticks: u32) -> bool {
        let is_quiet = !self.is_orphaned && self.held_back_ticks == 0 && !self.is_installing();
        let raft = &mut self.raw.raft;
        let elapsed = raft.election_elapsed + ticks as usize;
        let may_pass = is_quiet && raft.state == StateRole::Follower && elapsed < ELECTION_TICKS;
        if may_pass {
            raft.election_elapsed = elapsed;
        }
        may_pass
    }

    /// Leaves a leader's heartbeats to its node, which names all groups that it still leads in one frame
    /// ([`RaftGroup::hear_again`]). That is enough while every follower is in `linked`, has every entry, and
    /// knows that all are committed. False if the leader has something new to say. False also once a second,
    /// because the leader must hear that a majority follows. Then [`RaftGroup::tick_in_step`] is to be
    /// called.
    pub fn leads_on(&mut self, linked: &[NodeId]) -> bool {
        if !self.is_leader() {
            return false;
        }
        let is_idle =
            self.sending.is_empty() && self.handing_over_to().is_none() && self.raw.store().offer().is_none();
        let (place, elapsed) = ((self.term(), self.last()), self.raw.raft.election_elapsed + HEARTBEAT_TICKS);
        let leads_on = is_idle && self.told == Some(place) && elapsed < ELECTION_TICKS;
        if leads_on {
            self.raw.raft.election_elapsed = elapsed;
        } else {
            let raft = &self.raw.raft;
            let is_everywhere = raft.raft_log.committed == place.1.0
                && raft.prs().iter().all(|(_, progress)| progress.matched == place.1.0)
                && self.followers().all(|follower| linked.contains(&follower));
            self.told = is_everywhere.then_some(place);
        }
        leads_on
    }

    /// All other replicas, as a leader knows them.
    pub fn followers(&self) -> impl Iterator<Item = NodeId> {
        let known = self.raw.raft.prs().iter().filter_map(|(id, _)| node_of(*id));
        known.filter(|known| *known != self.node())
    }

    /// `leader` still leads, and has nothing new to say.
    pub fn hear_again(&mut self, leader: NodeId) {
        if matches!(self.role(), Role::Follower { leader: Some(known), .. } if known == leader) {
            self.raw.raft.election_elapsed = 0;
        }
    }

    /// Ticks have passed on a node that has many groups. `beats` is true for every other tick. All that
    /// lead take two ticks at once then, so that their heartbeats leave together.
    pub fn tick_in_step(&mut self, ticks: u32, beats: bool) {
        let ticks = if !self.is_leader() {
            ticks as usize
        } else if beats {
            HEARTBEAT_TICKS
        } else {
            0
        };
        (0..ticks).for_each(|_| self.tick());
    }

    /// Whether nothing hangs on a single tick: it leads and does nothing else, or hears its leader.
    pub fn is_calm(&self) -> bool {
        match self.role() {
            Role::Leader { .. } => self.sending.is_empty() && self.handing_over_to().is_none(),
            Role::Follower { leader: Some(_), .. } => {
                let is_heard = self.raw.raft.election_elapsed <= 2 * HEARTBEAT_TICKS;
                is_heard && !self.is_orphaned && !self.is_installing()
            }
            Role::Follower { leader: None, .. } | Role::Candidate { .. } => false,
        }
    }

    /// The crate draws it from the system's randomness at every change of state; this takes the
    /// place of what it drew.
    pub(super) fn election_timeout(&self) -> usize {
        if self.reluctant || self.is_orphaned {
            return ELECTION_TICKS_END - 1;
        }
        let GroupSetup { group, node, seed, .. } = &self.setup;
        let state = self.raw.raft.state as u64;
        let salts = [u64::from(node.0), u64::from(group.0), self.raw.raft.term, state];
        let drawn = salts.into_iter().fold(*seed, |drawn, salt| mix(drawn ^ mix(salt)));
        let range = (ELECTION_TICKS_END - ELECTION_TICKS) as u64;
        ELECTION_TICKS + usize::try_from(drawn % range).expect("below ten")
    }

    /// Whether it lets a tick pass at which it might campaign, for others to be faster. It is out
    /// of its leader's lease by then, and votes for them.
    pub(super) fn holds_back(&mut self) -> bool {
        let raft = &self.raw.raft;
        if !self.reluctant || self.is_leader() || raft.election_elapsed <= ELECTION_TICKS {
            self.held_back_ticks = 0;
            return false;
        }
        self.held_back_ticks += 1;
        self.held_back_ticks <= RELUCTANT_TICKS
    }

    /// The link to `peer` is lost. If `peer` leads, its process has probably ended, and every replica
    /// has lost its link within moments. So they campaign one after the other, without the silence
    /// that an election otherwise needs. If the leader still runs, the others hear it, and refuse the
    /// pre-vote.
    pub(super) fn note_lost_leader(&mut self, peer: NodeId) {
        if self.role() != (Role::Follower { leader: Some(peer), term: Term(self.raw.raft.term) }) {
            return;
        }
        let others = self.members().voters.iter().filter(|voter| **voter != peer);
        let (count, place) = (others.clone().count(), others.clone().position(|voter| *voter == self.node()));
        let Some(place) = place else { return };
        // Each group begins with another one, so that the leads of a node are spread.
        let turn = (place + usize::from(self.setup.group.0)) % count;
        let wait = ORPHANED_TICKS + turn * TURN_TICKS;
        let elapsed = (ELECTION_TICKS_END - 2).saturating_sub(wait).max(ELECTION_TICKS);
        self.raw.raft.election_elapsed = elapsed;
        self.is_orphaned = true;
    }

    /// The leader wants this replica to lead.
    pub(super) fn take_over(&mut self, from: NodeId, term: Term) {
        // It would campaign with nothing, or with a log that is being replaced.
        if !self.declines && !self.reluctant && !self.is_joining() && !self.is_installing() {
            let message = Wire::TakeOver { term }.into_raft(from, self.node()).expect("it is the crate's");
            self.raw.step(message).expect("a request to lead is taken");
        }
        // The crate does not say that it does not campaign. If it does, this is a later term.
        if term.0 >= self.raw.raft.term {
            self.outbox.push((from, Wire::Declined { term }.encode()));
        }
    }

    /// Whether it is a candidate in `term` whose log or vote for itself is not on disk, so that it
    /// has asked nobody yet.
    pub(super) fn cannot_have_campaigned(&self, term: Term) -> bool {
        let hard = hard_state_of(&self.raw.raft.hard_state());
        let on_disk = self.unsynced.is_empty() && (hard.term, hard.vote) == (self.hard.term, self.hard.vote);
        self.raw.raft.state == StateRole::Candidate && hard.term == term && !on_disk
    }
}
