//! Cluster membership on this node: applies the metadata, which determines the replicas that the
//! node holds and whether it serves clients.
//!
//! The cluster's feature level gates new formats and behaviour during rolling upgrades.
//! Each member lists the feature levels that it supports in the peer handshake. The leader of the
//! meta group raises the cluster's level when it is connected to every member and all of them
//! support a higher one. A member that does not support the cluster's level receives only a
//! rejection. A cluster below [`FeatureLevel::OLDEST_SERVED`], such as a new one, serves no client. It rises to
//! the level of the linked members with a majority.

use super::meta_group;
use super::meta_group::MetaReplica;
use crate::api::{ClusterSetup, Output};
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::architecture::ownership::replica::ShardReplica;
use crate::architecture::ownership::{MemberOpenError, OwnershipNode, replica};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, ShardId};
use crate::base::time::Instant;
use crate::event::Event;
use crate::extension::PlacementPolicy;
use crate::gateway::LoopTurn;
use crate::membership::{ClusterMetadata, META, MemberChange, MemberChangeError};
use crate::raft::{FormatValidator, GroupSetup, RaftGroup};
use crate::replication::replica::PersistentReplica as StoredReplica;
use std::collections::BTreeMap;

impl OwnershipNode {
    /// Opens the replicas that were found on disk.
    pub(crate) fn open_replicas(&mut self, recovered: BTreeMap<ShardId, StoredReplica>) {
        for (group, replica) in recovered {
            let opened = RaftGroup::open(self.group_setup(group), replica, &self.log);
            self.add_replica(group, opened);
        }
    }

    /// Creates and removes local replicas to match the assignments in the metadata. Returns the events.
    pub(crate) fn reconcile_replicas(&mut self) -> Vec<Event> {
        let mut changed = Vec::new();
        for (group, assignment) in self.metadata.assignments().clone() {
            let is_assigned = assignment.replicas.contains(&self.node);
            let exists = self.replicas.group(group).is_some();
            if is_assigned && !exists {
                let setup = self.group_setup(group);
                // The initial replicas bootstrap the group. Replicas added later receive a
                // snapshot.
                let bootstraps = assignment.epoch == 0 && !self.log.was_replica_removed(group);
                let replica = if bootstraps {
                    let snapshot =
                        if group == META { MetaReplica::chunks(&self.metadata) } else { Vec::new() };
                    RaftGroup::bootstrap(setup, &assignment.replicas, snapshot, &mut self.log)
                } else {
                    RaftGroup::join(setup, &mut self.log)
                };
                self.add_replica(group, replica);
                marker!(ReplicaJoined, if !bootstraps);
                changed.push(Event::ReplicaBegun { shard: group });
            }
            // The reconfiguration is complete, so the group's committed configuration excludes this
            // node and the replica can be deleted.
            if !is_assigned && exists && assignment.settled {
                self.replicas.destroy(group, &mut self.log);
                marker!(ReplicaRemoved);
                changed.push(Event::ReplicaGivenUp { shard: group });
            }
        }
        changed
    }

    /// Adopts metadata from a peer or from the local meta replica, if it is newer and
    /// compatible, and forwards it to all peers. The caller must then call
    /// [`OwnershipNode::report_directory_since`].
    pub(crate) fn on_metadata(&mut self, metadata: ClusterMetadata, turn: &mut LoopTurn, out: &mut Frames) {
        if !self.is_successor(&metadata, turn) || !self.admit_metadata(&metadata) {
            return;
        }
        let revision = self.metadata.settings().revision();
        marker!(MetadataAdopted);
        self.refuse_outdated_peers(&metadata, turn);
        self.placement = metadata.placement();
        self.shard_client.placement = self.placement;
        self.log.metadata(&metadata);
        self.statuses.on_metadata(&self.metadata, &metadata);
        self.metadata = metadata;
        self.reconcile_replicas().into_iter().for_each(|event| turn.event(event));
        let frame = self.metadata_offer(revision);
        out.extend(self.peers.up().iter().map(|to| OutgoingFrame { to: *to, frame: frame.clone() }));
        self.request_metadata(out);
    }

    /// Whether `metadata` is newer than this node's, and compatible. An event reports an incompatible one.
    pub(super) fn is_successor(&self, metadata: &ClusterMetadata, turn: &mut LoopTurn) -> bool {
        if metadata.version() <= self.metadata.version() {
            return false;
        }
        let is_compatible = self.metadata.is_compatible_with(metadata);
        if !is_compatible {
            let founded = |metadata: &ClusterMetadata| (metadata.shape().0, metadata.founding_replicas());
            turn.event(Event::OtherShape { cluster: founded(metadata), own: founded(&self.metadata) });
        }
        is_compatible
    }

