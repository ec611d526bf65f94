//! The `ownership` architecture: shards are placed on a consistent-hash ring, and each shard is a
//! Raft group.
//!
//! A session belongs to the shard of its client identifier, and a message to the shard of its
//! topic, which queues it for subscribers. A logged publish is acknowledged only when a quorum of
//! that shard's replicas has it on disk. It then survives the loss of any minority, and a crash of
//! all nodes at once. `docs/internals` describes the protocol and its rationale.
//!
//! Only the entry points (`architecture_impl`, `dispatch`, `inspect`, `cluster/admin`) and `shard_client`
//! see the gateway. `docs/internals/overview.md` follows a PUBLISH through the modules.

mod architecture_impl;
mod arrivals;
mod backlog;
mod broken_links;
mod clock;
mod cluster;
mod dirty;
mod disk_space;
mod disk_stall;
mod dispatch;
mod health;
pub(crate) mod inspect;
mod leader;
mod leader_table;
mod leadership_transfer;
mod local_replicas;
mod open;
mod peer;
mod replica;
mod shard_client;
mod snapshot_decoding;
mod snapshot_encoding;
mod ticks;
mod unlogged_publish;
mod validate;

use crate::api::Output;
use crate::architecture::disk_quota::DiskQuota;
use crate::architecture::snapshot_policy::SnapshotPolicy;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Lsn, NodeId, WriteId};
use crate::base::time::{Duration, Instant};
use crate::gateway::Turn;
use crate::limits::GroupLimits;
use crate::membership::{Change, Directory, META, Placement};
use crate::replication::node_log::NodeLog;
use crate::shard::{QueueLimits, ShardState};
use backlog::Backlog;
use cluster::cluster_id::FoundingGrace;
use cluster::meta_group::MetaReplica;
pub use cluster::shard_key::FoundingKey;
use health::Statuses;
use leader::NodeContext;
use leader_table::LeaderTable;
use leadership_transfer::LeadershipTransfers;
use local_replicas::Replicas;
pub use open::{MemberOpenError, MemberSetup};
use peer::Peers;
pub use peer::frame::describe_frame;
use peer::frame::{Frame, Frames, OutgoingFrame};
use peer::heartbeats::Heartbeats;
use shard_client::ShardClient;
use snapshot_encoding::{SnapshotEncoders, size_of};
use std::collections::BTreeMap;
use ticks::{Elapsed, Ticks};
use unlogged_publish::UnloggedReceiver;

/// Interval at which a gateway renews its lease with each shard.
const LEASE_RENEWAL_INTERVAL: Duration = Duration::from_millis(1_500);

/// Timeout after which an unanswered membership change is no longer retried. The operator may have
/// requested a different change by then.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// One node of an `ownership` cluster: its gateway's shard client, its replicas and its peer state.
pub struct Ownership {
    node: NodeId,
    /// The highest feature level that this binary supports.
    max_level: FeatureLevel,
    placement: Placement,
    seed: u64,
    limits: QueueLimits,
    group_limits: GroupLimits,
    log: NodeLog,
    peers: Peers,
    leaders: LeaderTable,
    shard_client: ShardClient,
    unlogged: UnloggedReceiver,
    /// This node's copy of the cluster directory: the members and the replica assignments.
    directory: Directory,
    directory_sync: cluster::directory_sync::DirectorySync,
    replicas: Replicas,
    /// This node's replica of the meta group, which replicates the directory.
    meta: Option<MetaReplica>,
    /// Dirty flag: whether the meta replica may need to be advanced.
    is_meta_dirty: bool,
    /// Unanswered membership changes by request ID, each with the time it was requested.
    changes: BTreeMap<u64, (Instant, Change)>,
    admin: cluster::admin::AdminRequests,
    /// The health status (links and led groups) that this node last sent, and those received from
    /// peers.
    statuses: Statuses,
    broken_links: broken_links::BrokenLinks,
    /// The random cluster ID that this node proposes as leader of the meta group.
    identity_candidate: u64,
    founding: FoundingGrace,
    /// Whether this start has founded the cluster above level 1, and has not reported that level yet.
    owes_level_event: bool,
    /// The peer that reported that this node has lost its data. While set, the node refuses clients
    /// and takes no part in the cluster. See [`Ownership::fence_if_empty`].
    fenced_by: Option<NodeId>,
    transfers: LeadershipTransfers,
    /// The WAL record of the current boot epoch. No request is sent to a shard before it is
    /// durable.
    boot_epoch_record: Lsn,
    ticks: Ticks,
    next_renewal: Instant,
    /// The next time at which to check whether the wall clock has jumped relative to the shards'
    /// clocks.
    next_clock_check: Instant,
    snapshots: SnapshotPolicy,
    encoders: SnapshotEncoders,
    backlog: Backlog,
    disk_quota: DiskQuota,
    disks: disk_space::Disks,
    disk_stalls: disk_stall::DiskStalls,
    /// The number of WAL records recovered after the snapshot, and the last LSN. `None` once the
    /// recovery event has been emitted.
    recovery: Option<(u64, Lsn)>,
}

impl Ownership {
    /// The node's boot epoch, which increases with every start.
    pub fn boot_epoch(&self) -> u64 {
        self.log.boot_epoch()
    }

    /// This node's copy of the cluster directory. It may be stale.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The applied state of each shard of which this node has a replica.
    pub fn shard_states(&self) -> impl Iterator<Item = &ShardState> {
        self.replicas.iter().map(|(_, replica)| &replica.state)
    }

    /// Starts the handshake on a new link to a node that claims to be the member `peer`.
    pub fn on_peer_up(&mut self, peer: NodeId) {
        self.peers.on_link_up(peer);
    }

