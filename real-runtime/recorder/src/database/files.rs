//! The files of a database: their names, owner, identity and disk space.
//!
//! Even a deletion writes to the write-ahead log (WAL). So that retention works on a full disk, the WAL has
//! reserved space, and new pages are allocated in the main file before they are committed. A checkpoint thus
//! never needs space, and can always make the WAL reusable.

use super::error::DatabaseError;
use rustix::fs::{FlockOperation, OFlags, fcntl_lock};
use rustix::io::Errno;
use std::cell::Cell;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

pub(super) const WAL: &str = "-wal";
const INDEX: &str = "-shm";
pub(super) const LOCK: &str = "-lock";
/// The suffixes of all files of a database.
pub(super) const SUFFIXES: [&str; 4] = ["", WAL, INDEX, LOCK];

/// Enough for one batch or one step of retention.
const WAL_RESERVE_BYTES: u64 = 2 << 20;

/// Must outlive the SQLite connection: closing any descriptor of a file releases the process's POSIX locks.
pub(super) struct DatabaseFiles {
    pub(super) path: PathBuf,
    pub(super) main: File,
    pub(super) identity: u64,
    inode: u64,
    allocated_bytes: Cell<u64>,
}

impl DatabaseFiles {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let main = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let metadata = main.metadata()?;
        Ok(DatabaseFiles {
            path: path.canonicalize()?,
            main,
            identity: identity(&metadata),
            inode: metadata.ino(),
            allocated_bytes: metadata.len().into(),
        })
    }

    pub(super) fn is_in_place(&self) -> bool {
        has_inode(&self.path, self.inode)
    }

    pub(super) fn is_deleted(&self) -> io::Result<bool> {
        Ok(self.main.metadata()?.nlink() == 0)
    }

    /// Removes an empty log and its index, unless a program has the main file open.
    ///
    /// A program can still use them for a file that had this name before, and would then share them with the
    /// recorder. This must precede the SQLite connection, whose locks it would release.
    pub(super) fn remove_unused_index(&self) -> io::Result<()> {
        // On a full disk, the files could not be created again.
        if self.is_reserve_scarce(0)? {
            return Ok(());
        }
        // In WAL mode, each connection has a shared lock on the main file.
        match fcntl_lock(&self.main, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::AGAIN | Errno::ACCESS) => return Ok(()),
            result => result?,
        }
        let remove = |suffix| match fs::remove_file(sibling(&self.path, suffix)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        };
        let is_empty = fs::metadata(sibling(&self.path, WAL)).map_or(true, |wal| wal.len() == 0);
        let removed = if is_empty { [WAL, INDEX].into_iter().try_for_each(remove) } else { Ok(()) };
        fcntl_lock(&self.main, FlockOperation::NonBlockingUnlock)?;
        removed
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

    /// Whether a log of this size has only its reserve, and the disk could not replace that.
    pub(super) fn is_reserve_scarce(&self, wal_bytes: u64) -> io::Result<bool> {
        Ok(wal_bytes <= WAL_RESERVE_BYTES && self.free_bytes()? < WAL_RESERVE_BYTES)
    }
}

/// The log, its index and the lock file of an open database.
pub(super) struct SidecarFiles {
    /// SQLite has no locks on this file.
    wal: File,
    inodes: Vec<(&'static str, u64)>,
}

impl SidecarFiles {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let inode = |suffix| Ok((suffix, fs::metadata(sibling(path, suffix))?.ino()));
        Ok(SidecarFiles {
            wal: File::options().write(true).open(sibling(path, WAL))?,
            inodes: [WAL, INDEX, LOCK].into_iter().map(inode).collect::<io::Result<_>>()?,
        })
    }

    /// The suffix of a file that is no longer in its place.
    pub(super) fn first_missing(&self, path: &Path) -> Option<&'static str> {
        let mut inodes = self.inodes.iter();
        inodes.find(|(suffix, inode)| !has_inode(&sibling(path, suffix), *inode)).map(|(suffix, _)| *suffix)
    }

    pub(super) fn wal_bytes(&self) -> io::Result<u64> {
        Ok(self.wal.metadata()?.len())
    }

    /// Reserves the WAL's space if the disk has it. Recording does not depend on the reserve.
    pub(super) fn reserve_wal(&self) -> Result<(), DatabaseError> {
        match allocate(&self.wal, 0, WAL_RESERVE_BYTES).map_err(DatabaseError::from) {
            Err(DatabaseError::Full) => Ok(()),
            result => result,
        }
    }
}

pub(super) fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.to_owned();
    path.as_mut_os_string().push(suffix);
    path
}

/// Tells a file from its copies, and survives a rename. The time of creation is preferred, because an inode
/// number is reused at once, and on FAT changes with each mount.
pub(super) fn identity(metadata: &Metadata) -> u64 {
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    created.filter(|time| !time.is_zero()).map_or(metadata.ino(), |time| time.as_nanos() as u64)
}

fn has_inode(path: &Path, inode: u64) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.ino() == inode)
}

/// Run as root, gives root's files `database` + `suffixes` to the owner of the database, or else of its
/// directory. A service could not open the files of a setup with `sudo` otherwise.
///
/// # Errors
/// If a file is inaccessible.
pub fn give_to_owner(database: &Path, suffixes: &[&str]) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let main = database.canonicalize()?;
    let owners = [fs::metadata(&main)?, fs::metadata(main.parent().unwrap_or(&main))?];
    let Some(owner) = owners.iter().find(|metadata| metadata.uid() != 0) else { return Ok(()) };
    for path in suffixes.iter().map(|suffix| sibling(database, suffix)) {
        // The owner of the directory must not obtain another file through a link.
        let is_own = |metadata: Metadata| metadata.is_file() && metadata.uid() == 0 && metadata.nlink() == 1;
        if path.symlink_metadata().is_ok_and(is_own) {
            let file = File::options().read(true).custom_flags(OFlags::NOFOLLOW.bits() as i32).open(path)?;
            if is_own(file.metadata()?) {
                fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
            }
        }
    }
    Ok(())
}

/// Allocates blocks without changing the file's size or content, if the file system can.
#[cfg(target_os = "linux")]
pub(super) fn allocate(file: &File, from: u64, to: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    use rustix::io::retry_on_intr;

    match retry_on_intr(|| fallocate(file, FallocateFlags::KEEP_SIZE, from, to - from)) {
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn allocate(_: &File, _: u64, _: u64) -> io::Result<()> {
    Ok(())
}
