//! Records the calls that change a disk, so that its state after each call can be rebuilt.

use super::Disk;
use super::directory::FileId;
use super::file::{SimFile, Writeback};
use super::model::CrashModel;
use super::state::to_usize;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

/// A call that changed the disk, or failed by an injected fault, with the name of its file.
#[derive(Clone, Debug)]
pub(crate) struct DiskCall(pub(super) String, pub(super) DiskEffect);

#[derive(Clone, Debug)]
pub(super) enum DiskEffect {
    Create {
        len: u64,
    },
    Write {
        file: FileId,
        offset: u64,
        data: Vec<u8>,
    },
    Truncate {
        file: FileId,
        len: u64,
    },
    Sync {
        file: FileId,
        writeback: Option<Writeback>,
    },
    Rename {
        to: String,
    },
    Remove,
    /// Syncs the entries of one directory, or else all names.
    SyncDir {
        directory: Option<String>,
    },
    FailedSync {
        file: FileId,
    },
    /// A call without effect. `noun` is as in "the removal of".
    Failed {
        noun: &'static str,
    },
}

impl DiskCall {
    /// The file and the bytes that the call wrote. A truncation replaces all bytes from the new length on.
    pub(crate) fn replaced(&self) -> Option<(FileId, Range<usize>)> {
        match self.1 {
            DiskEffect::Truncate { file, len } => Some((file, to_usize(len)..usize::MAX)),
            _ => self.written(),
        }
    }

    pub(crate) fn written(&self) -> Option<(FileId, Range<usize>)> {
        let DiskEffect::Write { file, offset, data } = &self.1 else { return None };
        Some((*file, to_usize(*offset)..to_usize(*offset) + data.len())).filter(|_| !data.is_empty())
    }

    /// The new name, if the call is a rename.
    pub(crate) fn renamed_to(&self) -> Option<&str> {
        if let DiskEffect::Rename { to } = &self.1 { Some(to) } else { None }
    }

    /// The file whose contents the call made durable.
    pub(crate) fn synced(&self) -> Option<FileId> {
        if let DiskEffect::Sync { file, .. } = self.1 { Some(file) } else { None }
    }
}

impl Disk {
    /// Starts to record the calls that change the disk.
    pub(crate) fn record_calls(&self) {
        self.lock().recording = Some(Vec::new());
    }

    /// Starts to record the byte ranges that are read and the names that are used, for [`Disk::take_reads`] and
    /// [`Disk::take_used_names`].
    pub(crate) fn record_reads(&self) {
        let mut state = self.lock();
        (state.reads, state.used_names) = (Some(Vec::new()), Some(BTreeSet::new()));
    }

    /// Ends the recording of names. `None` if a call has listed all names.
    pub(crate) fn take_used_names(&self) -> Option<BTreeSet<String>> {
        self.lock().used_names.take()
    }

    /// Makes all calls panic, beginning with call number `calls`. This ends a loop even if it ignores errors.
    pub(crate) fn limit_calls(&self, calls: u64) {
        self.lock().calls_left = Some(calls);
    }

    /// The number of calls until the limit of [`Disk::limit_calls`].
    pub(crate) fn calls_left(&self) -> Option<u64> {
        self.lock().calls_left
    }

    /// The visible name of a file.
    pub(crate) fn name_of(&self, file: FileId) -> Option<String> {
        self.lock().names.name_of(file).cloned()
    }

    /// The crash model and the number of crashes. A recording does not include changes to either.
    pub(crate) fn crash_state(&self) -> (CrashModel, u64) {
        let state = self.lock();
        (state.model, state.restarts)
    }

    /// The number of recorded calls.
    pub(crate) fn recorded(&self) -> usize {
        self.lock().recording.as_ref().map_or(0, Vec::len)
    }

    /// Ends the recording, and returns its calls.
    pub(crate) fn take_recording(&self) -> Vec<DiskCall> {
        self.lock().recording.take().unwrap_or_default()
    }

