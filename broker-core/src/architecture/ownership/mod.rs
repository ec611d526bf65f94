//! The `ownership` architecture: shards are placed on a consistent-hash ring, and each shard is a
//! Raft group.
//!
//! A session belongs to the shard of its client identifier, and a message to the shard of its
//! topic, which queues it for subscribers. A logged publish is acknowledged only when a quorum of
//! that shard's replicas has it on disk. It then survives the loss of any minority, and a crash of
//! all nodes at once. `docs/internals` describes the protocol and its rationale.
//!
//! A PUBLISH passes through these modules in order: `shard_client/publish` and
//! `shard_client/requests` on the publisher's gateway (the node that the client is connected to),
//! `leader/request` on the shard's leader, `replica` on every node that applies the entry,
//! `leader/answer` on the leader again, and `shard_client/answers` back on the gateway.

mod advance;
mod architecture_impl;
mod arrivals;
mod backlog;
mod broken_links;
mod clock;
mod cluster;
mod dirty;
mod disk_space;
mod disk_stall;
mod health;
pub(crate) mod inspect;
mod leader;
mod leadership_transfer;
mod local_replicas;
mod open;
mod peer;
mod replica;
mod report;
mod shard_client;
mod snapshot_decoding;
mod snapshot_encoding;
mod ticks;
mod unlogged_publish;
mod validate;

use super::segment_files::SegmentFiles;
use crate::architecture::disk_quota::DiskQuota;
use crate::architecture::snapshot_policy::SnapshotPolicy;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Lsn, NodeId, ShardId, WriteId};
use crate::base::time::{Duration, Instant};
use crate::gateway::{Gateway, Intent};
use crate::limits::GroupLimits;
use crate::membership::{Change, Directory, Introduction, META, Placement};
use crate::replication::node_log::NodeLog;
use crate::shard::{QueueLimits, ShardState};
use cluster::cluster_id::FoundingGrace;
use cluster::meta_group::MetaReplica;
pub use cluster::shard_key::FoundingKey;
use health::Statuses;
use leadership_transfer::LeadershipTransfers;
use local_replicas::Replicas;
pub use open::{MemberOpenError, MemberSetup};
use peer::contacts::Contacts;
pub use peer::frame::describe_frame;
use peer::frame::{Frame, OutgoingFrame};
use peer::handshake::PeerHandshake;
use peer::heartbeats::Heartbeats;
use peer::link::{Links, SlowMembers};
use peer::piggyback::PiggybackQueue;
use shard_client::ShardClient;
use snapshot_encoding::SnapshotEncoders;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use ticks::Ticks;

/// Interval at which a gateway renews its lease with each shard.
const LEASE_RENEWAL_INTERVAL: Duration = Duration::from_millis(1_500);

/// Timeout after which an unanswered membership change is no longer retried. The operator may have
/// requested a different change by then.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of clients that a drained node disconnects per tick.
const DISCONNECTS_PER_TICK: usize = 64;

