//! The replicas on this node, with dirty tracking: most event-loop turns affect only a few.

use super::cluster::meta_group::MetaReplica;
use super::leader::NodeContext;
use super::peer::heartbeats::HeartbeatBatch;
use super::peer::liveness::PeerLivenessTable;
use super::replica::ShardReplica;
use super::ticks::ElapsedTicks;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, ShardId, Term};
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::membership::META;
use crate::raft::RaftGroup;
use crate::replication::node_log::NodeLog;
use crate::shard::ShardSet;
use std::collections::BTreeMap;

/// The replicas of shards and of the meta group. A modified replica is advanced in the same event-loop turn.
#[derive(Default)]
pub(super) struct LocalReplicas {
    all: BTreeMap<ShardId, ShardReplica>,
    /// The dirty set: replicas that may need to be advanced.
    dirty: ShardSet,
    /// The replica of the meta group, which replicates the metadata.
    meta: Option<MetaReplica>,
    is_meta_dirty: bool,
    /// Replicas that may need to prepare a snapshot for a lagging follower.
    needing_snapshot: ShardSet,
    /// Replicas that may have message segments.
    with_segments: ShardSet,
    /// Replicas that may be decoding a received snapshot.
    decoding: ShardSet,
    /// Leaders that may have a deadline at which their standbys must sync.
    with_standby_deadline: ShardSet,
}

impl LocalReplicas {
    pub(super) fn contains(&self, shard: ShardId) -> bool {
        self.all.contains_key(&shard)
    }

    pub(super) fn get(&self, shard: ShardId) -> Option<&ShardReplica> {
        self.all.get(&shard)
    }

    pub(super) fn get_mut(&mut self, shard: ShardId) -> Option<&mut ShardReplica> {
        let replica = self.all.get_mut(&shard)?;
        self.dirty.insert(shard);
        Some(replica)
    }

    /// Marks a replica dirty, because some of its WAL records have become durable.
    pub(super) fn on_persisted(&mut self, shard: ShardId) {
        match shard {
            META => self.is_meta_dirty = true,
            shard => self.get_mut(shard).into_iter().for_each(ShardReplica::on_persisted),
        }
    }

    /// Whether any replica is dirty.
    pub(super) fn any_dirty(&self) -> bool {
        !self.dirty.is_empty() || self.is_meta_dirty
    }

