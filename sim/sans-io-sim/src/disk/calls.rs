//! The file system calls that a simulated process makes.

use super::Disk;
use super::directory::FileId;
use super::error::{DiskError, DiskErrorKind};
use super::file::{SimFile, Writeback};
use super::state::{Operation, error, to_usize};

/// An asynchronous sync that has started.
#[derive(Clone, Debug)]
pub struct PendingSync {
    name: String,
    file: FileId,
    writeback: Writeback,
}

impl Disk {
    /// The names of all files, sorted.
    ///
    /// # Errors
    /// If the host is down.
    pub fn list(&self) -> Result<Vec<String>, DiskError> {
        let state = self.state.borrow();
        state.alive("list", ".")?;
        Ok(state.names.list().map(|(name, _)| name.clone()).collect())
    }

    /// Creates `name` with `len` zero bytes.
    ///
    /// # Errors
    /// If the file exists, or the disk is full or fails.
    pub fn create(&self, name: &str, len: u64) -> Result<(), DiskError> {
        let state = &mut *self.state.borrow_mut();
        state.change(Operation::Write, "create", name)?;
        if state.names.get(name).is_some() {
            return Err(error("create", name, DiskErrorKind::Exists, "the file exists"));
        }
        state.reserve("create", name, len)?;
        let id = state.file_next;
        state.file_next += 1;
        state.files.insert(id, SimFile::zeros(to_usize(len)));
        state.names.create(name, id);
        Ok(())
    }

    /// The length of `name` in bytes.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn len(&self, name: &str) -> Result<u64, DiskError> {
        let state = &mut *self.state.borrow_mut();
        state.alive("len", name)?;
        Ok(state.file("len", name)?.len() as u64)
    }

    /// Reads up to `len` bytes at `offset`, fewer only at the end of the file.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn read_at(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        let state = &mut *self.state.borrow_mut();
        state.alive("read_at", name)?;
        let read = state.file("read_at", name)?.read(to_usize(offset), len);
        state.counters.read_bytes += read.len() as u64;
        Ok(read)
    }

    /// Writes `data` at `offset`, and extends the file if necessary. The data is readable at once,
    /// and durable after [`Disk::sync`].
    ///
    /// # Errors
    /// If there is no such file, or the disk is full or fails.
    pub fn write_at(&self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let state = &mut *self.state.borrow_mut();
        if let Err(cut) = state.change(Operation::Write, "write_at", name) {
            if std::mem::take(&mut state.just_cut) {
                let part = to_usize(state.rng.below(data.len() as u64 + 1));
                state.write("write_at", name, offset, &data[..part])?;
            }
            return Err(cut);
        }
        if state.writes_fail {
            return Err(state.io_error(Operation::Write, "write_at", name));
        }
        state.counters.writes += 1;
        state.counters.written_bytes += data.len() as u64;
        state.write("write_at", name, offset, data)
    }

    /// Sets the length of `name`, by cutting it or by appending zeros. The new length is durable after
    /// [`Disk::sync`].
    ///
    /// # Errors
    /// If there is no such file, or the disk is full or fails.
    pub fn truncate(&self, name: &str, len: u64) -> Result<(), DiskError> {
        let state = &mut *self.state.borrow_mut();
        state.change(Operation::Write, "truncate", name)?;
        if state.writes_fail {
            return Err(state.io_error(Operation::Write, "truncate", name));
        }
        let growth = len.saturating_sub(state.file("truncate", name)?.len() as u64);
        state.reserve("truncate", name, growth)?;
        state.file("truncate", name)?.truncate(to_usize(len));
        Ok(())
    }

    /// Starts an asynchronous sync of `name`. It covers only the data written so far, and has no effect
    /// until [`Disk::finish_sync`].
    ///
    /// # Errors
    /// If there is no such file.
    pub fn begin_sync(&self, name: &str) -> Result<PendingSync, DiskError> {
        let state = &mut *self.state.borrow_mut();
        state.alive("sync", name)?;
        let writeback = state.file("sync", name)?.begin_sync();
        let file = state.names.get(name).expect("the file exists");
        Ok(PendingSync { name: name.to_owned(), file, writeback })
    }

    /// Completes an asynchronous sync. Syncs of one file must be completed in the order of their
    /// starts, and not after a power loss.
    ///
    /// # Errors
    /// If the disk fails. The file's durable contents are then unknown.
    pub fn finish_sync(&self, sync: &PendingSync) -> Result<(), DiskError> {
        self.state.borrow_mut().sync(&sync.name, Some(sync.file), |file| file.finish_sync(&sync.writeback))
    }

    /// Makes the contents of `name` durable.
    ///
    /// # Errors
    /// If the disk fails. The file's durable contents are then unknown.
    pub fn sync(&self, name: &str) -> Result<(), DiskError> {
        self.state.borrow_mut().sync(name, None, SimFile::sync)
    }

    /// Renames `from` to `to`, replacing any file called `to`. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// If there is no such file.
    pub fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let state = &mut *self.state.borrow_mut();
        state.change(Operation::Rename, "rename", from)?;
        state.file("rename", from)?;
        state.names.rename(from, to);
        Ok(())
    }

    /// Removes `name`. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// If there is no such file.
    pub fn remove(&self, name: &str) -> Result<(), DiskError> {
        let state = &mut *self.state.borrow_mut();
        state.change(Operation::Rename, "remove", name)?;
        state.file("remove", name)?;
        state.names.remove(name);
        Ok(())
    }

    /// Makes creations, renames and removals durable.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn sync_dir(&self) -> Result<(), DiskError> {
        let state = &mut *self.state.borrow_mut();
        state.change(Operation::Sync, "sync_dir", ".")?;
        state.counters.dir_syncs += 1;
        if state.syncs_fail {
            return Err(state.io_error(Operation::Sync, "sync_dir", "."));
        }
        if !state.names.is_synced() {
            for unlinked in state.names.sync() {
                state.files.remove(&unlinked);
            }
        }
        Ok(())
    }

    /// The free space in bytes. `None` if the capacity is unlimited.
    pub fn free_bytes(&self) -> Option<u64> {
        let state = self.state.borrow();
        state.capacity_bytes.map(|capacity| capacity.saturating_sub(state.used_bytes()))
    }
}
