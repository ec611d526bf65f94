//! Negotiates the cluster's feature level, which gates new formats and behaviour during rolling
//! upgrades.
//!
//! Each member lists the feature levels that it supports in the peer handshake. The leader of the
//! meta group raises the cluster's level when it is connected to every member and all of them
//! support a higher one. A member that does not support the cluster's level receives only a
//! rejection.

use super::frame::Frame;
use super::{MemberOpenError, Ownership, meta, replica};
use crate::base::ids::{NodeId, ShardId};
use crate::base::level::Level;
use crate::cluster::{Directory, Levels, META};
use crate::event::Event;
use crate::face::Output;
use crate::replication::Reader;
use crate::replication::replica::Replica as OnDisk;
use crate::session::Gateway;
use std::collections::BTreeMap;

impl Ownership {
    /// The feature levels that this node announces in the handshake.
    pub(super) fn levels(&self) -> Levels {
        Levels::of(self.program, self.directory.level())
    }

    /// Checks that this node and `peer` have compatible feature levels. If not, emits an event that
    /// names the outdated side. An outdated peer is also sent `OutOfLevel`.
    pub(super) fn check_peer_levels(&mut self, peer: NodeId, theirs: Levels, gateway: &mut Gateway) -> bool {
        // Binaries of feature level 1 do not perform this check.
        if self.program == Level::FIRST {
            return true;
        }
        let used = self.directory.level();
        if theirs.used > self.program {
            gateway.event(Event::ProgramTooOld { level: theirs.used, newest: self.program });
            return false;
        }
        if !theirs.include(used) {
            gateway.event(Event::PeerProgramTooOld { peer, level: used, newest: theirs.newest });
            gateway.output(Output::SendPeer { peer, frame: Frame::OutOfLevel(used).encode() });
            return false;
        }
        self.programs.insert(peer, theirs.newest);
        true
    }

    /// The highest feature level that all members support. `None` while any member is disconnected.
    pub(super) fn able(
        program: Level,
        node: NodeId,
        programs: &BTreeMap<NodeId, Level>,
        directory: &Directory,
    ) -> Option<Level> {
        let known =
            |member: &NodeId| if *member == node { Some(program) } else { programs.get(member).copied() };
        directory.members().keys().map(known).collect::<Option<Vec<Level>>>()?.into_iter().min()
    }

    /// Enables the features of the directory's feature level. Called after the directory has
    /// changed.
    pub(super) fn apply_feature_level(&mut self, gateway: &mut Gateway) {
        let level = self.directory.level();
        if level > self.edge.level {
            let began = std::mem::replace(&mut self.edge.level, level);
            gateway.event(Event::LevelRisen { level });
            if began < Level::OWNED_SESSIONS && level >= Level::OWNED_SESSIONS {
                // Record the owners of connected sessions. Otherwise the next user to connect with
                // such a client identifier would become the owner.
                for (session, user) in gateway.users() {
                    self.edge.own(session, user, gateway.now());
                }
            }
            if began < Level::THIRD && level >= Level::THIRD {
                gateway.report_all_read_rules();
            }
        }
        if level >= Level::OWNED_SESSIONS {
            gateway.own_sessions();
        }
    }
}

/// The validator for a group's entries and snapshots, for a binary of feature level `program`.
pub(super) fn reader(program: Level, group: ShardId) -> Reader {
    if group == META { meta::reader(program) } else { replica::reader(program) }
}

/// Checks that a binary of feature level `program` can use the data on disk.
pub(super) fn check(
    program: Level,
    directory: Option<&Directory>,
    replicas: &BTreeMap<ShardId, OnDisk>,
) -> Result<(), MemberOpenError> {
    if let Some(level) = directory.map(Directory::level).filter(|level| *level > program) {
        return Err(MemberOpenError::Level { used: level, newest: program });
    }
    for (group, replica) in replicas {
        reader(program, *group)
            .check(replica)
            .map_err(|why| MemberOpenError::Group { group: *group, why })?;
    }
    Ok(())
}
