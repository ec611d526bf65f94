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
mod catch_up;
mod clock;
mod clock_agreement;
mod cluster;
mod dirty;
mod disk_space;
mod disk_stall;
mod dispatch;
mod entry_cache;
mod health;
pub(crate) mod inspect;
mod leader;
mod leader_table;
mod leadership_transfer;
mod local_replicas;
mod open;
pub(crate) mod peer;
mod replica;
mod shard_client;
mod slow_disks;
mod snapshot_decoding;
mod snapshot_encoding;
mod ticks;
mod unlogged_publish;
mod validate;

use crate::architecture::disk_quota::DiskQuota;
use crate::architecture::snapshot_policy::SnapshotPolicy;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Lsn, NodeId};
use crate::base::time::{Duration, Instant};
use crate::extension::PlacementPolicy;
use crate::gateway::LoopTurn;
use crate::limits::GroupLimits;
use crate::membership::{ClusterMetadata, META, MemberChange, ShardMap};
use crate::replication::node_log::NodeLog;
use crate::shard::{QueueLimits, ShardState};
use backlog::BacklogStorage;
use cluster::cluster_id::BootstrapGracePeriod;
pub use cluster::shard_key::FoundingKey;
use health::PeerStatuses;
use leader::NodeContext;
use leader_table::LeaderTable;
use leadership_transfer::LeadershipTransfers;
use local_replicas::LocalReplicas;
pub use open::{MemberOpenError, MemberSetup};
use peer::PeerTable;
pub use peer::frame::describe_frame;
use peer::frame::{Frame, Frames, OutgoingFrame};
use peer::heartbeats::HeartbeatBatch;
pub(super) use peer::traffic_class::split_by_purpose;
use shard_client::ShardClient;
use snapshot_encoding::SnapshotEncoders;
use std::collections::BTreeMap;
use ticks::{ElapsedTicks, TickSchedule};
use unlogged_publish::UnloggedReceiver;

/// Interval at which a gateway renews its lease with each shard.
const LEASE_RENEWAL_INTERVAL: Duration = Duration::from_millis(1_500);

/// Timeout after which an unanswered membership change is no longer retried. The operator may have
/// requested a different change by then.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// One node of an `ownership` cluster: its gateway's shard client, its replicas and its peer state.
pub struct OwnershipNode {
    node: NodeId,
    /// The highest feature level that this binary supports.
    max_level: FeatureLevel,
    placement: ShardMap,
    placement_policy: &'static dyn PlacementPolicy,
    seed: u64,
    limits: QueueLimits,
    group_limits: GroupLimits,
    log: NodeLog,
    peers: PeerTable,
    leaders: LeaderTable,
    shard_client: ShardClient,
    unlogged: UnloggedReceiver,
    /// This node's copy of the cluster metadata: the members and the replica assignments.
    metadata: ClusterMetadata,
    metadata_sync: cluster::metadata_sync::MetadataSync,
    replicas: LocalReplicas,

    /// Unanswered membership changes by request ID, each with the time it was requested.
    changes: BTreeMap<u64, (Instant, MemberChange)>,
    admin: cluster::admin::AdminRequests,
    /// The health status (links and led groups) that this node last sent, and those received from
    /// peers.
    statuses: PeerStatuses,
    broken_links: broken_links::BrokenLinks,
    catch_up: catch_up::CatchUpProgress,
    /// The random cluster ID that this node proposes as leader of the meta group.
    identity_candidate: u64,
    founding: BootstrapGracePeriod,
    /// The cluster's feature level, as last reported to the gateway.
    gateway_level: FeatureLevel,
    /// The peer that showed that this node's data is lost, outdated or diverged. While set, the node refuses
    /// clients and takes no part in the cluster. See [`OwnershipNode::fence_if_empty`] and
    /// [`NodeLog::fence`].
    fenced_by: Option<NodeId>,
    transfers: LeadershipTransfers,
    /// The WAL record of the current boot epoch. No request is sent to a shard before it is
    /// durable.
    boot_epoch_record: Lsn,
    ticks: TickSchedule,
    next_renewal: Instant,
    /// The next time at which to check whether the wall clock has jumped relative to the shards'
    /// clocks.
    next_clock_check: Instant,
    clocks: clock_agreement::ClockReports,
    snapshots: SnapshotPolicy,
    encoders: SnapshotEncoders,
    backlog: BacklogStorage,
    disk_quota: DiskQuota,
    disks: disk_space::DiskStatuses,
    disk_stalls: disk_stall::DiskStalls,
    /// The number of WAL records recovered after the snapshot, and the last LSN. `None` once the
    /// recovery event has been emitted.
    recovery: Option<(u64, Lsn)>,
}

