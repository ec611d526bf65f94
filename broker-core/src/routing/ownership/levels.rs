//! The level that all members of the cluster can use.
//!
//! Each member says which levels its program knows when it introduces itself. The leader of the
//! meta group raises the cluster's level when it is linked to every member, and all of them know a
//! higher one. A member that does not know the cluster's level cannot take part, and is told
//! nothing else.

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
    /// The levels of this node's program.
    pub(super) fn levels(&self) -> Levels {
        Levels::of(self.program, self.directory.level())
    }

    /// Whether this node and `peer` can be in one cluster. If not, an event names the program that
    /// is too old, and the peer is told.
    pub(super) fn understands(&mut self, peer: NodeId, theirs: Levels, gateway: &mut Gateway) -> bool {
        // Programs of the first level do not check.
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

    /// The highest level that all members know, by the programs that are linked now. `None` while a
    /// member is missing.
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

    /// The directory has changed, and perhaps the level with it.
    pub(super) fn follow_level(&mut self, gateway: &mut Gateway) {
        let level = self.directory.level();
        if level > self.edge.level {
            let began = std::mem::replace(&mut self.edge.level, level);
            gateway.event(Event::LevelRisen { level });
            if began < Level::OWNED_SESSIONS && level >= Level::OWNED_SESSIONS {
                // Otherwise the session of a connected client would go to the next user who asks
                // for it.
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

/// What a program of this level can apply of a group's log.
pub(super) fn reader(program: Level, group: ShardId) -> Reader {
    if group == META { meta::reader(program) } else { replica::reader(program) }
}

/// Whether a program can continue with the data on disk.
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
