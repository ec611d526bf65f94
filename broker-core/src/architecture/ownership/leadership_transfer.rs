//! Planned leadership transfers: to a group's preferred leader, and away from a node that is
//! stopping, whose disk is full, slow or stalled, or whose links are too slow.
//!
//! ```text
//!   stable for 10 s ──► transfer to the preferred leader ──► it leads ──► next group
//!           ▲                           │
//!           └─────── still leader ◄─────┴── declined, or timed out after 1 s
//! ```
//!
//! Time is counted in ticks, so a pause of the process does not count as a stable period.

use super::OwnershipNode;
use super::leader_table::LeaderTable;
use super::local_replicas::LocalReplicas;
use crate::base::ids::{NodeId, ShardId, Term};
use crate::base::rng::mix;
use crate::base::time::{Duration, Instant};
use crate::extension::PlacementPolicy;
use crate::membership::{ClusterMetadata, MemberState};
use crate::raft::{RaftGroup, RaftRole};
use std::collections::BTreeMap;

/// Ten seconds, in [`TICK`](crate::raft::TICK)s. A transfer requires that the
/// leadership, the link to the preferred leader and the metadata have been stable for this long. A
/// failed transfer restarts the period.
const STABLE_TICKS: u64 = 100;

/// Two seconds, in ticks. After this timeout the next group's leadership transfer starts, even if
/// the previous group has not announced a new leader.
const ANNOUNCEMENT_TIMEOUT_TICKS: u64 = 20;

/// How long a stopping node waits for other members to take over its groups.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval after which a node with a full or stalled disk retries the members that it has already
/// asked to lead.
const DISK_FAULT_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A node's state for transferring leadership.
#[derive(Debug, Default)]
pub(super) struct LeadershipTransfers {
    /// The number of ticks since startup. The times in the following fields are values of this
    /// counter.
    ticks: u64,
    /// For each connected peer, the tick at which its link came up.
    links: BTreeMap<NodeId, u64>,
    /// The groups in which this node is the leader and ready for requests, each with its term and
    /// the tick at which the leadership began or a transfer last failed.
    leads: BTreeMap<ShardId, (Term, u64)>,
    /// The metadata version, and the tick at which it was first seen.
    metadata: (u64, u64),
    /// The preferred leader of each group, cached for the metadata version in `metadata`.
    preferred: BTreeMap<ShardId, NodeId>,
    /// The transfer in progress: the group, this node's term as its leader, and the starting tick.
    current: Option<(ShardId, Term, u64)>,
    stop: Option<LeadershipHandoff>,
    /// Set while the disk is full or stalled, or the links are too slow.
    disk_fault: Option<LeadershipHandoff>,
}

/// The state of a node that must give up all leadership.
#[derive(Debug)]
struct LeadershipHandoff {
    since: Instant,
    /// The members that were asked to lead each group, in order. None is asked twice.
    asked: BTreeMap<ShardId, Vec<NodeId>>,
    /// The groups whose transfer was started, each with the term in which this node led it.
    transferred: BTreeMap<ShardId, Term>,
    /// Whether all transfers have finished or timed out.
    over: bool,
}

impl LeadershipHandoff {
    fn new(since: Instant) -> Self {
        LeadershipHandoff { since, asked: BTreeMap::new(), transferred: BTreeMap::new(), over: false }
    }
}

/// The result of choosing a group's next leader.
enum NextLeaderChoice {
    /// Transfer leadership to this member.
    Member(NodeId),
    /// There are candidates, but none is caught up at the moment.
    Later,
    /// No candidate is left.
    Nobody,
}

impl LeadershipTransfers {
    pub(super) fn on_peer_up(&mut self, peer: NodeId) {
        self.links.insert(peer, self.ticks);
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.links.remove(&peer);
    }

    fn is_stable(&self, since: u64) -> bool {
        self.ticks - since >= STABLE_TICKS
    }

