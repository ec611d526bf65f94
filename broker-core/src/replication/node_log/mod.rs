//! The write-ahead log (WAL) of a cluster node. All Raft groups on the node share it, so that one
//! fsync covers a whole event-loop turn.
//!
//! A record holds either an update of one group or node-wide metadata. Its meaning does not depend
//! on the records of other groups. The format is specified in `docs/reference/wal-format.md`.

pub(crate) mod inspect;
pub(crate) mod record;
mod recovery;
mod snapshot;
#[cfg(test)]
mod tests;

use super::local::WalWrite;
use super::replica::{HardState, LogEntry, PersistentReplica, SnapshotMeta, pieces};
use crate::api::{Recovered, Snapshot, WalRecord};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{LogIndex, Lsn, NodeId, ShardId, WriteId};
use crate::base::time::{ClockOffset, Duration, Instant};
use crate::membership::identity::{ClusterAffiliation, IDENTITY_SLOT};
use crate::membership::rollback::{self, FENCE_SLOT, FenceReason};
use crate::membership::{ClusterMetadata, IdentityMismatch, PeerHello};
use bytes::Bytes;
pub use record::NodeLogError;
use record::RecordBody;
pub use snapshot::NodeSnapshot;
use snapshot::PersistentNodeState;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The bounds of the age at which a deferred write becomes urgent, whatever delay the driver allows. That age
/// limits the lag of a standby, and the time for which a hung disk goes unnoticed.
pub(crate) const DEFERRAL_MIN: Duration = Duration::from_millis(600);
const DEFERRAL_MAX: Duration = Duration::from_secs(2);
/// The time that the driver has for its own sync of a deferred write.
const DEFERRAL_MARGIN: Duration = Duration::from_millis(100);

/// A node's WAL. Tracks which records are buffered, in flight and synced.
#[derive(Debug)]
pub struct NodeLog {
    /// The node's metadata. Its `replicas` map stays empty, because the Raft groups own the replicas.
    node: PersistentNodeState,
    last: Lsn,
    durable: Lsn,
    /// The last record whose sync somebody waits for.
    awaited: Lsn,
    /// The last record of the last urgent write. Later writes are deferred.
    last_urgent: Lsn,
    unwritten: Vec<WalRecord>,
    unwritten_bytes: u64,
    /// The groups with records in `unwritten`.
    groups: BTreeSet<ShardId>,
    writes: VecDeque<InFlightWrite>,
    next_write: WriteId,
    log_bytes: u64,
    /// The age at which a deferred write becomes urgent.
    deferral: Duration,
}

/// The state recovered from a node's disk.
#[derive(Debug)]
pub struct OpenedNodeLog {
    /// The log, ready for appending.
    pub log: NodeLog,
    /// The recovered replicas, by shard.
    pub replicas: BTreeMap<ShardId, PersistentReplica>,
    /// The last recorded cluster metadata; `None` on the node's first start.
    pub metadata: Option<ClusterMetadata>,
}

#[derive(Debug)]
struct InFlightWrite {
    id: WriteId,
    last: Lsn,
    /// When the write was submitted, or became urgent.
    at: Instant,
    groups: BTreeSet<ShardId>,
}

impl NodeLog {
    /// Opens the log from the recovered snapshot and records.
    ///
    /// # Errors
    /// If the snapshot or a record cannot be decoded, or the records are inconsistent.
    pub fn open(recovered: &Recovered) -> Result<OpenedNodeLog, NodeLogError> {
        NodeLog::open_as(FeatureLevel::NEWEST, recovered)
    }

    /// Opens the log as a binary whose highest feature level is `max_level` would.
    ///
    /// # Errors
    /// As [`NodeLog::open`].
    pub(crate) fn open_as(
        max_level: FeatureLevel,
        recovered: &Recovered,
    ) -> Result<OpenedNodeLog, NodeLogError> {
        let mut found = recovery::read(max_level, recovered)?;
        let (replicas, metadata) = (std::mem::take(&mut found.node.replicas), found.node.metadata.clone());
        let log = NodeLog {
            node: found.node,
            last: found.last,
            durable: found.last,
            awaited: found.last,
            last_urgent: found.last,
            unwritten: Vec::new(),
            unwritten_bytes: 0,
            groups: BTreeSet::new(),
            writes: VecDeque::new(),
            next_write: WriteId(1),
            log_bytes: found.log_bytes,
            deferral: DEFERRAL_MIN,
        };
        Ok(OpenedNodeLog { log, replicas, metadata })
    }

