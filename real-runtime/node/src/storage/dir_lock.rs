//! An exclusive inter-process lock on a directory.

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Name of the lock file, which contains the PID of the holder.
pub const NAME: &str = "lock";
const PID_BYTES_MAX: u64 = 32;

/// Keeps other processes from using a directory until this value is dropped.
#[derive(Debug)]
pub struct DirLock {
    folder: PathBuf,
    /// The lock file. The OS releases the lock when the process exits, even if it crashes. `None`
    /// while the directory has no lock file.
    file: Option<File>,
    is_claimed: bool,
}

/// The reason why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process is using the directory.
    #[error(
        "data directory {folder} is in use by {}; stop it first, or choose another directory with --data",
        .process.map_or_else(|| "another process".to_owned(), |process| format!("process {process}"))
    )]
    InUse {
        /// The directory.
        folder: PathBuf,
        /// The PID of that process, if known.
        process: Option<u32>,
    },
    /// A file system operation on the directory failed.
    #[error(
        "data directory {folder} {what}: {error}; correct its permissions, or choose another directory \
         with --data"
    )]
    Unusable {
        /// The directory.
        folder: PathBuf,
        /// The failed operation, as a phrase such as "cannot be created".
        what: &'static str,
        /// The underlying error.
        error: io::Error,
    },
}

impl DirLock {
    /// Locks `folder`, which must exist, for this process.
    ///
    /// # Errors
    /// If another process holds the lock, or the lock file cannot be accessed.
    pub fn take(folder: &Path) -> Result<DirLock, DataDirError> {
        let mut lock = DirLock::lock_existing(folder)?;
        lock.claim()?;
        Ok(lock)
    }

    /// Like [`DirLock::take`], but only locks an existing lock file and writes nothing until
    /// [`DirLock::claim`] is called.
    ///
    /// # Errors
    /// As [`DirLock::take`].
    pub fn lock_existing(folder: &Path) -> Result<DirLock, DataDirError> {
        let file = match OpenOptions::new().read(true).write(true).open(folder.join(NAME)) {
            Ok(file) => Some(locked(folder, file)?),
            // Every process creates the lock file before using a directory, so a directory without
            // that file is unused.
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(unusable(folder, error)),
        };
        Ok(DirLock { folder: folder.to_owned(), file, is_claimed: false })
    }

    /// Returns a `DirLock` that holds no lock, for read-only use. [`DirLock::claim`] then fails if
    /// any process has ever used the directory.
    pub(crate) fn unlocked(folder: &Path) -> DirLock {
        DirLock { folder: folder.to_owned(), file: None, is_claimed: false }
    }

    /// Writes this process's PID to the lock file, so that other processes can report who holds the
    /// lock. Must be called before anything else in the directory is modified.
    ///
    /// # Errors
    /// If another process has used the directory since [`DirLock::lock_existing`], or the lock file
    /// cannot be written.
    pub(crate) fn claim(&mut self) -> Result<(), DataDirError> {
        if self.is_claimed {
            return Ok(());
        }
        let folder = &self.folder;
        if self.file.is_none() {
            let mut options = OpenOptions::new();
            // Fail if another process has created the lock file since this process opened the
            // directory, because anything read from the directory so far may then be stale.
            options.read(true).write(true).create_new(true).mode(0o600);
            self.file = match options.open(folder.join(NAME)) {
                Ok(file) => Some(locked(folder, file)?),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => return Err(in_use(folder, None)),
                Err(error) => return Err(unusable(folder, error)),
            };
        }
        let file = self.file.as_ref().expect("the lock file was opened above");
        match write_pid(file) {
            // The PID is only informational, so a full disk is not an error here.
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {}
            written => written.map_err(|error| unusable(folder, error))?,
        }
        self.is_claimed = true;
        Ok(())
    }
}

impl Drop for DirLock {
    /// Closing the file is not enough: a child process shares the lock between its `fork` and its `exec`.
    fn drop(&mut self) {
        // If this fails, the lock ends when the last descriptor is closed.
        let _ = self.file.as_ref().map(File::unlock);
    }
}

fn locked(folder: &Path, file: File) -> Result<File, DataDirError> {
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::Error(error)) => Err(unusable(folder, error)),
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            let read = file.take(PID_BYTES_MAX).read_to_string(&mut holder);
            let process = read.ok().and_then(|_| holder.trim().parse().ok());
            // Report the PID only if that process is running: the file holds the previous holder's
            // PID until the new holder overwrites it.
            Err(in_use(folder, process.filter(|process| is_running(*process))))
        }
    }
}

/// Overwrites the previous PID in place, which needs no new block on a full disk.
fn write_pid(file: &File) -> io::Result<()> {
    let number = format!("{}\n", std::process::id());
    file.write_all_at(number.as_bytes(), 0)?;
    file.set_len(number.len() as u64)
}

fn is_running(process: u32) -> bool {
    let process = i32::try_from(process).ok().and_then(Pid::from_raw);
    // Only `ESRCH` means that the process is gone. With `EPERM` it exists but belongs to another
    // user.
    process.is_some_and(|process| test_kill_process(process) != Err(Errno::SRCH))
}

fn in_use(folder: &Path, process: Option<u32>) -> DataDirError {
    DataDirError::InUse { folder: folder.to_owned(), process }
}

fn unusable(folder: &Path, error: io::Error) -> DataDirError {
    DataDirError::Unusable { folder: folder.to_owned(), what: "cannot be locked", error }
}

#[cfg(test)]
mod tests {
    use super::{DirLock, NAME};
    use std::fs;

    #[test]
    fn lock_existing_writes_nothing_but_excludes_other_processes() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join(NAME);
        drop(DirLock::lock_existing(folder.path()).expect("the directory is unused"));
        assert!(!path.exists(), "`lock_existing` must not create the file");

        fs::write(&path, "2147483646\n").expect("writable");
        let mut existing = DirLock::lock_existing(folder.path()).expect("the previous holder has exited");
        let refused = DirLock::take(folder.path()).expect_err("the directory is locked").to_string();
        assert!(refused.contains("is in use by another process"), "{refused}");
        assert_eq!(fs::read_to_string(&path).expect("readable"), "2147483646\n");
        existing.claim().expect("the lock is held");
        let refused = DirLock::take(folder.path()).expect_err("the lock is held").to_string();
        assert!(refused.contains(&format!("in use by process {}", std::process::id())), "{refused}");
    }

    #[test]
    fn claim_fails_if_another_process_has_used_the_directory() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut first = DirLock::lock_existing(folder.path()).expect("the directory is unused");
        drop(DirLock::take(folder.path()).expect("the directory is unlocked"));
        let refused = first.claim().expect_err("the folder may have changed").to_string();
        assert!(refused.contains("is in use by another process"), "{refused}");
    }
}
