//! Negotiates the cluster's feature level, which gates new formats and behaviour during rolling
//! upgrades.
//!
//! Each member lists the feature levels that it supports in the peer handshake. The leader of the
//! meta group raises the cluster's level when it is connected to every member and all of them
//! support a higher one. A member that does not support the cluster's level receives only a
//! rejection.

use super::meta_group;
use crate::architecture::ownership::{MemberOpenError, Ownership, replica};
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::ShardId;
use crate::event::Event;
use crate::gateway::Turn;
use crate::membership::{Directory, META};
use crate::raft::Reader;
use crate::replication::replica::Replica as StoredReplica;
use std::collections::BTreeMap;

impl Ownership {
    /// Reports the level at which the cluster was founded, at the time when a cluster founded at level 1
    /// would raise it, unless the level is about to rise. Scripts wait for that event.
    pub(crate) fn report_founding_level(&mut self, turn: &mut Turn) {
        if self.owes_level_event
            && self.leaders.leader(META).is_some()
            && self.directory.members().keys().all(|member| self.peers.linked().contains(member))
            && self.peers.common_level(&self.directory) == Some(self.directory.level())
        {
            self.owes_level_event = false;
            turn.event(Event::LevelRisen { level: self.directory.level() });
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