    /// The node's boot epoch: the number of process starts with this data directory. 0 before the
    /// first start.
    pub(crate) fn boot_epoch(&self) -> u64 {
        self.node.boot_epoch
    }

    /// Appends a record that changes no state: it stores the current boot epoch again.
    pub(crate) fn append_noop(&mut self) -> Lsn {
        self.push(&RecordBody::BootEpoch(self.node.boot_epoch))
    }

    /// Increments the boot epoch. The new epoch must not be used until the returned record is
    /// synced: see [`NodeLog::durable`].
    ///
    /// # Panics
    /// If the boot epoch overflows.
    pub fn increment_boot_epoch(&mut self) -> Lsn {
        self.node.boot_epoch = self.node.boot_epoch.checked_add(1).expect("the boot epoch does not overflow");
        self.push(&RecordBody::BootEpoch(self.node.boot_epoch))
    }

    /// Makes the next write urgent, unless the sync of `record` has been requested before. Only the updates
    /// of Raft groups need this call: every other record is urgent.
    pub(crate) fn request_sync(&mut self, record: Lsn) {
        self.awaited = self.awaited.max(record);
    }

    /// Sets for how long the driver lets a deferred write wait.
    pub(crate) fn set_sync_delay(&mut self, delay: Duration) {
        self.deferral = delay.saturating_add(DEFERRAL_MARGIN).clamp(DEFERRAL_MIN, DEFERRAL_MAX);
    }

    /// Takes the records appended since the last call as one write. `now` is the time of the
    /// current event-loop turn.
    pub fn take_write(&mut self, now: Instant) -> Option<WalWrite> {
        if self.deferred_since().is_some_and(|since| now.saturating_since(since) >= self.deferral) {
            self.request_sync(self.last);
        }
        let is_awaited = self.awaited > self.last_urgent.max(self.durable);
        if is_awaited {
            self.end_deferral(now);
        }
        if self.unwritten.is_empty() {
            return None;
        }
        let id = self.next_write;
        self.next_write = id.next();
        self.writes.push_back(InFlightWrite {
            id,
            last: self.last,
            at: now,
            groups: std::mem::take(&mut self.groups),
        });
        self.unwritten_bytes = 0;
        let urgent = is_awaited && !buggify!(DeferredSync);
        Some(WalWrite { id, records: std::mem::take(&mut self.unwritten), urgent })
    }

    /// Prepares an urgent write, whose sync covers the deferred ones.
    fn end_deferral(&mut self, now: Instant) {
        if self.unwritten.is_empty() {
            self.append_noop();
        }
        let last_urgent = std::mem::replace(&mut self.last_urgent, self.last);
        // The time of the deferral is no disk latency.
        for write in self.writes.iter_mut().rev().take_while(|write| write.last > last_urgent) {
            write.at = now;
        }
    }

    /// When the oldest write in flight was submitted, if no write in flight is urgent.
    pub(crate) fn deferred_since(&self) -> Option<Instant> {
        self.writes.front().filter(|write| write.last > self.last_urgent).map(|write| write.at)
    }

    /// Notes that `write` and all earlier writes are synced. Returns the groups with records in
    /// those writes, which the caller must advance.
    pub fn persisted(&mut self, write: WriteId) -> BTreeSet<ShardId> {
        let mut groups = BTreeSet::new();
        // Complete only the writes up to `write`: later ones may have been submitted after its fsync began.
        while let Some(mut writing) = self.writes.pop_front_if(|writing| writing.id <= write) {
            self.durable = writing.last;
            groups.append(&mut writing.groups);
        }
        groups
    }

    /// The LSN of the last appended record.
    pub(crate) fn last(&self) -> Lsn {
        self.last
    }

    /// The LSN up to which all records are synced.
    pub fn durable(&self) -> Lsn {
        self.durable
    }

    /// How long the oldest urgent write has waited for its fsync.
    pub(crate) fn unsynced_age(&self, now: Instant) -> Duration {
        let oldest = self.writes.front().filter(|write| write.last <= self.last_urgent);
        oldest.map_or(Duration::ZERO, |write| now.saturating_since(write.at))
    }

    /// Whether all unsynced records are in one write, one per Raft group, and each group satisfies `predicate`.
    pub(crate) fn is_syncing_only(&self, predicate: impl Fn(ShardId) -> bool) -> bool {
        self.writes.front().is_some_and(|write| {
            write.groups.len() as u64 == self.last.0 - self.durable.0
                && write.groups.iter().all(|group| predicate(*group))
        })
    }

