//! What is kept on disk: one write-ahead log a node, and snapshots of the state up to one of its
//! records.
//!
//! The engine ([`Wal`]) does no I/O of its own: it calls a [`disk::Disk`], which is a folder in
//! production and a simulated disk that forgets, tears and rots in tests. Record bodies and
//! snapshot chunks are opaque here.
//!
//! From the ground up: `disk` (the calls), `data` (what goes in and comes back), `error`, `header`
//! (the first bytes of every file), `frame` (one record), `segment` (one file of records),
//! `snapshot`, `estimate` (the size of the next one), `space` (which files there are), `room` (how
//! much they can take), `recovery` (decides what a folder holds, changes nothing), `wal` (the log),
//! `backlog` (what waits for it).
//! The bytes are in `docs/wal-format.md`.

mod backlog;
pub mod conformance;
mod data;
pub mod disk;
mod error;
mod estimate;
mod frame;
mod header;
mod recovery;
mod room;
mod segment;
mod snapshot;
mod space;
mod wal;

pub use backlog::Backlog;
pub use data::{DataId, Record, Recovered, RecoveryReport, Snapshot, TornTail, UnreadableSnapshot};
pub use error::WalError;
pub use room::Room;
pub use snapshot::SnapshotJob;
pub use wal::{Found, Wal, WalOptions};
