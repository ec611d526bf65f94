//! Decides which replicas sync at once: the leader and enough followers for a majority, and only for entries
//! that somebody waits for. The other followers are *standbys*.
//!
//! ```text
//!   all followers sync ── the fastest complete a majority ──► the others are standbys
//!           ▲                                                           │
//!           └──── a chosen follower is late or lost, or periodically ◄──┘
//! ```
//!
//! This module changes only when a sync starts. Append responses and commits still wait for their syncs, so a
//! wrong decision costs time, and never data. See `docs/internals/syncs.md`.

use super::convert::raft_id;
use super::group::RaftGroup;
use super::members::CAUGHT_UP_ENTRIES;
use super::message::is_append;
use super::setup::RaftRole;
use super::sync_state::LeaderSyncs;
use crate::base::ids::{LogIndex, NodeId};
use crate::base::time::{Duration, Instant};
use crate::replication::node_log::NodeLog;
use raft::eraftpb::{Message, MessageType};
use raft::{Progress, ProgressState};

/// How long a commit waits for the chosen followers before the standbys sync too.
const STANDBY_DELAY: Duration = Duration::from_millis(20);

/// After this many entries the followers are chosen again, because a standby may have become the fastest.
const CHOICE_ENTRIES: u64 = 256;

impl RaftGroup {
    /// Lets this group defer syncs. The meta group does not.
    pub(crate) fn enable_deferred_syncs(&mut self) {
        self.syncs.is_enabled = true;
    }

    /// Sets whether the messages that follow allow this replica to defer its sync.
    pub(crate) fn set_messages_deferrable(&mut self, is_deferrable: bool) {
        self.syncs.is_message_deferrable = is_deferrable;
    }

    /// Lets the proposal that was just accepted wait for a later sync, if `is_unawaited` agrees. That is
    /// asked only if all awaited entries are applied, so it can rely on the applied state.
    pub(crate) fn defer_last_proposal(&mut self, is_unawaited: impl FnOnce() -> bool) {
        let index = self.last_proposed();
        let awaited = self.last_awaited_through(index - 1);
        if awaited <= self.applied().0 && is_unawaited() {
            self.syncs.leader.unawaited = (awaited, index);
        }
    }

    /// Records that somebody now waits for all entries that this leader has proposed.
    pub(crate) fn expedite(&mut self) {
        self.syncs.leader.unawaited.0 = self.syncs.leader.unawaited.1;
    }

    /// The last entry whose sync this leader has deferred, unless that entry is applied.
    pub(crate) fn last_deferred(&self) -> Option<LogIndex> {
        Some(LogIndex(self.syncs.leader.unawaited.1)).filter(|index| *index > self.applied())
    }

    /// Whether the last applied entry may have waited for a later sync at this leader.
    pub(crate) fn may_have_deferred_applied(&self) -> bool {
        self.applied().0 <= self.syncs.leader.unawaited.1
    }

    /// Returns whether `message` is an append whose sync `to` may defer, and remembers the answer. Call this
    /// for each message from [`RaftGroup::advance`].
    pub(crate) fn grant_deferral(&mut self, to: NodeId, message: &[u8]) -> bool {
        if !is_append(message) {
            return false;
        }
        let may_defer = self.may_follower_defer(to);
        self.syncs.leader.deferring.retain(|follower| *follower != to);
        self.syncs.leader.deferring.extend(may_defer.then_some(to));
        may_defer
    }

    /// Starts or stops the wait for the chosen followers. Call this after [`RaftGroup::grant_deferral`].
    pub(crate) fn update_standby_deadline(&mut self, now: Instant) {
        let (awaited, committed) = (self.last_awaited(), self.raw.raft.raft_log.committed);
        let leader = &mut self.syncs.leader;
        leader.deadline.take_if(|(index, _)| *index <= committed);
        let has_standby = leader.held.is_some() || !leader.deferring.is_empty();
        if awaited > committed && has_standby && !leader.chosen.is_empty() {
            leader.deadline.get_or_insert((awaited, now + STANDBY_DELAY));
        }
    }

    /// When to call [`RaftGroup::on_standby_deadline`].
    pub(crate) fn standby_deadline(&self) -> Option<Instant> {
        self.syncs.leader.deadline.map(|(_, at)| at)
    }

    /// Makes the standbys sync, if only the chosen followers are late.
    pub(crate) fn on_standby_deadline(&mut self) {
        let log = &self.raw.raft.raft_log;
        // A leader applies only what it has synced, so no standby helps while its own disk is as slow.
        let late = log.committed + 1..=log.persisted;
        if self.syncs.leader.deadline.take().is_some_and(|(index, _)| late.contains(&index)) {
            self.restart_choice();
        }
    }

    /// Sends an ordinary append, which may be empty, to each follower that must no longer defer its sync.
    pub(super) fn request_follower_syncs(&mut self) {
        if !self.is_leader() || !self.syncs.is_enabled {
            self.syncs.leader = LeaderSyncs { choice_index: self.last().0 + 1, ..LeaderSyncs::default() };
            return;
        }
        self.choose_followers();
        let mut deferring = std::mem::take(&mut self.syncs.leader.deferring);
        deferring.retain(|follower| {
            if self.may_follower_defer(*follower) {
                return true;
            }
            let (raft, id) = (&mut self.raw.raft, raft_id(*follower));
            let last = raft.raft_log.last_index();
            let has_append =
                raft.msgs.iter().any(|sent| sent.to == id && sent.get_msg_type() == MessageType::MsgAppend);
            if !has_append && raft.prs().get(id).is_some_and(|progress| progress.matched < last) {
                raft.send_append(id);
            }
            false
        });
        self.syncs.leader.deferring = deferring;
    }