    /// Whether all appended records are synced.
    pub fn is_idle(&self) -> bool {
        self.unwritten.is_empty() && self.writes.is_empty()
    }

    /// Bytes of records since the last snapshot.
    pub fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    /// Bytes of records since the last call of [`NodeLog::take_write`].
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes
    }

    /// Builds a snapshot of the node. `replicas` must hold the current state of all its replicas:
    /// an omitted group is lost when the WAL is compacted.
    ///
    /// # Panics
    /// If a record was appended since the last [`NodeLog::take_write`]. The snapshot would include
    /// that record's effect but be stored before it.
    pub fn snapshot(&mut self, replicas: BTreeMap<ShardId, PersistentReplica>) -> Snapshot {
        self.begin_snapshot(replicas).complete([])
    }

    /// Begins a snapshot of the node. The encoded shard states may be supplied later, through
    /// [`NodeSnapshot::complete`], but must reflect the state at the time of this call.
    ///
    /// # Panics
    /// As [`NodeLog::snapshot`].
    pub(crate) fn begin_snapshot(&mut self, replicas: BTreeMap<ShardId, PersistentReplica>) -> NodeSnapshot {
        assert!(self.unwritten.is_empty(), "take the pending write before starting a snapshot");
        self.log_bytes = 0;
        // Keep the votes of removed replicas, because the snapshot replaces the records that store them.
        let node_state = PersistentNodeState { replicas, ..self.node.clone() };
        NodeSnapshot { upto: self.last, node_state }
    }

    /// Returns the ID of the data directory. If there is none yet, records `new_id` as the ID.
    pub(crate) fn data_dir_id(&mut self, new_id: u64) -> u64 {
        if self.node.data_dir_id.is_none() {
            self.node.data_dir_id = Some(new_id);
            self.push(&RecordBody::DataDirId(new_id));
        }
        self.node.data_dir_id.unwrap_or(new_id)
    }

    /// Checks `hello`, the data directory ID, boot epoch and process ID of a peer that
    /// claims to be `member`, against the values that this member last reported, and records it.
    ///
    /// # Errors
    /// If the peer cannot be that member. Nothing is recorded in that case.
    pub(crate) fn record_hello(&mut self, member: NodeId, hello: PeerHello) -> Result<(), IdentityMismatch> {
        let known = self.node.hellos.get(&member);
        known.map_or(Ok(()), |known| hello.follows(known))?;
        if known != Some(&hello) {
            self.node.hellos.insert(member, hello);
            self.push(&RecordBody::PeerHelloSeen { member, hello });
        }
        Ok(())
    }

    /// The data directory ID, boot epoch and process ID that `member` last reported.
    pub(crate) fn hello_of(&self, member: NodeId) -> Option<PeerHello> {
        self.node.hellos.get(&member).copied()
    }

    /// The nodes that have ever introduced themselves to this one. The reserved IDs follow theirs.
    pub(crate) fn introduced(&self) -> impl Iterator<Item = NodeId> {
        self.node.hellos.keys().copied().take_while(|node| *node < FENCE_SLOT)
    }

    /// The cluster that this data directory belongs to, if that is known.
    pub(crate) fn affiliation(&self) -> Option<ClusterAffiliation> {
        self.hello_of(IDENTITY_SLOT).and_then(ClusterAffiliation::from_stored)
    }

    /// Records the cluster that this data directory belongs to.
    pub(crate) fn set_affiliation(&mut self, affiliation: ClusterAffiliation) {
        self.write_slot(IDENTITY_SLOT, affiliation.to_stored());
    }

    /// Adds this process to the history of starts. No peer may learn `own` until the returned record is
    /// synced.
    pub(crate) fn record_start(&mut self, own: PeerHello) -> Lsn {
        self.write_slot(rollback::start_slot(own.boot_epoch), own)
    }

    /// Whether this data directory has had the start `known`.
    pub(crate) fn has_started_as(&self, known: PeerHello) -> bool {
        rollback::is_in_history(known, self.hello_of(rollback::start_slot(known.boot_epoch)))
    }

    /// Why this data directory must stay out of its cluster, if it must.
    pub(crate) fn fence(&self) -> Option<FenceReason> {
        self.hello_of(FENCE_SLOT).and_then(FenceReason::from_stored)
    }

    /// Records `fence`, unless the data directory already has one.
    pub(crate) fn set_fence(&mut self, fence: FenceReason) {
        if self.fence().is_none() {
            self.write_slot(FENCE_SLOT, fence.to_stored());
        }
    }

    /// Stores a value under a reserved node ID.
    fn write_slot(&mut self, slot: NodeId, hello: PeerHello) -> Lsn {
        self.node.hellos.insert(slot, hello);
        self.push(&RecordBody::PeerHelloSeen { member: slot, hello })
    }

    /// For each shard, the last recorded offset between this node's wall clock and the shard's
    /// clock for session and message expiry. A missing shard has offset 0.
    pub(crate) fn clocks(&self) -> &BTreeMap<ShardId, ClockOffset> {
        &self.node.clocks
    }

    /// Records each shard's offset from this node's wall clock, replacing all previous offsets.
    pub(crate) fn set_clocks(&mut self, clocks: BTreeMap<ShardId, ClockOffset>) {
        self.push(&RecordBody::Clocks(clocks.clone()));
        self.node.clocks = clocks;
    }

    /// Records this node's current copy of the cluster metadata: the members and their replica
    /// assignments.
    pub(crate) fn metadata(&mut self, metadata: &ClusterMetadata) {
        let earlier = self.node.metadata.replace(metadata.clone());
        if let Some(update) = earlier.and_then(|earlier| metadata.update_since(earlier.settings().revision()))
        {
            self.push(&RecordBody::MetadataUpdate(update));
            return;
        }
        self.push(&match metadata.level() {
            FeatureLevel::FIRST => RecordBody::Metadata(metadata.clone()),
            _ => RecordBody::Cluster(metadata.encode()),
        });
    }

    /// Records the removal of this node's replica of `group`. Its hard state `hard` is kept, so
    /// that a later replica cannot vote twice in a term.
    pub(crate) fn remove_replica(&mut self, group: ShardId, hard: HardState) {
        self.node.removed_replicas.insert(group, hard);
        self.push(&RecordBody::ReplicaRemoved { group });
    }

    /// The hard state of this node's removed replica of `group`, or the default if there is none.
    pub(crate) fn voted(&self, group: ShardId) -> HardState {
        self.node.removed_replicas.get(&group).copied().unwrap_or_default()
    }

    /// Whether this node's replica of `group` was removed and has not been recreated.
    pub fn was_replica_removed(&self, group: ShardId) -> bool {
        self.node.removed_replicas.contains_key(&group)
    }

    /// Records an update of a group: its hard state, if changed, and new entries, which overwrite
    /// the group's Raft log from index `first` on.
    pub(crate) fn append_update(
        &mut self,
        group: ShardId,
        hard: Option<HardState>,
        first: LogIndex,
        entries: Vec<LogEntry>,
    ) -> Lsn {
        self.groups.insert(group);
        let mut hard = hard;
        let mut first = first;
        let pieces: Vec<_> = pieces(&entries).collect();
        if pieces.len() <= 1 {
            return self.push(&RecordBody::GroupUpdate { group, hard, first, entries });
        }
        // The hard state goes into the first record, so that no entry survives a crash without its term.
        for piece in pieces {
            self.push(&RecordBody::GroupUpdate { group, hard: hard.take(), first, entries: piece.to_vec() });
            first = LogIndex(first.0 + piece.len() as u64);
        }
        self.last
    }

    /// Records that the state of `group` is replaced by the snapshot `chunks`, taken at log
    /// position `base`, and that its Raft log is emptied.
    pub(crate) fn append_snapshot(&mut self, group: ShardId, base: &SnapshotMeta, chunks: &[Bytes]) -> Lsn {
        self.groups.insert(group);
        self.node.removed_replicas.remove(&group);
        if base.index > LogIndex(1) && buggify!(OrphanedSnapshotPiece) {
            self.push(&RecordBody::SnapshotPiece { group, piece: Bytes::from_static(b"orphan") });
        }
        for piece in chunks {
            self.push(&RecordBody::SnapshotPiece { group, piece: piece.clone() });
        }
        let pieces = u32::try_from(chunks.len()).expect("the piece count fits u32");
        // `Base` comes last. Recovery ignores pieces without it, so a crash leaves the old replica intact.
        self.push(&RecordBody::Base { group, base: base.clone(), pieces })
    }

    fn push(&mut self, body: &RecordBody) -> Lsn {
        self.last = self.last.next();
        count_variant!(body);
        if !matches!(body, RecordBody::GroupUpdate { .. }) {
            self.request_sync(self.last);
        }
        let body = body.encode();
        self.log_bytes += body.len() as u64;
        self.unwritten_bytes += body.len() as u64;
        self.unwritten.push(WalRecord { lsn: self.last, body });
        self.last
    }
}