/// One node of an `ownership` cluster: its gateway's shard client, its replicas and its peer state.
pub struct Ownership {
    node: NodeId,
    /// The highest feature level that this binary supports.
    max_level: FeatureLevel,
    /// The highest feature level that each connected peer supports.
    peer_levels: BTreeMap<NodeId, FeatureLevel>,
    placement: Placement,
    seed: u64,
    limits: QueueLimits,
    group_limits: GroupLimits,
    log: NodeLog,
    shard_client: ShardClient,
    /// This node's copy of the cluster directory: the members and the replica assignments.
    directory: Directory,
    replicas: Replicas,
    /// This node's replica of the meta group, which replicates the directory.
    meta: Option<MetaReplica>,
    /// Dirty flag: whether the meta replica may need to be advanced.
    is_meta_dirty: bool,
    /// The last known leader of the meta group, and the highest term that a leader has announced.
    meta_leader: (Option<NodeId>, u64),
    /// Unanswered membership changes by request ID, each with the time it was requested.
    changes: BTreeMap<u64, (Instant, Change)>,
    admin: cluster::admin::AdminRequests,
    /// For each shard, the last known leader and the highest term that a leader has announced.
    leaders: Vec<(Option<NodeId>, u64)>,
    /// The health status (links and led groups) that this node last sent, and those received from
    /// peers.
    statuses: Statuses,
    /// Pending replies to [`Frame::DelegateAnswer`], which confirm that this node still follows a shard's
    /// leader. They are sent with the next heartbeats. Key: (leader, shard). Value: (term, sequence
    /// number of the last unlogged publish received from that leader).
    vouched: BTreeMap<(NodeId, ShardId), (u64, u64)>,
    /// The frames that wait for each link's window, and the chunks that have arrived.
    links: Links,
    slow_members: SlowMembers,
    broken_links: broken_links::BrokenLinks,
    /// Low-priority frames that wait to be piggybacked on other frames.
    piggyback: PiggybackQueue,
    /// The identity that this node sends in the peer handshake.
    introduction: Introduction,
    /// The random cluster ID that this node proposes as leader of the meta group.
    identity_candidate: u64,
    founding: FoundingGrace,
    /// Whether this start has founded the cluster above level 1, and has not reported that level yet.
    owes_level_event: bool,
    /// The peer that reported that this node has lost its data. While set, the node refuses clients
    /// and takes no part in the cluster. See [`Ownership::fence_if_empty`].
    fenced_by: Option<NodeId>,
    /// Links whose handshake is not complete.
    handshakes: BTreeMap<NodeId, PeerHandshake>,
    /// Connected peers that have completed the handshake.
    up: BTreeSet<NodeId>,
    /// The reachable nodes: this node, and the connected peers that have completed the handshake.
    linked: Vec<NodeId>,
    contacts: Contacts,
    transfers: LeadershipTransfers,
    /// A reusable buffer for outgoing frames.
    frame_buffer: Vec<OutgoingFrame>,
    /// Frames from this node to itself.
    loopback: VecDeque<Frame>,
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
    disk_quota: DiskQuota,
    disks: disk_space::Disks,
    disk_stalls: disk_stall::DiskStalls,
    segment_files: SegmentFiles,
    expiry_search: super::expiry_search::ExpirySearch,
    backlog_gauge: super::backlog_budget::BacklogGauge,
    segment_transfers: backlog::SegmentTransfers,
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

    /// Handles a client's request.
    pub fn on_intent(&mut self, intent: Intent, gateway: &mut Gateway) {
        if self.fenced_by.is_some()
            && let Intent::Attach { receipt, .. } = &intent
        {
            return gateway.close_unavailable(receipt.conn(), cluster::cluster_id::FENCED);
        }
        let mut out = self.take_frame_buffer();
        self.shard_client.on_intent(intent, gateway, &mut out);
        self.send(out, gateway);
    }

    /// Starts the handshake on a new link to a node that claims to be the member `peer`.
    pub fn on_peer_up(&mut self, peer: NodeId) {
        self.handshakes.insert(peer, PeerHandshake::default());
    }

    /// Puts a link into service after its handshake. Sends the peer the cluster identity, the
    /// directory, and an announcement for each group that this node leads.
    fn on_handshake_complete(&mut self, peer: NodeId, gateway: &mut Gateway) {
        self.up.insert(peer);
        self.update_linked();
        self.transfers.on_peer_up(peer);
        self.replicas.iter_mut_untracked().for_each(|(_, replica)| replica.on_peer_up(peer));
        let mut frames = Vec::new();
        if let Some(id) = self.cluster_id().filter(|_| self.exchanges_identity_with(peer)) {
            frames.push(Frame::Identity(Some(id)));
        }
        if self.directory.version() > 0 {
            frames.push(Frame::for_directory(&self.directory));
        }
        let meta = self.meta.as_ref().and_then(|meta| Some((META, meta.serving_since()?)));
        let leading =
            self.replicas.iter().filter_map(|(shard, replica)| Some((shard, replica.serving_since()?)));
        frames.extend(
            leading.chain(meta).map(|(shard, term)| Frame::LeaderAnnouncement { shard, term: term.0 }),
        );
        let frames = frames.into_iter().map(|frame| OutgoingFrame { to: peer, frame }).collect();
        self.send(frames, gateway);
    }

