//! The file of one copy of the archive. See `docs/internals/archive.md`.
//!
//! A [`Store`] writes the file, and any number of [`ArchiveReader`]s read it. Both block, and know nothing of
//! the cluster. The same format serves as a node's copy, as its backup, and as a download.

mod count;
mod download;
mod error;
mod exclusions;
mod gaps;
mod imports;
mod intact_rows;
mod inventory;
mod purge;
mod queue;
mod row;
mod salvage;
mod sample;
pub(crate) mod schema;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod view;

pub use error::ArchiveError;
pub use exclusions::PLAUSIBLE_FROM_MS;
pub use gaps::cause;
pub use inventory::{ArchiveInventory, Digest, HOUR_MS};
pub use queue::QueueEvent;
pub(crate) use row::checksum;
pub use row::{Row, RowCursor, RowPage, RowRange};
pub use salvage::{damaged_path, open_or_salvage, set_aside};
pub use sample::add_sample;
pub use store::{Store, Summary, SyncMode};
pub use view::ArchiveReader;

/// The name of the file of the data set `id`. The ID can come from a backup, so only its letters and digits count.
pub fn file_name(id: &str) -> String {
    format!("archive-{}.db", String::from_iter(id.chars().filter(char::is_ascii_alphanumeric).take(32)))
}
