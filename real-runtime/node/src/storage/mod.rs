//! The interface through which the event loop persists the core's records and snapshots.

mod bulk;
pub mod data_dir_identity;
pub mod dir_lock;
pub mod file_disk;
mod inventory;
pub mod last_segment;
#[cfg(test)]
pub(crate) mod memory;
mod scrubber;
mod thread;
mod timed;

pub use thread::{DiskQueue, DiskQueueLimits, DiskThread};
pub use timed::SimulatedLatencyStorage;

use broker_core::ids::{Lsn, WriteId};
use broker_core::internal::backlog::SegmentIoQueues;
use broker_core::view::LatencyHistogram;
use broker_core::wal::{DiskSpace, Snapshot, WalError, WalRecord};
use std::collections::BTreeMap;
use std::task::Context;

/// The name of the [identity file](data_dir_identity).
const IDENTITY_FILE: &str = "member.toml";

/// Persists the core's records and snapshots, and reports when they are durable. No method blocks.
pub trait Storage {
    /// Appends `records` to the log. They are synced immediately if `urgent`, otherwise after a
    /// bounded delay.
    fn persist(&mut self, write: WriteId, records: Vec<WalRecord>, urgent: bool);

    /// Stores `snapshot`.
    fn snapshot(&mut self, snapshot: Snapshot);

    /// Returns the writes and snapshots that became durable since the last call. Wakes `context`
    /// when there is more to report, or when [`Storage::is_full`] has become false.
    ///
    /// # Errors
    /// If the disk has failed. Unreported writes must then never be acknowledged.
    fn poll(&mut self, context: &mut Context<'_>) -> Result<WriteCompletions, StorageError>;

    /// The backpressure signal: whether the write queue is so long that the node should stop
    /// reading from clients and members.
    fn is_full(&self) -> bool;

    /// The disk space available after all queued writes. [`Storage::poll`] wakes its context when
    /// the space grows.
    fn room(&self) -> DiskSpace {
        DiskSpace::AMPLE
    }

    /// Histogram of fsync latency.
    fn synced(&self) -> LatencyHistogram {
        LatencyHistogram::default()
    }

    /// The last LSN covered by a snapshot that was abandoned for lack of disk space, if that has
    /// happened since the last call.
    fn take_given_up(&mut self) -> Option<Lsn> {
        None
    }

    /// Takes the I/O requests for message segment files from `port`, and adds the completions of earlier
    /// requests. A new completion wakes the task that has called [`Storage::poll`].
    fn exchange_segments(&mut self, port: &mut SegmentIoQueues) {
        let _ = port;
    }

    /// The files of the log that are known to be damaged or missing, each with its damage.
    fn damaged_files(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Whether the storage has asked for a snapshot since the last call, to replace damaged files.
    fn take_snapshot_request(&mut self) -> bool {
        false
    }

    /// Removes the content of all earlier writes and snapshots from the disk, in the background. That takes a
    /// new snapshot: see [`WriteCompletions::needs_snapshot`].
    fn erase_log(&mut self) {}

    /// Sets whether a completed write must wake the task that has called [`Storage::poll`]. On by default.
    fn wake_on_sync(&mut self, wakes: bool) {
        let _ = wakes;
    }
}

/// Describes the first of the [`Storage::damaged_files`] for an operator.
pub fn describe_damage(files: &BTreeMap<String, String>) -> Option<String> {
    let (file, damage) = files.first_key_value()?;
    Some(format!("the write-ahead log is damaged ({file}: {damage})"))
}

/// The writes and snapshots that have become durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteCompletions {
    /// The latest durable write. All earlier writes are durable too.
    pub persisted: Option<WriteId>,
    /// The stored snapshots, each identified by the last LSN that it covers.
    pub snapshots: Vec<Lsn>,
    /// Whether [`Storage::erase_log`] waits for a snapshot.
    pub needs_snapshot: bool,
}

impl WriteCompletions {
    /// Whether there is nothing to report.
    pub fn is_empty(&self) -> bool {
        self.persisted.is_none() && self.snapshots.is_empty() && !self.needs_snapshot
    }
}

/// A fatal storage error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// The log could not be written.
    #[error("{0}")]
    Wal(#[from] WalError),
    /// The disk thread has panicked, which is a bug.
    #[error("the disk thread panicked; please report this bug")]
    ThreadGone,
}
