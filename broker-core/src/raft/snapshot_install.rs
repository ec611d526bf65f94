//! Receives a snapshot from the leader in pieces, and installs it once it is complete.

use super::group::{PendingCommit, RaftGroup};
use super::message::{RaftMessage, snapshot_to_raft};
use super::snapshot_transfer::{DeferredSnapshot, SnapshotReceiver, SnapshotValidation};
use super::validate::StepError;
use crate::base::ids::{LogIndex, NodeId, Term};
use crate::replication::node_log::NodeLog;
use crate::replication::replica::SnapshotMeta;
use crate::wal::message_files::SegmentId;
use bytes::Bytes;

/// The heartbeats (at least 20 s) after which a replica assumes that no append will follow its snapshot. An
/// idle leader does not repeat an empty append that was lost.
const APPEND_WAIT_HEARTBEATS: u8 = 100;

impl RaftGroup {
    /// From now on, a received snapshot waits for the caller to validate it. See
    /// [`RaftGroup::start_snapshot_validation`].
    pub(crate) fn validate_snapshots(&mut self) {
        self.validates_snapshots = true;
    }

    /// Handles one piece of a snapshot.
    pub(super) fn on_piece(
        &mut self,
        from: NodeId,
        term: Term,
        base: SnapshotMeta,
        number: u32,
        count: u32,
        piece: Bytes,
    ) -> Result<(), StepError> {
        if term.0 < self.raw.raft.term {
            return Ok(());
        }
        let index = base.index;
        if index.0 <= self.raw.raft.raft_log.committed {
            // The snapshot is stale. raft-rs ignores it and responds with our commit index.
            let message = snapshot_to_raft(&base, term, from, self.setup.node);
            self.raw.step(message).expect("raft-rs accepts a stale snapshot");
            return Ok(());
        }
        if let Some(deferred) =
            self.receiving.deferred.take().filter(|known| known.base == base && known.count == count)
        {
            self.receiving.deferred = Some(DeferredSnapshot { from, term, ..deferred });
            self.extend_snapshot_transfer();
            return Ok(());
        }
        let same = self.receiving.partial.take().filter(|receiving| receiving.is_of(&base, count));
        let mut receiving = same.unwrap_or_else(|| SnapshotReceiver::new(base, count));
        let taken = receiving.take(number, piece);
        match receiving.into_complete() {
            Err(partly) => {
                marker!(SnapshotPartlyReceived);
                self.outbox.push((from, RaftMessage::PieceAck { term, index, taken }.encode()));
                self.receiving.partial = Some(*partly);
            }
            Ok((base, chunks)) => {
                if let Some(reader) = self.reader.filter(|_| !chunks.is_empty()) {
                    (reader.state)(reader.program, &chunks)?;
                }
                let is_trusted = !self.validates_snapshots || chunks.is_empty();
                self.receiving.deferred = Some(DeferredSnapshot {
                    from,
                    term,
                    base,
                    count,
                    chunks,
                    validation: SnapshotValidation::Due,
                });
                if is_trusted {
                    self.accept_deferred_snapshot(Vec::new());
                    self.install_deferred_snapshot();
                }
            }
        }
        Ok(())
    }

    /// Returns the index and the chunks of a fully received snapshot that needs validation, only once. The
    /// caller must then accept or discard the snapshot.
    pub(crate) fn start_snapshot_validation(&mut self) -> Option<(LogIndex, Vec<Bytes>)> {
        let deferred =
            self.receiving.deferred.as_mut().filter(|known| known.validation == SnapshotValidation::Due)?;
        deferred.validation = SnapshotValidation::Running;
        Some((deferred.base.index, deferred.chunks.clone()))
    }

    /// The sender of the snapshot that is being validated. `None` if that snapshot has been discarded.
    pub(crate) fn sender_of_unvalidated_snapshot(&self) -> Option<NodeId> {
        let deferred = self.receiving.deferred.as_ref()?;
        (deferred.validation == SnapshotValidation::Running).then_some(deferred.from)
    }

    /// Records that the received snapshot is valid. `segments` are its message segments, in ascending order.
    pub(crate) fn accept_deferred_snapshot(&mut self, segments: Vec<SegmentId>) {
        if let Some(deferred) = &mut self.receiving.deferred {
            deferred.validation = SnapshotValidation::Passed;
            self.receiving.segments = (deferred.base.index, segments);
        }
    }

    /// The index and message segments of the validated snapshot, which waits until they are on this node's
    /// disk.
    pub(crate) fn deferred_snapshot(&self) -> Option<(LogIndex, &[SegmentId])> {
        let deferred = self.receiving.deferred.as_ref()?;
        (deferred.validation == SnapshotValidation::Passed)
            .then_some((deferred.base.index, &self.receiving.segments.1[..]))
    }

    /// Whether `leader` has sent the deferred snapshot, and took it before applying an entry of its own term.
    /// Such a snapshot may lack entries that were committed in earlier terms.
    pub(crate) fn has_snapshot_before_term_of(&self, leader: NodeId) -> bool {
        let deferred = self.receiving.deferred.as_ref();
        deferred.is_some_and(|deferred| deferred.from == leader && deferred.base.term < deferred.term)
    }

