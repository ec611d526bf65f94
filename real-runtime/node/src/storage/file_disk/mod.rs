//! Implements the core's [`Disk`] on a real data directory, which is locked to one process.

mod handles;

use crate::simulation;
use crate::storage::dir_lock;
use crate::storage::dir_lock::{DataDirError, DirLock};
use crate::storage::inventory::FileInventory;
use broker_core::internal::backlog::SegmentId;
use broker_core::wal::disk::{Disk, DiskError, DiskErrorKind};
use handles::OpenFiles;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread;

/// Chunk size for zero-filling a new file. Linux can cache a larger write as one large folio, and every later
/// append and fsync then visits all blocks of that folio.
const ZEROS_BYTES: usize = 16 << 10;

/// Minimum file size at which freeing the file's blocks is slow enough to move to another thread.
const LARGE_BYTES: u64 = 1 << 20;
/// A deleted file may be closed in the background, which delays freeing its blocks, only if the
/// disk has more free space than this.
const DEFERRED_CLOSE_FREE_BYTES_MIN: u64 = 4 << 30;

/// A directory of files, locked against other processes until this value is dropped.
#[derive(Debug)]
pub struct FileDisk {
    folder: PathBuf,
    /// The directory itself, kept open for fsync. `None` until `prepare_for_writes` is called.
    dir_file: Option<File>,
    open: OpenFiles,
    /// `None` while the directory does not exist.
    lock: Option<DirLock>,
    /// Sends unlinked files to a background thread that closes them. The OS frees a file's blocks
    /// on the last close, which takes tens of milliseconds for a large file.
    closing: Option<Sender<File>>,
    inventory: Option<Arc<FileInventory>>,
}

impl FileDisk {
    /// Opens and locks `folder`. Creates it with mode 0700 if it does not exist.
    ///
    /// # Errors
    /// If another process holds the lock, or the directory cannot be created, opened or locked.
    pub fn open(folder: &Path) -> Result<FileDisk, DataDirError> {
        let mut disk = FileDisk::open_lazily(folder)?;
        disk.prepare_for_writes()?;
        Ok(disk)
    }

    /// Records the current files of the log, and keeps that inventory up to date from now on.
    pub(crate) fn start_inventory(&mut self) -> io::Result<Arc<FileInventory>> {
        let names = self.list().map_err(io::Error::other)?;
        Ok(self.inventory.insert(Arc::new(FileInventory::new(&self.folder, &names)?)).clone())
    }

    /// Like [`FileDisk::open`], but does not modify the directory. It is only created or modified
    /// by [`FileDisk::prepare_for_writes`] or by the first mutating call.
    ///
    /// # Errors
    /// As [`FileDisk::open`].
    pub fn open_lazily(folder: &Path) -> Result<FileDisk, DataDirError> {
        Self::open_with(folder, DirLock::lock_existing)
    }

    /// Like [`FileDisk::open_lazily`], but does not take the lock. For read-only use.
    pub fn open_unlocked(folder: &Path) -> Result<FileDisk, DataDirError> {
        Self::open_with(folder, |folder| Ok(DirLock::unlocked(folder)))
    }

    fn open_with(
        folder: &Path,
        lock: fn(&Path) -> Result<DirLock, DataDirError>,
    ) -> Result<FileDisk, DataDirError> {
        let lock = if folder.is_dir() { Some(lock(folder)?) } else { None };
        let (folder, open) = (folder.to_owned(), OpenFiles::default());
        Ok(FileDisk { folder, dir_file: None, open, lock, closing: None, inventory: None })
    }

