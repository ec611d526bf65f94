//! Incremental snapshot encoding, one slice per event-loop turn, so that a large state does not
//! stall the node.
//!
//! Snapshots for the local disk and for lagging replicas both start from frozen copies of the shard
//! states ([`Machine::freeze`](crate::shard::ShardState::freeze)). The node handles other work between
//! slices.

use crate::base::ids::ShardId;
use crate::base::time::{Duration, Instant};
use crate::shard::ShardSnapshotEncoder;
use bytes::Bytes;
use std::collections::VecDeque;

/// The delay between two slices.
const PAUSE: Duration = Duration::from_millis(1);

/// The maximum size of a slice, which takes less than a millisecond to encode.
const PIECE_BYTES_MAX: u64 = 128 << 10;

/// A small state is still split into about this many slices. It could be encoded at once, but
/// splitting makes every test exercise the interleaving with other work.
const PIECES: u64 = 8;
const PIECE_BYTES_MIN: u64 = 128;

/// An encoding in progress, which processes frozen shard states one after another.
#[derive(Debug)]
pub(super) struct SnapshotEncoder {
    machines: VecDeque<(ShardId, ShardSnapshotEncoder)>,
    encoded: Vec<(ShardId, Vec<Bytes>)>,
    piece_bytes: usize,
    /// When the next slice is due.
    next_at: Instant,
}

impl SnapshotEncoder {
    /// Starts encoding the shard states, whose total size is about `bytes`. The first slice is due
    /// immediately.
    pub(super) fn new(
        machines: impl IntoIterator<Item = (ShardId, ShardSnapshotEncoder)>,
        bytes: u64,
        now: Instant,
    ) -> Self {
        let piece_bytes = (bytes / PIECES).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
        SnapshotEncoder {
            machines: machines.into_iter().collect(),
            encoded: Vec::new(),
            piece_bytes: usize::try_from(piece_bytes).expect("a small number"),
            next_at: now,
        }
    }

    /// Encodes one slice if it is due. Returns whether the encoding is complete.
    pub(super) fn go_on(&mut self, now: Instant) -> bool {
        if self.next_at <= now
            && let Some((_, machine)) = self.machines.front_mut()
        {
            self.next_at = now + PAUSE;
            if machine.encode_step(self.piece_bytes)
                && let Some((shard, machine)) = self.machines.pop_front()
            {
                self.encoded.push((shard, machine.into_chunks()));
            }
        }
        self.machines.is_empty()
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
