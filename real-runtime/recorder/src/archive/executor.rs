//! Runs the core's [`StoreJob`]s on a node's directory, and logs their failures.

use super::directory::ArchiveDirectory;
use super::error::FileError;
use super::salvage::{self, open_or_salvage, set_aside};
use super::store::{Store, SyncMode, inode};
use super::view::ArchiveReader;
use broker_core::internal::archive::{
    DAY_MS, OpenRequest, ReadJob, StoreError, StoreJob, StoreReply, StoreResult, WriteJob, WriteReply,
};
use quorate_node::simulation;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// With less space than this, the compaction returns free pages at once.
const CRAMPED_BYTES: u64 = 256 << 20;

/// The store of a node's copy. Its methods block, and any thread may call them. The caller submits `Open` and `Write`
/// jobs one at a time, and runs queries itself, on the [open file](StoreExecutor::open_file).
pub struct StoreExecutor {
    directory: ArchiveDirectory,
    sync_mode: SyncMode,
    /// Locked for the duration of a write.
    writer: Mutex<Writer>,
    /// The writer's file. It has its own lock, so that reads do not wait for writes.
    open_file: Mutex<Option<FileIdentity>>,
    /// The last logged failure, until a write succeeds.
    logged_error: Mutex<Option<String>>,
}

#[derive(Default)]
struct Writer {
    store: Option<Store>,
    is_shut_down: bool,
}

/// Identifies the file that the writer has opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileIdentity {
    path: PathBuf,
    inode: Option<u64>,
}

impl FileIdentity {
    /// Runs `read` on the file's path.
    ///
    /// # Errors
    /// [`StoreError::Moved`] if the path leads to another file before or after that.
    pub fn read<T>(&self, read: impl FnOnce(&Path) -> T) -> Result<T, StoreError> {
        let is_in_place = || inode(&self.path) == self.inode;
        is_in_place().then(|| read(&self.path)).filter(|_| is_in_place()).ok_or(StoreError::Moved)
    }
}

impl StoreExecutor {
    /// Touches no file before the first job.
    pub fn new(directory: ArchiveDirectory) -> Self {
        StoreExecutor {
            directory,
            sync_mode: if simulation::is_active() { SyncMode::Simulated } else { SyncMode::Live },
            writer: Mutex::default(),
            open_file: Mutex::default(),
            logged_error: Mutex::default(),
        }
    }

    /// The directory of the files.
    pub fn directory(&self) -> &ArchiveDirectory {
        &self.directory
    }

    /// The file that reads must use. This does not block.
    ///
    /// # Errors
    /// [`StoreError::Closed`].
    pub fn open_file(&self) -> Result<FileIdentity, StoreError> {
        lock(&self.open_file).clone().ok_or(StoreError::Closed)
    }

    /// Runs `job`, which must not belong to a query. A count returns a lower bound once it `is_late`.
    ///
    /// # Errors
    /// See [`StoreJob`].
    pub fn run(&self, job: StoreJob, is_late: &dyn Fn() -> bool) -> StoreResult {
        match job {
            StoreJob::Open(request) => self.open(&request),
            StoreJob::Write(job) => self.write(job),
            StoreJob::Read(job) => self.read(job, is_late),
        }
    }

    /// Leaves a single file, and lets no later job open it again.
    pub fn shut_down(&self) {
        let mut writer = lock(&self.writer);
        writer.is_shut_down = true;
        *lock(&self.open_file) = None;
        if let Some(Err(error)) =
            writer.store.take().map(|mut store| store.merge().and_then(|()| store.checkpoint(false)))
        {
            tracing::error!(name: "archive_failed", target: "storage", "cannot close the archive: {error}");
        }
    }

    fn open(&self, request: &OpenRequest) -> StoreResult {
        let mut writer = lock(&self.writer);
        *lock(&self.open_file) = None;
        if let Some(store) = writer.store.take() {
            // This saves the rows of a deleted log. The file is closed in any case.
            _ = store.check_in_place();
        }
        if writer.is_shut_down {
            return Err(StoreError::Closed);
        }
        let path = self.directory.file_of(&request.data_set);
        if !request.create && !salvage::exists(&path) {
            return Ok(StoreReply::Absent);
        }
        let store = self.open_store(&path, request).map_err(|error| self.on_error(&path, error))?;
        let reply = StoreReply::Opened(Box::new(store.state().clone()), store.usage(self.directory.disk()));
        *lock(&self.open_file) = Some(FileIdentity { path, inode: store.inodes[0] });
        writer.store = Some(store);
        Ok(reply)
    }

