//! Moves leadership away from the ends of a broken link.
//!
//! Both ends keep their quorum, so no election replaces them, but the clients of each cannot use the shards
//! that the other leads. A leader therefore yields to a voter that reaches all its peers and more. That is a
//! partial order, so leadership cannot circle.

use super::OwnershipNode;
use crate::base::ids::{NodeId, ShardId};
use std::collections::BTreeMap;

/// For how many ticks a peer must reach more members than this node before it is given leadership. Two
/// members may notice the failure of a third up to a second apart, which must not cause a transfer.
const STABLE_TICKS: u32 = 15;

/// The minimum ticks between two leadership transfers of a group. Each blocks proposals, and may fail.
const RETRY_TICKS: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct BrokenLinks {
    /// The peers that reach more members than this node, each with the number of ticks since that began.
    better_connected: BTreeMap<NodeId, u32>,
    /// The ticks until each group may be transferred again.
    pauses: BTreeMap<ShardId, u32>,
}

impl OwnershipNode {
    /// Whether `peer` lacks a link that this node has, so that it is the worse leader.
    pub(super) fn is_worse_connected(&self, peer: NodeId) -> bool {
        let theirs = self.statuses.links_of(peer);
        theirs.is_some_and(|theirs| self.peers.linked().iter().any(|node| !theirs.contains(node)))
    }

    /// Called each tick. Transfers leadership to a peer that reaches more members. All groups move at once,
    /// because a gateway that cannot reach this node is about to lose its leases.
    pub(super) fn yield_to_better_connected(&mut self, ticks: u32) {
        let before = std::mem::take(&mut self.broken_links.better_connected);
        let is_better = |peer: &&NodeId| {
            self.statuses.links_of(**peer).is_some_and(|theirs| theirs.len() > self.peers.linked().len())
                && !self.is_worse_connected(**peer)
        };
        let ages = self
            .peers
            .up()
            .iter()
            .filter(is_better)
            .map(|peer| (*peer, before.get(peer).map_or(0, |age| age + ticks)));
        let ages: Vec<(NodeId, u32)> = ages.collect();
        self.broken_links.better_connected.extend(ages.iter().copied());
        self.broken_links.pauses.retain(|_, left| {
            *left = left.saturating_sub(ticks);
            *left > 0
        });
        for (to, _) in ages.into_iter().filter(|(_, age)| *age >= STABLE_TICKS) {
            if self.disk_stalls.is_peer_stalled(to) || self.peers.slow_members().is_peer_slow(to) {
                continue;
            }
            for group in self.replicas.groups() {
                let is_due = !self.broken_links.pauses.contains_key(&group)
                    && self
                        .replicas
                        .group(group)
                        .is_some_and(|it| it.transfer_target().is_none() && it.can_transfer_to(to));
                if is_due && self.replicas.quiesce(group) {
                    self.broken_links.pauses.insert(group, RETRY_TICKS);
                    self.replicas
                        .group_mut(group)
                        .into_iter()
                        .for_each(|replica| replica.transfer_leader(to));
                }
            }
        }
    }
}
