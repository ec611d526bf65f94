//! Decodes the snapshots that a member receives, one slice per event-loop turn.
//!
//! Decoding also validates a snapshot, so Raft learns of the snapshot only afterwards. The decoded state
//! waits here until the snapshot is durable.

use crate::architecture::snapshot_encoder::{PAUSE, SLICE_BYTES_MAX, SLOW_PAUSE};
use crate::base::ids::{LogIndex, NodeId, ShardId};
use crate::base::incremental::IncrementalTask;
use crate::base::time::{Duration, Instant};
use crate::membership::ShardMap;
use crate::raft::{RaftGroup, StepError};
use crate::shard::{ShardState, SnapshotError};
use std::collections::BTreeMap;

/// How often the sender is told that its transfer is still in progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The states in the snapshots that a replica has not applied yet.
#[derive(Default)]
pub(super) struct SnapshotDecoders {
    decoding: Option<SnapshotDecoding>,
    /// The decoded states by log index. With a slow disk, a snapshot can arrive before the last is applied.
    decoded: BTreeMap<LogIndex, ShardState>,
}

struct SnapshotDecoding {
    shard: ShardId,
    index: LogIndex,
    steps: IncrementalTask<Result<ShardState, SnapshotError>>,
    slice: usize,
    pause: Duration,
    next_at: Instant,
    progress_at: Instant,
}

impl SnapshotDecoders {
    /// Starts decoding the snapshot that `group` has just received, if any. A small one is finished at once.
    ///
    /// # Errors
    /// If the snapshot is invalid.
    pub(super) fn start(
        &mut self,
        group: &mut RaftGroup,
        shard: ShardId,
        placement: ShardMap,
    ) -> Result<(), StepError> {
        let Some((index, chunks)) = group.start_snapshot_validation() else { return Ok(()) };
        let (slice, pause) = if buggify!(SlowSnapshotEncoding) {
            // Decoding an item usually costs more than twice its size, so this budget forces several steps.
            (chunks.iter().map(|chunk| 2 * chunk.len()).sum(), SLOW_PAUSE)
        } else {
            (SLICE_BYTES_MAX as usize, PAUSE)
        };
        let (steps, due) = (ShardState::restore_stepwise(chunks, placement), Instant::ZERO);
        self.decoding =
            Some(SnapshotDecoding { shard, index, steps, slice, pause, next_at: due, progress_at: due });
        self.step(group)?;
        // Install a snapshot without segment files now, because its disk space is reserved for this turn
        // only. If decoding finishes later, the segment download reserves the space again and installs it.
        if group.deferred_snapshot().is_some_and(|(_, segments)| segments.is_empty()) {
            group.install_deferred_snapshot();
        }
        Ok(())
    }

    /// Decodes the next slice of the snapshot if it is due.
    ///
    /// # Errors
    /// The ID of the sending node, if the snapshot is invalid.
    pub(super) fn resume(&mut self, group: &mut RaftGroup, now: Instant) -> Result<(), NodeId> {
        let Some(sender) = group.sender_of_unvalidated_snapshot() else {
            self.decoding = None;
            return Ok(());
        };
        let Some(decoding) = self.decoding.as_mut().filter(|decoding| decoding.next_at <= now) else {
            return Ok(());
        };
        decoding.next_at = now + decoding.pause;
        if decoding.progress_at <= now {
            decoding.progress_at = now + PROGRESS_INTERVAL;
            group.extend_snapshot_transfer();
        }
        self.step(group).map_err(|_| sender)
    }

    /// When the next step is due, if a snapshot is being decoded.
    pub(super) fn next_at(&self) -> Option<Instant> {
        self.decoding.as_ref().map(|decoding| decoding.next_at)
    }

    pub(super) fn insert(&mut self, index: LogIndex, state: ShardState) {
        self.decoded.insert(index, state);
    }

    /// Takes the state of the snapshot at `index`, which the group has delivered.
    pub(super) fn take(&mut self, index: LogIndex) -> ShardState {
        self.decoded.remove(&index).expect("a snapshot is decoded before the group accepts it")
    }

    /// Frees the states of the snapshots that `group` has discarded.
    pub(super) fn discard_stale(&mut self, group: &RaftGroup) {
        self.decoded.retain(|index, _| group.holds_snapshot(*index));
    }

    fn step(&mut self, group: &mut RaftGroup) -> Result<(), StepError> {
        let Some(SnapshotDecoding { shard, index, steps, slice, .. }) = &mut self.decoding else {
            return Ok(());
        };
        let Some(result) = steps.step(*slice) else { return Ok(()) };
        let (index, state) = (*index, result.ok().filter(|state| state.shard() == *shard));
        self.decoding = None;
        let Some(state) = state else {
            group.discard_deferred_snapshot();
            return Err(StepError::Malformed);
        };
        group.accept_deferred_snapshot(state.segments().ids().collect());
        self.insert(index, state);
        Ok(())
    }
}