    /// Advances the tick counter. Records the current tick for each leadership that this node has
    /// newly gained, and for a new metadata version, to measure how long they stay unchanged.
    fn update_stable_periods(
        &mut self,
        ticks: u32,
        replicas: &LocalReplicas,
        metadata: &ClusterMetadata,
        policy: &dyn PlacementPolicy,
    ) {
        self.ticks += u64::from(ticks);
        let served: Vec<(ShardId, Term)> = replicas.served().collect();
        self.leads.retain(|group, (term, _)| served.contains(&(*group, *term)));
        for (group, term) in served {
            self.leads.entry(group).or_insert((term, self.ticks));
        }
        if self.metadata.0 != metadata.version() {
            (self.metadata, self.preferred) =
                ((metadata.version(), self.ticks), metadata.leaders_with(policy));
        }
    }

    /// Whether the current transfer is still pending. Clears it once it has succeeded, failed or
    /// timed out.
    fn is_waiting_for_leader(&mut self, replicas: &LocalReplicas, leaders: &LeaderTable) -> bool {
        let Some((group, term, since)) = self.current else { return false };
        if replicas.group(group).is_some_and(|replica| replica.transfer_target().is_some()) {
            return true;
        }
        let ticks = self.ticks;
        if let Some((_, steady)) = self.leads.get_mut(&group).filter(|(led, _)| *led == term) {
            // This node still leads in the same term, so the transfer has failed. Restart the wait
            // before the next attempt.
            *steady = ticks;
        } else if leaders.term(group) <= term && ticks - since < ANNOUNCEMENT_TIMEOUT_TICKS {
            return true;
        }
        self.current = None;
        false
    }

    /// Whether a graceful shutdown has started.
    pub(super) fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    /// Whether the node is shedding all leadership, or has a transfer in progress.
    pub(super) fn is_active(&self) -> bool {
        self.stop.is_some() || self.disk_fault.is_some() || self.current.is_some()
    }
}

impl OwnershipNode {
    /// Advances the tick counter by `ticks`, and transfers at most one group to a better leader.
    pub(super) fn balance(&mut self, ticks: u32) {
        let transfers = &mut self.transfers;
        transfers.update_stable_periods(ticks, &self.replicas, &self.metadata, self.placement_policy);
        let is_shedding = transfers.stop.is_some() || transfers.disk_fault.is_some();
        if is_shedding || transfers.is_waiting_for_leader(&self.replicas, &self.leaders) {
            return;
        }
        let Some((group, term, to)) = self.due().or_else(|| self.buggified_transfer()) else { return };
        if !self.replicas.quiesce(group) {
            return;
        }
        if let Some(replica) = self.replicas.group_mut(group) {
            replica.transfer_leader(to);
            self.transfers.current = Some((group, term, self.transfers.ticks));
        }
    }

    /// Starts a graceful shutdown. From now on the node declines leadership, and transfers the
    /// groups that it leads.
    pub(crate) fn stop(&mut self, now: Instant) {
        self.ticks.restore_skipped_tick(now);
        for group in self.replicas.groups() {
            self.replicas.group_mut(group).into_iter().for_each(RaftGroup::decline_to_lead);
        }
        self.transfers.stop.get_or_insert(LeadershipHandoff::new(now));
    }

    /// Makes this node give up and avoid the leadership of every group that another member can
    /// lead, if its disk is full or stalled or its links are too slow. Otherwise restores normal behaviour.
    pub(super) fn update_leadership_avoidance(&mut self, now: Instant) {
        let is_degraded = self.disk_quota.is_short()
            || self.disk_stalls.is_stalled()
            || self.peers.slow_members().is_slow();
        let since = is_degraded.then_some(now);
        for group in self.replicas.groups() {
            self.replicas
                .group_mut(group)
                .into_iter()
                .for_each(|replica| replica.set_avoids_leadership(since.is_some()));
        }
        self.transfers.disk_fault = since.map(LeadershipHandoff::new);
    }

