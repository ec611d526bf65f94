//! Opens a cluster member from the data recovered from its disk.

use super::backlog::BacklogStorage;
use super::cluster::cluster_id::BootstrapGracePeriod;
use super::cluster::members;
use super::health::PeerStatuses;
use super::leader::NodeContext;
use super::leader_table::LeaderTable;
use super::leadership_transfer::LeadershipTransfers;
use super::local_replicas::LocalReplicas;
use super::peer::PeerTable;
use super::peer::frame::Frames;
use super::shard_client::ShardClient;
use super::snapshot_encoding::SnapshotEncoders;
use super::ticks::TickSchedule;
use super::unlogged_publish::UnloggedReceiver;
use super::{FoundingKey, LEASE_RENEWAL_INTERVAL, OwnershipNode, validate};
use crate::api::{ClusterSetup, Recovered};
use crate::architecture::disk_quota::DiskQuota;
use crate::architecture::snapshot_policy::SnapshotPolicy;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::FormatError;
use crate::base::ids::{Lsn, NodeId, ShardId};
use crate::base::rng::Rng;
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::membership::identity::ClusterAffiliation;
use crate::membership::rollback::{self, FenceReason};
use crate::membership::{ClusterMetadata, PeerHello};
use crate::replication::node_log::{NodeLog, NodeLogError, OpenedNodeLog};
use crate::replication::replica::PersistentReplica as StoredReplica;
use crate::shard::{QueueLimits, ShardState};
use std::collections::BTreeMap;

/// Why a member cannot open its data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberOpenError {
    /// The log cannot be read.
    #[error("{0}")]
    Log(NodeLogError),
    /// The configured number of shards differs from the number in the stored data.
    #[error(
        "the data directory has {} shards with {} replicas each, but the configuration has {} shards with {} \
         replicas; the shard count cannot change, so configure the values that the cluster was created with",
        .recorded.0, .recorded.1, .configured.0, .configured.1
    )]
    OtherShape {
        /// The stored numbers of shards and of replicas per shard.
        recorded: (u16, u8),
        /// The configured numbers of shards and of replicas per shard.
        configured: (u16, u8),
    },
    /// The node has no data, and is not among the configured founding members.
    #[error("node {0} has no data and is not among the cluster's initial members")]
    NotFounder(NodeId),
    /// The cluster uses a feature level that this binary does not support.
    #[error(
        "the cluster uses feature level {used}, but this binary supports feature levels up to {newest}; \
         upgrade this node to the version that the other members run"
    )]
    Level {
        /// The cluster's feature level.
        used: FeatureLevel,
        /// The highest feature level that this binary supports.
        newest: FeatureLevel,
    },
    /// A stored replica contains data that this binary cannot apply.
    #[error("cannot load the replica of shard {group}: {why}")]
    Group {
        /// The replica's group.
        group: ShardId,
        /// Why the data is unreadable.
        why: FormatError,
    },
}

/// The settings for opening a cluster member, apart from those of its gateway.
pub struct MemberSetup {
    /// This node's ID.
    pub node: NodeId,
    /// The cluster configuration.
    pub cluster: ClusterSetup,
    /// The random seed for election timeouts, for the ID of this node's data directory, and for the
    /// cluster ID that this node proposes.
    pub seed: u64,
    /// The limits on queues, sessions, subscriptions and retained messages. Whenever this node
    /// becomes a shard's leader, it writes them to the shard's log, so that all replicas enforce
    /// the same limits.
    pub limits: QueueLimits,
    /// The WAL growth, in bytes since the last snapshot, that triggers a new snapshot. If twice the
    /// size of the last snapshot is larger, that is the threshold. A small state may be snapshotted
    /// earlier.
    pub snapshot_log_bytes: u64,
    /// The highest feature level at which a new cluster starts to serve while a founder is absent.
    pub founding_level: FeatureLevel,
}

