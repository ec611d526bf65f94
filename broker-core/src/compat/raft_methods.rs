//! The released names of renamed methods of Raft groups and logs.

use crate::base::ids::{Lsn, NodeId, ShardId};
use crate::membership::{Directory, IdentityMismatch, Introduction, Member};
use crate::raft::{GroupSetup, RaftGroup, Reader};
use crate::replication::{HardState, LocalGroup, NodeLog, SnapshotMeta};
use crate::shard::Entry;
use crate::wal::disk::Disk;
use crate::wal::{DiskSpace, ScannedWal, Wal, WalError};
use bytes::Bytes;
use std::collections::BTreeMap;

impl RaftGroup {
    #[doc(hidden)]
    pub fn give_back(&mut self, snapshot_bytes: u64) {
        self.compact_log(snapshot_bytes);
    }

    #[doc(hidden)]
    pub fn pass_quietly(&mut self, ticks: u32) -> bool {
        self.try_fast_tick(ticks)
    }

    #[doc(hidden)]
    pub fn leads_on(&mut self, linked: &[NodeId]) -> bool {
        self.try_coalesce_heartbeat(linked)
    }

    #[doc(hidden)]
    pub fn hear_again(&mut self, leader: NodeId) {
        self.on_coalesced_heartbeat(leader);
    }

    #[doc(hidden)]
    pub fn is_calm(&self) -> bool {
        self.is_idle()
    }

    #[doc(hidden)]
    pub fn take_only(&mut self, reader: Reader) {
        self.set_reader(reader);
    }

    #[doc(hidden)]
    pub fn is_unsaid(&self) -> bool {
        self.needs_advance()
    }

    #[doc(hidden)]
    pub fn wants_machine(&self) -> bool {
        self.needs_snapshot()
    }

    #[doc(hidden)]
    pub fn offer_machine(&mut self, chunks: &[Bytes]) {
        self.provide_snapshot(chunks);
    }

    #[doc(hidden)]
    pub fn begin_offer(&mut self) -> SnapshotMeta {
        self.begin_snapshot()
    }

    #[doc(hidden)]
    pub fn offer_machine_at(&mut self, base: SnapshotMeta, chunks: &[Bytes]) {
        self.provide_snapshot_at(base, chunks);
    }

    #[doc(hidden)]
    pub fn handing_over_to(&self) -> Option<NodeId> {
        self.transfer_target()
    }

    #[doc(hidden)]
    pub fn can_hand_over_to(&self, to: NodeId) -> bool {
        self.can_transfer_to(to)
    }

    #[doc(hidden)]
    pub fn steer(&mut self, wanted: &[NodeId], epoch: u64) -> bool {
        self.reconfigure_towards(wanted, epoch)
    }

    #[doc(hidden)]
    pub fn set_reluctant(&mut self, avoids_leadership: bool) {
        self.set_avoids_leadership(avoids_leadership);
    }

    #[doc(hidden)]
    pub fn found(setup: GroupSetup, voters: &[NodeId], snapshot: Vec<Bytes>, log: &mut NodeLog) -> Self {
        Self::bootstrap(setup, voters, snapshot, log)
    }

    #[doc(hidden)]
    pub fn behind(&self) -> BTreeMap<NodeId, u64> {
        self.replication_lag()
    }

    #[doc(hidden)]
    pub fn give_up(self, log: &mut NodeLog) {
        self.destroy(log);
    }

    #[doc(hidden)]
    pub fn has_room(&self) -> bool {
        self.has_capacity()
    }
}

impl NodeLog {
    #[doc(hidden)]
    pub fn repeat_life(&mut self) -> Lsn {
        self.append_noop()
    }

    #[doc(hidden)]
    pub fn begin_life(&mut self) -> Lsn {
        self.increment_boot_epoch()
    }

    #[doc(hidden)]
    pub fn has_given_up(&self, group: ShardId) -> bool {
        self.was_replica_removed(group)
    }

    #[doc(hidden)]
    pub fn meet(&mut self, member: NodeId, introduction: Introduction) -> Result<(), IdentityMismatch> {
        self.record_introduction(member, introduction)
    }

    #[doc(hidden)]
    pub fn folder(&mut self, new_id: u64) -> u64 {
        self.data_dir_id(new_id)
    }

    #[doc(hidden)]
    pub fn give_up(&mut self, group: ShardId, hard: HardState) {
        self.remove_replica(group, hard);
    }

    #[doc(hidden)]
    pub fn life(&self) -> u64 {
        self.boot_epoch()
    }
}

impl<T> LocalGroup<T> {
    #[doc(hidden)]
    pub fn propose_passing(&mut self, entry: Entry, ticket: T) {
        self.propose_lazy(entry, ticket);
    }

    #[doc(hidden)]
    pub fn follow(&mut self, ticket: T) {
        self.propose_barrier(ticket);
    }

    #[doc(hidden)]
    pub fn is_to_be_hurried(&self) -> bool {
        self.needs_urgent_sync()
    }
}

impl<D: Disk> Wal<D> {
    #[doc(hidden)]
    pub fn room(&self) -> DiskSpace {
        self.disk_space()
    }

    #[doc(hidden)]
    pub fn look(&mut self) {
        self.refresh_free_space();
    }

    #[doc(hidden)]
    pub fn is_cramped(&self) -> bool {
        self.is_low_on_space()
    }
}

impl<D: Disk> ScannedWal<D> {
    #[doc(hidden)]
    pub fn settle(self) -> Result<Wal<D>, WalError> {
        self.repair()
    }
}

impl Directory {
    #[doc(hidden)]
    pub fn found(shards: u16, replicas: u8, members: BTreeMap<NodeId, Member>) -> Self {
        Self::bootstrap(shards, replicas, members)
    }

    #[doc(hidden)]
    pub fn held(&self, node: NodeId) -> usize {
        self.replicas_on(node)
    }
}