    /// Returns and clears the recorded calls: a phrase such as `writes to 'log' at offset 8`, and the data.
    pub(crate) fn take_calls(&self) -> Vec<(String, Vec<u8>)> {
        let calls = self.lock().recording.as_mut().map(std::mem::take).unwrap_or_default();
        let describe = |DiskCall(name, effect)| match effect {
            DiskEffect::Create { len } => (format!("creates '{name}' with length {len}"), Vec::new()),
            DiskEffect::Write { offset, data, .. } => {
                (format!("writes to '{name}' at offset {offset}"), data)
            }
            DiskEffect::Truncate { len, .. } => (format!("sets the length of '{name}' to {len}"), Vec::new()),
            DiskEffect::Sync { .. } => (format!("syncs '{name}'"), Vec::new()),
            DiskEffect::Rename { to } => (format!("renames '{name}' to '{to}'"), Vec::new()),
            DiskEffect::Remove => (format!("removes '{name}'"), Vec::new()),
            DiskEffect::SyncDir { .. } if name == "." => ("syncs its directory".to_owned(), Vec::new()),
            DiskEffect::SyncDir { .. } => (format!("syncs the directory '{name}'"), Vec::new()),
            DiskEffect::FailedSync { .. } | DiskEffect::Failed { .. } => {
                unreachable!("failed calls are skipped")
            }
        };
        let has_failed =
            |call: &DiskCall| matches!(call.1, DiskEffect::FailedSync { .. } | DiskEffect::Failed { .. });
        calls.into_iter().filter(|call| !has_failed(call)).map(describe).collect()
    }

    /// Repeats the next call of a recording that began on a copy of this disk.
    pub(crate) fn repeat(&self, DiskCall(name, effect): &DiskCall) {
        let state = &mut *self.lock();
        // A file is missing here if only an open handle kept it alive. It cannot reappear after a crash.
        match effect {
            DiskEffect::Create { len } => state.create(name, *len),
            DiskEffect::Write { file, offset, data } => {
                state.files.entry(*file).and_modify(|file| file.write(to_usize(*offset), data));
            }
            DiskEffect::Truncate { file, len } => {
                state.files.entry(*file).and_modify(|file| file.truncate(to_usize(*len)));
            }
            DiskEffect::Sync { file, writeback } => {
                state.files.entry(*file).and_modify(|file| file.sync(writeback.as_ref()));
            }
            DiskEffect::Rename { to } => state.names.rename(name, to),
            DiskEffect::Remove => state.names.remove(name),
            DiskEffect::SyncDir { directory } => state.sync_dir(directory.as_deref()),
            DiskEffect::FailedSync { file } => drop(state.files.entry(*file).and_modify(SimFile::mark_clean)),
            DiskEffect::Failed { .. } => {}
        }
    }
}

impl fmt::Display for DiskCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.0.escape_debug();
        match &self.1 {
            DiskEffect::Create { .. } => write!(f, "create '{name}'"),
            DiskEffect::Write { offset, data, .. } => {
                write!(f, "write bytes {offset}..{} of '{name}'", offset + data.len() as u64)
            }
            DiskEffect::Truncate { len, .. } => write!(f, "set the length of '{name}' to {len}"),
            DiskEffect::Sync { .. } => write!(f, "sync '{name}'"),
            DiskEffect::Rename { to } => write!(f, "rename '{name}' to '{}'", to.escape_debug()),
            DiskEffect::Remove => write!(f, "remove '{name}'"),
            DiskEffect::SyncDir { .. } if self.0 == "." => f.write_str("sync the directory"),
            DiskEffect::SyncDir { .. } => write!(f, "sync the directory '{name}'"),
            DiskEffect::FailedSync { .. } => {
                write!(f, "the sync of '{name}' fails, and later syncs skip its data")
            }
            DiskEffect::Failed { noun } => write!(f, "{noun} '{name}' fails"),
        }
    }
}
