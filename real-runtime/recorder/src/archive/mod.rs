//! The file of one copy of the archive. See `docs/internals/archive.md`.
//!
//! A [`Store`] writes the file, and any number of [`ArchiveReader`]s read it. Both block, and know nothing of
//! the cluster. At a node, the core decides what the file holds, and a [`StoreExecutor`] runs its jobs.
//!
//! ```text
//!   append ──► staging ──merge──► messages ──seal──► blocks, parts
//! ```
//!
//! A file of schema 1 has no blocks, and keeps all rows in `messages`. A download has that schema.

pub(crate) mod batch;
mod block;
mod block_index;
mod count;
mod directory;
mod error;
mod executor;
mod extent;
pub(crate) mod gap_union;
pub(crate) mod intact_rows;
mod part_scan;
pub(crate) mod readings;
mod salvage;
mod sample;
mod schema;
mod store;
pub(crate) mod tables;
mod tail;
#[cfg(test)]
mod tests;
mod view;

pub use directory::ArchiveDirectory;
pub use error::FileError;
pub use executor::{FileIdentity, StoreExecutor};
pub use salvage::{damaged_path, open_or_salvage, set_aside};
pub use sample::{SampleSensors, add_sample};
pub use store::{Store, SyncMode};
pub use view::ArchiveReader;

/// The name of the file of the data set `id`. The ID can come from a backup, so only its letters and digits count.
pub fn file_name(id: &str) -> String {
    format!("archive-{}.db", String::from_iter(id.chars().filter(char::is_ascii_alphanumeric).take(32)))
}