    /// Returns the meta replica for modification, and marks it dirty.
    fn meta_mut(&mut self) -> Option<&mut MetaReplica> {
        self.is_meta_dirty = true;
        self.meta.as_mut()
    }

    fn update_linked(&mut self) {
        self.is_meta_dirty = true;
        self.linked = self.up.iter().copied().chain([self.node]).collect();
    }

    /// Handles the loss of the link to `peer`.
    pub fn on_peer_down(&mut self, peer: NodeId) {
        self.handshakes.remove(&peer);
        self.peer_levels.remove(&peer);
        self.up.remove(&peer);
        self.update_linked();
        self.contacts.on_peer_down(peer);
        self.links.on_peer_down(peer);
        self.slow_members.on_peer_down(peer);
        self.piggyback.on_peer_down(peer);
        self.statuses.on_peer_down(peer);
        self.transfers.on_peer_down(peer);
        self.shard_client.on_peer_down(peer);
        self.disks.on_peer_down(peer);
        self.disk_stalls.on_peer_down(peer);
        for (leader, _) in self.leaders.iter_mut().filter(|(leader, _)| *leader == Some(peer)) {
            *leader = None;
        }
        if self.meta_leader.0 == Some(peer) {
            self.meta_leader.0 = None;
        }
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

    /// Drives elections, heartbeats, leases and other periodic work.
    pub fn on_timer(&mut self, now: Instant, gateway: &mut Gateway) {
        let mut out = Vec::new();
        if let Some(elapsed) = self.ticks.poll(now).filter(|_| !self.suspends_elections(now)) {
            self.discard_stale_appends();
            self.extend_snapshot_deadlines(now);
            let level = self.directory.level();
            let coalesces = elapsed.beats && level >= FeatureLevel::COALESCED_HEARTBEATS;
            let mut heartbeats = Heartbeats::new(coalesces.then_some(&self.linked));
            let mut is_idle =
                self.replicas.on_tick((&self.log, &self.contacts), elapsed, level, &mut heartbeats, gateway);
            self.is_meta_dirty = true;
            if let Some(meta) = &mut self.meta {
                if !heartbeats.coalesce(META, &mut meta.group) {
                    meta.group.tick_in_step(elapsed.ticks, elapsed.beats);
                }
                is_idle &= meta.group.is_idle();
            }
            out.extend(heartbeats.into_frames());
            self.changes.retain(|_, (since, _)| now.saturating_since(*since) < CHANGE_TIMEOUT);
            self.poll_admin(now, &mut out);
            if !self.is_stopping() {
                self.reconfigure_groups(&mut out);
            }
            self.report_founding_level(gateway);
            self.help_stalled_followers();
            self.check_link_lag(elapsed.ticks, now, &mut out);
            self.check_disk_latency(elapsed.ticks, now, gateway, &mut out);
            self.yield_to_better_connected(elapsed.ticks);
            self.balance(elapsed.ticks);
            gateway.redirect_clients(DISCONNECTS_PER_TICK);
            self.shard_client.expire_leases(gateway);
            self.shard_client.retry_timed_out_unlogged(now);
            // Send deferred and periodic frames together with the heartbeats.
            if elapsed.beats {
                self.piggyback.send_all(gateway);
                self.flush_vouch_confirmations(&mut out);
                self.share_status(&mut out);
                if self.next_renewal <= now {
                    self.next_renewal = now + LEASE_RENEWAL_INTERVAL;
                    self.shard_client.renew(gateway, &mut out);
                    self.shard_client.evict_idle_publishers(gateway.wall());
                }
            }
            if is_idle && !self.is_transferring_leadership() && !gateway.is_draining() {
                self.ticks.skip_idle_tick();
            }
        }
        self.send(out, gateway);
    }
}