    /// Whether a snapshot is on its way to replace this replica's state.
    pub(crate) fn is_receiving_snapshot(&self) -> bool {
        self.receiving.partial.is_some() || self.receiving.deferred.is_some() || self.is_installing()
    }

    /// Whether no append has followed the last snapshot. The leader may then be far ahead of
    /// [`RaftGroup::leader_commit`], and be preparing another snapshot.
    pub(crate) fn awaits_append(&self) -> bool {
        self.append_wait > 0 && !self.is_leader()
    }

    /// Whether [`RaftGroup::next_committed`] may still return the snapshot at `index`.
    pub(crate) fn holds_snapshot(&self, index: LogIndex) -> bool {
        let deferred = self.receiving.deferred.iter().map(|deferred| deferred.base.index);
        let received = self.received.iter().map(|(base, _)| base.index);
        let unsynced = self.unsynced.iter().filter_map(|step| Some(step.snapshot.as_ref()?.0));
        let committed = self.commits.iter().filter_map(|commit| match commit {
            PendingCommit::Snapshot { index, .. } => Some(*index),
            PendingCommit::Entry(_) => None,
        });
        deferred.chain(received).chain(unsynced).chain(committed).any(|held| held == index)
    }

    /// The size of the pieces of the snapshot that is being received. The leader's limit may differ from this node's.
    pub(crate) fn received_piece_bytes(&self) -> Option<usize> {
        self.receiving.first_piece().map(Bytes::len)
    }

    pub(crate) fn deferred_snapshot_bytes(&self) -> u64 {
        self.receiving
            .deferred
            .iter()
            .flat_map(|deferred| &deferred.chunks)
            .map(|chunk| chunk.len() as u64)
            .sum()
    }

    /// Whether the last received snapshot refers to message segment `id`, and is still ahead of the applied
    /// index.
    pub(crate) fn expects_segment(&self, id: SegmentId) -> bool {
        let (index, segments) = &self.receiving.segments;
        self.applied() < *index && segments.binary_search(&id).is_ok()
    }

    /// Whether this replica has applied the group's history up to `index`.
    pub(crate) fn has_reached(&self, index: LogIndex) -> bool {
        !self.is_quarantined && self.applied() >= index
    }

    /// Keeps the leader's snapshot transfer from timing out while the installation is deferred.
    pub(crate) fn extend_snapshot_transfer(&mut self) {
        self.discard_stale_snapshot();
        if let Some(DeferredSnapshot { from, term, base, count, .. }) = &self.receiving.deferred {
            self.outbox.push((
                *from,
                RaftMessage::PieceAck { term: *term, index: base.index, taken: count - 1 }.encode(),
            ));
        }
    }

    /// Passes the validated snapshot to raft-rs. The download of its message segments must have ended.
    pub(crate) fn install_deferred_snapshot(&mut self) {
        self.discard_stale_snapshot();
        let valid =
            self.receiving.deferred.take_if(|deferred| deferred.validation == SnapshotValidation::Passed);
        let Some(DeferredSnapshot { from, term, base, count, chunks, .. }) = valid else { return };
        let index = base.index;
        self.outbox.push((from, RaftMessage::PieceAck { term, index, taken: count }.encode()));
        let message = snapshot_to_raft(&base, term, from, self.setup.node);
        self.raw.step(message).expect("raft-rs accepts a validated snapshot");
        let accepted = self.raw.snap().is_some_and(|snapshot| snapshot.get_metadata().index == index.0);
        if accepted {
            self.received = Some((base, chunks));
            self.sender = Some(from);
            self.append_wait = APPEND_WAIT_HEARTBEATS;
        }
    }

    pub(crate) fn discard_deferred_snapshot(&mut self) {
        self.receiving.deferred = None;
    }

    /// Discards a snapshot if the log has caught up through entries instead, or its leader was deposed.
    pub(super) fn discard_stale_snapshot(&mut self) {
        let (committed, term) = (LogIndex(self.raw.raft.raft_log.committed), self.term());
        self.receiving.partial.take_if(|partial| partial.index() <= committed);
        self.receiving.deferred.take_if(|deferred| {
            deferred.base.index <= committed || deferred.term < term || self.is_quarantined
        });
    }

    /// Starts installing the received snapshot: appends it to the WAL and resets the in-memory log.
    pub(super) fn install(&mut self, log: &mut NodeLog) -> Option<(LogIndex, Vec<Bytes>)> {
        let (base, chunks) =
            self.received.take().expect("raft-rs only installs a snapshot that was received");
        self.recorded = log.append_snapshot(self.setup.group, &base, &chunks);
        let index = base.index;
        marker!(SnapshotInstalling);
        self.raw.mut_store().restart(base);
        // The snapshot covers all entries that were still waiting to be applied.
        self.commits.clear();
        Some((index, chunks))
    }

    /// Takes the ID of the node that sent the most recent snapshot. `None` if the snapshot was
    /// loaded from disk, or if an earlier call took the ID.
    pub(crate) fn take_sender(&mut self) -> Option<NodeId> {
        self.sender.take()
    }

    /// Whether a received snapshot is not synced to disk yet.
    pub(super) fn is_installing(&self) -> bool {
        self.received.is_some() || self.unsynced.iter().any(|step| step.snapshot.is_some())
    }
}
