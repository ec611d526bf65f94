//! The file system abstraction of the storage layer: one directory without subdirectories.
//!
//! The real disk and the simulated disk both implement [`Disk`], so segments, recycling and
//! recovery run the same code on both. A write is durable only after [`Disk::sync`] of its file. A
//! file creation, rename or removal is durable only after [`Disk::sync_dir`].

use std::fmt;

/// A directory of named files, without subdirectories.
pub trait Disk {
    /// The names of all files, sorted.
    fn list(&mut self) -> Result<Vec<String>, DiskError>;
    /// Creates `name` with `len` zero bytes. The bytes are allocated (not sparse), so that later
    /// syncs need not update the file size. Fails if the file exists.
    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError>;
    /// The length of `name` in bytes.
    fn len(&mut self, name: &str) -> Result<u64, DiskError>;
    /// Reads up to `len` bytes at `offset`; fewer only at the end of the file.
    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError>;
    /// Writes all of `data` at `offset`, growing the file if needed. The data is readable
    /// immediately, and durable after [`Disk::sync`].
    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError>;
    /// Makes the contents of `name` durable (fdatasync).
    fn sync(&mut self, name: &str) -> Result<(), DiskError>;
    /// Renames `from` to `to`, replacing `to` if it exists.
    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError>;
    /// Removes `name`. The file system may release its space only after [`Disk::sync_dir`].
    fn remove(&mut self, name: &str) -> Result<(), DiskError>;
    /// Makes creations, renames and removals durable (fsync of the directory).
    fn sync_dir(&mut self) -> Result<(), DiskError>;
    /// The free space available for new files, in bytes, or `None` if unknown.
    fn free_bytes(&mut self) -> Option<u64> {
        None
    }
}

/// Forwards all operations to the borrowed disk.
impl<D: Disk + ?Sized> Disk for &mut D {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        (**self).list()
    }
    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        (**self).create(name, len)
    }
    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        (**self).len(name)
    }
    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        (**self).read_at(name, offset, len)
    }
    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        (**self).write_at(name, offset, data)
    }
    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        (**self).sync(name)
    }
    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        (**self).rename(from, to)
    }
    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        (**self).remove(name)
    }
    fn sync_dir(&mut self) -> Result<(), DiskError> {
        (**self).sync_dir()
    }
    fn free_bytes(&mut self) -> Option<u64> {
        (**self).free_bytes()
    }
}

/// Removes `name` and syncs the directory, so that the file's space can be allocated again.
pub(super) fn remove_durably<D: Disk>(disk: &mut D, name: &str) -> Result<(), DiskError> {
    disk.remove(name)?;
    disk.sync_dir()
}

/// The result of an operation on an obsolete file, or `None` if another program has deleted that file.
pub(super) fn if_present<T>(result: Result<T, DiskError>) -> Result<Option<T>, DiskError> {
    match result {
        Err(error) if error.kind == DiskErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// A failed disk operation. It is fatal to the node unless it is a
/// [refusal](DiskError::is_refusal), because the on-disk state is unknown after a failed write or
/// fsync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskError {
    /// The operation that failed, e.g. `write_at`.
    pub call: &'static str,
    /// The file that the operation was applied to.
    pub file: String,
    /// The category of the failure.
    pub kind: DiskErrorKind,
    /// The operating system's error message.
    pub reason: String,
}

/// Categories of disk errors that need different handling or advice to the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskErrorKind {
    /// No space is left.
    Full,
    /// No such file.
    NotFound,
    /// The process or host crashed during the operation (simulated disks only).
    Crashed,
    /// The file already exists.
    Exists,
    /// Any other error.
    Other,
}

impl DiskError {
    /// Whether the error is recoverable: the disk is full or a file could not be created. Existing
    /// data is intact, and a retry may succeed. A failed sync is never recoverable.
    pub(crate) fn is_refusal(&self) -> bool {
        match self.kind {
            DiskErrorKind::Full => !matches!(self.call, "sync" | "sync_dir"),
            // For example, the process has too many open files.
            DiskErrorKind::Other => self.call == "create",
            DiskErrorKind::NotFound | DiskErrorKind::Crashed | DiskErrorKind::Exists => false,
        }
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} failed: {}", self.call, self.file, self.reason)?;
        match self.kind {
            DiskErrorKind::Full => write!(f, "; free some space and start the node again"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for DiskError {}
