//! The file system calls that a simulated process makes.

use super::Disk;
use super::digest::RecordedRead;
use super::directory::FileId;
use super::error::{DiskError, DiskErrorKind};
use super::file::Writeback;
use super::length::BLOCK;
use super::observer::DiskOperation;
use super::recording::DiskEffect;
use super::state::{DiskState, TargetFile, ended, error, to_usize};
use std::sync::MutexGuard;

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
        let state = &mut *self.lock();
        state.alive("list", ".")?;
        Ok(state.names.list().map(|(name, _)| name.clone()).collect())
    }

    /// Creates `name` with `len` zero bytes.
    ///
    /// # Errors
    /// If the file exists, or the disk is full or fails.
    pub fn create(&self, name: &str, len: u64) -> Result<(), DiskError> {
        let state = &mut *self.lock_to_change("create", name.into())?;
        state.change(DiskOperation::Write, "create", name)?;
        if state.names.get(name).is_some() {
            return Err(error("create", name, DiskErrorKind::Exists, "the file exists"));
        }
        state.check_injection(("create", "the creation of"), name, true)?;
        state.reserve("create", name, len)?;
        state.create(name, len);
        state.record(name, || DiskEffect::Create { len });
        Ok(())
    }

    /// The length of `name` in bytes.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn len(&self, name: &str) -> Result<u64, DiskError> {
        self.len_of(name.into())
    }

    /// Reads up to `len` bytes at `offset`, fewer only at the end of the file.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn read_at(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        self.read_file(name.into(), offset, len)
    }

    /// Writes `data` at `offset`, and extends the file if necessary. The data is readable at once,
    /// and durable after [`Disk::sync`].
    ///
    /// # Errors
    /// If there is no such file, or the disk is full or fails.
    pub fn write_at(&self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.write_file(name.into(), offset, data)
    }

    /// Sets the length of `name`, by cutting it or by appending zeros. The new length is durable after
    /// [`Disk::sync`].
    ///
    /// # Errors
    /// If there is no such file, or the disk is full or fails.
    pub fn truncate(&self, name: &str, len: u64) -> Result<(), DiskError> {
        self.truncate_file(name.into(), len)
    }

    /// Starts an asynchronous sync of `name`. It covers only the data written so far, and has no effect
    /// until [`Disk::finish_sync`].
    ///
    /// # Errors
    /// If there is no such file.
    pub fn begin_sync(&self, name: &str) -> Result<PendingSync, DiskError> {
        let state = &mut *self.lock();
        state.alive("sync", name)?;
        let (id, file) = state.file("sync", name.into())?;
        Ok(PendingSync { name: name.to_owned(), file: id, writeback: file.begin_sync() })
    }

    /// Completes an asynchronous sync. Syncs of one file must be completed in the order of their
    /// starts, and not after a power loss.
    ///
    /// # Errors
    /// If the disk fails. The file's durable contents are then unknown.
    pub fn finish_sync(&self, sync: &PendingSync) -> Result<(), DiskError> {
        self.sync_file(
            TargetFile { name: &sync.name, id: Some(sync.file), restarts: None },
            Some(&sync.writeback),
        )
    }

    /// Makes the contents of `name` durable.
    ///
    /// # Errors
    /// If the disk fails. The file's durable contents are then unknown.
    pub fn sync(&self, name: &str) -> Result<(), DiskError> {
        self.sync_file(name.into(), None)
    }

    /// Renames `from` to `to`, replacing any file called `to`. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// If there is no such file.
    pub fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let state = &mut *self.lock_to_change("rename", from.into())?;
        state.change(DiskOperation::Rename, "rename", from)?;
        state.file("rename", from.into())?;
        state.check_injection(("rename", "the rename of"), from, false)?;
        state.names.rename(from, to);
        state.record(from, || DiskEffect::Rename { to: to.to_owned() });
        Ok(())
    }

    /// Removes `name`. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// If there is no such file.
    pub fn remove(&self, name: &str) -> Result<(), DiskError> {
        let state = &mut *self.lock_to_change("remove", name.into())?;
        state.change(DiskOperation::Rename, "remove", name)?;
        state.file("remove", name.into())?;
        state.check_injection(("remove", "the removal of"), name, false)?;
        state.names.remove(name);
        state.record(name, || DiskEffect::Remove);
        Ok(())
    }

    /// Makes creations, renames and removals durable.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn sync_dir(&self) -> Result<(), DiskError> {
        Disk::sync_names(&mut *self.lock_to_change("sync_dir", ".".into())?, None)
    }

    /// Makes the entries of the root durable, but not those of its subdirectories.
    pub(crate) fn sync_root(&self) -> Result<(), DiskError> {
        Disk::sync_names(&mut *self.lock_to_change("sync_dir", ".".into())?, Some(""))
    }

    /// Syncs the entries of `directory`, or else all names.
    pub(super) fn sync_names(state: &mut DiskState, directory: Option<&str>) -> Result<(), DiskError> {
        let name = directory.filter(|name| !name.is_empty()).unwrap_or(".");
        state.change(DiskOperation::Sync, "sync_dir", name)?;
        state.counters.dir_syncs += 1;
        if state.syncs_fail {
            return Err(state.io_error(DiskOperation::Sync, "sync_dir", name));
        }
        state.check_injection(("sync_dir", "the sync of the directory"), name, false)?;
        state.sync_dir(directory);
        state.record(name, || DiskEffect::SyncDir { directory: directory.map(str::to_owned) });
        Ok(())
    }

    /// The free space in bytes. `None` if the capacity is unlimited.
    pub fn free_bytes(&self) -> Option<u64> {
        let state = self.lock();
        state.capacity_bytes.map(|capacity| capacity.saturating_sub(state.used_bytes()))
    }

    pub(super) fn len_of(&self, target: TargetFile<'_>) -> Result<u64, DiskError> {
        let state = &mut *self.lock();
        state.alive("len", target.name)?;
        Ok(state.file("len", target)?.1.len() as u64)
    }

    pub(super) fn read_file(
        &self,
        target: TargetFile<'_>,
        offset: u64,
        len: usize,
    ) -> Result<Vec<u8>, DiskError> {
        let state = &mut *self.lock();
        state.alive("read_at", target.name)?;
        let (offset, (id, file)) = (to_usize(offset), state.file("read_at", target)?);
        let read = file.read(offset, len);
        if let Some(reads) = &mut state.reads {
            let calls = state.recording.as_ref().map_or(0, Vec::len);
            reads.push(RecordedRead { file: id, bytes: offset..offset + read.len(), calls });
        }
        state.counters.read_bytes += read.len() as u64;
        Ok(read)
    }

    pub(super) fn write_file(
        &self,
        target: TargetFile<'_>,
        offset: u64,
        data: &[u8],
    ) -> Result<(), DiskError> {
        Disk::write_locked(&mut *self.lock_to_change("write_at", target)?, target, offset, data, false)
            .map(drop)
    }

    /// Returns the number of bytes written, which is less than all only if the caller `accepts_short` writes.
    pub(super) fn write_locked(
        state: &mut DiskState,
        target: TargetFile<'_>,
        offset: u64,
        data: &[u8],
        accepts_short: bool,
    ) -> Result<usize, DiskError> {
        if let Err(cut) = state.change(DiskOperation::Write, "write_at", target.name) {
            if std::mem::take(&mut state.just_cut) {
                let mut part = to_usize(state.rng.below(data.len() as u64 + 1));
                if part < data.len() && !state.model.torn_sectors {
                    // The kernel copies the data page by page.
                    part = part.saturating_sub((to_usize(offset) + part) % BLOCK);
                }
                state.write(target, offset, &data[..part])?;
            }
            return Err(cut);
        }
        if state.writes_fail {
            return Err(state.io_error(DiskOperation::Write, "write_at", target.name));
        }
        state.counters.writes += 1;
        state.counters.written_bytes += data.len() as u64;
        state.write_unless_injected(target, offset, data, accepts_short)
    }

    pub(super) fn truncate_file(&self, target: TargetFile<'_>, len: u64) -> Result<(), DiskError> {
        let state = &mut *self.lock_to_change("truncate", target)?;
        state.change(DiskOperation::Write, "truncate", target.name)?;
        if state.writes_fail {
            return Err(state.io_error(DiskOperation::Write, "truncate", target.name));
        }
        let growth = len.saturating_sub(state.file("truncate", target)?.1.len() as u64);
        state.check_injection(("truncate", "the change of the length of"), target.name, growth > 0)?;
        state.reserve("truncate", target.name, growth)?;
        let (id, file) = state.file("truncate", target)?;
        file.truncate(to_usize(len));
        state.record(target.name, || DiskEffect::Truncate { file: id, len });
        Ok(())
    }

    pub(super) fn sync_file(
        &self,
        target: TargetFile<'_>,
        writeback: Option<&Writeback>,
    ) -> Result<(), DiskError> {
        self.lock_to_change("sync", target)?.sync(target, writeback)
    }

    /// Locks the disk for a mutating call, unless the caller's process has ended.
    pub(super) fn lock_to_change(
        &self,
        call: &'static str,
        target: TargetFile<'_>,
    ) -> Result<MutexGuard<'_, DiskState>, DiskError> {
        let state = self.lock();
        if state.generation != self.generation {
            return Err(ended(call, target.name));
        }
        state.still_open(call, target)?;
        Ok(state)
    }
}