impl OwnershipNode {
    /// Opens a member with the data recovered from its disk, as a build whose highest feature level is
    /// `max_level`.
    ///
    /// # Errors
    /// If the data cannot be read, or does not match the configuration. Nothing is modified in that
    /// case.
    pub(crate) fn open(
        max_level: FeatureLevel,
        key: FoundingKey,
        setup: MemberSetup,
        recovered: &Recovered,
        now: Instant,
    ) -> Result<Self, MemberOpenError> {
        let MemberSetup { node, cluster, seed, limits, snapshot_log_bytes, founding_level } = setup;
        let last = recovered.records.last().map(|record| record.lsn);
        let last = last.or(recovered.snapshot.as_ref().map(|snapshot| snapshot.upto)).unwrap_or_default();
        let OpenedNodeLog { mut log, replicas: mut found, metadata: recorded } =
            NodeLog::open_as(max_level, recovered).map_err(MemberOpenError::Log)?;
        check_levels(max_level, recorded.as_ref(), &found)?;
        let begins = recorded.is_none();
        let metadata = members::first_directory(node, &cluster, recorded, key.placement_policy())?;
        if !validate::is_valid_metadata(&metadata) {
            return Err(MemberOpenError::Log(NodeLogError::Metadata(FormatError::Malformed)));
        }
        let metadata = key.apply(metadata, begins, &mut found, &mut log);
        let placement = metadata.placement();
        let states = validate::restore_replicas(&found, placement)?;
        let fenced_by = match log.affiliation() {
            Some(ClusterAffiliation::Fenced { by }) => Some(by),
            Some(ClusterAffiliation::Member(_)) | None => log.fence().map(FenceReason::peer),
        };
        if begins {
            log.metadata(&metadata);
        }
        // The boot epoch of this start is not in the log yet: it is recorded below, after new
        // replicas are created. So add 1 to the previous epoch.
        let shard_client = ShardClient::new(node, log.boot_epoch() + 1, placement);
        let mut ownership = OwnershipNode {
            node,
            max_level,
            placement,
            placement_policy: key.placement_policy(),
            seed,
            limits,
            group_limits: cluster.groups,
            log,
            peers: PeerTable::new(node, max_level, founding_level),
            leaders: LeaderTable::new(cluster.shards),
            shard_client,
            unlogged: UnloggedReceiver::default(),
            gateway_level: metadata.level(),
            metadata,
            replicas: LocalReplicas::default(),

            changes: BTreeMap::new(),
            admin: super::cluster::admin::AdminRequests::default(),
            metadata_sync: super::cluster::metadata_sync::MetadataSync::default(),
            statuses: PeerStatuses::default(),
            broken_links: super::broken_links::BrokenLinks::default(),
            catch_up: super::catch_up::CatchUpProgress::Waiting,
            identity_candidate: Rng::from_seed(seed).fork("cluster identity").next_u64(),
            founding: BootstrapGracePeriod::new(now),
            fenced_by,
            transfers: LeadershipTransfers::default(),
            boot_epoch_record: Lsn(0),
            ticks: TickSchedule::new(now),
            next_renewal: now + LEASE_RENEWAL_INTERVAL,
            next_clock_check: now,
            clocks: super::clock_agreement::ClockReports::default(),
            snapshots: SnapshotPolicy::new(snapshot_log_bytes, 0),
            encoders: SnapshotEncoders::default(),
            backlog: BacklogStorage::default(),
            disk_quota: DiskQuota::default(),
            disk_stalls: super::disk_stall::DiskStalls::default(),
            disks: super::disk_space::DiskStatuses::default(),
            recovery: Some((recovered.records.len() as u64, last)),
        };
        ownership.open_replicas(found);
        for (shard, state) in states {
            ownership.replicas.get_mut(shard).expect("the replica was just opened").preload(state);
        }
        ownership.reconcile_replicas();
        let mut numbers = Rng::from_seed(seed).fork("introduction");
        let folder = ownership.log.data_dir_id(numbers.next_u64());
        ownership.log.increment_boot_epoch();
        let start = rollback::recorded_process_id(numbers.next_u64());
        let own = PeerHello { folder, boot_epoch: ownership.log.boot_epoch(), start };
        // The hello waits for this record. Otherwise a crash could lose a start that a peer
        // remembers, and the peer would take this directory for a copy.
        ownership.boot_epoch_record = ownership.log.record_start(own);
        ownership.peers.set_hello(own);
        Ok(ownership)
    }

    /// Applies the recovered entries one shard at a time, and frees each shard's temporary memory before
    /// the next. Replay seals segments again, although most of them are on disk.
    pub(super) fn replay(&mut self, turn: &mut LoopTurn, out: &mut Frames) {
        self.backlog.files.complete(turn);
        let cx = &mut NodeContext { turn, leaders: &self.leaders, linked: self.peers.linked(), out };
        for (_, replica) in self.replicas.iter_mut() {
            replica.advance(&mut self.log, cx);
            self.backlog.files.store(replica.state.segments_mut(), 0);
            let state_bytes = replica.state.size();
            replica.group_mut().compact_log(state_bytes);
            replica.group_mut().release_recovery_buffers();
        }
        self.replicas.meta_mut().into_iter().for_each(|meta| meta.group.release_recovery_buffers());
    }

    /// Emits the recovery event once. Its session and message counts reflect the snapshot: the
    /// entries after the snapshot are not applied until they are known to be committed.
    pub(super) fn emit_recovered(&mut self, turn: &mut LoopTurn) {
        let Some((entries, last)) = self.recovery.take() else { return };
        let counts = self.shard_states().map(ShardState::counts);
        let (sessions, messages) = counts.fold((0, 0), |sum, each| (sum.0 + each.0, sum.1 + each.1));
        turn.event(Event::Recovered { entries, last, sessions: sessions as u64, messages: messages as u64 });
        if let Some(by) = self.fenced_by {
            turn.event(match self.log.fence() {
                None => Event::EmptyMemberFenced { by },
                Some(FenceReason::Outdated { by }) => Event::OutdatedMemberFenced { by },
                Some(FenceReason::Diverged { shard, leader, index }) => {
                    Event::ReplicaDiverged { shard, leader, index }
                }
            });
        }
    }
}

/// Checks that a binary of feature level `max_level` can use the data on disk.
fn check_levels(
    max_level: FeatureLevel,
    metadata: Option<&ClusterMetadata>,
    replicas: &BTreeMap<ShardId, StoredReplica>,
) -> Result<(), MemberOpenError> {
    if let Some(level) = metadata.map(ClusterMetadata::level).filter(|level| *level > max_level) {
        return Err(MemberOpenError::Level { used: level, newest: max_level });
    }
    for (group, replica) in replicas {
        members::reader(max_level, *group)
            .check(replica)
            .map_err(|why| MemberOpenError::Group { group: *group, why })?;
    }
    Ok(())
}