    fn open_store(&self, path: &Path, request: &OpenRequest) -> Result<Store, FileError> {
        self.directory.prepare()?;
        if request.is_damaged {
            set_aside(path)?;
        }
        let bytes_max = |bytes| bytes + self.directory.disk().above_floor();
        let store =
            open_or_salvage(path, (self.sync_mode, request.may_compress), &bytes_max, request.now_ms)?;
        if self.sync_mode == SyncMode::Live {
            self.directory.sync()?;
        }
        Ok(store)
    }

    fn write(&self, job: WriteJob) -> StoreResult {
        let mut writer = lock(&self.writer);
        // The store is put back only after a success, so a panic closes it too.
        let mut store = writer.store.take().ok_or(StoreError::Closed)?;
        match self.apply(&mut store, job) {
            Ok(reply) => {
                *lock(&self.logged_error) = None;
                writer.store = Some(store);
                Ok(StoreReply::Written(reply))
            }
            Err(error) => {
                *lock(&self.open_file) = None;
                Err(self.on_error(&store.path, error))
            }
        }
    }

    fn apply(&self, store: &mut Store, job: WriteJob) -> Result<WriteReply, FileError> {
        // SQLite finds its log by name, and that log may belong to another file by now.
        store.check_in_place()?;
        let (mut added, mut purge_from, mut has_next_step) = (0, None, false);
        match job {
            WriteJob::Append { rows, state } => store.append(&rows, *state)?,
            WriteJob::Insert { rows, skips_recorded } => added = store.insert(&rows, skips_recorded)?,
            WriteJob::Merge => store.merge()?,
            WriteJob::Compact { now_ms, may_compress } => {
                store.upgrade_if(may_compress)?;
                let is_cramped = self.directory.disk().above_stop() < CRAMPED_BYTES;
                has_next_step = store.compaction_step(now_ms - now_ms % DAY_MS, is_cramped)?;
            }
            WriteJob::Purge { exclusions, from } => {
                let readings = store.readings();
                purge_from = store.purge_step(&exclusions, from)?;
                if exclusions.has_deletions() && store.readings() < readings {
                    remove_damaged(&store.path, "may have deleted readings");
                }
            }
            WriteJob::RemoveDamaged => remove_damaged(&store.path, "is no longer needed"),
        }
        // The core acknowledges the readings, so they must be in the file that a restart opens.
        store.check_in_place()?;
        Ok(WriteReply { usage: store.usage(self.directory.disk()), added, purge_from, has_next_step })
    }

    fn read(&self, job: ReadJob, is_late: &dyn Fn() -> bool) -> StoreResult {
        let file = self.open_file()?;
        let result = file.read(|path| {
            let view = ArchiveReader::open_own(path)?;
            match job {
                ReadJob::Page(range) => view.page(&range).map(StoreReply::Page),
                ReadJob::Tails(request) => view.tails(&request).map(StoreReply::Tails),
                ReadJob::Verify(hours) => view.verify(hours).map(|()| StoreReply::Done),
                ReadJob::Count { excluded, except } => {
                    view.count_excluded(&excluded, &except, is_late).map(StoreReply::Count)
                }
                ReadJob::StartQuery { .. } | ReadJob::NextChunk(_) | ReadJob::EndQuery(_) => {
                    unreachable!("the caller runs the queries")
                }
            }
        });
        match result.unwrap_or(Err(FileError::Moved)) {
            Ok(reply) => Ok(reply),
            // The failure concerns a file that has been closed during the read.
            Err(_) if self.open_file().as_ref() != Ok(&file) => Err(StoreError::Closed),
            Err(error) => Err(self.on_error(&file.path, error)),
        }
    }

    /// Logs `error` unless it repeats the last one, and adds the file's path.
    fn on_error(&self, path: &Path, error: FileError) -> StoreError {
        let text = format!("{}: {error}", path.display());
        if lock(&self.logged_error).replace(text.clone()).as_ref() != Some(&text) {
            tracing::error!(name: "archive_failed", target: "storage", "cannot use the archive in {text}");
        }
        match error {
            FileError::Damaged(cause) => StoreError::Damaged(format!("{}: {cause}", path.display())),
            FileError::Moved => StoreError::Moved,
            FileError::OverBudget => {
                StoreError::Other("its repair waits for disk space; free a few MiB".to_owned())
            }
            FileError::Other(_) => StoreError::Other(text),
        }
    }
}

/// Deletes the file that a salvage of `path` has left, for this `reason`. A failure does not affect the copy.
fn remove_damaged(path: &Path, reason: &str) {
    let outcome = match salvage::remove_damaged(path) {
        Ok(true) => "and is deleted".to_owned(),
        Ok(false) => return,
        Err(error) => format!("but cannot be deleted: {error}"),
    };
    tracing::info!(name: "archive_repaired", target: "storage", "the archive's damaged file {reason}, {outcome}");
}

/// No panic leaves one of the executor's values inconsistent, so poisoning is ignored.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