    /// Makes this replica's records urgent, unless nobody waits for them.
    pub(super) fn request_own_sync(&mut self, log: &mut NodeLog) {
        let is_requested = std::mem::take(&mut self.syncs.is_requested);
        if self.recorded > log.durable() && (is_requested || !self.may_defer_own_sync(log)) {
            log.request_sync(self.recorded);
        }
    }

    /// Takes the latest heartbeat responses, if they wait only for deferred writes. They claim nothing but the
    /// term. Otherwise a deferral and one slow sync together could fail the leader's quorum check.
    pub(super) fn take_heartbeat_responses(&mut self, log: &NodeLog) -> Vec<Message> {
        let is_deferring = log.deferred_since().is_some() && self.vote_record <= log.durable();
        let Some(step) = self.unsynced.back_mut().filter(|_| is_deferring) else { return Vec::new() };
        step.messages.extract_if(.., |it| it.get_msg_type() == MessageType::MsgHeartbeatResponse).collect()
    }

    fn may_defer_own_sync(&self, log: &NodeLog) -> bool {
        let is_unawaited = match self.role() {
            RaftRole::Leader { .. } => {
                self.last_awaited() <= self.raw.raft.raft_log.persisted && self.is_steady()
            }
            // The votes of an election would wait behind the deferred records.
            RaftRole::Follower { leader, .. } => leader.is_some() && !self.has_lost_leader,
            RaftRole::Candidate { .. } => false,
        };
        is_unawaited
            && !self.declines_leadership
            && self.vote_record <= log.durable()
            && !self.unsynced.iter().any(|step| step.reconfigures)
    }

    pub(super) fn may_follower_defer(&self, follower: NodeId) -> bool {
        let Some(progress) = self.replicating(follower) else { return false };
        let chosen = &self.syncs.leader.chosen;
        let is_standby = !chosen.is_empty() && !chosen.contains(&follower);
        let is_awaited = self.last_awaited() > progress.matched.max(self.raw.raft.raft_log.committed);
        // A standby must keep receiving appends, and stay eligible for a leadership transfer.
        let lag_max = threshold!(CaughtUpEntries, CAUGHT_UP_ENTRIES) / 2;
        let has_room = !progress.is_paused() && self.last().0 <= progress.matched + lag_max;
        (is_standby || !is_awaited) && has_room && self.is_steady()
    }

    /// Whether this replica leads, and no leadership transfer, membership change or backpressure can wait for
    /// a sync.
    fn is_steady(&self) -> bool {
        let is_leaving =
            self.declines_leadership || self.avoids_leadership || self.transfer_target().is_some();
        let members = self.members();
        let is_changing =
            self.raw.raft.has_pending_conf() || members.is_joint() || !members.learners.is_empty();
        self.syncs.is_enabled && self.is_leader() && !is_leaving && !is_changing && self.has_capacity()
    }

    fn choose_followers(&mut self) {
        let (leader, voters) = (&self.syncs.leader, &self.members().voters);
        let (needed, committed) = (voters.len() / 2, self.raw.raft.raft_log.committed);
        if !leader.chosen.is_empty() {
            let is_valid = leader.chosen.len() == needed
                && leader.chosen.iter().all(|follower| self.replicating(*follower).is_some());
            if !is_valid || committed >= leader.choice_index + CHOICE_ENTRIES {
                self.restart_choice();
            }
        } else if self.last_awaited() >= leader.choice_index {
            let index = leader.choice_index.max(committed);
            let has_acknowledged = |voter: &NodeId| {
                *voter != self.node() && self.replicating(*voter).is_some_and(|it| it.matched >= index)
            };
            let first: Vec<NodeId> = voters.iter().copied().filter(has_acknowledged).take(needed).collect();
            if first.len() == needed {
                (self.syncs.leader.chosen, self.syncs.leader.choice_index) = (first, index);
            }
        }
    }

    fn restart_choice(&mut self) {
        self.syncs.leader.chosen.clear();
        self.syncs.leader.choice_index = self.raw.raft.raft_log.committed + 1;
    }

    /// The progress of `follower`, unless it is unreachable, is being probed, or needs a snapshot.
    fn replicating(&self, follower: NodeId) -> Option<&Progress> {
        self.raw.raft.prs().get(raft_id(follower)).filter(|it| it.state == ProgressState::Replicate)
    }

    pub(super) fn last_proposed(&self) -> u64 {
        self.last().0 + self.proposals.entries().len() as u64
    }

    pub(super) fn last_awaited(&self) -> u64 {
        self.last_awaited_through(self.last_proposed())
    }

    /// The last index that somebody waits for, in a log that ends at `last`.
    fn last_awaited_through(&self, last: u64) -> u64 {
        let (before, end) = self.syncs.leader.unawaited;
        if end == last { before } else { last }
    }
}
