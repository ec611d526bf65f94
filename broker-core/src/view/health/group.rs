//! The health of one Raft group.

use crate::base::collect::CollectBTree as _;
use crate::base::ids::{NodeId, ShardId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Whether a Raft group can commit entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GroupState {
    /// The group has a leader and, as far as the reporting node knows, can commit entries.
    Led,
    /// A majority of the voters is reachable, but no leader is. An election usually resolves this.
    NoLeader,
    /// No majority of the voters is reachable.
    NoQuorum,
    /// A majority of the voters is reachable, but the leader is not known, because the health was
    /// derived [from the links](super::Health::from_links) alone.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The health of one Raft group: a shard or the meta group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct GroupHealth {
    /// The shard, or [`META`](crate::membership::META).
    pub group: ShardId,
    /// Whether the group can commit entries.
    pub state: GroupState,
    /// The leader, if the state is [`GroupState::Led`].
    pub leader: Option<NodeId>,
    /// The latest Raft term in which the group is known to have had a leader.
    pub term: u64,
    /// The voters. Empty until the reporting node (the *observer*) has joined its cluster.
    pub voters: Vec<NodeId>,
    /// In a joint configuration, the old voters, of which a majority is also required.
    pub outgoing: Vec<NodeId>,
    /// The voters that the leader can reach. Without a leader, the voters that the reporting node
    /// can reach.
    pub reachable: BTreeSet<NodeId>,
}

impl GroupHealth {
    /// A group without a leader.
    pub(crate) fn new(
        group: ShardId,
        voters: &[NodeId],
        outgoing: &[NodeId],
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> Self {
        let reachable =
            voters.iter().chain(outgoing).copied().filter(|voter| is_reachable(*voter)).collect_btree();
        let (voters, outgoing) = (voters.to_vec(), outgoing.to_vec());
        let mut health = GroupHealth { group, voters, outgoing, reachable, ..GroupHealth::default() };
        health.set_leader(None);
        health
    }

    /// Sets the leader and updates the state accordingly.
    pub(crate) fn set_leader(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
        self.state = match leader {
            Some(_) => GroupState::Led,
            None if self.reachable_spare().is_some() => GroupState::NoLeader,
            None => GroupState::NoQuorum,
        };
    }

    /// Marks `peer` as unreachable from the reporting node, and clears the leader if it is `peer`.
    /// Has no effect if a different node leads the group.
    pub(super) fn mark_unreachable(&mut self, peer: NodeId) {
        if self.leader.is_none_or(|leader| leader == peer) {
            self.reachable.remove(&peer);
            self.set_leader(None);
        }
    }

    /// Whether the group is known to have no leader.
    pub fn is_leaderless(&self) -> bool {
        matches!(self.state, GroupState::NoLeader | GroupState::NoQuorum)
    }

    /// The number of reachable voters that can fail before the group loses its majority. `None` if
    /// the reachable voters are already fewer than a majority.
    pub(super) fn reachable_spare(&self) -> Option<usize> {
        self.spare_voters(|voter| self.reachable.contains(&voter))
    }

    /// The number of healthy voters that can fail before the group loses its majority. `None` if
    /// the healthy voters are already fewer than a majority.
    pub(crate) fn spare_voters(&self, is_healthy: impl Fn(NodeId) -> bool) -> Option<usize> {
        let spare = |voters: &[NodeId]| {
            voters.iter().filter(|voter| is_healthy(**voter)).count().checked_sub(voters.len() / 2 + 1)
        };
        // `None` orders before `Some`, so `min` requires a majority in both configurations.
        if self.outgoing.is_empty() {
            spare(&self.voters)
        } else {
            spare(&self.voters).min(spare(&self.outgoing))
        }
    }
}