    /// Prepares the directory for writing: creates and locks it if necessary, and writes this
    /// process's PID to the lock file.
    ///
    /// # Errors
    /// As [`FileDisk::open`].
    pub(crate) fn prepare_for_writes(&mut self) -> Result<(), DataDirError> {
        if self.dir_file.is_some() {
            return Ok(());
        }
        let folder = &self.folder;
        let unusable = |what| move |error| DataDirError::Unusable { folder: folder.clone(), what, error };
        create_dir_durably(folder).map_err(unusable("cannot be created"))?;
        let dir_file = File::open(folder).map_err(unusable("cannot be opened"))?;
        match &mut self.lock {
            Some(lock) => lock.claim()?,
            None => self.lock = Some(DirLock::take(folder)?),
        }
        self.dir_file = Some(dir_file);
        Ok(())
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// Calls `prepare_for_writes` and maps its error to a `DiskError`. Must precede every
    /// modification.
    fn prepare_for(&mut self, call: &'static str, name: &str) -> Result<(), DiskError> {
        self.prepare_for_writes().map_err(|error| {
            let (file, reason) = (name.to_owned(), error.to_string());
            DiskError { call, file, kind: DiskErrorKind::Other, reason }
        })
    }

    /// Opens the file `name` before it is unlinked, so that the slow final close can run in the
    /// background. Returns `None` if the file is small, or if disk space is low: the caller then
    /// needs the space to be free as soon as `remove` returns.
    fn open_for_deferred_close(&mut self, name: &str) -> Option<File> {
        let file = File::open(self.folder.join(name)).ok()?;
        let is_small = file.metadata().ok()?.len() < LARGE_BYTES;
        (!is_small && self.free_bytes()? > DEFERRED_CLOSE_FREE_BYTES_MIN).then_some(file)
    }

    /// Closes `file` on a background thread, or on this one if that thread could not be spawned.
    fn close_later(&mut self, file: File) {
        let closing = self.closing.get_or_insert_with(|| {
            let (closing, files) = mpsc::channel::<File>();
            // If spawning fails, the receiver is dropped, so `send` fails and the file is closed
            // here.
            let _ =
                thread::Builder::new().name("close".into()).spawn(move || files.into_iter().for_each(drop));
            closing
        });
        let _ = closing.send(file);
    }

    fn file(&mut self, call: &'static str, name: &str) -> Result<&File, DiskError> {
        self.open.get(&self.folder, name).map_err(|error| failed(call, name, &error))
    }
}

impl Disk for FileDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        let read = || -> io::Result<Vec<String>> {
            let mut names = Vec::new();
            if self.lock.is_none() {
                return Ok(names);
            }
            for entry in self.folder.read_dir()? {
                let entry = entry?;
                // Skip non-UTF-8 names and anything but regular files: the broker did not create
                // them.
                match entry.file_name().into_string() {
                    Ok(name) if name != dir_lock::NAME && entry.file_type()?.is_file() => names.push(name),
                    _ => {}
                }
            }
            names.sort();
            Ok(names)
        };
        read().map_err(|error| failed("list", ".", &error))
    }

    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        self.prepare_for("create", name)?;
        let path = self.folder.join(name);
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(|error| failed("create", name, &error))?;
        if let Err(error) = write_zeros(&file, len) {
            // Remove the incomplete file to free its space. If that fails too, report the original
            // error, which is more informative.
            let _ = std::fs::remove_file(&path);
            return Err(failed("create", name, &error));
        }
        self.open.created(name, file);
        if let Some(inventory) = &self.inventory {
            inventory.insert(name, len);
        }
        Ok(())
    }

    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        let metadata = self.file("len", name)?.metadata();
        Ok(metadata.map_err(|error| failed("len", name, &error))?.len())
    }

    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        // Reopen a message segment for each read: a cached handle would hide that it was deleted or replaced.
        // A file gets a segment name only after its fsync, so closing it hides no write error.
        if SegmentId::parse(name).is_some() {
            self.open.remove(name);
        }
        // The scrub must reject a truncated segment even if its records are intact, so that it is replaced.
        if let Some(damage) = self.inventory.as_ref().and_then(|inventory| inventory.damage(name)) {
            return Err(failed("read_at", name, &io::Error::other(damage)));
        }
        let file_len = self.len(name).map_err(|error| DiskError { call: "read_at", ..error })?;
        let len = file_len.saturating_sub(offset).min(len as u64);
        let mut bytes = vec![0; usize::try_from(len).expect("the length is at most the requested usize")];
        let file = self.file("read_at", name)?;
        file.read_exact_at(&mut bytes, offset).map_err(|error| failed("read_at", name, &error))?;
        Ok(bytes)
    }

    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.prepare_for("write_at", name)?;
        let written = self.file("write_at", name)?.write_all_at(data, offset);
        self.open.set_dirty(name, true);
        written.map_err(|error| failed("write_at", name, &error))
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        // The page cache survives the crash of a simulated host.
        if !simulation::is_active() {
            self.file("sync", name)?.sync_data().map_err(|error| failed("sync", name, &error))?;
        }
        self.open.set_dirty(name, false);
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.prepare_for("rename", from)?;
        let expected = self.inventory.as_ref().and_then(|inventory| inventory.remove(from));
        let renamed = std::fs::rename(self.folder.join(from), self.folder.join(to));
        renamed.map_err(|error| failed("rename", from, &error))?;
        self.open.rename(from, to);
        if let Some(inventory) = self.inventory.clone() {
            inventory.insert(to, expected.map_or_else(|| self.len(to), Ok)?);
        }
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.prepare_for("remove", name)?;
        if let Some(inventory) = &self.inventory {
            inventory.remove(name);
        }
        let file = self.open_for_deferred_close(name);
        // Close the file even if another program has deleted it, or its blocks would stay allocated.
        self.open.remove(name);
        std::fs::remove_file(self.folder.join(name)).map_err(|error| failed("remove", name, &error))?;
        file.into_iter().for_each(|file| self.close_later(file));
        Ok(())
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        self.prepare_for("sync_dir", ".")?;
        let folder = self.dir_file.as_ref().expect("`prepare_for` opened the directory");
        folder.sync_all().map_err(|error| failed("sync_dir", ".", &error))
    }

    fn free_bytes(&mut self) -> Option<u64> {
        if let Some(host) = simulation::host() {
            return Some(host.disk_free_bytes());
        }
        // Ignore errors, such as a missing directory or an unsupported file system. A real problem
        // is reported by the next call that needs disk space.
        let found = rustix::fs::statvfs(&self.folder).ok()?;
        found.f_bavail.checked_mul(found.f_frsize)
    }
}

