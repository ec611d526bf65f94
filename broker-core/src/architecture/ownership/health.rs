//! Observes the health of the Raft groups, including those without a replica on this node, and the totals of
//! the shards that this node leads.
//!
//! `Frame::LeaderAnnouncement` announces a new leader, but no frame of the Raft protocol tells other nodes
//! that a leader has stepped down. So each member sends its [`PeerStatus`] to all peers whenever it changes.
//! A status never affects routing. Until the leader's status arrives, a node infers the same
//! facts from its own links and replicas.

use super::OwnershipNode;
use super::peer::frame::{Frame, Frames, OutgoingFrame, PeerStatus};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{NodeId, ShardId, Term};
use crate::membership::{ClusterMetadata, META, MemberState, ReplicaAssignment};
use crate::raft::{RaftGroup, RaftRole};
use crate::replication::configuration::RaftConfig;
use crate::shard::ShardState;
use crate::view::health::{GroupHealth, Health};
use crate::view::{ShardStats, ShardView};
use std::collections::BTreeMap;

/// The statuses that this node has sent and received.
#[derive(Debug, Default)]
pub(super) struct PeerStatuses {
    /// The status sent last, and the sum of the known terms of all groups at that time. A changed
    /// sum forces a resend, in case this node became leader and stepped down again between two
    /// heartbeats.
    sent: Option<(PeerStatus, u64)>,
    received: BTreeMap<NodeId, PeerStatus>,
    /// For each group, the latest term whose leader is known to have stepped down.
    ended_terms: BTreeMap<ShardId, Term>,
    /// For each group that was reassigned since this node started, its previous settled assignment.
    replaced: BTreeMap<ShardId, ReplicaAssignment>,
}

impl PeerStatuses {
    /// Handles the loss of a link. Both sides discard the other's status, so it must be sent again.
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.received.remove(&peer);
        self.resend();
    }

    /// The members that `peer` has reported as linked, including itself.
    pub(super) fn links_of(&self, peer: NodeId) -> Option<&[NodeId]> {
        self.received.get(&peer).map(|status| &status.linked[..])
    }

    /// Sends the status with the next heartbeat, even if it has not changed.
    pub(super) fn resend(&mut self) {
        self.sent = None;
    }

    /// Remembers the settled assignments of `old` that `new` replaces.
    pub(super) fn on_metadata(&mut self, old: &ClusterMetadata, new: &ClusterMetadata) {
        for (group, before) in old.assignments() {
            if before.settled && new.assignments().get(group).is_some_and(|after| after.epoch > before.epoch)
            {
                self.replaced.insert(*group, before.clone());
            }
        }
    }
}

impl OwnershipNode {
    /// Sends this node's status to all peers, if it has changed. Called with each heartbeat.
    pub(super) fn share_status(&mut self, out: &mut Frames) {
        let led = self
            .all_groups()
            .filter_map(|group| Some((group, self.replicas.led_group(group)?.members().clone())));
        let status = PeerStatus { linked: self.peers.linked().to_vec(), led: led.collect_btree() };
        let terms = self.all_groups().fold(0_u64, |sum, group| sum.wrapping_add(self.leaders.term(group).0));
        let current = (status, terms);
        if self.statuses.sent.as_ref() != Some(&current) {
            out.extend(
                self.peers
                    .up()
                    .iter()
                    .map(|to| OutgoingFrame { to: *to, frame: Frame::Status(current.0.clone()) }),
            );
            self.statuses.sent = Some(current);
        }
    }

    /// The newest configuration of `group` that a peer has reported as its leader.
    pub(super) fn reported_configuration(&self, group: ShardId) -> Option<&RaftConfig> {
        let reported = self.statuses.received.values().filter_map(|status| status.led.get(&group));
        reported.max_by_key(|configuration| configuration.epoch)
    }

    /// Handles a peer's status. No later frame overtakes a status. So if the peer has announced itself
    /// as a group's leader and its status no longer lists the group, it has stepped down.
    pub(super) fn on_status(&mut self, from: NodeId, status: PeerStatus) {
        for group in self.all_groups() {
            let (leader, term) = self.leaders.get(group);
            if leader == Some(from) && !status.led.contains_key(&group) {
                self.statuses.ended_terms.insert(group, term);
            }
        }
        self.statuses.received.insert(from, status);
    }

    /// The health of the cluster as this node observes it.
    pub(super) fn health(&self) -> Health {
        let members = self.metadata.members();
        let standing = members.get(&self.node).map(|member| member.standing);
        let closed = standing.and_then(|standing| match standing {
            MemberState::Serving => None,
            MemberState::Draining => Some("the node is drained and redirects clients to other members"),
            MemberState::Leaving => {
                Some("the node is leaving the cluster and redirects clients to other members")
            }
        });
        let is_reachable = |node: &NodeId| *node == self.node || members.contains_key(node);
        let mut problems = self.disk_stalls.problems(self.node);
        problems.extend(self.peers.slow_members().problems(self.node));
        Health {
            node: self.node,
            members: members.keys().copied().collect_btree(),
            reachable: self.peers.linked().iter().copied().filter(is_reachable).collect_btree(),
            groups: self.all_groups().map(|group| self.group_health(group)).collect(),
            problems,
            full_disks: self.disks.full_members(self.node).into_iter().filter(is_reachable).collect_btree(),
            incomplete_copies: self.is_incomplete_copy().then_some(self.node).into_iter().collect_btree(),
            closed: closed.map(str::to_owned),
            is_catching_up: self.is_catching_up(),
            backlog: self.backlog.usage(),
            ..Health::default()
        }
    }

