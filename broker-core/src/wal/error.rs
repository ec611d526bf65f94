//! WAL errors. Their messages name the affected file and tell the operator what to do.

use super::data::DataDirId;
use super::disk::DiskError;
use crate::base::ids::{Lsn, NodeId};

/// An error while opening or writing the WAL. Opening validates the data directory before it
/// modifies any file.
///
/// The remedy for damage depends on whether the node is a cluster member, so the driver appends it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// A disk operation failed. All later calls fail too, until the WAL is reopened. The exception
    /// is a snapshot that fails with a recoverable error, such as a full disk.
    #[error("{0}")]
    Disk(#[from] DiskError),
    /// A record that is known to have been durable is corrupt.
    #[error(
        "{file} is damaged: record {lsn} at byte {offset} is unreadable, although all records up to \
         {proven} were durable; nothing was changed"
    )]
    Damaged {
        /// The segment's file name.
        file: String,
        /// The byte offset at which the record was expected.
        offset: u64,
        /// The LSN of the corrupt record.
        lsn: Lsn,
        /// The highest LSN that is proven to have been durable.
        proven: Lsn,
    },
    /// A file's header, or the content of a snapshot, is corrupt.
    #[error("{file} is damaged: {reason}; nothing was changed")]
    Unreadable {
        /// The file name.
        file: String,
        /// Why the file could not be read.
        reason: &'static str,
    },
    /// A file is named like a segment or snapshot but has the wrong magic number.
    #[error(
        "{file} is not a Quorate file, or its header is damaged; nothing was changed; choose another data \
         directory, or move the file away if it does not belong here"
    )]
    NotOurs {
        /// The file name.
        file: String,
    },
    /// A file was written in a newer format than this version supports.
    #[error(
        "{file} has format version {found}, but this binary supports versions up to {known}; nothing was \
         changed; run the newer binary that wrote it"
    )]
    NewerFormat {
        /// The file name.
        file: String,
        /// The file's format version.
        found: u32,
        /// The newest supported format version.
        known: u32,
    },
    /// The data belongs to another node.
    #[error(
        "{file} holds the data of node {found}, but this is node {expected}; nothing was changed; correct \
         the node ID or the path of the data directory"
    )]
    OtherNode {
        /// The file name.
        file: String,
        /// The node ID in the file's header.
        found: NodeId,
        /// The ID of the node that is opening the WAL.
        expected: NodeId,
    },
    /// The directory contains files from two different data directories.
    #[error(
        "{file} belongs to data directory {found}, but the other files belong to {expected}; nothing was \
         changed; move away the files that do not belong here"
    )]
    OtherData {
        /// The file whose header has a different data directory ID than the other files.
        file: String,
        /// The data directory ID in the header of `file`.
        found: DataDirId,
        /// The data directory ID in the headers of the other files.
        expected: DataDirId,
    },
    /// A segment that holds required records is missing.
    #[error(
        "records {from} to {upto} are missing: the WAL segment before {before} does not exist{}; nothing \
         was changed",
        unreadable_clause(.unreadable.as_deref())
    )]
    Missing {
        /// The first record that is missing.
        from: Lsn,
        /// The last record that is missing.
        upto: Lsn,
        /// The segment after the gap.
        before: String,
        /// The newest unreadable snapshot, if any. It might have covered the missing records.
        unreadable: Option<String>,
    },
    /// The directory contains snapshots but no segment.
    #[error(
        "the WAL is missing: there is a snapshot up to record {newest}, but no wal-* segment; nothing was \
         changed"
    )]
    NoSegments {
        /// The last record that the newest snapshot covers.
        newest: Lsn,
    },
}

impl WalError {
    /// Whether this is a recoverable disk error, as defined by [`DiskError::is_refusal`].
    pub fn is_refusal(&self) -> bool {
        matches!(self, WalError::Disk(error) if error.is_refusal())
    }

    /// Whether durable data is corrupt or missing, so that the directory can only be salvaged or
    /// replaced.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            WalError::Damaged { .. }
                | WalError::Unreadable { .. }
                | WalError::Missing { .. }
                | WalError::NoSegments { .. }
        )
    }
}

fn unreadable_clause(snapshot: Option<&str>) -> String {
    snapshot.map(|file| format!(", and {file}, which may cover them, is unreadable")).unwrap_or_default()
}
