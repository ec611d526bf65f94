//! Open files and directories, with their access modes.

use super::error::{EBADF, EEXIST, EINVAL, EISDIR, Errno};
use super::metadata::Metadata;
use super::path::{PathKind, ResolvedPath, TrailingPathPart, is_unwinding_from_crash};
use crate::disk::{self, Disk, FileLock, LockMode};
use std::fs::TryLockError;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

/// Like [`std::fs::read`].
pub fn read<P: AsRef<Path>>(path: P) -> io::Result<Vec<u8>> {
    let path = ResolvedPath::existing(path.as_ref(), PathKind::File)?;
    Ok(path.disk.read_at(&path.name, 0, usize::MAX)?)
}

/// Like [`std::fs::read_to_string`].
pub fn read_to_string<P: AsRef<Path>>(path: P) -> io::Result<String> {
    io::read_to_string(&read(path)?[..])
}

/// Like [`std::fs::write`]. A crash can fall between the truncation and the write.
pub fn write<P: AsRef<Path>, C: AsRef<[u8]>>(path: P, contents: C) -> io::Result<()> {
    File::create(path)?.write_all(contents.as_ref())
}

/// Like [`std::fs::copy`].
pub fn copy<P: AsRef<Path>, Q: AsRef<Path>>(from: P, to: Q) -> io::Result<u64> {
    let source = File::open(from)?;
    if source.0.kind != PathKind::File {
        return Err(io::Error::new(ErrorKind::InvalidInput, "the source path is not a regular file"));
    }
    let (mut target, mut contents) = (File::create(to)?, Vec::new());
    // Creating the target has emptied the source, if both are one file.
    (&source).read_to_end(&mut contents)?;
    target.write_all(&contents).map(|()| contents.len() as u64)
}

/// Like [`std::fs::File`]. It follows its file through a rename or a removal, and fails after a crash. Writes
/// beyond 1 GiB fail.
#[derive(Debug)]
pub struct File(Arc<OpenFileDescription>);

/// The state that a file shares with its [clones](File::try_clone).
#[derive(Debug)]
struct OpenFileDescription {
    disk: Disk,
    name: String,
    kind: PathKind,
    /// The file, or the entry of a directory. `None` for the root.
    file: Option<disk::File>,
    mode: OpenMode,
    lock: FileLock,
}

/// The flags of [`OpenOptions`](super::OpenOptions).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OpenMode {
    pub(super) read: bool,
    pub(super) write: bool,
    pub(super) append: bool,
    pub(super) truncate: bool,
    pub(super) create: bool,
    pub(super) create_new: bool,
}

impl File {
    /// Opens a file for reading, or a directory for [`File::sync_all`].
    pub fn open<P: AsRef<Path>>(path: P) -> io::Result<File> {
        File::with_mode(path.as_ref(), OpenMode { read: true, ..OpenMode::default() })
    }

    /// Creates or truncates a file, and opens it for writing.
    pub fn create<P: AsRef<Path>>(path: P) -> io::Result<File> {
        File::with_mode(
            path.as_ref(),
            OpenMode { write: true, create: true, truncate: true, ..OpenMode::default() },
        )
    }

    /// Creates a file that must not exist, and opens it for reading and writing.
    pub fn create_new<P: AsRef<Path>>(path: P) -> io::Result<File> {
        File::with_mode(
            path.as_ref(),
            OpenMode { read: true, write: true, create_new: true, ..OpenMode::default() },
        )
    }

    /// Makes a file's contents and length durable, but not its name. For a directory, makes its entries
    /// durable, but neither its own name nor the entries of its subdirectories.
    pub fn sync_all(&self) -> io::Result<()> {
        self.change((), || match (&self.0.file, self.0.kind) {
            (Some(file), PathKind::File) => file.sync_all(),
            (Some(directory), PathKind::Directory) => directory.sync_entries(),
            (None, _) => Ok(self.0.disk.sync_root()?),
        })
    }

    /// The same as [`File::sync_all`].
    pub fn sync_data(&self) -> io::Result<()> {
        self.sync_all()
    }

    /// Cuts the file, or extends it with zeros.
    pub fn set_len(&self, size: u64) -> io::Result<()> {
        i64::try_from(size).map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?;
        let file = self.open_for(self.0.mode.write, EINVAL)?;
        self.change((), || file.set_len(size))
    }

    /// The type and the length.
    pub fn metadata(&self) -> io::Result<Metadata> {
        Ok(Metadata { kind: self.0.kind, len: self.0.file.as_ref().map_or(Ok(0), disk::File::len)? })
    }

    /// Another handle, which shares this one's position.
    pub fn try_clone(&self) -> io::Result<File> {
        Ok(File(self.0.clone()))
    }

    /// Waits for an exclusive lock. A crash releases all locks.
    pub fn lock(&self) -> io::Result<()> {
        self.wait_for_lock(LockMode::Exclusive)
    }

    /// Waits for a shared lock.
    pub fn lock_shared(&self) -> io::Result<()> {
        self.wait_for_lock(LockMode::Shared)
    }

    /// Takes an exclusive lock, unless another open file has any lock.
    pub fn try_lock(&self) -> Result<(), TryLockError> {
        self.acquire_lock(LockMode::Exclusive)
    }

    /// Takes a shared lock, unless another open file has an exclusive one.
    pub fn try_lock_shared(&self) -> Result<(), TryLockError> {
        self.acquire_lock(LockMode::Shared)
    }

