//! Open files and directories, with their access modes.

use super::metadata::Metadata;
use super::path::{Kind, Resolved, error, is_unwinding_from_crash};
use crate::disk::{self, Disk};
use std::fs::TryLockError;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

/// Like [`std::fs::read`].
pub fn read<P: AsRef<Path>>(path: P) -> io::Result<Vec<u8>> {
    let path = Resolved::existing(path.as_ref(), Kind::File)?;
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
    let contents = read(from)?;
    write(to, &contents).map(|()| contents.len() as u64)
}

/// Like [`std::fs::File`]. It follows its file through a rename or a removal, and fails after a crash. Writes
/// beyond 1 GiB fail.
#[derive(Debug)]
pub struct File(Arc<Description>);

/// The state that a file shares with its [clones](File::try_clone).
#[derive(Debug)]
struct Description {
    disk: Disk,
    name: String,
    /// `None` for a directory.
    file: Option<disk::File>,
    mode: Mode,
}

/// The flags of [`OpenOptions`](super::OpenOptions).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mode {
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
        File::with_mode(path.as_ref(), Mode { read: true, ..Mode::default() })
    }

    /// Creates or truncates a file, and opens it for writing.
    pub fn create<P: AsRef<Path>>(path: P) -> io::Result<File> {
        File::with_mode(path.as_ref(), Mode { write: true, create: true, truncate: true, ..Mode::default() })
    }

    /// Creates a file that must not exist, and opens it for reading and writing.
    pub fn create_new<P: AsRef<Path>>(path: P) -> io::Result<File> {
        File::with_mode(path.as_ref(), Mode { read: true, write: true, create_new: true, ..Mode::default() })
    }

    /// Makes a file's contents and length durable, but not its name. For a directory, makes names durable.
    pub fn sync_all(&self) -> io::Result<()> {
        self.change(|| match &self.0.file {
            Some(file) => file.sync_all(),
            None => Ok(self.0.disk.sync_dir()?),
        })
    }

    /// The same as [`File::sync_all`].
    pub fn sync_data(&self) -> io::Result<()> {
        self.sync_all()
    }

    /// Cuts the file, or extends it with zeros.
    pub fn set_len(&self, size: u64) -> io::Result<()> {
        self.change(|| self.writable()?.set_len(size))
    }

    /// The type and the length.
    pub fn metadata(&self) -> io::Result<Metadata> {
        Ok(match &self.0.file {
            Some(file) => Metadata { kind: Kind::File, len: file.len()? },
            None => Metadata { kind: Kind::Directory, len: 0 },
        })
    }

    /// Another handle, which shares this one's position.
    pub fn try_clone(&self) -> io::Result<File> {
        Ok(File(self.0.clone()))
    }

    /// Does nothing, because a simulated disk has one process.
    pub fn lock(&self) -> io::Result<()> {
        Ok(())
    }

    /// Does nothing, because a simulated disk has one process.
    pub fn lock_shared(&self) -> io::Result<()> {
        Ok(())
    }

    /// Does nothing, because a simulated disk has one process.
    pub fn try_lock(&self) -> Result<(), TryLockError> {
        Ok(())
    }

    /// Does nothing, because a simulated disk has one process.
    pub fn try_lock_shared(&self) -> Result<(), TryLockError> {
        Ok(())
    }

    /// Does nothing, because a simulated disk has one process.
    pub fn unlock(&self) -> io::Result<()> {
        Ok(())
    }

    pub(super) fn with_mode(path: &Path, mut mode: Mode) -> io::Result<File> {
        mode.write |= mode.append;
        let is_valid = match mode.write {
            true => mode.create_new || !(mode.append && mode.truncate),
            false => mode.read && !(mode.truncate || mode.create || mode.create_new),
        };
        if !is_valid {
            let message = format!("cannot open '{}' with {mode:?}", path.display());
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        let Resolved { disk, name, kind } = Resolved::new(path)?;
        let file = match kind {
            Some(_) if mode.create_new => return Err(error(&name, ErrorKind::AlreadyExists)),
            Some(Kind::Directory) if mode.write => return Err(error(&name, ErrorKind::IsADirectory)),
            Some(Kind::Directory) => None,
            None if mode.create_new => {
                disk.create(&name, 0)?;
                Some(disk::File::open(&disk, &name)?)
            }
            None if !mode.create => return Err(error(&name, ErrorKind::NotFound)),
            _ if mode.truncate => Some(disk::File::create(&disk, &name)?),
            _ => Some(disk::File::open_or_create(&disk, &name)?),
        };
        Ok(File(Arc::new(Description { disk, name, file, mode })))
    }

    fn change(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if is_unwinding_from_crash(&self.0.disk) { Ok(()) } else { call() }
    }

    fn regular(&self) -> io::Result<&disk::File> {
        self.0.file.as_ref().ok_or_else(|| error(&self.0.name, ErrorKind::IsADirectory))
    }

    fn readable(&self) -> io::Result<&disk::File> {
        if self.0.mode.read { self.regular() } else { Err(self.not_open_for("reading")) }
    }

    fn writable(&self) -> io::Result<&disk::File> {
        if self.0.mode.write { self.regular() } else { Err(self.not_open_for("writing")) }
    }

    fn not_open_for(&self, access: &str) -> io::Error {
        io::Error::other(format!("'/{}' is not open for {access}", self.0.name))
    }
}

impl Read for &File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.readable()?.read(buffer)
    }
}

impl Write for &File {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut file = self.writable()?;
        self.change(|| match self.0.mode.append {
            true => file.seek(SeekFrom::Start(file.append(data)?)).map(drop),
            false => file.write_all(data),
        })?;
        Ok(data.len())
    }

    /// Does nothing, as for a real file. Only [`File::sync_all`] makes data durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for &File {
    fn seek(&mut self, from: SeekFrom) -> io::Result<u64> {
        self.regular()?.seek(from)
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
        self.change(|| match self.0.mode.append {
            true => file.append(data).map(drop),
            false => file.write_all_at(data, offset),
        })?;
        Ok(data.len())
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buffer)
    }
}

impl Write for File {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        (&*self).write(data)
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
