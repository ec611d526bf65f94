//! Spreads the metadata among the members, without the settings that they already have.
//!
//! A member that adopts new metadata sends every peer a [`MetadataUpdate`]. The update includes the latest
//! change of the settings if that is small. A receiver that lacks a revision requests the difference from
//! one peer at a time. That peer sends the whole metadata only if its journal does not reach back so far.
//!
//! Links lose frames only when they break, so a request needs no timeout.

use crate::architecture::ownership::OwnershipNode;
use crate::architecture::ownership::peer::admin_frame::AdminFrame;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::architecture::ownership::validate::is_valid_metadata;
use crate::base::ids::NodeId;
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::membership::ClusterMetadata;
use crate::membership::metadata::MetadataUpdate;
use crate::membership::settings::SETTINGS_BYTES_MAX;
use std::collections::BTreeMap;

/// The largest settings change that is sent unrequested, since every member sends it to every other member.
const UNREQUESTED_BYTES_MAX: usize = 8 << 10;

/// This node's progress in fetching a newer cluster metadata from its peers.
#[derive(Debug, Default)]
pub(crate) struct MetadataSync {
    /// The peers whose updates could not be applied, each with its metadata version.
    ahead: BTreeMap<NodeId, u64>,
    /// The peer with the unanswered request, and the version that its answer will at least have.
    requested: Option<(NodeId, u64)>,
    /// Metadata that waits for this many bytes of disk space.
    deferred: Option<(ClusterMetadata, u64)>,
}

impl MetadataSync {
    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        self.ahead.remove(&peer);
        self.requested.take_if(|(source, _)| *source == peer);
    }
}

impl OwnershipNode {
    /// The frame that offers this node's metadata to peers that probably have `revision` of the settings.
    pub(crate) fn metadata_offer(&self, revision: u64) -> Frame {
        let small = self
            .metadata
            .update_since(revision)
            .filter(|update| update.bytes() <= threshold!(UnrequestedSettingsBytes, UNREQUESTED_BYTES_MAX));
        self.metadata_frame(small.or_else(|| self.metadata.update_since(self.metadata.settings().revision())))
    }

    /// The answer to a peer that has `revision` of the settings.
    pub(super) fn metadata_answer(&self, revision: u64) -> Frame {
        self.metadata_frame(self.metadata.update_since(revision))
    }

    fn metadata_frame(&self, update: Option<MetadataUpdate>) -> Frame {
        match update {
            Some(update) => Frame::Admin(Box::new(AdminFrame::MetadataUpdate(update))),
            None => Frame::EncodedMetadata(self.metadata.encode()),
        }
    }

    /// Adopts a peer's newer metadata, or requests the revisions of the settings that this node lacks.
    pub(super) fn on_metadata_update(
        &mut self,
        from: NodeId,
        update: &MetadataUpdate,
        turn: &mut LoopTurn,
        out: &mut Frames,
    ) {
        let Some(theirs) = update.membership().ok().filter(is_valid_metadata) else {
            return turn.event(Event::PeerFrameRefused { peer: from });
        };
        if !self.is_successor(&theirs, turn) {
            return;
        }
        let version = theirs.version();
        match update.complete(theirs, &self.metadata) {
            Some(metadata) => self.on_metadata(metadata, turn, out),
            None => drop(self.metadata_sync.ahead.insert(from, version)),
        }
        self.request_metadata(out);
    }

    /// Whether the WAL has space for `metadata`. If not, a later tick tries again. Small changes are always
    /// stored, because a full member must still learn that its replicas have moved.
    pub(super) fn admit_metadata(&mut self, metadata: &ClusterMetadata) -> bool {
        let settings = metadata.settings();
        if settings.bytes() <= SETTINGS_BYTES_MAX {
            return true;
        }
        let delta = settings.delta_since(self.metadata.settings().revision());
        let bytes = delta.map_or(settings.bytes(), |delta| delta.bytes());
        if bytes <= SETTINGS_BYTES_MAX || self.take_disk_space(bytes as u64) {
            return true;
        }
        let deferred = &mut self.metadata_sync.deferred;
        if deferred.as_ref().is_none_or(|(known, _)| known.version() < metadata.version()) {
            *deferred = Some((metadata.clone(), bytes as u64));
        }
        false
    }

    /// Called each tick. Resumes a metadata update that a lost link or a full disk has interrupted.
    pub(crate) fn poll_metadata_sync(&mut self, turn: &mut LoopTurn, out: &mut Frames) {
        let is_due = |(metadata, bytes): &mut (ClusterMetadata, u64)| {
            metadata.version() <= self.metadata.version() || self.disk_quota.has_space_to_continue(*bytes, 0)
        };
        if let Some((metadata, _)) = self.metadata_sync.deferred.take_if(is_due) {
            self.on_metadata(metadata, turn, out);
        }
        self.request_metadata(out);
    }

    /// Sends a request to a peer with newer metadata, unless one is unanswered.
    pub(super) fn request_metadata(&mut self, out: &mut Frames) {
        let (MetadataSync { ahead, requested, deferred }, own) =
            (&mut self.metadata_sync, self.metadata.version());
        ahead.retain(|_, version| *version > own);
        requested.take_if(|(_, version)| *version <= own);
        if requested.is_none()
            && deferred.is_none()
            && let Some((&to, &version)) = ahead.iter().max_by_key(|(_, version)| **version)
        {
            *requested = Some((to, version));
            let frame = AdminFrame::MetadataRequest { revision: self.metadata.settings().revision() };
            out.push(OutgoingFrame { to, frame: Frame::Admin(Box::new(frame)) });
        }
    }
}
