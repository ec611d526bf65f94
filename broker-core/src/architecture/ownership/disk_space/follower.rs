//! How a follower with a full disk falls behind, and catches up again.
//!
//! A follower that stored every message would use up its disk reserve. It could then never write
//! the entries that consume those messages, and would stay full forever. So it *stalls*: it drops a
//! shard's appends, starting with the first message that does not fit. It does not stall if the
//! shard has no quorum without it.
//!
//! Once the leader's state is smaller than that of a stalled follower, the leader sends a snapshot.
//! The follower thereby skips the messages that were published and consumed meanwhile.

use crate::architecture::disk_quota::deletes_retained;
use crate::architecture::ownership::OwnershipNode;
use crate::base::ids::{NodeId, ShardId};
use crate::membership::META;
use crate::raft::FollowerDiskDemand;
use crate::replication::local::decode_entry;
use crate::shard::snapshot_chunk_bytes;

/// A follower may use `1 / GRACE_SHARE` of its disk reserve to store messages. Replicas with equal
/// disks become full at slightly different times, and this margin keeps the first of them from
/// dropping appends and falling behind.
const GRACE_SHARE: u64 = 16;

impl OwnershipNode {
    /// Returns whether there is disk space to store an incoming Raft message, and marks the shard
    /// as stalled if not. A rejected message is treated as lost, and the leader resends it.
    pub(crate) fn admit_raft_message(&mut self, shard: ShardId, message: &[u8]) -> bool {
        let piece_bytes = self.replicas.get(shard).and_then(|replica| replica.group().received_piece_bytes());
        let own_limit = self.group_limits.piece_bytes_max.min(snapshot_chunk_bytes());
        let demand = FollowerDiskDemand::of(message, piece_bytes.unwrap_or(own_limit));
        let bytes = match demand {
            FollowerDiskDemand::Nothing => return true,
            FollowerDiskDemand::Entries | FollowerDiskDemand::Snapshot { is_last_piece: false, .. } => {
                message.len() as u64
            }
            FollowerDiskDemand::Snapshot { bytes, is_last_piece: true } => bytes,
        };
        let sizes =
            self.replicas.get(shard).map(|replica| (replica.state.size(), replica.state.disk_bytes()));
        let Some((state_bytes, disk_bytes)) = sizes else {
            return shard != META || self.take_disk_space(bytes);
        };
        let fits = match demand {
            FollowerDiskDemand::Snapshot { bytes, .. } => self.snapshot_fits(bytes, state_bytes, disk_bytes),
            _ => bytes <= self.growth_bytes() || !self.adds_messages(shard, message),
        };
        let is_kept = (fits || self.is_needed_for_quorum(shard)) && self.take_disk_space(bytes);
        if is_kept {
            self.disks.own.stalled.remove(&shard);
        } else {
            marker!(FollowerStalled);
            self.disks.own.stalled.insert(shard, disk_bytes);
        }
        is_kept
    }

    /// Called each tick. Makes the leader send a snapshot to each follower that drops appends for
    /// lack of disk space, if the snapshot is smaller than that follower's current state. A
    /// snapshot that the follower has rejected is prepared again once the state has shrunk.
    pub(crate) fn help_stalled_followers(&mut self) {
        if self.disks.peers.values().all(|status| status.stalled.is_empty()) {
            return;
        }
        for (shard, replica) in self.replicas.iter_mut_untracked() {
            let bytes = replica.state.size();
            replica.group_mut().discard_oversized_snapshot(&self.disks.stalled_peers(shard), bytes);
            let bytes = replica.state.disk_bytes();
            // Include followers whose disk is not full: they can lack space for an append too, even if its
            // messages have since been consumed.
            let larger = self.disks.peers.iter().filter(|(_, status)| {
                let spare_bytes = if status.is_full { 0 } else { status.credit_bytes / 2 };
                status.stalled.get(&shard).is_some_and(|held| held.saturating_add(spare_bytes) > bytes)
            });
            let followers: Vec<NodeId> = larger.map(|(node, _)| *node).collect();
            if !followers.is_empty() && replica.serving_since().is_some() {
                marker!(CompactedPastFollower);
                replica.group_mut().compact_past(&followers);
            }
        }
    }