    /// The health of one group.
    pub(super) fn group_health(&self, group: ShardId) -> GroupHealth {
        let (announced, term) = self.leaders.get(group);
        let has_ended = self.statuses.ended_terms.get(&group) == Some(&term);
        let leader = match self.replicas.led_group(group) {
            Some(_) => Some(self.node),
            None => announced.filter(|leader| *leader != self.node && !has_ended),
        };
        let status = leader.and_then(|leader| self.statuses.received.get(&leader));
        let (voters, outgoing) = match status.and_then(|status| status.led.get(&group)) {
            Some(configuration) => (&configuration.voters[..], &configuration.outgoing[..]),
            None => self.voters(group),
        };
        let linked = status.map_or(self.peers.linked(), |status| &status.linked);
        let mut health = GroupHealth::new(group, voters, outgoing, |voter| linked.contains(&voter));
        // An assignment can list this node before its replica has a snapshot, and therefore a vote.
        let is_empty = self.replicas.group(group).is_some_and(|own| own.members().voters.is_empty());
        let votes = |voter| linked.contains(&voter) && !(is_empty && status.is_none() && voter == self.node);
        // A leader without a quorum cannot commit, even before it steps down.
        let has_quorum = health.spare_voters(votes).is_some();
        // Only a voter notices that its leader is gone: a learner never starts an election.
        let is_voter = |own: &&RaftGroup| own.members().voting().any(|voter| voter == self.node);
        let voter = self.replicas.group(group).filter(is_voter);
        let serves = match voter.filter(|_| status.is_none()).map(RaftGroup::role) {
            Some(RaftRole::Follower { leader: Some(followed), .. }) if Some(followed) == leader => true,
            Some(RaftRole::Candidate { .. }) => false,
            _ => has_quorum,
        };
        health.set_leader(leader.filter(|_| serves && self.serves_clients()));
        GroupHealth { term: term.0, ..health }
    }

    /// The voters and the outgoing voters (joint consensus) of a Raft group, as far as this node
    /// knows them. Outside a reconfiguration, the metadata's replica assignment lists the voters.
    /// During a reconfiguration, only the group's replicas know them. Other nodes assume the
    /// previous voters, because the reconfiguration cannot begin without a majority of them.
    fn voters(&self, group: ShardId) -> (&[NodeId], &[NodeId]) {
        let assignment = self.metadata.assignments().get(&group);
        let own = self.replicas.group(group).map(RaftGroup::members).filter(|own| !own.voters.is_empty());
        let is_current = |own: &&RaftConfig| {
            assignment.is_none_or(|assignment| !assignment.settled || own.epoch >= assignment.epoch)
        };
        match (own.filter(is_current), assignment) {
            (Some(own), _) => (&own.voters, &own.outgoing),
            (None, Some(assignment)) => {
                let previous = self.statuses.replaced.get(&group);
                let previous =
                    previous.filter(|previous| !assignment.settled && previous.epoch + 1 == assignment.epoch);
                (&previous.unwrap_or(assignment).replicas, &[])
            }
            (None, None) => (&[], &[]),
        }
    }

    /// All shards, then the meta group.
    fn all_groups(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.placement.shards()).map(ShardId).chain([META])
    }

    /// The applied state of each shard that this node leads.
    pub(crate) fn led_shard_states(&self) -> impl Iterator<Item = &ShardState> {
        let led = self.replicas.iter().filter(|(_, replica)| replica.serving_since().is_some());
        led.map(|(_, replica)| &replica.state)
    }

    /// This node's view of `shard`. If the node leads it, `summarize` summarizes its state.
    pub(super) fn shard_view(&self, shard: ShardId, summarize: fn(&ShardState) -> ShardStats) -> ShardView {
        let led = self.replicas.get(shard).filter(|replica| replica.serving_since().is_some());
        let held = led.map(|replica| {
            let connected = |node: &NodeId| *node == self.node || self.peers.is_up(*node);
            let behind = replica.group().replication_lag().into_iter();
            let behind = behind.map(|(node, entries)| (node, connected(&node).then_some(entries)));
            ShardStats { behind: behind.collect_btree(), ..summarize(&replica.state) }
        });
        let GroupHealth { leader, term, .. } = self.group_health(shard);
        ShardView { shard, leader: if held.is_some() { Some(self.node) } else { leader }, term, held }
    }
}
