//! Spreads the directory among the members, without the settings that they already have.
//!
//! A member that adopts a directory sends every peer a [`DirectoryUpdate`]. The update includes the latest
//! change of the settings if that is small. A receiver that lacks a revision requests the difference from
//! one peer at a time. That peer sends the whole directory only if its journal does not reach back so far.
//!
//! Links lose frames only when they break, so a request needs no timeout.

use crate::architecture::ownership::Ownership;
use crate::architecture::ownership::peer::admin_frame::AdminFrame;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::architecture::ownership::validate::is_valid_directory;
use crate::base::ids::NodeId;
use crate::event::Event;
use crate::gateway::Turn;
use crate::membership::Directory;
use crate::membership::directory::DirectoryUpdate;
use crate::membership::settings::SETTINGS_BYTES_MAX;
use std::collections::BTreeMap;

/// The largest settings change that is sent unrequested, since every member sends it to every other member.
const UNREQUESTED_BYTES_MAX: usize = 8 << 10;

/// This node's progress in fetching a newer cluster directory from its peers.
#[derive(Debug, Default)]
pub(crate) struct DirectorySync {
    /// The peers whose updates could not be applied, each with its directory version.
    ahead: BTreeMap<NodeId, u64>,
    /// The peer with the unanswered request, and the version that its answer will at least have.
    requested: Option<(NodeId, u64)>,
    /// A directory that waits for this many bytes of disk space.
    deferred: Option<(Directory, u64)>,
}

impl DirectorySync {
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.ahead.remove(&peer);
        self.requested.take_if(|(source, _)| *source == peer);
    }
}

impl Ownership {
    /// The frame that offers this node's directory to peers that probably have `revision` of the settings.
    pub(crate) fn directory_offer(&self, revision: u64) -> Frame {
        let small = self
            .directory
            .update_since(revision)
            .filter(|update| update.bytes() <= threshold!(UnrequestedSettingsBytes, UNREQUESTED_BYTES_MAX));
        self.directory_frame(
            small.or_else(|| self.directory.update_since(self.directory.settings().revision())),
        )
    }

    /// The answer to a peer that has `revision` of the settings.
    pub(super) fn directory_answer(&self, revision: u64) -> Frame {
        self.directory_frame(self.directory.update_since(revision))
    }

    fn directory_frame(&self, update: Option<DirectoryUpdate>) -> Frame {
        match update {
            Some(update) => Frame::Admin(Box::new(AdminFrame::DirectoryUpdate(update))),
            None => Frame::EncodedDirectory(self.directory.encode()),
        }
    }

    /// Adopts a peer's newer directory, or requests the revisions of the settings that this node lacks.
    pub(super) fn on_directory_update(
        &mut self,
        from: NodeId,
        update: &DirectoryUpdate,
        turn: &mut Turn,
        out: &mut Frames,
    ) {
        let Some(theirs) = update.membership().ok().filter(is_valid_directory) else {
            return turn.event(Event::PeerFrameRefused { peer: from });
        };
        if !self.is_successor(&theirs, turn) {
            return;
        }
        let version = theirs.version();
        match update.complete(theirs, &self.directory) {
            Some(directory) => self.on_directory(directory, turn, out),
            None => drop(self.directory_sync.ahead.insert(from, version)),
        }
        self.request_directory(out);
    }

    /// Whether the WAL has space for `directory`. If not, a later tick tries again. Small changes are always
    /// stored, because a full member must still learn that its replicas have moved.
    pub(super) fn admit_directory(&mut self, directory: &Directory) -> bool {
        let settings = directory.settings();
        if settings.bytes() <= SETTINGS_BYTES_MAX {
            return true;
        }
        let delta = settings.delta_since(self.directory.settings().revision());
        let bytes = delta.map_or(settings.bytes(), |delta| delta.bytes());
        if bytes <= SETTINGS_BYTES_MAX || self.take_disk_space(bytes as u64) {
            return true;
        }
        let deferred = &mut self.directory_sync.deferred;
        if deferred.as_ref().is_none_or(|(known, _)| known.version() < directory.version()) {
            *deferred = Some((directory.clone(), bytes as u64));
        }
        false
    }

    /// Called each tick. Resumes a directory update that a lost link or a full disk has interrupted.
    pub(crate) fn poll_directory_sync(&mut self, turn: &mut Turn, out: &mut Frames) {
        let is_due = |(directory, bytes): &mut (Directory, u64)| {
            directory.version() <= self.directory.version()
                || self.disk_quota.has_space_to_continue(*bytes, 0)
        };
        if let Some((directory, _)) = self.directory_sync.deferred.take_if(is_due) {
            self.on_directory(directory, turn, out);
        }
        self.request_directory(out);
    }

    /// Sends a request to a peer with a newer directory, unless one is unanswered.
    pub(super) fn request_directory(&mut self, out: &mut Frames) {
        let (DirectorySync { ahead, requested, deferred }, own) =
            (&mut self.directory_sync, self.directory.version());
        ahead.retain(|_, version| *version > own);
        requested.take_if(|(_, version)| *version <= own);
        if requested.is_none()
            && deferred.is_none()
            && let Some((&to, &version)) = ahead.iter().max_by_key(|(_, version)| **version)
        {
            *requested = Some((to, version));
            let frame = AdminFrame::DirectoryRequest { revision: self.directory.settings().revision() };
            out.push(OutgoingFrame { to, frame: Frame::Admin(Box::new(frame)) });
        }
    }
}
