//! An open file with the I/O traits of the standard library.

use super::Disk;
use super::directory::FileId;
use super::error::DiskErrorKind;
use super::state::TargetFile;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The offset that no write may pass. A file's contents up to its last written byte are kept in memory.
const WRITTEN_BYTES_MAX: u64 = 1 << 30;

/// An open file on a simulated [`Disk`], for reading and writing. Threads can share it, as they can share a
/// [`std::fs::File`].
///
/// The handle follows its file through a rename or a removal. After a crash all its calls fail, even once the
/// disk works again. Writes beyond 1 GiB fail. [`fs::File`](crate::fs::File) has an append mode.
///
/// ```
/// use sans_io_sim::disk::{Disk, File};
/// use sans_io_sim::Rng;
/// use std::io::{BufWriter, Write};
///
/// let disk = Disk::new(Rng::from_seed(1));
/// let mut log = BufWriter::new(File::create(&disk, "log")?);
/// log.write_all(b"flushed")?;
/// log.flush()?;
/// log.write_all(b", buffered")?;
/// disk.process_crash();
/// drop(log);
/// assert_eq!(std::io::read_to_string(File::open(&disk, "log")?)?, "flushed");
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug)]
pub struct File {
    disk: Disk,
    /// The name by which the file was opened, for messages.
    name: String,
    id: FileId,
    /// The disk's number of crashes when the file was opened.
    restarts: u64,
    position: Mutex<u64>,
}

impl File {
    /// Opens an existing file.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn open(disk: &Disk, name: &str) -> io::Result<File> {
        let state = &mut *disk.lock();
        state.alive("open", name)?;
        let (id, _) = state.file("open", name.into())?;
        *state.open.entry(id).or_default() += 1;
        let (restarts, position) = (state.restarts, Mutex::new(0));
        Ok(File { disk: disk.clone(), name: name.to_owned(), id, restarts, position })
    }

    /// Opens a file, and creates it if necessary. A new name is durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// If the disk fails.
    pub fn open_or_create(disk: &Disk, name: &str) -> io::Result<File> {
        match File::open(disk, name) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => return result,
        }
        match disk.create(name, 0) {
            // `Exists` means that another thread has just created the file.
            Err(error) if error.kind != DiskErrorKind::Exists => Err(error.into()),
            _ => File::open(disk, name),
        }
    }

    /// Like [`File::open_or_create`], but truncates an existing file.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create(disk: &Disk, name: &str) -> io::Result<File> {
        let file = File::open_or_create(disk, name)?;
        if !file.is_empty()? {
            file.set_len(0)?;
        }
        Ok(file)
    }

    /// The length in bytes.
    ///
    /// # Errors
    /// After a crash.
    pub fn len(&self) -> io::Result<u64> {
        Ok(self.disk.len_of(self.target())?)
    }

    /// Whether the length is zero.
    ///
    /// # Errors
    /// After a crash.
    pub fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Cuts the file, or extends it with zeros.
    ///
    /// # Errors
    /// If the disk is full or fails.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        Ok(self.disk.truncate_file(self.target(), len)?)
    }

    /// Makes the contents and the length durable, but not the name. It stands for `sync_data` too.
    ///
    /// # Errors
    /// If the disk fails. The file's durable contents are then unknown.
    #[doc(alias = "sync_data", alias = "fsync")]
    pub fn sync_all(&self) -> io::Result<()> {
        Ok(self.disk.sync_file(self.target(), None)?)
    }

    /// Reads at `offset`, and returns the number of bytes. The buffer is filled unless the file ends first.
    ///
    /// # Errors
    /// After a crash.
    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let bytes = self.disk.read_file(self.target(), offset, buffer.len())?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }

    /// Fills `buffer` from `offset`.
    ///
    /// # Errors
    /// [`ErrorKind::UnexpectedEof`] if the file ends first.
    pub fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if self.read_at(buffer, offset)? < buffer.len() {
            let message = format!("{} lacks {} bytes at offset {offset}", self.name, buffer.len());
            return Err(io::Error::new(ErrorKind::UnexpectedEof, message));
        }
        Ok(())
    }

    /// Writes `data` at `offset`, and extends the file if necessary.
    ///
    /// # Errors
    /// If the disk is full or fails.
    pub fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.check_size(data, offset)?;
        Ok(self.disk.write_file(self.target(), offset, data)?)
    }

    /// Writes `data`, or a part of it, at `offset`. Without an offset it writes at the end, atomically with
    /// respect to other threads. Returns the offsets of the written bytes.
    pub(crate) fn write_some(&self, data: &[u8], offset: Option<u64>) -> io::Result<Range<u64>> {
        let state = &mut *self.disk.lock_to_change("write_at", self.target())?;
        let end = state.file("write_at", self.target()).map(|(_, file)| file.len() as u64);
        let offset = offset.map_or(end, Ok)?;
        self.check_size(data, offset)?;
        Ok(offset..offset + Disk::write_locked(state, self.target(), offset, data, true)? as u64)
    }

    /// Makes the entries of this directory durable, under its current name. A removed directory has none.
    pub(crate) fn sync_entries(&self) -> io::Result<()> {
        let state = &mut *self.disk.lock_to_change("sync_dir", self.target())?;
        match state.names.name_of(self.id).cloned() {
            Some(directory) => Ok(Disk::sync_names(state, Some(&directory))?),
            None => Ok(state.alive("sync_dir", &self.name)?),
        }
    }

    pub(crate) fn id(&self) -> FileId {
        self.id
    }

    fn check_size(&self, data: &[u8], offset: u64) -> io::Result<()> {
        if offset.saturating_add(data.len() as u64) > WRITTEN_BYTES_MAX {
            let message = format!("cannot write {} at {offset}: a simulated file holds 1 GiB", self.name);
            return Err(io::Error::new(ErrorKind::FileTooLarge, message));
        }
        Ok(())
    }

    fn target(&self) -> TargetFile<'_> {
        TargetFile { name: &self.name, id: Some(self.id), restarts: Some(self.restarts) }
    }

    fn position(&self) -> MutexGuard<'_, u64> {
        self.position.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let state = &mut *self.disk.lock();
        if state.restarts == self.restarts {
            state.close(self.id);
        }
    }
}

impl Read for &File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut position = self.position();
        let count = self.read_at(buffer, *position)?;
        *position += count as u64;
        Ok(count)
    }
}

impl Write for &File {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut position = self.position();
        let written = self.write_some(data, Some(*position))?;
        *position = written.end;
        Ok((written.end - written.start) as usize)
    }

    /// Does nothing, as for a real file. Only [`File::sync_all`] makes data durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for &File {
    fn seek(&mut self, from: SeekFrom) -> io::Result<u64> {
        let mut position = self.position();
        let target = match from {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(delta) => self.len()?.checked_add_signed(delta),
            SeekFrom::Current(delta) => position.checked_add_signed(delta),
        };
        let invalid = || io::Error::new(ErrorKind::InvalidInput, "seek to a negative or overflowing offset");
        *position = target.ok_or_else(invalid)?;
        Ok(*position)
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
