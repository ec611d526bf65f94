//! Coalesces the heartbeats of idle Raft groups. The node sends each peer one frame that lists the
//! groups that it still leads. A peer that follows none gets an empty list, so that silence means a failure.

use super::frame::{Frame, OutgoingFrame};
use crate::base::ids::{NodeId, ShardId};
use crate::membership::META;
use crate::raft::RaftGroup;
use crate::shard::ShardSet;
use std::collections::BTreeMap;

/// Collects the coalesced heartbeats during one tick.
pub(crate) struct HeartbeatBatch<'a> {
    /// This node and its connected peers. `None` in a tick without heartbeats.
    linked: Option<&'a [NodeId]>,
    /// For each follower: the shards to list in its heartbeat, and whether to include the meta
    /// group.
    led: BTreeMap<NodeId, (ShardSet, bool)>,
    /// The peers that have no heartbeat of any group in this tick so far.
    unserved: Vec<NodeId>,
}

impl<'a> HeartbeatBatch<'a> {
    /// Each of `watchers` gets a frame, even if it follows no group of this node.
    pub(crate) fn new(linked: Option<&'a [NodeId]>, watchers: Vec<NodeId>) -> Self {
        HeartbeatBatch { linked, led: BTreeMap::new(), unserved: watchers }
    }

    /// Adds a group to the coalesced heartbeats if it is an idle leader. Returns false if the group
    /// must be ticked individually.
    pub(crate) fn coalesce(&mut self, shard: ShardId, group: &mut RaftGroup) -> bool {
        if group.is_leader() {
            self.unserved.retain(|peer| group.followers().all(|follower| follower != *peer));
        }
        if !self.linked.is_some_and(|linked| group.try_coalesce_heartbeat(linked)) {
            return false;
        }
        for follower in group.followers() {
            let (shards, leads_meta) = self.led.entry(follower).or_default();
            if shard == META {
                *leads_meta = true;
            } else {
                shards.insert(shard);
            }
        }
        true
    }

    pub(crate) fn into_frames(self) -> impl Iterator<Item = OutgoingFrame> {
        let empty = self.unserved.into_iter().map(|to| (to, Default::default()));
        self.led.into_iter().chain(empty).map(|(to, (shards, meta))| OutgoingFrame {
            to,
            frame: Frame::CoalescedHeartbeat { shards, meta },
        })
    }
}
