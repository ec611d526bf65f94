//! The constants that a simulator may lower, so that small workloads reach them.

use serde::{Deserialize, Serialize};
use std::cell::Cell;

named_enum! {
    /// A size, count or interval of the core. The broker must be correct for every value from
    /// [`Threshold::minimum`] to the production value, if all nodes use the same value in all their starts.
    Threshold {
        /// The size of a message segment. The driver applies it to the backlog options.
        MessageSegmentBytes = "message-segment-bytes",
        /// The free disk space below which the queue limits apply. The driver applies it to the backlog
        /// options, and suspends the limits above it.
        BacklogMarginBytes = "backlog-margin-bytes",
        /// The pages of a message segment.
        SegmentPages = "segment-pages",
        /// The factor by which a segment's live messages must shrink before it is compacted.
        SparseFactor = "sparse-factor",
        /// The time for which a sparse segment must be unchanged before it is compacted.
        CompactionDelayMs = "compaction-delay-ms",
        /// The interval at which one segment file is verified.
        ScrubIntervalMs = "scrub-interval-ms",
        /// The segments that one log entry creates.
        SealsPerEntry = "seals-per-entry",
        /// The segment writes in flight.
        SegmentWrites = "segment-writes",
        /// The segment reads in flight.
        SegmentReads = "segment-reads",
        /// The segment files that one sweep visits.
        SweepFiles = "sweep-files",
        /// The segment files that one step of a verification reads.
        VerifyFiles = "verify-files",
        /// The segment files that a replica requests from a peer at a time.
        FetchFiles = "fetch-files",
        /// The messages that one cache miss requests.
        ReadAheadMessages = "read-ahead-messages",
        /// The smallest page cache.
        PageCacheBytes = "page-cache-bytes",
        /// The distance between the queue positions that keep an expired message.
        ExpiryGap = "expiry-gap",
        /// The positions of a shard that one search for expired messages visits.
        ExpiryWork = "expiry-work",
        /// The slots at the front of a queue that are not packed.
        QueueHeadSlots = "queue-head-slots",
        /// The slots in a packed block of a queue.
        QueueBlockSlots = "queue-block-slots",
        /// The unreadable messages of a shared subscription that one refill requeues.
        SharedSkips = "shared-skips",
        /// The size of a chunk of an encoded snapshot.
        SnapshotChunkBytes = "snapshot-chunk-bytes",
        /// The queue slots that a snapshot encodes in one step.
        SnapshotItemSlots = "snapshot-item-slots",
        /// The bytes of a snapshot file that are written between two syncs.
        SnapshotStepBytes = "snapshot-step-bytes",
        /// The pieces of a snapshot in flight to one replica.
        SnapshotWindow = "snapshot-window",
        /// The Raft appends in flight to one follower.
        AppendsInFlight = "appends-in-flight",
        /// The entries by which a follower may trail and still count as caught up.
        CaughtUpEntries = "caught-up-entries",
        /// The Raft `Ready`s that wait for the same WAL record.
        UnsyncedReadies = "unsynced-readies",
        /// The largest frame that a link sends in one piece.
        LinkChunkBytes = "link-chunk-bytes",
        /// The sessions in one progress entry.
        ProgressBatchSessions = "progress-batch-sessions",
        /// The largest message that may bypass the log.
        UnloggedMessageBytes = "unlogged-message-bytes",
        /// The unapplied requests from which a leader recognizes resent requests.
        PendingRequests = "pending-requests",
        /// The uncommitted bytes up to which gateways may resend proposed requests.
        CheapResendBytes = "cheap-resend-bytes",
        /// The largest settings change that is sent unrequested.
        UnrequestedSettingsBytes = "unrequested-settings-bytes",
        /// The size of the journal of changed settings.
        SettingsJournalBytes = "settings-journal-bytes",
        /// The send window of a clean-session queue, and the length at which the queue throttles publishers.
        CleanQueueMessages = "hub-queue-messages",
        /// The retained messages in a clean-session queue from which further subscriptions wait.
        CleanRetainedMessages = "hub-retained-messages",
        /// The uncommitted packets at which reading from a client pauses.
        UncommittedPackets = "uncommitted-packets",
        /// The packets behind an unapplied request at which reading from a client pauses.
        HeldPackets = "held-packets",
        /// The bytes between CONNECT and CONNACK above which reading from a client pauses.
        EarlyBytes = "early-bytes",
        /// The size from which a payload is shared with a send buffer instead of being copied.
        SharedPayloadBytes = "shared-payload-bytes",
        /// The memory budget of the queues. The driver applies it to the backlog options.
        BacklogMemoryBytes = "backlog-memory-bytes",
        /// The retained messages that a subscription gets from a shard at a time.
        RetainedBatchMessages = "retained-batch-messages",
        /// The interval of the archive's barriers and comparisons, of which its other intervals are multiples.
        ArchiveIntervalMs = "archive-interval-ms",
        /// The size up to which a queue of the archive is never deleted.
        ArchiveQueueBytes = "archive-queue-bytes",
        /// The imports that the archive's policy lists.
        ArchiveImports = "archive-imports",
    }
}

