//! How a follower with a full disk falls behind, and catches up again.
//!
//! A follower that stored every message would use up its reserve. It could then never write the
//! entries that consume those messages, and would stay full for ever. So it *stalls*: it drops the
//! appends of a shard from the first message on for which it has no space. It does not stall if the
//! shard has no quorum without it.
//!
//! Once the leader's state is smaller than that of a stalled follower, the leader sends a snapshot.
//! The follower thereby skips the messages that were published and consumed meanwhile.

use crate::base::ids::{NodeId, ShardId};
use crate::base::level::Level;
use crate::cluster::META;
use crate::replication::local::decode_entry;
use crate::replication::raft::DiskDemand;
use crate::routing::allowance::deletes_retained;
use crate::routing::ownership::Ownership;
use crate::routing::ownership::copies::size_of;

/// A follower stores messages in this fraction of its reserve. Replicas with equal disks become full
/// at slightly different times, and should stay in step.
const GRACE_SHARE: u64 = 16;

impl Ownership {
    /// Whether a Raft message can be accepted. If not, it counts as lost, and the leader sends it
    /// again.
    pub(in crate::routing::ownership) fn can_keep(&mut self, shard: ShardId, message: &[u8]) -> bool {
        let demand = DiskDemand::of(message, self.group_limits.piece_bytes_max);
        let bytes = match demand {
            DiskDemand::Nothing => return true,
            DiskDemand::Entries | DiskDemand::Snapshot { is_last_piece: false, .. } => message.len() as u64,
            DiskDemand::Snapshot { bytes, is_last_piece: true } => bytes,
        };
        let Some(held_bytes) = self.replicas.get(shard).map(|replica| replica.machine.size()) else {
            return shard != META || self.take_disk_space(bytes);
        };
        let fits = match demand {
            DiskDemand::Snapshot { bytes, .. } => self.snapshot_fits(bytes, held_bytes),
            _ => bytes <= self.growth_bytes() || !self.adds_messages(shard, message),
        };
        let is_kept = (fits || self.is_needed_for_quorum(shard)) && self.take_disk_space(bytes);
        if is_kept {
            self.disks.own.stalled.remove(&shard);
        } else {
            self.disks.own.stalled.insert(shard, held_bytes);
        }
        is_kept
    }

    /// Called each tick. Arranges snapshots for stalled followers whose state would shrink.
    pub(in crate::routing::ownership) fn help_stalled_followers(&mut self) {
        if self.disks.peers.values().all(|status| status.stalled.is_empty()) {
            return;
        }
        for (shard, replica) in self.replicas.look_after() {
            let bytes = replica.machine.size();
            let larger =
                self.disks.peers.iter().filter(|(_, status)| status.stalled.get(&shard) > Some(&bytes));
            let followers: Vec<NodeId> = larger.map(|(node, _)| *node).collect();
            if !followers.is_empty() && replica.serving_since().is_some() {
                replica.group_mut().compact_past(&followers);
            }
        }
    }

    /// By how many bytes this follower's state may still grow.
    fn growth_bytes(&self) -> u64 {
        let room = self.allowance.room().less(self.pending_bytes());
        room.bytes.saturating_sub(room.reserve - room.reserve / GRACE_SHARE)
    }

    /// Whether accepting an append leads to storing messages. For a stalled shard every append does:
    /// the next missing entries hold some.
    fn adds_messages(&self, shard: ShardId, message: &[u8]) -> bool {
        self.disks.own.stalled.contains_key(&shard)
            || DiskDemand::entries(message).iter().any(|entry| {
                let entry = decode_entry(&entry.data).ok();
                let publish = entry.as_ref().and_then(|entry| entry.op.publish());
                publish.is_some_and(|publish| !deletes_retained(&publish.message))
            })
    }

    /// Whether a shard's snapshot of `bytes` may replace a state of `held_bytes`. It goes to the log
    /// first, and the node's next snapshot must still fit afterwards.
    fn snapshot_fits(&self, bytes: u64, held_bytes: u64) -> bool {
        // It frees more than it takes.
        if bytes <= held_bytes / 2 || bytes <= self.growth_bytes() {
            return true;
        }
        let next_snapshot = (size_of(&self.replicas) - held_bytes).saturating_add(bytes);
        bytes <= held_bytes
            && self.allowance.for_clients(self.pending_bytes()) >= next_snapshot.saturating_add(bytes)
    }

    /// Whether the other replicas of `shard` that store its entries are no majority. Members below
    /// level 3 do not report that, so each of them may be stalled.
    fn is_needed_for_quorum(&self, shard: ShardId) -> bool {
        let Some(assigned) = self.directory.assignments().get(&shard) else { return true };
        let stores = |node: &&NodeId| {
            self.up.contains(node) && !self.disks.of_peer(**node).stalled.contains_key(&shard)
        };
        self.directory.level() < Level::THIRD
            || assigned.replicas.iter().filter(stores).count() <= assigned.replicas.len() / 2
    }
}