    /// Releases the lock. Closing the file and its clones does that too.
    pub fn unlock(&self) -> io::Result<()> {
        self.0.lock.release();
        Ok(())
    }

    fn acquire_lock(&self, mode: LockMode) -> Result<(), TryLockError> {
        let is_acquired = self.change(true, || Ok(self.0.lock.try_acquire(mode)?));
        is_acquired.map_err(TryLockError::Error)?.then_some(()).ok_or(TryLockError::WouldBlock)
    }

    fn wait_for_lock(&self, mode: LockMode) -> io::Result<()> {
        loop {
            match self.acquire_lock(mode) {
                Err(TryLockError::WouldBlock) => std::thread::yield_now(),
                result => return Ok(result?),
            }
        }
    }

    pub(super) fn with_mode(path: &Path, mut mode: OpenMode) -> io::Result<File> {
        mode.write |= mode.append;
        let is_valid = match mode.write {
            true => mode.create_new || !(mode.append && mode.truncate),
            false => mode.read && !(mode.truncate || mode.create || mode.create_new),
        };
        if !is_valid {
            let message = format!("cannot open '{}' with {mode:?}", path.display());
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        let path = ResolvedPath::with_any_last_name(path)?;
        let creates = mode.create || mode.create_new;
        if creates && path.ending == TrailingPathPart::Slash {
            return Err(path.error(EISDIR));
        }
        path.check_last_name()?;
        let kind = if creates { path.kind.unwrap_or(PathKind::File) } else { path.found()? };
        let (disk, name) = (&path.disk, &path.name);
        let file = match kind {
            _ if mode.create_new && path.kind.is_some() => return Err(path.error(EEXIST)),
            PathKind::Directory if mode.write => return Err(path.error(EISDIR)),
            PathKind::Directory if name.is_empty() => None,
            PathKind::Directory => Some(disk::File::open(disk, &path.prefix())?),
            PathKind::File if mode.create_new => {
                disk.create(name, 0)?;
                Some(disk::File::open(disk, name)?)
            }
            PathKind::File if mode.truncate => Some(disk::File::create(disk, name)?),
            PathKind::File => Some(disk::File::open_or_create(disk, name)?),
        };
        let lock = FileLock::new(disk, file.as_ref().map(disk::File::id));
        Ok(File(Arc::new(OpenFileDescription { disk: path.disk, name: path.name, kind, file, mode, lock })))
    }

    /// Makes a call that changes the disk, or else returns `skipped`.
    fn change<T>(&self, skipped: T, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if is_unwinding_from_crash(&self.0.disk) { Ok(skipped) } else { call() }
    }

    /// The regular file, if the mode `allows` the access.
    fn open_for(&self, allows: bool, otherwise: Errno) -> io::Result<&disk::File> {
        let file = self.0.file.as_ref().filter(|_| allows && self.0.kind == PathKind::File);
        file.ok_or_else(|| if allows { EISDIR } else { otherwise }.at(&self.0.disk, &self.0.name))
    }

    fn readable(&self) -> io::Result<&disk::File> {
        self.open_for(self.0.mode.read, EBADF)
    }

    fn writable(&self) -> io::Result<&disk::File> {
        self.open_for(self.0.mode.write, EBADF)
    }
}

impl Read for &File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.readable()?.read(buffer)
    }

    fn read_vectored(&mut self, buffers: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        let mut bytes = vec![0; buffers.iter().map(|buffer| buffer.len()).sum()];
        let len = self.read(&mut bytes)?;
        (&bytes[..len]).read_vectored(buffers)
    }
}

impl Write for &File {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut file = self.writable()?;
        self.change(data.len(), || match self.0.mode.append {
            _ if data.is_empty() => Ok(0),
            true => {
                let written = file.write_some(data, None)?;
                file.seek(SeekFrom::Start(written.end)).map(|end| (end - written.start) as usize)
            }
            false => file.write(data),
        })
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.write(&Vec::from_iter(parts.iter().flat_map(|part| part.iter().copied())))
    }

    /// Does nothing, as for a real file. Only [`File::sync_all`] makes data durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for &File {
    fn seek(&mut self, from: SeekFrom) -> io::Result<u64> {
        let Some(mut file) = self.0.file.as_ref() else { return Ok(0) };
        let offset = match from {
            SeekFrom::Start(offset) => i64::try_from(offset).map(|_| from).ok(),
            _ => Some(from),
        };
        match offset.map(|offset| file.seek(offset)) {
            Some(Err(error)) if error.kind() != ErrorKind::InvalidInput => Err(error),
            result => result.and_then(Result::ok).ok_or_else(|| EINVAL.at(&self.0.disk, &self.0.name)),
        }
    }
}

#[cfg(unix)]
impl std::os::unix::fs::FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.readable()?.read_at(buffer, offset)
    }

    /// In append mode it ignores `offset`, as Linux does.
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<usize> {
        let file = self.writable()?;
        if data.is_empty() {
            return Ok(0);
        }
        let write = || file.write_some(data, Some(offset).filter(|_| !self.0.mode.append));
        self.change(data.len(), || write().map(|written| (written.end - written.start) as usize))
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buffer)
    }

    fn read_vectored(&mut self, buffers: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        (&*self).read_vectored(buffers)
    }
}

impl Write for File {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        (&*self).write(data)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        (&*self).write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        (&*self).flush()
    }
}

impl Seek for File {
    fn seek(&mut self, from: SeekFrom) -> io::Result<u64> {
        (&*self).seek(from)
    }
}
