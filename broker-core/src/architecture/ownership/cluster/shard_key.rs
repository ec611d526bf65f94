//! Makes all members use one shard key. Founders take it from their configuration and compare it in the
//! handshake. A joining node takes it from the metadata.

use super::cluster_id::INITIAL_INDEX;
use super::meta_group::MetaReplica;
use crate::architecture::ownership::OwnershipNode;
use crate::base::ids::{NodeId, ShardId};
use crate::event::Event;
use crate::extension::{ConsistentHashing, Extension, PlacementPolicy};
use crate::gateway::LoopTurn;
use crate::membership::{ClusterMetadata, META};
use crate::replication::node_log::NodeLog;
use crate::replication::replica::PersistentReplica;
use std::collections::BTreeMap;

/// The shard key with which a node founds a cluster, and the placement policy. The key has no effect on an
/// existing cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundingKey {
    /// The number of topic levels, or 0 for the whole topic.
    pub levels: u8,
    /// Whether an operator configured the key. It then replaces the key of an earlier start, provided that no
    /// log entry has been stored since.
    pub is_explicit: bool,
    /// The extension that places the shards. It is not stored, so it applies at every start.
    pub extension: Option<Extension>,
}

impl FoundingKey {
    /// The key of new clusters.
    pub const DEFAULT: FoundingKey = FoundingKey { levels: 2, is_explicit: false, extension: None };

    /// The key of clusters that were founded below feature level 3.
    pub const WHOLE_TOPIC: FoundingKey = FoundingKey { levels: 0, is_explicit: false, extension: None };

    /// The policy that places the shards.
    pub fn placement_policy(self) -> &'static dyn PlacementPolicy {
        self.extension.and_then(Extension::placement_policy).unwrap_or(&ConsistentHashing)
    }

    /// Sets the shard key in the cluster metadata of a founding member that has no log entries yet. On a
    /// first start, the caller must persist the returned metadata.
    pub(crate) fn apply(
        self,
        metadata: ClusterMetadata,
        is_first_start: bool,
        replicas: &mut BTreeMap<ShardId, PersistentReplica>,
        log: &mut NodeLog,
    ) -> ClusterMetadata {
        let is_unused = metadata.version() == 1
            && log.affiliation().is_none()
            && replicas.values().all(|replica| replica.last() <= INITIAL_INDEX);
        if !is_unused || !(is_first_start || self.is_explicit) {
            return metadata;
        }
        let metadata = metadata.with_key_levels(self.levels);
        if !is_first_start {
            if let Some(meta) = replicas.get_mut(&META) {
                meta.state = MetaReplica::chunks(&metadata);
                log.append_snapshot(META, &meta.base, &meta.state);
            }
            log.metadata(&metadata);
        }
        metadata
    }
}

impl OwnershipNode {
    /// This node's shard key, unless it is joining and has no metadata yet.
    pub(crate) fn known_key_levels(&self) -> Option<u8> {
        (self.metadata.version() > 0).then(|| self.placement.key_levels())
    }

    /// Refuses a peer that maps topics to other shards.
    pub(crate) fn on_shard_key(&mut self, peer: NodeId, theirs: u8, turn: &mut LoopTurn) {
        if let Some(own) = self.known_key_levels().filter(|own| *own != theirs) {
            turn.event(Event::ShardKeyMismatch { peer, own, theirs });
            self.exclude(peer);
        }
    }

    /// Whether `theirs` is the initial metadata of a founder with different shard or replica counts. Checked
    /// separately, because the mismatch would otherwise show only if a newer metadata version arrived.
    pub(crate) fn is_founded_differently(&self, theirs: &ClusterMetadata, turn: &mut LoopTurn) -> bool {
        let (cluster, own) = (theirs.shape(), self.metadata.shape());
        let differs = (theirs.version(), self.metadata.version()) == (1, 1) && cluster != own;
        if differs {
            turn.event(Event::OtherShape { cluster, own });
        }
        differs
    }
}
