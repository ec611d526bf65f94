//! Advisory locks, with the rules of `flock`.

use super::Disk;
use super::directory::FileId;
use super::error::DiskError;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockMode {
    Shared,
    Exclusive,
}

/// The held locks. A crash releases them all.
#[derive(Clone, Debug, Default)]
pub(super) struct FileLocks {
    /// By the number of their [`FileLock`].
    held: BTreeMap<u64, (Option<FileId>, LockMode)>,
    next_holder: u64,
}

impl FileLocks {
    pub(super) fn clear(&mut self) {
        self.held.clear();
    }
}

/// The lock of one open file. It is released when dropped.
#[derive(Debug)]
pub(crate) struct FileLock {
    disk: Disk,
    /// `None` for the root directory.
    file: Option<FileId>,
    holder: u64,
}

impl FileLock {
    /// A lock that is not held yet.
    pub(crate) fn new(disk: &Disk, file: Option<FileId>) -> FileLock {
        let locks = &mut disk.lock().locks;
        locks.next_holder += 1;
        FileLock { disk: disk.clone(), file, holder: locks.next_holder }
    }

    /// Returns false if another open file has a conflicting lock. An earlier lock is released in any case.
    pub(crate) fn try_acquire(&self, mode: LockMode) -> Result<bool, DiskError> {
        let state = &mut *self.disk.lock();
        state.alive("lock", ".")?;
        let held = &mut state.locks.held;
        held.remove(&self.holder);
        let conflicts =
            |(file, other): &(_, LockMode)| *file == self.file && [mode, *other] != [LockMode::Shared; 2];
        let is_free = !held.values().any(conflicts);
        held.extend(is_free.then_some((self.holder, (self.file, mode))));
        Ok(is_free)
    }

    pub(crate) fn release(&self) {
        self.disk.lock().locks.held.remove(&self.holder);
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        self.release();
    }
}
