//! Membership changes and leadership transfer.

use super::convert::{change_to_raft, members_of, node_of, raft_id};
use super::group::RaftGroup;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{NodeId, Term};
use crate::replication::configuration::{ConfigChange, RaftConfig, RoleChange};
use raft::INVALID_ID;
use std::collections::BTreeMap;

/// Maximum number of entries by which a follower may trail the commit index and still count as
/// caught up.
pub(super) const CAUGHT_UP_ENTRIES: u64 = 64;

impl RaftGroup {
    /// The membership as of the applied index.
    pub(crate) fn members(&self) -> &RaftConfig {
        self.raw.store().members()
    }

    /// The replication lag of each member, in entries. Only meaningful on the leader.
    pub(crate) fn replication_lag(&self) -> BTreeMap<NodeId, u64> {
        let last = self.last().0;
        let progress = self.raw.raft.prs().iter();
        let behind = progress
            .filter_map(|(id, progress)| Some((node_of(*id)?, last.saturating_sub(progress.matched))));
        behind.collect_btree()
    }

    /// Proposes a configuration change. The proposal is silently dropped if this replica is not the
    /// leader, is transferring leadership, or has not applied the previous change yet.
    pub(super) fn reconfigure(&mut self, change: &ConfigChange) {
        let steady =
            self.is_leader() && !self.raw.raft.has_pending_conf() && self.pending_transfer().is_none();
        if steady && !buggify!(RefuseInternalProposal) {
            self.submit();
            marker!(ConfigurationProposed);
            // Errors are ignored, because the caller retries until the change takes effect.
            drop(self.raw.propose_conf_change(change.encode().to_vec(), change_to_raft(change)));
        }
    }

    /// Starts a leadership transfer to `to`, if this replica is the leader. Unless the transfer is pending,
    /// proposals are rejected until it ends, which takes at most a second.
    pub fn transfer_leader(&mut self, to: NodeId) {
        if self.is_leader() && self.transfer_target() != Some(to) {
            self.pending_transfer = Some((self.term(), to));
            // Raft aborts a transfer when this timer expires. The wait counts towards that timeout.
            self.raw.raft.election_elapsed = 0;
            // A node that avoids leadership has a failed disk or link, and must not wait for them.
            if !self.delays_transfers || self.avoids_leadership {
                self.start_pending_transfer();
            }
        }
    }

    /// Makes leadership transfers wait for [`RaftGroup::start_pending_transfer`]. Proposals are still
    /// accepted until then.
    pub(crate) fn delay_transfers(&mut self) {
        self.delays_transfers = true;
    }

    /// The target of the leadership transfer that waits for [`RaftGroup::start_pending_transfer`].
    pub(crate) fn pending_transfer(&self) -> Option<NodeId> {
        self.pending_transfer.filter(|(term, _)| *term == self.term() && self.is_leader()).map(|(_, to)| to)
    }

    /// Asks the target of the pending leadership transfer to take over.
    pub(crate) fn start_pending_transfer(&mut self) {
        if let Some(to) = self.pending_transfer() {
            self.pending_transfer = None;
            self.submit();
            marker!(LeadershipTransferStarted);
            let elapsed = self.raw.raft.election_elapsed;
            self.raw.transfer_leader(raft_id(to));
            self.raw.raft.election_elapsed = elapsed;
            self.mark_needs_advance();
        }
    }