    /// Steps down in the groups that this node still leads, which forces elections. A transfer is impossible
    /// while a hung disk keeps the leader from applying a configuration change, or the entries of earlier
    /// terms. A group with a transfer in progress is skipped, unless the caller `aborts_transfers`.
    pub(super) fn step_down(&mut self, aborts_transfers: bool) {
        let stalled: Vec<NodeId> = self.disk_stalls.stalled_peers().collect();
        for group in self.replicas.groups() {
            let replica = self
                .replicas
                .group_mut(group)
                .filter(|it| aborts_transfers || it.transfer_target().is_none());
            replica.into_iter().for_each(|replica| replica.step_down_if_replaceable(&stalled));
        }
    }

    /// Whether the process may exit: all transfers of a graceful shutdown have finished or timed
    /// out. Also true if no shutdown has started.
    pub(crate) fn may_stop(&self) -> bool {
        self.transfers.stop.as_ref().is_none_or(|stop| stop.over)
    }

    /// Transfers the leadership of all groups concurrently, if the node is stopping or its disk is
    /// full or stalled. For each group, the other voters are tried in turn until one takes over.
    pub(super) fn shed_leadership(&mut self, now: Instant) {
        if let Some(mut disk_fault) = self.transfers.disk_fault.take() {
            if now.saturating_since(disk_fault.since) >= DISK_FAULT_RETRY_INTERVAL {
                // Start over, because members that could not take over leadership earlier may be
                // able to by now.
                disk_fault = LeadershipHandoff::new(now);
            }
            for group in self.replicas.groups() {
                self.shed_group_leadership(group, &mut disk_fault);
            }
            self.transfers.disk_fault = Some(disk_fault);
        }
        let Some(mut stop) = self.transfers.stop.take() else { return };
        // A transfer that began before the stop can still make this node a leader, so every turn checks again.
        let mut open = false;
        if now.saturating_since(stop.since) < STOP_TIMEOUT {
            for group in self.replicas.groups() {
                open |= self.replicas.group(group).is_some_and(RaftGroup::is_requesting_votes);
                open |= self.shed_group_leadership(group, &mut stop);
            }
        }
        stop.over = !open;
        self.transfers.stop = Some(stop);
    }

    /// Drives the leadership transfer of one group. Returns true while the transfer is in progress
    /// or can still start.
    fn shed_group_leadership(&mut self, group: ShardId, stop: &mut LeadershipHandoff) -> bool {
        let Some(replica) = self.replicas.group(group) else { return false };
        let RaftRole::Leader { term } = replica.role() else {
            // Wait for the new leader's announcement. Until then it may not have applied the
            // requests that this node accepted.
            return stop.transferred.get(&group).is_some_and(|term| self.leaders.term(group) <= *term);
        };
        if replica.transfer_target().is_some() {
            return true;
        }
        match self.choose_successor(group, replica, stop) {
            NextLeaderChoice::Nobody => false,
            NextLeaderChoice::Later => true,
            // Only a leader that serves can drain QoS 0, and a new one would begin to serve during the transfer.
            NextLeaderChoice::Member(_)
                if self.replicas.led_group(group).is_none() && !replica.avoids_leadership() =>
            {
                true
            }
            NextLeaderChoice::Member(_) if !self.replicas.quiesce(group) => true,
            NextLeaderChoice::Member(to) => {
                stop.asked.entry(group).or_default().push(to);
                stop.transferred.insert(group, term);
                self.replicas.group_mut(group).into_iter().for_each(|replica| replica.transfer_leader(to));
                true
            }
        }
    }

    /// Chooses the group's next leader among the caught-up voters: the preferred leader if
    /// possible, otherwise the member that leads the fewest shards. Members that do not accept
    /// clients, or have a slow disk, come last.
    fn choose_successor(
        &self,
        group: ShardId,
        replica: &RaftGroup,
        stop: &LeadershipHandoff,
    ) -> NextLeaderChoice {
        let asked = stop.asked.get(&group).map_or(&[][..], |asked| asked);
        let voters =
            replica.members().voters.iter().copied().filter(|node| !self.disk_stalls.is_peer_stalled(*node));
        let mut left = voters.filter(|node| self.peers.is_up(*node) && !asked.contains(node)).peekable();
        if left.peek().is_none() {
            return NextLeaderChoice::Nobody;
        }
        let eligible = left.filter(|node| replica.can_transfer_to(*node));
        let best = eligible.min_by_key(|node| {
            let preferred = self.transfers.preferred.get(&group) == Some(node);
            let member = self.metadata.members().get(node);
            let serves = member.is_some_and(|member| member.standing == MemberState::Serving);
            (self.disk_stalls.slow.is_suspect(*node), !preferred, !serves, self.load(*node, stop), *node)
        });
        best.map_or(NextLeaderChoice::Later, NextLeaderChoice::Member)
    }