    /// Handles an operator's request for a membership change.
    pub(crate) fn request_change(&mut self, request: u64, change: MemberChange, turn: &mut LoopTurn) {
        self.changes.insert(request, (turn.now(), change));
        let mut out = Vec::new();
        self.send_pending_changes(&mut out);
        self.send(out, turn);
    }

    /// Sends the unanswered membership changes to the meta group's leader, if it is known.
    pub(crate) fn send_pending_changes(&mut self, out: &mut Frames) {
        let Some(to) = self.leaders.leader(META) else { return };
        out.extend(self.changes.iter().map(|(request, (_, change))| OutgoingFrame {
            to,
            frame: Frame::Change { request: *request, change: change.clone() },
        }));
    }

    /// Reports the result of a membership change to the driver.
    pub(crate) fn on_changed(
        &mut self,
        request: u64,
        result: Result<u64, MemberChangeError>,
        turn: &mut LoopTurn,
    ) {
        if self.changes.remove(&request).is_some() {
            turn.output(Output::MembersChanged { request, result });
        }
    }

    /// Called each tick. Moves each Raft group that this node leads towards its assigned replicas.
    /// Reports to the meta group's leader the groups whose committed configuration now matches the
    /// assignment.
    pub(crate) fn reconfigure_groups(&mut self, out: &mut Frames) {
        let mut settled = Vec::new();
        for (&shard, wanted) in self.metadata.assignments() {
            let Some(replica) = self.replicas.get(shard).filter(|replica| replica.serving_since().is_some())
            else {
                continue;
            };
            let is_reached = replica.group().is_at(&wanted.replicas, wanted.epoch)
                || self.replicas.get_mut(shard).is_some_and(|replica| {
                    // Raft counts a member as active for a second after its link is lost.
                    let mut stalled = self.disks.stalled_peers(shard);
                    let members = self.metadata.members().keys();
                    stalled.extend(members.filter(|node| !self.peers.linked().contains(node)));
                    replica.group_mut().reconfigure_despite(&wanted.replicas, wanted.epoch, &stalled)
                });
            if is_reached && !wanted.settled {
                settled.push((shard, wanted.epoch));
            }
        }
        // Report a reassignment as complete only after verifying the local segment files, because the former
        // replicas then delete their copies.
        settled.retain(|(shard, epoch)| self.has_verified_segments(*shard, *epoch));
        if let (Some(meta), Some(wanted)) = (self.replicas.meta_mut(), self.metadata.assignments().get(&META))
            && meta.serving_since().is_some()
            && meta.group.reconfigure_towards(&wanted.replicas, wanted.epoch)
            && !wanted.settled
        {
            settled.push((META, wanted.epoch));
        }
        let Some(to) = self.leaders.leader(META) else { return };
        out.extend(
            settled
                .into_iter()
                .map(|(group, epoch)| OutgoingFrame { to, frame: Frame::Settled { group, epoch } }),
        );
    }

    fn add_replica(&mut self, group: ShardId, mut replica: RaftGroup) {
        replica.set_reader(reader(self.max_level, group));
        if group == META {
            let (shards, replicas) = self.metadata.shape();
            self.replicas.insert_meta(MetaReplica::new(replica, ClusterMetadata::unknown(shards, replicas)));
        } else {
            self.replicas.insert(group, ShardReplica::new(group, self.placement, replica, self.limits));
            // The replica needs the agreed shard time before it can be elected.
            self.next_clock_check = Instant::ZERO;
        }
    }

    fn group_setup(&self, group: ShardId) -> GroupSetup {
        GroupSetup { group, node: self.node, seed: self.seed, limits: self.group_limits }
    }
}

/// The cluster metadata that a node starts with. The configured replica count applies only when
/// the node founds the cluster. A restarted node uses its stored metadata, because an operator may
/// have changed the count since.
pub(crate) fn first_directory(
    node: NodeId,
    cluster: &ClusterSetup,
    recorded: Option<ClusterMetadata>,
    policy: &dyn PlacementPolicy,
) -> Result<ClusterMetadata, MemberOpenError> {
    let configured = (cluster.shards, cluster.replicas);
    match recorded {
        Some(metadata) if metadata.shape().0 == cluster.shards => Ok(metadata),
        Some(metadata) => Err(MemberOpenError::OtherShape { recorded: metadata.shape(), configured }),
        None if cluster.founders.is_empty() => Ok(ClusterMetadata::unknown(cluster.shards, cluster.replicas)),
        None if cluster.founders.contains_key(&node) => Ok(ClusterMetadata::bootstrap_with(
            policy,
            cluster.shards,
            cluster.replicas,
            cluster.founders.clone(),
        )),
        None => Err(MemberOpenError::NotFounder(node)),
    }
}

/// The validator for a group's entries and snapshots, for a binary of feature level `max_level`.
pub(crate) fn reader(max_level: FeatureLevel, group: ShardId) -> FormatValidator {
    if group == META { meta_group::reader(max_level) } else { replica::reader(max_level) }
}