    /// Makes a leader a follower, if the other voters form a responsive majority without the `stalled` ones.
    ///
    /// Any response suffices until the leader has committed an entry of its term. It serves nobody until then, and
    /// its slow links can keep it from learning how far the followers' logs reach.
    pub(crate) fn step_down_if_replaceable(&mut self, stalled: &[NodeId]) {
        let raft = &self.raw.raft;
        let is_active = |voter| raft.prs().get(raft_id(voter)).is_some_and(|progress| progress.recent_active);
        let can_vote = |voter| {
            let is_ready = self.is_caught_up(voter) || (is_active(voter) && !raft.commit_to_current_term());
            voter != self.node() && is_ready && !stalled.contains(&voter)
        };
        if self.is_leader() && self.members().is_majority(can_vote) {
            self.submit();
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, INVALID_ID);
        }
    }

    /// The target of the leadership transfer in progress, if any.
    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        self.raw.raft.lead_transferee.and_then(node_of).or_else(|| self.pending_transfer())
    }

    /// Whether this replica is the leader and could transfer leadership to `to` now: `to` is a
    /// caught-up voter, and no configuration change is pending. The last condition is needed
    /// because raft-rs does not let a replica with an unapplied change campaign.
    pub(crate) fn can_transfer_to(&self, to: NodeId) -> bool {
        let votes = to != self.node() && self.members().voters.contains(&to);
        votes && !self.raw.raft.has_pending_conf() && self.is_caught_up(to)
    }

    /// Makes this replica decline all future leadership transfers, because its node is shutting
    /// down.
    pub(crate) fn decline_to_lead(&mut self) {
        self.declines_leadership = true;
    }

    /// Sets whether this replica delays campaigning and declines leadership transfers, so that
    /// another replica becomes the leader. Used while its node has a full or stalled disk.
    pub(crate) fn set_avoids_leadership(&mut self, avoids_leadership: bool) {
        (self.avoids_leadership, self.delayed_ticks) = (avoids_leadership, 0);
    }

    /// Aborts a leadership transfer that `from` has declined, without waiting for its timeout.
    pub(super) fn on_declined(&mut self, from: NodeId, term: Term) {
        if self.is_leader() && self.raw.raft.term == term.0 && self.transfer_target() == Some(from) {
            self.raw.raft.abort_leader_transfer();
        }
    }

    /// Whether `peer` is responsive and at or close to the commit index. False if this replica is
    /// not the leader.
    pub(crate) fn is_caught_up(&self, peer: NodeId) -> bool {
        let progress = self.raw.raft.prs().get(raft_id(peer)).filter(|_| self.is_leader());
        // Also require a replicated entry, because raft-rs sets `recent_active` on a newly added
        // member that has not responded yet.
        let answered = progress.filter(|progress| progress.recent_active && progress.matched > 0);
        // A learner must have the entry that added it. An acknowledgement of an earlier entry may come from
        // a replica that its node has since deleted.
        let is_learner = self.members().learners.contains(&peer);
        let answered = answered.filter(|progress| !is_learner || progress.matched >= self.reconfigured_at.0);
        answered.is_some_and(|progress| {
            progress.matched + threshold!(CaughtUpEntries, CAUGHT_UP_ENTRIES)
                >= self.raw.raft.raft_log.committed
        })
    }

    /// Whether this replica is the leader and the group's members are exactly `wanted`, the nodes
    /// that the shard is assigned to in `epoch`. The configuration must also be synced on this
    /// node, because removed replicas are deleted once this returns true.
    ///
    /// The same members in an earlier epoch do not count: this leader may be deposed, and the group may have
    /// changed since.
    pub(crate) fn is_at(&self, wanted: &[NodeId], epoch: u64) -> bool {
        let is_durable = || !self.unsynced.iter().any(|step| step.reconfigures);
        self.members().epoch == epoch && self.is_leader() && self.members().is_exactly(wanted) && is_durable()
    }

    /// On the leader, takes the next step towards the membership `wanted`, the shard assignment of
    /// `epoch`. Returns true once that membership is reached.
    ///
    /// A new replica is a learner until it has caught up. It then replaces the departing voter
    /// through joint consensus, so commits need a majority of both the old and the new voters. A
    /// departing leader transfers leadership first. If no current voter stays, as in a group with a
    /// single replica, the new replica is first added as an extra voter. A voter is removed without
    /// a replacement only if a majority of the remaining voters is caught up.
    pub fn reconfigure_towards(&mut self, wanted: &[NodeId], epoch: u64) -> bool {
        self.reconfigure_despite(wanted, epoch, &[])
    }

    /// Like [`RaftGroup::reconfigure_towards`], but postpones a step that relies on a `stalled`
    /// member, which has no link, or drops appends for lack of disk space. Such a member may look
    /// caught up, but could neither take over nor help a quorum to commit.
    pub(crate) fn reconfigure_despite(&mut self, wanted: &[NodeId], epoch: u64, stalled: &[NodeId]) -> bool {
        if self.is_at(wanted, epoch) {
            return true;
        }
        let members = self.members().clone();
        // Ignore an assignment that is older than the group's configuration.
        if members.epoch > epoch || !self.is_leader() {
            return false;
        }
        let change = |steps: Vec<RoleChange>| ConfigChange { epoch, steps };
        if members.is_joint() {
            self.reconfigure(&change(Vec::new()));
            return false;
        }
        // Remove unresponsive members first, so that each step keeps its quorum. This leader goes last, when
        // most voters can succeed it.
        let next_to_remove = |of: &[NodeId]| {
            let unwanted = of.iter().copied().filter(|member| !wanted.contains(member));
            unwanted.min_by_key(|member| (self.is_responsive(*member, stalled), *member == self.node()))
        };
        if let Some(stray) = next_to_remove(&members.learners) {
            self.reconfigure(&change(vec![RoleChange::Remove(stray)]));
            return false;
        }
        let leaving = next_to_remove(&members.voters);
        let joining = wanted.iter().copied().find(|member| !members.voters.contains(member));
        match (joining, leaving) {
            // Commit the epoch with a change that keeps the members. A deposed leader cannot do that.
            (None, None) if members.epoch < epoch => {
                self.reconfigure(&change(vec![RoleChange::Voter(self.node())]));
            }
            // The members already match `wanted`; wait until the last change is synced to disk.
            (None, None) => {}
            (Some(joining), _) if !members.learners.contains(&joining) => {
                self.reconfigure(&change(vec![RoleChange::Learner(joining)]));
            }
            // A learner gets its vote only once it has caught up, or commits would wait for it.
            (Some(joining), _) if !self.is_responsive(joining, stalled) => {}
            (Some(joining), Some(_)) if !members.voters.iter().any(|member| wanted.contains(member)) => {
                self.reconfigure(&change(vec![RoleChange::Voter(joining)]));
            }
            (_, Some(leaving)) if leaving == self.node() => {
                self.transfer_to_remaining_voter(&members.voters, wanted, stalled);
            }
            (None, Some(leaving)) if !self.has_quorum_without(leaving, stalled) => {}
            (joining, leaving) => {
                let steps = joining.map(RoleChange::Voter).into_iter().chain(leaving.map(RoleChange::Remove));
                self.reconfigure(&change(steps.collect()));
            }
        }
        false
    }

    /// Whether `member` is this leader or a caught-up follower that is not `stalled`.
    fn is_responsive(&self, member: NodeId, stalled: &[NodeId]) -> bool {
        member == self.node() || (self.is_caught_up(member) && !stalled.contains(&member))
    }

    /// Whether a majority of the voters other than `removed` is responsive.
    fn has_quorum_without(&self, removed: NodeId, stalled: &[NodeId]) -> bool {
        let remaining: Vec<NodeId> = self.members().voting().filter(|voter| *voter != removed).collect();
        RaftConfig::of(&remaining).is_majority(|voter| self.is_responsive(voter, stalled))
    }

    /// Transfers leadership to a caught-up voter that stays in the group. The voters are tried in turn,
    /// because one with a full disk or slow links declines for as long as that lasts.
    fn transfer_to_remaining_voter(&mut self, voters: &[NodeId], wanted: &[NodeId], stalled: &[NodeId]) {
        let stays = |member: &&NodeId| **member != self.node() && wanted.contains(member);
        let failed = self.last_successor.filter(|(term, _)| *term == self.term()).map(|(_, to)| to);
        let eligible = voters.iter().filter(stays).copied().filter(|to| self.is_responsive(*to, stalled));
        let candidate = eligible.min_by_key(|to| (Some(*to) <= failed, *to));
        if let Some(to) = candidate.filter(|_| self.transfer_target().is_none()) {
            self.last_successor = Some((self.term(), to));
            self.transfer_leader(to);
        }
    }

    /// Applies a committed configuration change.
    pub(super) fn apply_members(&mut self, data: &[u8]) {
        let change =
            ConfigChange::decode(data).expect("configuration changes are validated before they are stored");
        // A change that is invalid for the current configuration is ignored, on every replica
        // alike.
        let Ok(state) = self.raw.apply_conf_change(&change_to_raft(&change)) else { return };
        let members = members_of(&state, self.members().epoch.max(change.epoch));
        let excluded = !members.voters.contains(&self.node()) && !members.outgoing.contains(&self.node());
        marker!(ConfigurationApplied, if !members.is_joint());
        marker!(JointConsensusEntered, if members.is_joint());
        let removed_leader = node_of(self.raw.raft.leader_id).filter(|leader| {
            let votes_in = |members: &RaftConfig| members.voting().any(|voter| voter == *leader);
            votes_in(self.members()) && !votes_in(&members)
        });
        self.raw.mut_store().set_members(members);
        if excluded && self.is_leader() {
            // raft-rs would let a removed leader continue, so step down explicitly.
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, INVALID_ID);
        } else if let Some(leader) = removed_leader {
            // A replica that was elected while its removal was uncommitted steps down without a
            // leadership transfer. The remaining voters need not wait for the election timeout.
            self.note_lost_leader(leader);
        }
        self.mark_needs_advance();
    }
}
