//! Persistent storage: one write-ahead log (WAL) per node, and snapshots of the node's state.
//!
//! The engine ([`Wal`]) does all I/O through a [`disk::Disk`]. In production that is a directory;
//! in tests it is a simulated disk that injects lost writes, torn writes and bit rot. Record bodies
//! and snapshot chunks are opaque to this module.
//!
//! Modules, lowest layer first: `disk` (file operations), `data` (records and recovery results),
//! `error`, `header` (file headers), `frame` (record framing), `segment` (WAL files), `snapshot`,
//! `estimate` (size of the next snapshot), `space` (file allocation), `capacity` (space left),
//! `recovery` (read-only validation of the directory), `engine` (the log), `backlog` (queued writes).
//! `message_files` stores the segments of long queues beside the log.
//! The on-disk format is specified in `docs/reference/wal-format.md`.

mod backlog;
mod capacity;
pub mod conformance;
mod data;
pub mod disk;
mod engine;
mod error;
mod estimate;
mod frame;
mod header;
pub(crate) mod message_files;
mod recovery;
mod repair;
pub(crate) mod salvage;
mod segment;
mod snapshot;
mod space;

pub use backlog::PendingWrites;
pub use capacity::DiskSpace;
pub use data::{DataDirId, Recovered, RecoveryReport, Snapshot, TornTail, UnreadableSnapshot, WalRecord};
pub use engine::ScrubState;
pub use engine::{ScannedWal, Wal, WalOptions};
pub use error::WalError;
pub use message_files::SegmentQueue;
pub use snapshot::SnapshotJob;

/// The bytes of bulk work by which a commit may be delayed: 26 ms at the 10 MB/s of an SD card.
pub const SLICE_BYTES: usize = 256 << 10;