impl Threshold {
    /// The lowest valid value.
    pub const fn minimum(self) -> u32 {
        match self {
            // Gateways report their progress after a quarter of the window.
            Threshold::CleanQueueMessages => 4,
            // With a factor of 1, every segment would be sparse.
            Threshold::SparseFactor => 2,
            Threshold::ArchiveIntervalMs => 300,
            _ => 1,
        }
    }

    /// Whether a low value limits the messages for each round trip, so that a burst takes longer.
    pub const fn limits_throughput(self) -> bool {
        matches!(
            self,
            Threshold::SnapshotWindow
                | Threshold::AppendsInFlight
                | Threshold::CleanQueueMessages
                | Threshold::CleanRetainedMessages
                | Threshold::RetainedBatchMessages
                | Threshold::UncommittedPackets
                | Threshold::HeldPackets
        )
    }
}

const COUNT: usize = Threshold::ALL.len();

thread_local! {
    // Independent of the hooks, because a simulator replays logs under other hooks, with the same thresholds.
    static VALUES: [Cell<Option<u32>>; COUNT] = const { [const { Cell::new(None) }; COUNT] };
}

/// Restores the thread's previous thresholds when it is dropped.
#[must_use = "the thresholds are restored when this is dropped"]
pub struct ThresholdGuard([Option<u32>; COUNT]);

/// Lowers the thresholds for which `value_of` returns a value, for all cores on this thread.
pub fn lower_thresholds(value_of: impl Fn(Threshold) -> Option<u32>) -> ThresholdGuard {
    VALUES.with(|values| {
        ThresholdGuard(std::array::from_fn(|index| {
            values[index].replace(value_of(Threshold::ALL[index]).or(values[index].get()))
        }))
    })
}

impl Drop for ThresholdGuard {
    fn drop(&mut self) {
        VALUES.with(|values| values.iter().zip(self.0).for_each(|(value, previous)| value.set(previous)));
    }
}

pub(crate) fn threshold<T: Ord + TryFrom<u32>>(threshold: Threshold, production: T) -> T {
    let lowered = VALUES.with(|values| values[threshold as usize].get());
    match lowered.and_then(|value| T::try_from(value).ok()) {
        Some(value) => value.min(production),
        None => production,
    }
}

#[cfg(test)]
mod tests {
    use super::{Threshold, lower_thresholds};

    #[test]
    fn thresholds_are_never_raised_and_are_restored() {
        let lower = |wanted, value| lower_thresholds(|threshold| (threshold == wanted).then_some(value));
        let values = || (threshold!(ExpiryGap, 100_u64), threshold!(SweepFiles, 8_usize));
        let outer = lower(Threshold::ExpiryGap, 5);
        assert_eq!(values(), (5, 8));
        let inner = lower(Threshold::SweepFiles, 2);
        assert_eq!(values(), (5, 2));
        drop(inner);
        let inner = lower(Threshold::SweepFiles, 9);
        assert_eq!(values(), (5, 8));
        drop(inner);
        drop(outer);
        assert_eq!(values(), (100, 8));
    }
}