    /// The number of shards that a member is known to lead, or has been asked to lead.
    fn load(&self, node: NodeId, stop: &LeadershipHandoff) -> usize {
        let leads = |shard: &ShardId| match stop.asked.get(shard) {
            Some(asked) => asked.last() == Some(&node),
            None => self.leaders.leader(*shard) == Some(node),
        };
        self.placement.all().filter(leads).count()
    }

    /// Finds a group that is ready for a transfer. Returns it with its term and its next leader: the
    /// preferred one or, if this node's disk is slow, any suitable voter.
    fn due(&self) -> Option<(ShardId, Term, NodeId)> {
        let known = &self.transfers;
        if !known.is_stable(known.metadata.1) {
            return None;
        }
        let is_slow = self.disk_stalls.slow.is_slow(self.node);
        known.leads.iter().find_map(|(group, (term, since))| {
            let is_suitable = |to: &NodeId| self.is_suitable_leader(*group, *to);
            let to = known.preferred.get(group).copied().filter(is_suitable).or_else(|| {
                // The order spreads the groups, and changes after a failed transfer.
                let order = |to: &NodeId| mix(since ^ mix(u64::from(group.0) << 32 | u64::from(to.0)));
                is_slow.then(|| known.links.keys().copied().filter(is_suitable).min_by_key(order))?
            })?;
            (known.is_stable(*since) && !self.awaits_lease(*group)).then_some((*group, *term, to))
        })
    }

    /// Whether a transfer of `group` to the peer `to` is likely to succeed, and to last.
    fn is_suitable_leader(&self, group: ShardId, to: NodeId) -> bool {
        self.transfers.links.get(&to).is_some_and(|since| self.transfers.is_stable(*since))
            && !self.is_worse_connected(to)
            && !self.disk_stalls.is_peer_stalled(to)
            && !self.disk_stalls.slow.is_suspect(to)
            // During a reconfiguration, `reconfigure_towards` decides on leadership transfers.
            && self.metadata.assignments().get(&group).is_some_and(|assignment| assignment.settled)
            // Avoid a congested or slow link: the transfer would time out, and block proposals meanwhile.
            && !self.peers.links().has_backlog(to)
            && !self.peers.slow_members().is_peer_slow(to)
            && self.replicas.group(group).is_some_and(|replica| replica.can_transfer_to(to))
    }

    /// Whether the shard still holds a lease for the gateway of an unreachable node. A new leader would
    /// restart that lease, and so double the delay before the will messages of that gateway's clients are
    /// published.
    fn awaits_lease(&self, group: ShardId) -> bool {
        let mut gateways = self.replicas.get(group).into_iter().flat_map(|replica| replica.state.gateways());
        gateways.any(|gateway| !self.peers.linked().contains(&gateway.node))
    }

    /// A transfer that the simulator asks for. Always `None` in production.
    fn buggified_transfer(&self) -> Option<(ShardId, Term, NodeId)> {
        if !buggify!(EarlyLeadershipTransfer) {
            return None;
        }
        let possible = self.replicas.served().flat_map(|(group, term)| {
            let is_eligible = move |to: &&NodeId| {
                self.replicas.group(group).is_some_and(|replica| replica.can_transfer_to(**to))
            };
            self.peers.up().iter().filter(is_eligible).map(move |to| (group, term, *to))
        });
        possible.min_by_key(|(group, _, to)| {
            mix(self.transfers.ticks ^ mix(u64::from(group.0) << 32 | u64::from(to.0)))
        })
    }
}
