//! The state that all handles of a disk share.

use super::digest::RecordedRead;
use super::directory::{FileId, SimDirectory};
use super::error::{DiskError, DiskErrorKind};
use super::file::{SimFile, Writeback};
use super::injection::IoFaultInjection;
use super::locks::FileLocks;
use super::loss::DataLoss;
use super::model::CrashModel;
use super::observer::{self, DiskOperation};
use super::recording::{DiskCall, DiskEffect};
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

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

/// The file that a call accesses.
#[derive(Clone, Copy)]
pub(super) struct TargetFile<'a> {
    pub(super) name: &'a str,
    /// The file, if it is not to be looked up by name.
    pub(super) id: Option<FileId>,
    /// For an open file, [`DiskState::restarts`] at the time when it was opened.
    pub(super) restarts: Option<u64>,
}

impl<'a> From<&'a str> for TargetFile<'a> {
    fn from(name: &'a str) -> Self {
        TargetFile { name, id: None, restarts: None }
    }
}

#[derive(Clone, Debug)]
pub(super) struct DiskState {
    pub(super) names: SimDirectory,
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
    pub(super) failures: Vec<(DiskOperation, String)>,
    /// The changes that the latest power loss undid.
    pub(super) losses: Vec<DataLoss>,
    /// The id of the observer.
    pub(super) observer: Option<u64>,
    pub(super) model: CrashModel,
    /// The number of crashes. Each one closes all open files.
    pub(super) restarts: u64,
    /// Only handles of this generation may change the disk.
    pub(super) generation: u64,
    /// The number of handles of each open file.
    pub(super) open: BTreeMap<FileId, usize>,
    /// The open files whose removal is durable.
    pub(super) orphans: BTreeSet<FileId>,
    pub(super) recording: Option<Vec<DiskCall>>,
    /// The byte ranges that were read during the recording. `None` if they are not known.
    pub(super) reads: Option<Vec<RecordedRead>>,
    /// The names that calls have used. `None` if they are not recorded, or if a call has listed all names.
    pub(super) used_names: Option<BTreeSet<String>>,
    /// See `Disk::limit_calls`.
    pub(super) calls_left: Option<u64>,
    pub(super) injection: IoFaultInjection,
    /// The advisory locks of the open files.
    pub(super) locks: FileLocks,
    /// The latest error of [`fs`](crate::fs), and its path. An error with a code cannot hold the path itself.
    pub(super) last_error: Option<(i32, String)>,
}

impl DiskState {
    /// Begins a call, which fails after a crash.
    pub(super) fn alive(&mut self, call: &'static str, name: &str) -> Result<(), DiskError> {
        if let Some(left) = &mut self.calls_left {
            *left = left.saturating_sub(1);
            // A second panic, in a destructor, would abort the test.
            assert!(*left > 0 || std::thread::panicking(), "too many disk calls; is this loop endless?");
        }
        self.used_names.take_if(|_| call == "list");
        if let Some(names) = self.used_names.as_mut().filter(|names| !names.contains(name)) {
            names.insert(name.to_owned());
        }
        if self.crashed { Err(crashed(call, name)) } else { Ok(()) }
    }

    /// Fails if `target` is an open file of a process that has ended.
    pub(super) fn still_open(&self, call: &'static str, target: TargetFile<'_>) -> Result<(), DiskError> {
        match target.restarts {
            Some(restarts) if restarts != self.restarts => Err(ended(call, target.name)),
            _ => Ok(()),
        }
    }

    /// Counts a mutating call. The call fails if the armed crash is due.
    pub(super) fn change(
        &mut self,
        operation: DiskOperation,
        call: &'static str,
        name: &str,
    ) -> Result<(), DiskError> {
        self.just_cut = false;
        self.alive(call, name)?;
        if self.observer.is_some_and(|id| observer::notify(id, operation, name)) {
            self.crash_after = Some(0);
        }
        match self.crash_after {
            Some(0) => {
                self.crashed = true;
                self.just_cut = true;
                observer::ON_CRASH.get()();
            }
            Some(left) => self.crash_after = Some(left - 1),
            None => {}
        }
        if self.crashed {
            return Err(crashed(call, name));
        }
        self.counters.changes += 1;
        Ok(())
    }

    pub(super) fn record(&mut self, name: &str, effect: impl FnOnce() -> DiskEffect) {
        if let Some(calls) = &mut self.recording {
            calls.push(DiskCall(name.to_owned(), effect()));
        }
    }

    pub(super) fn create(&mut self, name: &str, len: u64) {
        self.files.insert(self.file_next, SimFile::zeros(to_usize(len)));
        self.names.create(name, self.file_next);
        self.file_next += 1;
    }

