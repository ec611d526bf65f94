//! The shard replicas on this node, with dirty tracking: most event-loop turns affect only a few.

use super::leader::NodeContext;
use super::peer::contacts::Contacts;
use super::peer::heartbeats::Heartbeats;
use super::replica::ShardReplica;
use super::ticks::Elapsed;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, ShardId};
use crate::gateway::Turn;
use crate::replication::node_log::NodeLog;
use crate::shard::ShardSet;
use std::collections::BTreeMap;

/// The shard replicas on this node. A modified replica is advanced in the same event-loop turn.
#[derive(Default)]
pub(super) struct Replicas {
    all: BTreeMap<ShardId, ShardReplica>,
    /// The dirty set: replicas that may need to be advanced.
    dirty: ShardSet,
    /// Replicas that may need to prepare a snapshot for a lagging follower.
    needing_snapshot: ShardSet,
    /// Replicas that may have message segments.
    with_segments: ShardSet,
    /// Replicas that may be decoding a received snapshot.
    decoding: ShardSet,
}

impl Replicas {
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
        self.get_mut(shard).into_iter().for_each(ShardReplica::on_persisted);
    }

    /// Whether any replica is dirty.
    pub(super) fn any_dirty(&self) -> bool {
        !self.dirty.is_empty()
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

    /// Handles a coalesced heartbeat from `leader` for `shards`.
    pub(super) fn on_coalesced_heartbeat(&mut self, leader: NodeId, shards: ShardSet) {
        for shard in shards.iter() {
            self.all.get_mut(&shard).into_iter().for_each(|replica| replica.on_coalesced_heartbeat(leader));
        }
    }

    /// Advances the timers of all replicas. Returns whether all are idle enough to skip the next
    /// tick.
    pub(super) fn on_tick(
        &mut self,
        log: &NodeLog,
        contacts: &Contacts,
        elapsed: Elapsed,
        level: FeatureLevel,
        heartbeats: &mut Heartbeats<'_>,
        turn: &Turn,
    ) -> bool {
        let mut is_idle = true;
        for (shard, replica) in &mut self.all {
            if replica.on_tick(log, contacts, elapsed, level, heartbeats, turn) || !replica.is_settled(log) {
                self.dirty.insert(*shard);
            }
            is_idle &= replica.is_idle(turn);
        }
        is_idle
    }

    pub(super) fn insert(&mut self, shard: ShardId, replica: ShardReplica) {
        self.all.insert(shard, replica);
        self.dirty.insert(shard);
    }

    pub(super) fn remove(&mut self, shard: ShardId) -> Option<ShardReplica> {
        self.all.remove(&shard)
    }

    /// Advances the dirty replicas: appends to the WAL, sends messages, and applies committed
    /// entries. Returns true if another pass is needed in this event-loop turn.
    pub(super) fn advance(&mut self, log: &mut NodeLog, cx: &mut NodeContext<'_>) -> bool {
        let mut needs_advance = false;
        for shard in std::mem::take(&mut self.dirty).iter() {
            let Some(replica) = self.all.get_mut(&shard) else { continue };
            replica.advance(log, cx);
            needs_advance |= replica.needs_advance();
            if replica.is_settled(log) {
                replica.clear_dirty();
            } else {
                self.dirty.insert(shard);
            }
            if !replica.state.segments().is_idle() {
                self.with_segments.insert(shard);
            }
            if replica.needs_follower_snapshot() {
                self.needing_snapshot.insert(shard);
            }
            if replica.incoming.next_at().is_some() {
                self.decoding.insert(shard);
            }
        }
        needs_advance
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

    /// Takes the replicas that were decoding a received snapshot when they were last advanced.
    pub(super) fn take_decoding(&mut self) -> ShardSet {
        std::mem::take(&mut self.decoding)
    }

    /// The first replica that needs to prepare a snapshot for a follower.
    pub(super) fn next_needing_snapshot(&mut self) -> Option<(ShardId, &mut ShardReplica)> {
        let next = self
            .needing_snapshot
            .iter()
            .find(|shard| self.get(*shard).is_some_and(ShardReplica::needs_follower_snapshot));
        if next.is_none() {
            self.needing_snapshot = ShardSet::default();
        }
        next.and_then(|shard| Some((shard, self.get_mut(shard)?)))
    }

    /// A replica, without marking it dirty.
    pub(super) fn get_mut_untracked(&mut self, shard: ShardId) -> Option<&mut ShardReplica> {
        self.all.get_mut(&shard)
    }
}