    /// Returns the meta replica for modification, and marks it dirty.
    fn meta_mut(&mut self) -> Option<&mut MetaReplica> {
        self.is_meta_dirty = true;
        self.meta.as_mut()
    }

    /// Handles the loss of the link to `peer`.
    pub fn on_peer_down(&mut self, peer: NodeId) {
        self.peers.on_link_down(peer);
        self.statuses.on_peer_down(peer);
        self.transfers.on_peer_down(peer);
        self.shard_client.on_peer_down(peer);
        self.disks.on_peer_down(peer);
        self.disk_stalls.on_peer_down(peer);
        self.directory_sync.on_peer_down(peer);
        self.leaders.on_peer_down(peer);
        if let Some(meta) = self.meta_mut() {
            meta.group.unreachable(peer);
        }
        for (_, replica) in self.replicas.iter_mut() {
            replica.on_peer_down(peer);
        }
    }

    /// Handles the report that `write` and all earlier writes are durable.
    pub fn on_persisted(&mut self, write: WriteId) {
        for shard in self.log.persisted(write) {
            match shard {
                META => self.is_meta_dirty = true,
                shard => self.replicas.on_persisted(shard),
            }
        }
    }

    /// Handles the report that the node's snapshot is durable.
    pub fn on_snapshot_stored(&mut self) {
        self.snapshots.end(true);
    }

    /// Ticks the Raft groups, and moves replicas and leaderships. Returns whether all groups are idle.
    fn tick_groups(&mut self, now: Instant, elapsed: Elapsed, turn: &mut Turn, out: &mut Frames) -> bool {
        self.discard_stale_appends();
        self.extend_snapshot_deadlines(now);
        // Leaders raise their shards to the cluster's level. Other members may not support this binary's.
        let level = self.directory.level();
        let coalesces = elapsed.beats && level >= FeatureLevel::COALESCED_HEARTBEATS;
        let mut heartbeats = Heartbeats::new(coalesces.then_some(self.peers.linked()));
        let mut is_idle =
            self.replicas.on_tick(&self.log, self.peers.contacts(), elapsed, level, &mut heartbeats, turn);
        self.is_meta_dirty = true;
        if let Some(meta) = &mut self.meta {
            if !heartbeats.coalesce(META, &mut meta.group) {
                meta.group.tick_in_step(elapsed.ticks, elapsed.beats);
            }
            is_idle &= meta.group.is_idle();
        }
        out.extend(heartbeats.into_frames());
        self.changes.retain(|_, (since, _)| now.saturating_since(*since) < CHANGE_TIMEOUT);
        self.poll_admin(now, out);
        self.poll_directory_sync(turn, out);
        if !self.is_stopping() {
            self.reconfigure_groups(out);
        }
        self.report_founding_level(turn);
        self.help_stalled_followers();
        self.check_link_lag(elapsed.ticks, now, out);
        self.check_disk_latency(elapsed.ticks, now, turn, out);
        self.yield_to_better_connected(elapsed.ticks);
        self.balance(elapsed.ticks);
        is_idle
    }

    /// Advances the meta group, as [`Ownership::advance`] does for shards. Returns true if it needs
    /// another pass in this event-loop turn.
    fn advance_meta(&mut self, turn: &mut Turn, out: &mut Frames) -> bool {
        let dirty = std::mem::take(&mut self.is_meta_dirty);
        let Some(meta) = self.meta.as_mut().filter(|_| dirty) else { return false };
        let mut messages = Vec::new();
        meta.group.advance(&mut self.log, &mut messages);
        out.extend(messages.into_iter().map(|(to, message)| {
            let frame = Frame::Raft { shard: META, message };
            OutgoingFrame { to, frame }
        }));
        let common_level = |directory: &Directory| self.peers.common_level(directory);
        meta.identity.candidate =
            (self.max_level >= FeatureLevel::CLUSTER_IDENTITY).then_some(self.identity_candidate);
        let cx = &mut NodeContext { turn, leaders: &self.leaders, linked: self.peers.linked(), out };
        let directory = meta.advance(common_level, &self.disks.full_members(self.node), cx);
        let needs_advance = meta.group.needs_advance();
        self.is_meta_dirty = !meta.group.is_settled(&self.log) || directory.is_some();
        if let Some(id) = meta.identity.decided.take() {
            self.adopt_identity(id, out);
        }
        if let Some(directory) = directory {
            self.on_directory(directory, turn, out);
        }
        needs_advance
    }

    /// Emits the pending WAL write, starts or continues a snapshot, and sets the next timer deadline.
    fn finish_turn(&mut self, now: Instant, turn: &mut Turn) {
        self.share_disk_status(turn);
        if self.snapshots.needs_record(self.log.log_bytes(), &self.disk_quota, now) {
            self.log.append_noop();
        }
        if let Some(write) = self.log.take_write(now) {
            turn.output(Output::Persist { write: write.id, records: write.records, urgent: write.urgent });
            if buggify!(SnapshotDuringChange) {
                self.snapshot_if_changing(now, turn);
            }
        }
        let state_bytes = || size_of(&self.replicas);
        if self.snapshots.is_due(self.log.log_bytes(), state_bytes, &self.disk_quota, now) {
            self.begin_snapshot(now, turn);
        }
        let next_slice = self.encode(now, turn).into_iter().chain(self.decode(now, turn)).min();
        let next_batch = self.peers.send_paced(turn);
        let next = next_slice.into_iter().chain(next_batch).fold(self.ticks.next(), Instant::min);
        turn.wake_at(next);
    }

    #[inline]
    fn send(&mut self, frames: Frames, turn: &mut Turn) {
        self.peers.send(frames, self.directory.level(), self.placement, turn);
    }
}
