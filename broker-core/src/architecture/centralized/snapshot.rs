//! Takes snapshots on a standalone node.

use super::{Centralized, SHARD};
use crate::api::{Output, Snapshot};
use crate::architecture::snapshot_encoder::SnapshotEncoder;
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::Turn;
use bytes::Bytes;

impl Centralized {
    /// Starts a snapshot of the current shard state.
    pub(super) fn begin_snapshot(&mut self, now: Instant, turn: &mut Turn) {
        let state_bytes = self.state.size();
        self.snapshots.begin(state_bytes);
        self.encoding = Some(SnapshotEncoder::new([(SHARD, self.state.freeze())], state_bytes, now));
        self.group.reset_log_bytes();
        self.snapshot_upto = self.group.applied();
        turn.event(Event::Snapshot { upto: self.snapshot_upto });
    }

    /// Encodes the next slice of the snapshot if one is due, and passes the finished snapshot to
    /// the driver.
    pub(super) fn continue_snapshot(&mut self, now: Instant, turn: &mut Turn) {
        if let Some(encoding) = self.encoding.take_if(|encoding| encoding.encode_step(now)) {
            let chunks: Vec<Bytes> =
                encoding.into_encoded().into_iter().flat_map(|(_, chunks)| chunks).collect();
            self.snapshots.note_size(chunks.iter().map(|chunk| chunk.len() as u64).sum());
            // The state was frozen at `snapshot_upto`. Entries that were applied since must stay in the WAL.
            turn.output(Output::Snapshot(Snapshot { upto: self.snapshot_upto, chunks }));
        }
    }

    /// Records that the pending snapshot is durable.
    pub fn on_snapshot_stored(&mut self) {
        self.snapshots.end(true);
    }

    /// Records that the pending snapshot was discarded for lack of disk space.
    pub fn on_snapshot_discarded(&mut self) {
        self.snapshots.end(false);
    }

    /// Returns the WAL bytes since the last snapshot, or 0 if no entry has been applied since.
    pub(super) fn new_log_bytes(&self) -> u64 {
        if self.group.applied() > self.snapshot_upto { self.group.log_bytes() } else { 0 }
    }
}