    /// By how many bytes this follower's state may still grow.
    fn growth_bytes(&self) -> u64 {
        let space = self.disk_quota.space().less(self.pending_bytes());
        space.bytes.saturating_sub(space.reserve - space.reserve / GRACE_SHARE)
    }

    /// Whether the entries in the Raft append `message` contain MQTT messages to store. Always true
    /// if this follower has already dropped an append of the shard for lack of space, because the
    /// next append repeats the dropped entries.
    fn adds_messages(&self, shard: ShardId, message: &[u8]) -> bool {
        self.disks.own.stalled.contains_key(&shard)
            || FollowerDiskDemand::entries(message).iter().any(|entry| {
                let entry = decode_entry(&entry.data).ok();
                let publish = entry.as_ref().and_then(|entry| entry.op.publish());
                publish.is_some_and(|publish| !deletes_retained(&publish.message))
            })
    }

    /// Whether there is space to replace a shard state of `state_bytes` with a snapshot of `bytes`.
    /// The snapshot is written to the WAL first, and the node's next snapshot must still fit
    /// afterwards. `disk_bytes` also counts the segment files that the snapshot may free.
    fn snapshot_fits(&self, bytes: u64, state_bytes: u64, disk_bytes: u64) -> bool {
        // A snapshot of at most half the current size frees more space than it uses.
        if bytes <= disk_bytes / 2 || bytes <= self.growth_bytes() {
            return true;
        }
        let next_snapshot = (self.replicas.state_bytes() - state_bytes).saturating_add(bytes);
        bytes <= disk_bytes
            && self.disk_quota.for_clients(self.pending_bytes()) >= next_snapshot.saturating_add(bytes)
    }

    /// Whether the received snapshot that awaits its segment files fits on the disk, counting the files that
    /// its installation would delete.
    pub(crate) fn deferred_snapshot_fits(&self, shard: ShardId) -> bool {
        let Some(replica) = self.replicas.get(shard) else { return false };
        let (group, state_bytes) = (replica.group(), replica.state.size());
        let freed = replica.state.segments().ids().filter(|id| !group.expects_segment(*id));
        let freed_bytes: u64 = freed.map(|id| u64::from(id.len)).sum();
        self.snapshot_fits(group.deferred_snapshot_bytes(), state_bytes, state_bytes + freed_bytes)
            || self.is_needed_for_quorum(shard)
    }

    /// Whether `shard` needs this replica for a quorum: the other replicas that are connected and
    /// still store appends are not a majority.
    ///
    /// During a reconfiguration, the voters that the leader reports count. The assignment is only
    /// the target, and the leader postpones a step that would need a stalled follower. A new leader
    /// reports nothing until it has committed an entry, which may need this replica. Without a
    /// report, the voters in this replica's own configuration therefore count too.
    pub(crate) fn is_needed_for_quorum(&self, shard: ShardId) -> bool {
        let Some(assigned) = self.metadata.assignments().get(&shard) else { return true };
        let stores =
            |node: NodeId| self.peers.is_up(node) && !self.disks.of_peer(node).stalled.contains_key(&shard);
        let has_assigned_quorum =
            assigned.replicas.iter().filter(|node| stores(**node)).count() > assigned.replicas.len() / 2;
        let has_quorum = match self.reported_configuration(shard) {
            _ if assigned.settled => has_assigned_quorum,
            Some(configuration) => configuration.is_majority(stores),
            None => {
                let own = self.replicas.get(shard).map(|replica| replica.group().members());
                let own = own.filter(|members| members.voting().any(|voter| voter == self.node));
                has_assigned_quorum && own.is_none_or(|members| members.is_majority(stores))
            }
        };
        !has_quorum
    }

    /// Tells the other replicas of `shard` not to count on this one, until it stores entries again.
    pub(crate) fn report_stalled(&mut self, shard: ShardId) {
        self.disks
            .own
            .stalled
            .extend(self.replicas.get(shard).map(|replica| (shard, replica.state.disk_bytes())));
    }
}
