//! The files of a database: their lock, their identity and their disk space.
//!
//! Even a deletion writes to the write-ahead log (WAL). So that retention works on a full disk, the WAL has
//! reserved space, and new pages are allocated in the main file before they are committed. A checkpoint thus
//! never needs space, and can always make the WAL reusable.

use super::error::DatabaseError;
use std::cell::Cell;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Enough for one batch or one step of retention.
const WAL_RESERVE_BYTES: u64 = 2 << 20;

/// Must outlive the SQLite connection: closing any descriptor of a file releases the process's POSIX locks.
pub(super) struct Files {
    pub(super) path: PathBuf,
    main: File,
    inode: u64,
    allocated_bytes: Cell<u64>,
}

impl Files {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let main = open_or_create(path)?;
        let metadata = main.metadata()?;
        Ok(Files {
            path: path.canonicalize()?,
            main,
            inode: metadata.ino(),
            allocated_bytes: metadata.len().into(),
        })
    }

    /// Excludes other recorders while the result is open. On some systems, a lock on the main file would
    /// conflict with SQLite's own.
    pub(super) fn lock(&self) -> Result<File, DatabaseError> {
        let file = open_or_create(&self.sibling("-lock"))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => Err(DatabaseError::InUse),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    /// SQLite keeps writing to a deleted file, which would lose every acknowledged reading.
    pub(super) fn check_in_place(&self) -> Result<(), DatabaseError> {
        if fs::metadata(&self.path).is_ok_and(|metadata| metadata.ino() == self.inode) {
            return Ok(());
        }
        Err(DatabaseError::Fatal("the file was moved or deleted; put it back, and start again".to_owned()))
    }

    /// Makes sure that the main file can grow to `bytes`.
    pub(super) fn allocate(&self, bytes: u64) -> io::Result<()> {
        if bytes > self.allocated_bytes.get() {
            allocate(&self.main, self.allocated_bytes.get(), bytes)?;
        }
        self.allocated_bytes.set(bytes);
        Ok(())
    }

    /// Forgets the allocation of a failed commit, which the next checkpoint releases.
    pub(super) fn reset_allocation(&self) -> io::Result<()> {
        self.main.metadata().map(|metadata| self.allocated_bytes.set(metadata.len()))
    }

    pub(super) fn free_bytes(&self) -> io::Result<u64> {
        let disk = rustix::fs::fstatvfs(&self.main)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    pub(super) fn wal_exceeds_reserve(&self) -> io::Result<bool> {
        Ok(fs::metadata(self.sibling("-wal"))?.len() > WAL_RESERVE_BYTES)
    }

    /// Reserves the WAL's space if the disk has it. Recording does not depend on the reserve.
    pub(super) fn reserve_wal(&self) -> Result<(), DatabaseError> {
        let wal = File::options().write(true).open(self.sibling("-wal"))?;
        match allocate(&wal, 0, WAL_RESERVE_BYTES).map_err(DatabaseError::from) {
            Err(DatabaseError::Full) => Ok(()),
            result => result,
        }
    }

    fn sibling(&self, suffix: &str) -> PathBuf {
        let mut path = self.path.clone();
        path.as_mut_os_string().push(suffix);
        path
    }
}

fn open_or_create(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(path)
}

/// Allocates blocks without changing the file's size or content, if the file system can.
#[cfg(target_os = "linux")]
fn allocate(file: &File, from: u64, to: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::{Errno, retry_on_intr};

    match retry_on_intr(|| fallocate(file, FallocateFlags::KEEP_SIZE, from, to - from)) {
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(not(target_os = "linux"))]
fn allocate(_: &File, _: u64, _: u64) -> io::Result<()> {
    Ok(())
}
