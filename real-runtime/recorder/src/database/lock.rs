//! The lock file. It excludes other recorders, and records how far the database has come.
//!
//! On some systems, a lock on the main file would conflict with SQLite's own.

use super::error::DatabaseError;
use super::files::{LOCK, allocate, identity, sibling};
use super::stamp::CommitId;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use std::cell::OnceCell;
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Each watermark is padded to this size, so that it replaces the previous one within one sector.
const WATERMARK_BYTES: usize = 256;
/// The space that is allocated beyond the watermark. Overwriting the file frees it, but `chown` does not.
const RESERVED_BYTES: u64 = 64 << 10;

/// The last commit. It is stored outside the database, so it survives a restore of that file.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct CommitWatermark {
    /// A hash of the recorder's name.
    pub(super) name: u64,
    pub(super) position: CommitId,
    /// The time of the last reading in the main file, while later commits are only in the log.
    pub(super) in_log_since_ms: Option<i64>,
    /// The [`identity`] of the lock file. A copy of that file can be as old as a copy of the database.
    pub(super) lock_file: u64,
    /// Whether the lock file had its [reserved space](RESERVED_BYTES).
    pub(super) is_reserved: bool,
}

pub(super) struct DatabaseLock {
    pub(super) file: File,
    pub(super) identity: u64,
    /// Whether another program has rewritten the file in place, as a restore of the whole folder does.
    pub(super) was_overwritten: bool,
    is_reserved: OnceCell<bool>,
}

impl DatabaseLock {
    /// Locks the database at `path` until the result is dropped.
    pub(super) fn acquire(path: &Path) -> Result<Self, DatabaseError> {
        let mut options = File::options();
        // With sudo, a symbolic link in the service's directory must not redirect the writes.
        options.read(true).write(true).create(true).custom_flags(OFlags::NOFOLLOW.bits() as i32);
        let file = options.truncate(false).open(sibling(path, LOCK))?;
        match file.try_lock() {
            Ok(()) => {
                let was_reserved =
                    read_watermark(path)?.is_some_and(|(it, is_original)| is_original && it.is_reserved);
                let was_overwritten = was_reserved && !has_reserved_space(&file)?;
                Ok(DatabaseLock {
                    identity: identity(&file.metadata()?),
                    was_overwritten,
                    is_reserved: OnceCell::new(),
                    file,
                })
            }
            Err(TryLockError::WouldBlock) => Err(DatabaseError::InUse),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    /// Reserves the space, and returns whether the file system has done so. This erases the evidence for
    /// `was_overwritten`, so it must follow the first commit.
    pub(super) fn reserve(&self) -> bool {
        let reserve =
            || allocate(&self.file, 0, RESERVED_BYTES).and_then(|()| has_reserved_space(&self.file));
        // On a full disk, the recording matters more than this check.
        *self.is_reserved.get_or_init(|| reserve().unwrap_or(false))
    }

    /// Replaces the watermark. An outdated one raises no false alarm, so a full disk need not stop retention.
    pub(super) fn save(&self, watermark: &CommitWatermark, must_sync: bool) -> Result<(), DatabaseError> {
        let text = serde_json::to_string(watermark).expect("a watermark consists of numbers");
        let written = self.file.write_all_at(format!("{text:WATERMARK_BYTES$}").as_bytes(), 0);
        let synced = written.and_then(|()| if must_sync { self.file.sync_data() } else { Ok(()) });
        match synced.map_err(DatabaseError::from) {
            Err(DatabaseError::Full) => Ok(()),
            result => result,
        }
    }
}

fn has_reserved_space(file: &File) -> io::Result<bool> {
    Ok(file.metadata()?.blocks() * 512 >= RESERVED_BYTES)
}

/// The watermark beside the database at `path`, and whether its lock file is the original one.
pub(super) fn read_watermark(path: &Path) -> io::Result<Option<(CommitWatermark, bool)>> {
    let file = match File::open(sibling(path, LOCK)) {
        Ok(file) => file,
        Err(error) => {
            use ErrorKind::{NotADirectory, NotFound, PermissionDenied};
            let is_absent = matches!(error.kind(), NotFound | NotADirectory | PermissionDenied);
            return if is_absent { Ok(None) } else { Err(error) };
        }
    };
    let mut bytes = [b' '; WATERMARK_BYTES];
    file.read_at(&mut bytes, 0)?;
    let own = identity(&file.metadata()?);
    // The lock file of an older recorder is empty.
    Ok(serde_json::from_slice::<CommitWatermark>(&bytes).ok().map(|it| (it, it.lock_file == own)))
}
