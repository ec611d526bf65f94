//! Receives a snapshot from the leader in pieces, and installs it once it is complete.

use super::group::RaftGroup;
use super::snapshot_transfer::SnapshotReceiver;
use super::validate::StepError;
use super::wire::{Wire, snapshot_to_raft};
use crate::base::ids::{Index, NodeId, Term};
use crate::replication::node_log::NodeLog;
use crate::replication::replica::SnapshotMeta;
use bytes::Bytes;

impl RaftGroup {
    /// Rejects received snapshots that fail `is_valid`, before they replace the replica's state.
    pub(crate) fn validate_snapshots(&mut self, is_valid: impl Fn(&[Bytes]) -> bool + 'static) {
        self.validate_snapshot = Some(Box::new(is_valid));
    }

    /// Handles one piece of a snapshot.
    pub(super) fn on_piece(
        &mut self,
        from: NodeId,
        term: Term,
        base: SnapshotMeta,
        (number, count): (u32, u32),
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
        let same = self.receiving.take().filter(|receiving| receiving.is_of(&base, count));
        let mut receiving = same.unwrap_or_else(|| SnapshotReceiver::new(base, count));
        let taken = receiving.take(number, piece);
        self.outbox.push((from, Wire::PieceAck { term, index, taken }.encode()));
        match receiving.into_complete() {
            Err(partly) => {
                marker!(SnapshotPartlyReceived);
                self.receiving = Some(*partly);
            }
            Ok((base, chunks)) => {
                if let Some(reader) = self.reader.filter(|_| !chunks.is_empty()) {
                    (reader.machine)(reader.program, &chunks)?;
                }
                if self.validate_snapshot.as_ref().is_some_and(|is_valid| !is_valid(&chunks)) {
                    return Err(StepError::Malformed);
                }
                let message = snapshot_to_raft(&base, term, from, self.setup.node);
                self.raw.step(message).expect("raft-rs accepts a validated snapshot");
                let accepted =
                    self.raw.snap().is_some_and(|snapshot| snapshot.get_metadata().index == index.0);
                if accepted {
                    self.received = Some((base, chunks));
                    self.sender = Some(from);
                }
            }
        }
        Ok(())
    }

    /// Starts installing the received snapshot: appends it to the WAL and resets the in-memory log.
    pub(super) fn install(&mut self, log: &mut NodeLog) -> Option<(Index, Vec<Bytes>)> {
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
    pub fn take_sender(&mut self) -> Option<NodeId> {
        self.sender.take()
    }

    /// Whether a received snapshot is not synced to disk yet.
    pub(super) fn is_installing(&self) -> bool {
        self.received.is_some() || self.unsynced.iter().any(|step| step.snapshot.is_some())
    }
}
