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
    renamed! {
        fn give_back(&mut Self, snapshot_bytes: u64) => compact_log;
        fn pass_quietly(&mut Self, ticks: u32) -> bool => try_fast_tick;
        fn leads_on(&mut Self, linked: &[NodeId]) -> bool => try_coalesce_heartbeat;
        fn hear_again(&mut Self, leader: NodeId) => on_coalesced_heartbeat;
        fn is_calm(&Self) -> bool => is_idle;
        fn take_only(&mut Self, reader: Reader) => set_reader;
        fn is_unsaid(&Self) -> bool => needs_advance;
        fn wants_machine(&Self) -> bool => needs_snapshot;
        fn offer_machine(&mut Self, chunks: &[Bytes]) => provide_snapshot;
        fn begin_offer(&mut Self) -> SnapshotMeta => begin_snapshot;
        fn offer_machine_at(&mut Self, base: SnapshotMeta, chunks: &[Bytes]) => provide_snapshot_at;
        fn handing_over_to(&Self) -> Option<NodeId> => transfer_target;
        fn can_hand_over_to(&Self, to: NodeId) -> bool => can_transfer_to;
        fn steer(&mut Self, wanted: &[NodeId], epoch: u64) -> bool => reconfigure_towards;
        fn set_reluctant(&mut Self, avoids_leadership: bool) => set_avoids_leadership;
        fn behind(&Self) -> BTreeMap<NodeId, u64> => replication_lag;
        fn has_room(&Self) -> bool => has_capacity;
    }

    #[doc(hidden)]
    pub fn found(setup: GroupSetup, voters: &[NodeId], snapshot: Vec<Bytes>, log: &mut NodeLog) -> Self {
        Self::bootstrap(setup, voters, snapshot, log)
    }

    #[doc(hidden)]
    pub fn give_up(self, log: &mut NodeLog) {
        self.destroy(log);
    }
}

impl NodeLog {
    renamed! {
        fn repeat_life(&mut Self) -> Lsn => append_noop;
        fn begin_life(&mut Self) -> Lsn => increment_boot_epoch;
        fn has_given_up(&Self, group: ShardId) -> bool => was_replica_removed;
        fn meet(&mut Self, member: NodeId, introduction: Introduction) -> Result<(), IdentityMismatch>
            => record_introduction;
        fn folder(&mut Self, new_id: u64) -> u64 => data_dir_id;
        fn give_up(&mut Self, group: ShardId, hard: HardState) => remove_replica;
        fn life(&Self) -> u64 => boot_epoch;
    }
}

impl<T> LocalGroup<T> {
    renamed! {
        fn propose_passing(&mut Self, entry: Entry, ticket: T) => propose_lazy;
        fn follow(&mut Self, ticket: T) => propose_barrier;
        fn is_to_be_hurried(&Self) -> bool => needs_urgent_sync;
    }
}

impl<D: Disk> Wal<D> {
    renamed! {
        fn room(&Self) -> DiskSpace => disk_space;
        fn look(&mut Self) => refresh_free_space;
        fn is_cramped(&Self) -> bool => is_low_on_space;
    }
}

impl<D: Disk> ScannedWal<D> {
    #[doc(hidden)]
    pub fn settle(self) -> Result<Wal<D>, WalError> {
        self.repair()
    }
}

impl Directory {
    renamed! {
        fn held(&Self, node: NodeId) -> usize => replicas_on;
    }

    #[doc(hidden)]
    pub fn found(shards: u16, replicas: u8, members: BTreeMap<NodeId, Member>) -> Self {
        Self::bootstrap(shards, replicas, members)
    }
}