impl OwnershipNode {
    /// The applied state of each shard of which this node has a replica.
    pub fn shard_states(&self) -> impl Iterator<Item = &ShardState> {
        self.replicas.iter().map(|(_, replica)| &replica.state)
    }

    /// Handles the loss of the link to `peer`.
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.peers.on_link_down(peer);
        self.statuses.on_peer_down(peer);
        self.transfers.on_peer_down(peer);
        self.shard_client.on_peer_down(peer);
        self.disks.on_peer_down(peer);
        self.disk_stalls.on_peer_down(peer);
        self.metadata_sync.on_peer_down(peer);
        self.leaders.on_peer_down(peer);
        self.replicas.on_peer_down(peer);
    }

    /// Ticks the Raft groups, and moves replicas and leaderships. Returns whether all groups are idle.
    fn tick_groups(
        &mut self,
        now: Instant,
        elapsed: ElapsedTicks,
        turn: &mut LoopTurn,
        out: &mut Frames,
    ) -> bool {
        self.discard_stale_appends();
        self.extend_snapshot_deadlines(now);
        if !self.disk_quota.is_short() {
            self.replicas.on_disk_space();
        }
        // Leaders raise their shards only to the cluster's feature level: other members may be older builds.
        let level = self.metadata.level();
        let watchers = self.peers.up().iter().filter(|_| elapsed.beats);
        let mut heartbeats =
            HeartbeatBatch::new(elapsed.beats.then_some(self.peers.linked()), watchers.copied().collect());
        let is_idle =
            self.replicas.on_tick(&self.log, self.peers.contacts(), elapsed, level, &mut heartbeats, turn);

        out.extend(heartbeats.into_frames());
        self.changes.retain(|_, (since, _)| now.saturating_since(*since) < CHANGE_TIMEOUT);
        self.poll_admin(now, out);
        self.poll_metadata_sync(turn, out);
        if !self.transfers.is_stopping() {
            self.reconfigure_groups(out);
        }
        self.poll_catch_up(now);
        self.help_stalled_followers();
        self.check_link_lag(elapsed.ticks, now, out);
        self.check_disk_latency(elapsed.ticks, now, turn, out);
        self.yield_to_better_connected(elapsed.ticks);
        self.balance(elapsed.ticks);
        is_idle
    }

    /// Advances the meta group, as [`OwnershipNode::advance_replicas`] does for shards. Returns true if it
    /// needs another pass in this event-loop turn.
    fn advance_meta(&mut self, turn: &mut LoopTurn, out: &mut Frames) -> bool {
        let Some(meta) = self.replicas.take_dirty_meta() else { return false };
        let mut messages = Vec::new();
        meta.group.advance(&mut self.log, &mut messages);
        out.extend(messages.into_iter().map(|(to, message)| {
            let frame = Frame::Raft { shard: META, message };
            OutgoingFrame { to, frame }
        }));
        let target_level = |metadata: &ClusterMetadata| self.peers.target_level(metadata);
        meta.identity.candidate = self.identity_candidate;
        let cx = &mut NodeContext { turn, leaders: &self.leaders, linked: self.peers.linked(), out };
        let metadata =
            meta.advance(target_level, self.placement_policy, &self.disks.full_members(self.node), cx);
        let (needs_advance, decided) = (meta.group.needs_advance(), meta.identity.decided.take());
        let is_dirty = !meta.group.is_settled(&self.log) || metadata.is_some();
        self.replicas.set_meta_dirty(is_dirty);
        if let Some(id) = decided {
            self.adopt_identity(id, out);
        }
        if let Some(metadata) = metadata {
            self.on_metadata(metadata, turn, out);
        }
        needs_advance
    }
}
