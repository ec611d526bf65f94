//! The errors of backup and restore.

use super::cluster::CallError;
use crate::base::ids::ShardId;
use std::{fmt, io};

/// Why a backup, a verification or a restore failed.
#[derive(Debug)]
pub enum BackupError {
    /// The backup file cannot be read or written.
    Io(io::Error),
    /// The file is not a backup.
    NotABackup,
    /// The file has this format version, which is newer than this binary.
    NewerFormat(u32),
    /// The file ends before its final block.
    Truncated,
    /// The file is damaged.
    Damaged {
        /// The offset of the damaged block.
        offset: u64,
        /// The check that failed.
        why: &'static str,
    },
    /// A request to the cluster failed, also after retries.
    Cluster(CallError),
    /// The target of a restore is not empty.
    TargetHasData {
        /// The number of its durable sessions.
        sessions: u64,
        /// The number of its retained messages.
        retained: u64,
    },
    /// The target holds part of another backup.
    OtherRestore,
    /// The target has completed a restore of this backup before.
    AlreadyRestored,
    /// This shard refused a part of the backup.
    Refused(ShardId),
    /// A data directory cannot be salvaged, for the given reason.
    Unsalvageable(String),
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        BackupError::Io(error)
    }
}

impl From<CallError> for BackupError {
    fn from(error: CallError) -> Self {
        BackupError::Cluster(error)
    }
}

impl fmt::Display for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupError::Io(error) => error.fmt(f),
            BackupError::NotABackup => f.write_str(
                "the file is not a Quorate backup; if it is compressed or encrypted, unpack it first",
            ),
            BackupError::NewerFormat(version) => write!(
                f,
                "the backup has format version {version}, which is too new for this binary; use the version \
                 of Quorate that wrote it, or a later one"
            ),
            BackupError::Truncated => {
                f.write_str("the backup is truncated; copy it again, or use another backup")
            }
            BackupError::Damaged { offset, why } => {
                write!(
                    f,
                    "the backup is damaged at byte {offset}: {why}; copy it again, or use another backup"
                )
            }
            BackupError::Cluster(error) => error.fmt(f),
            BackupError::TargetHasData { sessions, retained } => write!(
                f,
                "the target is not empty (durable sessions: {sessions}, retained messages: {retained}), so \
                 nothing was restored; start its nodes with empty data directories, and keep clients \
                 away until the restore has begun"
            ),
            BackupError::OtherRestore => f.write_str(
                "the target holds part of another backup; finish that restore, or start the nodes with empty \
                 data directories",
            ),
            BackupError::AlreadyRestored => f.write_str(
                "the target is not empty: this backup has already been restored completely, so nothing was \
                 changed; to restore it again, start the nodes with empty data directories",
            ),
            BackupError::Refused(shard) => write!(
                f,
                "shard {shard} refused a part of the backup; check that no other restore is running, and repeat \
                 the command, if necessary with empty data directories"
            ),
            BackupError::Unsalvageable(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for BackupError {}
