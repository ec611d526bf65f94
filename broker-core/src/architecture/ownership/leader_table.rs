//! The leaders that have announced themselves to this node.

use crate::base::ids::{NodeId, ShardId, Term};
use crate::membership::META;

/// The last known leader of each Raft group, including the groups without a replica on this node.
#[derive(Debug)]
pub(super) struct LeaderTable {
    shards: Vec<AnnouncedLeader>,
    meta: AnnouncedLeader,
}

/// The leader while its link is up, and the highest term that any leader has announced.
type AnnouncedLeader = (Option<NodeId>, Term);

impl LeaderTable {
    pub(super) fn new(shards: u16) -> Self {
        LeaderTable { shards: vec![(None, Term(0)); usize::from(shards)], meta: (None, Term(0)) }
    }

    /// The leader of `group` and its term.
    pub(super) fn get(&self, group: ShardId) -> AnnouncedLeader {
        match group {
            META => self.meta,
            shard => self.shards.get(usize::from(shard.0)).copied().unwrap_or_default(),
        }
    }

    pub(super) fn leader(&self, group: ShardId) -> Option<NodeId> {
        self.get(group).0
    }

    pub(super) fn term(&self, group: ShardId) -> Term {
        self.get(group).1
    }

    /// Records an announcement. Returns false if it is stale.
    pub(super) fn on_announced(&mut self, group: ShardId, leader: NodeId, term: Term) -> bool {
        let known =
            if group == META { Some(&mut self.meta) } else { self.shards.get_mut(usize::from(group.0)) };
        // An equal term counts: a leader announces itself again on a new link, and after backpressure.
        let Some(known) = known.filter(|(_, latest)| *latest <= term) else { return false };
        *known = (Some(leader), term);
        true
    }

    /// Forgets `peer` as a leader. Its term stays, so that a deposed leader cannot take its place.
    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        for (leader, _) in self.shards.iter_mut().chain([&mut self.meta]) {
            leader.take_if(|leader| *leader == peer);
        }
    }
}