    pub(super) fn write(
        &mut self,
        target: TargetFile<'_>,
        offset: u64,
        data: &[u8],
    ) -> Result<(), DiskError> {
        let end = to_usize(offset) + data.len();
        let growth = end.saturating_sub(self.file("write_at", target)?.1.len());
        self.reserve("write_at", target.name, growth as u64)?;
        let (id, file) = self.file("write_at", target)?;
        file.write(to_usize(offset), data);
        self.record(target.name, || DiskEffect::Write { file: id, offset, data: data.to_vec() });
        Ok(())
    }

    /// Syncs a file, or only the part in `writeback`. If the target has an id and that file has been deleted,
    /// the sync succeeds without effect.
    pub(super) fn sync(
        &mut self,
        target: TargetFile<'_>,
        writeback: Option<&Writeback>,
    ) -> Result<(), DiskError> {
        let name = target.name;
        self.change(DiskOperation::Sync, "sync", name)?;
        self.counters.syncs += 1;
        let id = target.id.or_else(|| self.names.get(name));
        let id = id.ok_or_else(|| error("sync", name, DiskErrorKind::NotFound, "no such file"))?;
        let is_injected =
            self.injection.fires(self.recording.as_deref(), || format!("the sync of '{name}' failed"));
        let Some(file) = self.files.get_mut(&id) else { return Ok(()) };
        if self.syncs_fail || is_injected {
            file.sync_failing(&mut self.rng);
            self.record(name, || DiskEffect::FailedSync { file: id });
            return Err(self.io_error(DiskOperation::Sync, "sync", name));
        }
        file.sync(writeback);
        self.record(name, || DiskEffect::Sync { file: id, writeback: writeback.cloned() });
        if let Some(synced) = self.synced.as_mut().filter(|synced| !synced.iter().any(|known| known == name))
        {
            synced.push(name.to_owned());
        }
        Ok(())
    }

    /// Syncs the entries of one directory, or else all names.
    pub(super) fn sync_dir(&mut self, directory: Option<&str>) {
        let unlinked = match directory {
            Some(directory) => self.names.sync_entries(directory),
            None => self.names.sync(),
        };
        for unlinked in unlinked {
            if self.open.contains_key(&unlinked) {
                self.orphans.insert(unlinked);
            } else {
                self.files.remove(&unlinked);
            }
        }
    }

    /// Closes one handle of the file `id`.
    pub(super) fn close(&mut self, id: FileId) {
        let handles = self.open.get_mut(&id).expect("each handle is counted");
        *handles -= 1;
        if *handles == 0 {
            self.open.remove(&id);
            if self.orphans.remove(&id) {
                self.files.remove(&id);
            }
        }
    }

    pub(super) fn close_all(&mut self) {
        self.open.clear();
        self.locks.clear();
        for id in std::mem::take(&mut self.orphans) {
            self.files.remove(&id);
        }
    }

    /// The error of a call on a failing disk.
    pub(super) fn io_error(&mut self, operation: DiskOperation, call: &'static str, name: &str) -> DiskError {
        self.record_failure(operation, name);
        error(call, name, DiskErrorKind::Other, "input/output error")
    }

    fn record_failure(&mut self, operation: DiskOperation, name: &str) {
        if self.synced.is_some() {
            self.failures.push((operation, name.to_owned()));
        }
    }

    pub(super) fn reserve(&mut self, call: &'static str, name: &str, growth: u64) -> Result<(), DiskError> {
        match self.capacity_bytes {
            Some(capacity) if growth > 0 && self.used_bytes() + growth > capacity => {
                self.record_failure(DiskOperation::Write, name);
                Err(error(call, name, DiskErrorKind::Full, "no space left on device"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn file(
        &mut self,
        call: &'static str,
        target: TargetFile<'_>,
    ) -> Result<(FileId, &mut SimFile), DiskError> {
        self.still_open(call, target)?;
        let id = target.id.or_else(|| self.names.get(target.name));
        id.and_then(|id| Some((id, self.files.get_mut(&id)?)))
            .ok_or_else(|| error(call, target.name, DiskErrorKind::NotFound, "no such file"))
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
        self.restarts += 1;
        self.close_all();
    }
}

fn crashed(call: &'static str, file: &str) -> DiskError {
    error(call, file, DiskErrorKind::Crashed, "the machine is down")
}

/// The error of a call through a handle that has outlived its process.
pub(super) fn ended(call: &'static str, file: &str) -> DiskError {
    error(call, file, DiskErrorKind::Crashed, "the handle belongs to a process that has ended")
}

pub(super) fn error(call: &'static str, file: &str, kind: DiskErrorKind, reason: &str) -> DiskError {
    DiskError { call, file: file.into(), kind, reason: reason.into() }
}

pub(super) fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a simulated file fits into memory")
}
