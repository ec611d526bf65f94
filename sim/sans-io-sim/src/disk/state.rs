//! The state that all handles of a disk share.

use super::directory::{Directory, FileId};
use super::error::{DiskError, DiskErrorKind};
use super::file::SimFile;
use super::loss::DataLoss;
use crate::rng::Rng;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// The counters of disk calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounters {
    /// Mutating calls. [`Disk::crash_after_ops`](super::Disk::crash_after_ops) counts these.
    pub changes: u64,
    /// Calls of `write_at`.
    pub writes: u64,
    /// Bytes given to `write_at`.
    pub written_bytes: u64,
    /// Calls of `sync`.
    pub syncs: u64,
    /// Calls of `sync_dir`.
    pub dir_syncs: u64,
    /// Bytes returned by `read_at`.
    pub read_bytes: u64,
}

/// The kind of a mutating disk call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Write,
    Sync,
    Rename,
}

/// A callback before each operation, with the file name. Returns whether the host crashes in that call.
#[derive(Clone)]
pub(super) struct Observer(pub(super) Rc<ObserverFn>);

type ObserverFn = dyn Fn(Operation, &str) -> bool;

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Observer")
    }
}

#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) names: Directory,
    pub(super) files: BTreeMap<FileId, SimFile>,
    pub(super) file_next: FileId,
    pub(super) rng: Rng,
    pub(super) capacity_bytes: Option<u64>,
    pub(super) writes_fail: bool,
    pub(super) syncs_fail: bool,
    pub(super) crash_after: Option<u64>,
    pub(super) crashed: bool,
    /// Whether the injected crash has just interrupted a call. An interrupted write stores a prefix of its
    /// bytes.
    pub(super) just_cut: bool,
    pub(super) counters: DiskCounters,
    /// The files synced since the last `Disk::take_synced`. `None` until its first call.
    pub(super) synced: Option<Vec<String>>,
    /// The disk calls that an injected fault made fail, with their file names. Recording starts with the
    /// first `Disk::take_synced`.
    pub(super) failures: Vec<(Operation, String)>,
    /// The changes that the latest power loss undid.
    pub(super) losses: Vec<DataLoss>,
    pub(super) observer: Option<Observer>,
}

impl State {
    pub(super) fn alive(&self, call: &'static str, name: &str) -> Result<(), DiskError> {
        if self.crashed {
            Err(error(call, name, DiskErrorKind::Crashed, "the machine is down"))
        } else {
            Ok(())
        }
    }

    /// Counts a mutating call. The call fails if the armed crash is due.
    pub(super) fn change(
        &mut self,
        operation: Operation,
        call: &'static str,
        name: &str,
    ) -> Result<(), DiskError> {
        self.just_cut = false;
        self.alive(call, name)?;
        if self.observer.as_ref().is_some_and(|observer| (observer.0)(operation, name)) {
            self.crash_after = Some(0);
        }
        match self.crash_after {
            Some(0) => {
                self.crashed = true;
                self.just_cut = true;
            }
            Some(left) => self.crash_after = Some(left - 1),
            None => {}
        }
        self.alive(call, name)?;
        self.counters.changes += 1;
        Ok(())
    }

    pub(super) fn write(
        &mut self,
        call: &'static str,
        name: &str,
        offset: u64,
        data: &[u8],
    ) -> Result<(), DiskError> {
        let end = to_usize(offset) + data.len();
        let growth = end.saturating_sub(self.file(call, name)?.len());
        self.reserve(call, name, growth as u64)?;
        self.file(call, name)?.write(to_usize(offset), data);
        Ok(())
    }

    /// Syncs a file by calling `flush` on it. The file is looked up by `id` if given, otherwise by `name`. If
    /// the file with `id` has been deleted, the sync succeeds without effect.
    pub(super) fn sync(
        &mut self,
        name: &str,
        id: Option<FileId>,
        flush: impl FnOnce(&mut SimFile),
    ) -> Result<(), DiskError> {
        self.change(Operation::Sync, "sync", name)?;
        self.counters.syncs += 1;
        let id = id.or_else(|| self.names.get(name));
        let id = id.ok_or_else(|| error("sync", name, DiskErrorKind::NotFound, "no such file"))?;
        let Some(file) = self.files.get_mut(&id) else { return Ok(()) };
        if self.syncs_fail {
            file.sync_failing(&mut self.rng);
            return Err(self.io_error(Operation::Sync, "sync", name));
        }
        flush(file);
        if let Some(synced) = self.synced.as_mut().filter(|synced| !synced.iter().any(|known| known == name))
        {
            synced.push(name.to_owned());
        }
        Ok(())
    }

    /// The error of a call on a failing disk.
    pub(super) fn io_error(&mut self, operation: Operation, call: &'static str, name: &str) -> DiskError {
        self.record_failure(operation, name);
        error(call, name, DiskErrorKind::Other, "input/output error")
    }

    fn record_failure(&mut self, operation: Operation, name: &str) {
        if self.synced.is_some() {
            self.failures.push((operation, name.to_owned()));
        }
    }

    pub(super) fn reserve(&mut self, call: &'static str, name: &str, growth: u64) -> Result<(), DiskError> {
        match self.capacity_bytes {
            Some(capacity) if growth > 0 && self.used_bytes() + growth > capacity => {
                self.record_failure(Operation::Write, name);
                Err(error(call, name, DiskErrorKind::Full, "no space left on device"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn file(&mut self, call: &'static str, name: &str) -> Result<&mut SimFile, DiskError> {
        let id = self.names.get(name);
        id.and_then(|id| self.files.get_mut(&id))
            .ok_or_else(|| error(call, name, DiskErrorKind::NotFound, "no such file"))
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.files.values().map(|file| file.len() as u64).sum()
    }

    pub(super) fn drop_unreachable(&mut self) {
        let names = &self.names;
        self.files.retain(|id, _| names.references(*id));
    }

    pub(super) fn restart(&mut self) {
        self.crashed = false;
        self.just_cut = false;
        self.crash_after = None;
    }
}

pub(super) fn error(call: &'static str, file: &str, kind: DiskErrorKind, reason: &str) -> DiskError {
    DiskError { call, file: file.into(), kind, reason: reason.into() }
}

pub(super) fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a simulated file fits into memory")
}
