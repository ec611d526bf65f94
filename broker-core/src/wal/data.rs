//! Records, snapshots and recovery results: the data that the WAL stores and returns.

use crate::base::ids::Lsn;
use bytes::Bytes;
use std::fmt;

/// One record of the write-ahead log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalRecord {
    /// The log sequence number. Records are numbered consecutively.
    pub lsn: Lsn,
    /// The payload, encoded by the core and opaque to the WAL.
    pub body: Bytes,
}

/// The node's state after applying all records up to a given LSN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The last record that the snapshot covers.
    pub upto: Lsn,
    /// The serialized state, encoded by the core and opaque to the WAL.
    pub chunks: Vec<Bytes>,
}

/// The snapshot and records that the driver recovered from disk, used to open the core.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The newest readable snapshot.
    pub snapshot: Option<Snapshot>,
    /// The records after the snapshot, in order and without gaps.
    pub records: Vec<WalRecord>,
}

/// Identifies the data directory that a file belongs to. Generated when the directory is first
/// used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataDirId(pub u64);

impl fmt::Display for DataDirId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A summary of recovery, for the node's diagnostic log. None of the reported conditions loses
/// durable data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Number of segments in the data directory.
    pub segments: usize,
    /// Number of records recovered for replay.
    pub records: usize,
    /// Unsynced writes that a crash left at the end of the log, and that recovery discarded.
    pub torn: Option<TornTail>,
    /// Unreadable snapshots, newest first. Recovery fell back to an older state and the records
    /// after that state.
    pub unreadable: Vec<UnreadableSnapshot>,
}

/// Unsynced writes at the end of the log, starting with a missing or partially written record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The segment's file name.
    pub file: String,
    /// The new end of the log, in bytes from the start of the segment.
    pub offset: u64,
    /// Bytes from `offset` to the end of the last frame with an intact header.
    pub bytes: u64,
    /// The LSN of the first discarded record.
    pub lsn: Lsn,
}

/// A snapshot that could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableSnapshot {
    /// The snapshot's file name.
    pub file: String,
    /// Why the snapshot could not be read.
    pub reason: String,
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records in {} segments", self.records, self.segments)?;
        if let Some(torn) = &self.torn {
            let TornTail { file, offset, bytes, lsn } = torn;
            write!(
                f,
                "; discarded {bytes} bytes of un-synced writes in {file} at {offset}, from record {lsn} on"
            )?;
        }
        for UnreadableSnapshot { file, reason } in &self.unreadable {
            write!(
                f,
                "; {file} is unreadable ({reason}), so recovery uses an older state and replays the \
                 later records"
            )?;
        }
        Ok(())
    }
}