    /// Iterates over all replicas in shard order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (ShardId, &ShardReplica)> {
        self.all.iter().map(|(shard, replica)| (*shard, replica))
    }

    /// Iterates mutably over all replicas without marking them dirty.
    pub(super) fn iter_mut_untracked(&mut self) -> impl Iterator<Item = (ShardId, &mut ShardReplica)> {
        self.all.iter_mut().map(|(shard, replica)| (*shard, replica))
    }

    /// Iterates mutably over all replicas, and marks them dirty.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (ShardId, &mut ShardReplica)> {
        self.dirty = self.all.keys().copied().collect();
        self.all.iter_mut().map(|(shard, replica)| (*shard, replica))
    }

    /// Handles a coalesced heartbeat from `leader` for `shards` and, if `meta` is set, the meta group.
    pub(super) fn on_coalesced_heartbeat(&mut self, leader: NodeId, shards: ShardSet, meta: bool) {
        for shard in shards.iter() {
            self.all.get_mut(&shard).into_iter().for_each(|replica| replica.on_coalesced_heartbeat(leader));
        }
        if let Some(replica) = self.meta.as_mut().filter(|_| meta) {
            replica.group.on_coalesced_heartbeat(leader);
        }
    }

    /// Lets the leaders that found the disk full resume their refused requests, without waiting for another.
    pub(super) fn on_disk_space(&mut self) {
        self.all.values_mut().for_each(ShardReplica::on_disk_space);
    }

    /// Advances the timers of all replicas. Returns whether all are idle enough to skip the next
    /// tick.
    pub(super) fn on_tick(
        &mut self,
        log: &NodeLog,
        contacts: &PeerLivenessTable,
        elapsed: ElapsedTicks,
        level: FeatureLevel,
        heartbeats: &mut HeartbeatBatch<'_>,
        turn: &LoopTurn,
    ) -> bool {
        let mut is_idle = true;
        for (shard, replica) in &mut self.all {
            if replica.on_tick(log, contacts, elapsed, level, heartbeats, turn) || !replica.is_settled(log) {
                self.dirty.insert(*shard);
            }
            is_idle &= replica.is_idle(turn);
        }
        if let Some(meta) = self.meta_mut() {
            if !heartbeats.coalesce(META, &mut meta.group) {
                meta.group.tick_in_step(elapsed.ticks, elapsed.beats);
            }
            is_idle &= meta.group.is_idle();
        }
        is_idle
    }

    pub(super) fn insert(&mut self, shard: ShardId, replica: ShardReplica) {
        self.all.insert(shard, replica);
        self.dirty.insert(shard);
    }

    /// Removes the replica of `group`, and records the removal in the WAL.
    pub(super) fn destroy(&mut self, group: ShardId, log: &mut NodeLog) {
        match group {
            META => self.meta.take().into_iter().for_each(|meta| meta.group.destroy(log)),
            shard => self.all.remove(&shard).into_iter().for_each(|replica| replica.destroy(log)),
        }
    }

    /// Advances the dirty replicas: appends to the WAL, sends messages, and applies committed
    /// entries. Returns true if another pass is needed in this event-loop turn.
    pub(super) fn advance(
        &mut self,
        log: &mut NodeLog,
        contacts: &PeerLivenessTable,
        cx: &mut NodeContext<'_>,
    ) -> bool {
        let mut needs_advance = false;
        for shard in std::mem::take(&mut self.dirty).iter() {
            let Some(replica) = self.all.get_mut(&shard) else { continue };
            replica.advance(log, cx);
            replica.review_gateways(log, contacts, cx.turn);
            needs_advance |= replica.group().needs_advance();
            if replica.is_settled(log) {
                replica.clear_dirty();
            } else {
                self.dirty.insert(shard);
            }
            if !replica.state.segments().is_idle() {
                self.with_segments.insert(shard);
            }
            if replica.group().needs_snapshot() {
                self.needing_snapshot.insert(shard);
            }
            if replica.group().standby_deadline().is_some() {
                self.with_standby_deadline.insert(shard);
            }
            if replica.incoming.next_at().is_some() {
                self.decoding.insert(shard);
            }
        }
        needs_advance
    }

    /// Handles the standby deadlines that have passed. Returns whether there were any.
    pub(super) fn expire_standby_deadlines(&mut self, now: Instant) -> bool {
        let mut has_expired = false;
        for shard in std::mem::take(&mut self.with_standby_deadline).iter() {
            let Some(deadline) = self.group(shard).and_then(RaftGroup::standby_deadline) else { continue };
            if deadline <= now {
                self.group_mut(shard).into_iter().for_each(RaftGroup::on_standby_deadline);
                has_expired = true;
            } else {
                self.with_standby_deadline.insert(shard);
            }
        }
        has_expired
    }

    pub(super) fn next_standby_deadline(&self) -> Option<Instant> {
        self.with_standby_deadline.iter().filter_map(|shard| self.group(shard)?.standby_deadline()).min()
    }

    /// The replicas that have message segments, or readers that wait for a segment.
    pub(super) fn with_segments(&mut self) -> ShardSet {
        let is_active =
            |shard: &ShardId| self.get(*shard).is_some_and(|replica| !replica.state.segments().is_idle());
        if !self.with_segments.is_empty() {
            self.with_segments = self.with_segments.iter().filter(is_active).collect();
        }
        self.with_segments
    }

    /// The first replica that needs to prepare a snapshot for a follower.
    pub(super) fn next_needing_snapshot(&mut self) -> Option<(ShardId, &mut ShardReplica)> {
        let next = self
            .needing_snapshot
            .iter()
            .find(|shard| self.get(*shard).is_some_and(|replica| replica.group().needs_snapshot()));
        if next.is_none() {
            self.needing_snapshot = ShardSet::default();
        }
        next.and_then(|shard| Some((shard, self.get_mut(shard)?)))
    }

    /// A replica, without marking it dirty.
    pub(super) fn get_mut_untracked(&mut self, shard: ShardId) -> Option<&mut ShardReplica> {
        self.all.get_mut(&shard)
    }

    /// The Raft groups of which this node has a replica: the shards in order, then the meta group.
    pub(super) fn raft_groups(&self) -> impl Iterator<Item = (ShardId, &RaftGroup)> {
        let shards = self.iter().map(|(shard, replica)| (shard, replica.group()));
        shards.chain(self.meta.iter().map(|meta| (META, &meta.group)))
    }

    pub(super) fn groups(&self) -> Vec<ShardId> {
        self.raft_groups().map(|(id, _)| id).collect()
    }

    /// The groups in which this node is the leader and has applied the first entry of its term,
    /// each with that term.
    pub(super) fn served(&self) -> impl Iterator<Item = (ShardId, Term)> {
        let meta = self.meta.iter().filter_map(|meta| Some((META, meta.serving_since()?)));
        self.iter().filter_map(|(shard, replica)| Some((shard, replica.serving_since()?))).chain(meta)
    }

    /// This node's replica of `group`.
    pub(super) fn group(&self, group: ShardId) -> Option<&RaftGroup> {
        if group == META {
            return self.meta.as_ref().map(|meta| &meta.group);
        }
        self.get(group).map(|replica| replica.group())
    }

    pub(super) fn group_mut(&mut self, group: ShardId) -> Option<&mut RaftGroup> {
        if group == META {
            return self.meta_mut().map(|meta| &mut meta.group);
        }
        self.get_mut(group).map(|replica| replica.group_mut())
    }

    pub(super) fn quiesce(&mut self, group: ShardId) -> bool {
        self.get_mut(group).is_none_or(ShardReplica::quiesce)
    }

    /// This node's replica of `group`, if the replica is the leader and has applied the first entry
    /// of its term.
    pub(super) fn led_group(&self, group: ShardId) -> Option<&RaftGroup> {
        let serving_since = match group {
            META => self.meta.as_ref()?.serving_since(),
            shard => self.get(shard)?.serving_since(),
        };
        serving_since.and(self.group(group))
    }

    /// Returns the meta replica for modification, and marks it dirty.
    pub(super) fn meta_mut(&mut self) -> Option<&mut MetaReplica> {
        self.is_meta_dirty = true;
        self.meta.as_mut()
    }

    pub(super) fn meta(&self) -> Option<&MetaReplica> {
        self.meta.as_ref()
    }

    pub(super) fn set_meta_dirty(&mut self, is_dirty: bool) {
        self.is_meta_dirty = is_dirty;
    }

    /// Returns the meta replica if it is dirty, and clears the flag.
    pub(super) fn take_dirty_meta(&mut self) -> Option<&mut MetaReplica> {
        let is_dirty = std::mem::take(&mut self.is_meta_dirty);
        self.meta.as_mut().filter(|_| is_dirty)
    }

    pub(super) fn insert_meta(&mut self, meta: MetaReplica) {
        (self.meta, self.is_meta_dirty) = (Some(meta), true);
    }

    pub(super) fn on_peer_up(&mut self, peer: NodeId) {
        self.meta_mut().into_iter().for_each(|meta| meta.group.abort_snapshot_transfer(peer));
        self.all.values_mut().for_each(|replica| replica.on_peer_up(peer));
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        self.meta_mut().into_iter().for_each(|meta| meta.group.unreachable(peer));
        self.iter_mut().for_each(|(_, replica)| replica.on_peer_down(peer));
    }

    /// Resets the match index of the restarted `peer` in every Raft group that this node leads, so
    /// that its log is probed again.
    pub(super) fn reset_progress(&mut self, peer: NodeId) {
        self.meta_mut().into_iter().for_each(|meta| meta.group.reset_progress(peer));
        self.iter_mut().for_each(|(_, replica)| replica.group_mut().reset_progress(peer));
    }

    /// The approximate total size of the shard states, in bytes.
    pub(super) fn state_bytes(&self) -> u64 {
        self.all.values().map(|replica| replica.state.size()).sum()
    }

    /// Decodes the due slices of received snapshots, and returns the deadline of the next.
    pub(super) fn decode(&mut self, now: Instant, turn: &mut LoopTurn) -> Option<Instant> {
        let shards = std::mem::take(&mut self.decoding);
        let deadlines = shards.iter().filter_map(|shard| {
            // This marks the replica dirty, so the next turn adds it to the set again.
            let replica = self.get_mut(shard)?;
            if let Err(peer) = replica.resume_decoding(now) {
                turn.event(Event::PeerFrameRefused { peer });
            }
            replica.incoming.next_at()
        });
        deadlines.min()
    }
}
