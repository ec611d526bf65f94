//! Negotiates the cluster's feature level, which gates new formats and behaviour during rolling
//! upgrades.
//!
//! Each member lists the feature levels that it supports in the peer handshake. The leader of the
//! meta group raises the cluster's level when it is connected to every member and all of them
//! support a higher one. A member that does not support the cluster's level receives only a
//! rejection.

use super::meta_group;
use crate::api::Output;
use crate::architecture::ownership::peer::frame::Frame;
use crate::architecture::ownership::{MemberOpenError, Ownership, replica};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{NodeId, ShardId};
use crate::event::Event;
use crate::gateway::Gateway;
use crate::membership::{Directory, FeatureLevels, META};
use crate::raft::Reader;
use crate::replication::replica::Replica as StoredReplica;
use std::collections::BTreeMap;

impl Ownership {
    /// The feature levels that this node announces in the handshake.
    pub(in crate::architecture::ownership) fn levels(&self) -> FeatureLevels {
        FeatureLevels::of(self.max_level, self.directory.level())
    }

    /// Checks that this node and `peer` have compatible feature levels. If not, emits an event that
    /// names the outdated side. An outdated peer is also sent `UnsupportedLevel`.
    pub(in crate::architecture::ownership) fn check_peer_levels(
        &mut self,
        peer: NodeId,
        theirs: FeatureLevels,
        gateway: &mut Gateway,
    ) -> bool {
        // Binaries of feature level 1 do not perform this check.
        if self.max_level == FeatureLevel::FIRST {
            return true;
        }
        let used = self.directory.level();
        if theirs.used > self.max_level {
            gateway.event(Event::ProgramTooOld { level: theirs.used, newest: self.max_level });
            return false;
        }
        if !theirs.include(used) {
            gateway.event(Event::PeerProgramTooOld { peer, level: used, newest: theirs.newest });
            gateway.output(Output::SendPeer { peer, frame: Frame::UnsupportedLevel(used).encode() });
            return false;
        }
        self.peer_levels.insert(peer, theirs.newest);
        true
    }

    /// The highest feature level that all members support. `None` while any member is disconnected.
    pub(in crate::architecture::ownership) fn common_level(
        max_level: FeatureLevel,
        node: NodeId,
        peer_levels: &BTreeMap<NodeId, FeatureLevel>,
        directory: &Directory,
    ) -> Option<FeatureLevel> {
        let known = |member: &NodeId| {
            if *member == node { Some(max_level) } else { peer_levels.get(member).copied() }
        };
        directory.members().keys().map(known).collect::<Option<Vec<FeatureLevel>>>()?.into_iter().min()
    }

    /// Enables the features of the directory's feature level. Called after the directory has
    /// changed.
    pub(in crate::architecture::ownership) fn apply_feature_level(&mut self, gateway: &mut Gateway) {
        let level = self.directory.level();
        if level > self.shard_client.level {
            let began = std::mem::replace(&mut self.shard_client.level, level);
            marker!(FeatureLevelRaised);
            self.owes_level_event = false;
            gateway.event(Event::LevelRisen { level });
            if began < FeatureLevel::OWNED_SESSIONS && level >= FeatureLevel::OWNED_SESSIONS {
                // Record each connected user as the owner of its session. Otherwise the next user
                // to connect with the same client identifier would become the owner.
                for (session, user) in gateway.users() {
                    self.shard_client.record_owner(session, user, gateway.now());
                }
            }
            if began < FeatureLevel::READ_RULES && level >= FeatureLevel::READ_RULES {
                gateway.report_all_read_rules();
            }
        }
        if level >= FeatureLevel::OWNED_SESSIONS {
            gateway.enable_session_ownership();
        }
    }

    /// Reports the level at which the cluster was founded, at the time when a cluster founded at level 1
    /// would raise it, unless the level is about to rise. Scripts wait for that event.
    pub(in crate::architecture::ownership) fn report_founding_level(&mut self, gateway: &mut Gateway) {
        if self.owes_level_event
            && self.meta_leader.0.is_some()
            && self.directory.members().keys().all(|member| self.linked.contains(member))
            && Ownership::common_level(self.max_level, self.node, &self.peer_levels, &self.directory)
                == Some(self.directory.level())
        {
            self.owes_level_event = false;
            gateway.event(Event::LevelRisen { level: self.directory.level() });
        }
    }
}

/// The validator for a group's entries and snapshots, for a binary of feature level `max_level`.
pub(crate) fn reader(max_level: FeatureLevel, group: ShardId) -> Reader {
    if group == META { meta_group::reader(max_level) } else { replica::reader(max_level) }
}

/// Checks that a binary of feature level `max_level` can use the data on disk.
pub(crate) fn check(
    max_level: FeatureLevel,
    directory: Option<&Directory>,
    replicas: &BTreeMap<ShardId, StoredReplica>,
) -> Result<(), MemberOpenError> {
    if let Some(level) = directory.map(Directory::level).filter(|level| *level > max_level) {
        return Err(MemberOpenError::Level { used: level, newest: max_level });
    }
    for (group, replica) in replicas {
        reader(max_level, *group)
            .check(replica)
            .map_err(|why| MemberOpenError::Group { group: *group, why })?;
    }
    Ok(())
}