/// Creates `folder` and its missing ancestors, and makes their names durable.
fn create_dir_durably(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    sync_ancestors(folder)
}

/// Makes the names of `path` and of its ancestors durable. An existing directory needs that too, because the
/// process that created it may not have synced its parent.
///
/// # Errors
/// If `path` does not exist, or a sync fails.
pub fn sync_ancestors(path: &Path) -> io::Result<()> {
    let (path, device) = (path.canonicalize()?, path.metadata()?.dev());
    for ancestor in path.ancestors().skip(1) {
        if ancestor.metadata()?.dev() != device {
            break;
        }
        match File::open(ancestor).and_then(|directory| directory.sync_all()) {
            // This user cannot have created an entry there.
            Err(error)
                if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem) =>
            {
                break;
            }
            result => result?,
        }
    }
    Ok(())
}

fn write_zeros(file: &File, len: u64) -> io::Result<()> {
    let zeros = vec![0; usize::try_from(len).unwrap_or(usize::MAX).min(ZEROS_BYTES)];
    let mut at = 0;
    while at < len {
        let part = (len - at).min(zeros.len() as u64);
        file.write_all_at(&zeros[..usize::try_from(part).expect("a chunk fits usize")], at)?;
        at += part;
    }
    Ok(())
}

fn failed(call: &'static str, file: &str, error: &io::Error) -> DiskError {
    let kind = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => DiskErrorKind::Full,
        ErrorKind::NotFound => DiskErrorKind::NotFound,
        ErrorKind::AlreadyExists => DiskErrorKind::Exists,
        _ => DiskErrorKind::Other,
    };
    DiskError { call, file: file.to_owned(), kind, reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_core::ids::{Lsn, NodeId};
    use broker_core::wal::{DataDirId, Snapshot, Wal, WalOptions, WalRecord, conformance};
    use bytes::Bytes;

    const OPTIONS: WalOptions = WalOptions { node: NodeId(1), data_id: DataDirId(7), segment_bytes: 4096 };

    #[test]
    fn file_disk_passes_the_conformance_suite() {
        let folder = tempfile::tempdir().unwrap();
        conformance::check(&mut FileDisk::open(folder.path()).unwrap()).unwrap();
    }

    #[test]
    fn wal_on_real_files_is_recovered() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new").join("data");
        let mut expected = Vec::new();
        for boot in 0..5_u64 {
            let (mut wal, recovered) = Wal::open(FileDisk::open(&path).unwrap(), OPTIONS).unwrap();
            let inventory = wal.disk_mut().start_inventory().unwrap();
            let upto = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.upto.0);
            assert_eq!(recovered.records, expected[usize::try_from(upto).unwrap()..]);
            assert_eq!(wal.last_lsn().0, expected.len() as u64);
            for _ in 0..40 {
                let lsn = wal.last_lsn().next();
                let body = Bytes::from(vec![u8::try_from(lsn.0 % 256).unwrap(); 100]);
                expected.push(WalRecord { lsn, body });
                wal.append(&expected[expected.len() - 1..]).unwrap();
                wal.sync().unwrap();
            }
            let upto = Lsn(wal.last_lsn().0 - boot);
            wal.store_snapshot(&Snapshot { upto, chunks: vec![Bytes::from_static(b"state")] }).unwrap();
            assert_eq!(inventory.damaged_files(), [].into(), "rollover and compaction are no damage");
        }
        let names = FileDisk::open(&path).unwrap().list().unwrap();
        assert!(names.iter().filter(|name| name.starts_with("wal-")).count() < 5, "not recycled: {names:?}");
        assert_eq!(names.iter().filter(|name| name.starts_with("snapshot-")).count(), 2, "{names:?}");
    }

    #[test]
    fn replaced_or_deleted_message_segment_is_noticed() {
        let (folder, name) = (tempfile::tempdir().unwrap(), "messages-00-0000000000000000-00000004-00000000");
        let mut disk = FileDisk::open(folder.path()).unwrap();
        for content in [b"junk", b"good"] {
            std::fs::write(folder.path().join("copy"), content).unwrap();
            std::fs::rename(folder.path().join("copy"), folder.path().join(name)).unwrap();
            assert_eq!(disk.read_at(name, 0, 4).unwrap(), content);
        }
        std::fs::remove_file(folder.path().join(name)).unwrap();
        assert!(disk.read_at(name, 0, 4).is_err());
    }

    #[test]
    fn locked_directory_is_rejected_with_the_pid_of_the_holder() {
        let folder = tempfile::tempdir().unwrap();
        let first = FileDisk::open(folder.path()).unwrap();
        let refused = FileDisk::open(folder.path()).unwrap_err().to_string();
        let expected = format!("is in use by process {}; stop it first", std::process::id());
        assert!(refused.contains(&expected), "{refused}");
        drop(first);
        FileDisk::open(folder.path()).unwrap();
    }

    #[test]
    fn file_in_place_of_the_directory_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        std::fs::write(&path, "").unwrap();
        let refused = FileDisk::open(&path).unwrap_err().to_string();
        assert!(refused.contains("cannot be created"), "{refused}");
    }
}
