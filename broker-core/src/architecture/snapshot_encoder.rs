//! Incremental snapshot encoding, one slice per event-loop turn, so that a large state does not
//! stall the node.
//!
//! Snapshots for the local disk and for lagging replicas both start from frozen copies of the shard
//! states ([`ShardState::freeze`](crate::shard::ShardState::freeze)). The node handles other work
//! between slices.

use crate::base::ids::ShardId;
use crate::base::time::{Duration, Instant};
use crate::shard::ShardSnapshotEncoder;
use bytes::Bytes;
use std::collections::VecDeque;

/// The pause between two encoding steps, during which the node does other work.
pub(super) const PAUSE: Duration = Duration::from_millis(1);
/// The pause that the simulator injects.
pub(super) const SLOW_PAUSE: Duration = Duration::from_millis(25);

/// The maximum number of bytes encoded in one step, which takes less than a millisecond.
pub(super) const SLICE_BYTES_MAX: u64 = 128 << 10;

/// The approximate number of steps in which a small state is encoded. One step would do, but with
/// several, every test exercises the interleaving of encoding with other work.
const SLICES: u64 = 8;
const SLICE_BYTES_MIN: u64 = 128;

/// A snapshot that is being encoded incrementally from immutable copies of the shard states.
#[derive(Debug)]
pub(super) struct SnapshotEncoder {
    pending: VecDeque<(ShardId, ShardSnapshotEncoder)>,
    encoded: Vec<(ShardId, Vec<Bytes>)>,
    slice_bytes: usize,
    /// When the next slice is due.
    next_at: Instant,
}

impl SnapshotEncoder {
    /// Starts encoding the shard states, whose total size is about `bytes`. The first slice is due
    /// immediately.
    pub(super) fn new(
        pending: impl IntoIterator<Item = (ShardId, ShardSnapshotEncoder)>,
        bytes: u64,
        now: Instant,
    ) -> Self {
        let slice_bytes = (bytes / SLICES).clamp(SLICE_BYTES_MIN, SLICE_BYTES_MAX);
        SnapshotEncoder {
            pending: pending.into_iter().collect(),
            encoded: Vec::new(),
            slice_bytes: usize::try_from(slice_bytes).expect("the slice size fits usize"),
            next_at: now,
        }
    }

    /// Encodes one slice if it is due. Returns whether the encoding is complete.
    pub(super) fn encode_step(&mut self, now: Instant) -> bool {
        if self.next_at <= now
            && let Some((_, encoder)) = self.pending.front_mut()
        {
            marker!(SnapshotSliceEncoded);
            self.next_at = now + if buggify!(SlowSnapshotEncoding) { SLOW_PAUSE } else { PAUSE };
            if encoder.encode_step(self.slice_bytes)
                && let Some((shard, encoder)) = self.pending.pop_front()
            {
                self.encoded.push((shard, encoder.into_chunks()));
            }
        }
        self.pending.is_empty()
    }

    /// Returns when the next slice is due.
    pub(super) fn next_at(&self) -> Instant {
        self.next_at
    }

    /// Returns the encoded chunks of each shard.
    pub(super) fn into_encoded(self) -> Vec<(ShardId, Vec<Bytes>)> {
        self.encoded
    }
}
