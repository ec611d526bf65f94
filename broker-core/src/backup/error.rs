//! The errors of backup and restore.

use super::cluster::CallError;
use crate::base::ids::ShardId;
use std::io;

/// Why a backup, a verification or a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The backup file cannot be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not a backup.
    #[error("the file is not a Quorate backup; if it is compressed or encrypted, unpack it first")]
    NotABackup,
    /// The file has this format version, which is newer than this binary.
    #[error(
        "the backup has format version {0}, which is too new for this binary; use the version of Quorate \
         that wrote it, or a later one"
    )]
    NewerFormat(u32),
    /// The file ends before its final block.
    #[error("the backup is truncated; copy it again, or use another backup")]
    Truncated,
    /// The file is damaged.
    #[error("the backup is damaged at byte {offset}: {why}; copy it again, or use another backup")]
    Damaged {
        /// The offset of the damaged block.
        offset: u64,
        /// The check that failed.
        why: &'static str,
    },
    /// A request to the cluster failed, also after retries.
    #[error(transparent)]
    Cluster(#[from] CallError),
    /// The target of a restore is not empty.
    #[error(
        "the target is not empty (durable sessions: {sessions}, retained messages: {retained}), so nothing \
         was restored; start its nodes with empty data directories, and keep clients away until the restore \
         has begun"
    )]
    TargetHasData {
        /// The number of its durable sessions.
        sessions: u64,
        /// The number of its retained messages.
        retained: u64,
    },
    /// The target holds part of another backup.
    #[error(
        "the target holds part of another backup; finish that restore, or start the nodes with empty data \
         directories"
    )]
    OtherRestore,
    /// The target has completed a restore of this backup before.
    #[error(
        "the target is not empty: this backup has already been restored completely, so nothing was changed; \
         to restore it again, start the nodes with empty data directories"
    )]
    AlreadyRestored,
    /// This shard refused a part of the backup.
    #[error(
        "shard {0} refused a part of the backup; check that no other restore is running, and repeat the \
         command, if necessary with empty data directories"
    )]
    Refused(ShardId),
    /// A data directory cannot be salvaged, for the given reason.
    #[error("{0}")]
    Unsalvageable(String),
}
