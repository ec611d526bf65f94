//! Runs the work on this node's file outside the event loop, and reopens the file after a failure.

use super::now_ms;
use super::queries::remove_downloads;
use crate::admin_api::state::Server;
use quorate_common::admin_types::v1::archive::ArchivePolicy;
use quorate_common::config::Config;
use quorate_node::os::host_stats::HostStats;
use quorate_node::simulation;
use quorate_node::storage::file_disk::sync_ancestors;
use quorate_node::util::tasks::{spawn_background, spawn_blocking};
use quorate_recorder::archive::{self, ArchiveError, Durability, Store, Summary, View};
use std::cell::{Cell, Ref, RefCell};
use std::fs::{DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Mutex, oneshot};

/// The space that the archive leaves free on the disk of the log. A small disk keeps a quarter of its size.
const SHARED_RESERVE_BYTES: u64 = 1 << 30;
/// The same on a disk of its own, for SQLite's log and for deletions.
const OWN_RESERVE_BYTES: u64 = 64 << 20;

/// The place of the file, and the rules for its size.
#[derive(Clone, Debug)]
pub(super) struct Location {
    pub(super) directory: PathBuf,
    data: PathBuf,
    /// 0 for the default.
    size_max_bytes: u64,
}

impl Location {
    pub(super) fn path(&self, policy: &ArchivePolicy) -> PathBuf {
        self.directory.join(archive::file_name(&policy.id))
    }

    /// The budget of a file that now has `bytes`.
    fn budget(&self, bytes: u64) -> u64 {
        let device = |path: &Path| path.metadata().map(|directory| directory.dev()).ok();
        let [own, log] = [&self.directory, &self.data].map(|path| HostStats::sample_disk(path));
        // The subvolumes of one disk have different device numbers, but the same size.
        let is_shared =
            device(&self.directory) == device(&self.data) || own.disk_total_bytes == log.disk_total_bytes;
        let available = own.disk_free_bytes.unwrap_or(0) + bytes;
        let (share, reserve) =
            if is_shared { (available / 2, SHARED_RESERVE_BYTES) } else { (available, OWN_RESERVE_BYTES) };
        let limit = if self.size_max_bytes == 0 { share } else { self.size_max_bytes };
        limit.min(available.saturating_sub(reserve.min(own.disk_total_bytes.unwrap_or(0) / 4)))
    }

    /// The size that one of `count` temporary files may have.
    pub(super) fn temporary_bytes_max(&self, count: u16) -> u64 {
        Location { size_max_bytes: u64::MAX, ..self.clone() }.budget(0) / u64::from(count)
    }
}

/// The state after the last job.
#[derive(Clone, Debug, Default)]
pub(super) struct CopyState {
    pub(super) summary: Summary,
    pub(super) budget_bytes: u64,
    /// Why the file cannot be used.
    pub(super) error: Option<String>,
}

/// This node's file. Jobs run one at a time, in the order of their submission.
pub(super) struct LocalCopy {
    pub(super) location: Location,
    store: Arc<Mutex<Option<Store>>>,
    state: RefCell<CopyState>,
    /// Whether a query has failed, so that the scrub should start now.
    pub(super) is_suspect: Cell<bool>,
}

impl LocalCopy {
    pub(super) fn new(config: &Config) -> Self {
        let location = Location {
            directory: config.data.join(&config.archive.directory),
            data: config.data.clone(),
            size_max_bytes: u64::from(config.archive.size_max_mib) << 20,
        };
        LocalCopy { location, store: Arc::default(), state: RefCell::default(), is_suspect: false.into() }
    }

    pub(super) fn file(&self) -> ArchiveFile {
        ArchiveFile(self.store.clone())
    }

    pub(super) fn state(&self) -> Ref<'_, CopyState> {
        self.state.borrow()
    }
}

/// The handle with which a stopping node closes its copy.
pub struct ArchiveFile(Arc<Mutex<Option<Store>>>);

impl ArchiveFile {
    /// Leaves a single file, and lets no later job open it again.
    pub async fn close(self) {
        let mut slot = self.0.lock_owned().await;
        let Some(mut store) = slot.take() else { return };
        if let Ok(Err(error)) = spawn_blocking(move || store.checkpoint()).await {
            tracing::error!(name: "archive_failed", target: "storage", "cannot close the archive: {error}");
        }
        std::mem::forget(slot);
    }
}

impl Server {
    /// Runs `job` on the store, under the current policy. Only a holder creates the file.
    ///
    /// # Errors
    /// If this node has no file, or the job fails. The next job then opens the file again.
    pub(super) async fn write_archive<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Store) -> Result<T, ArchiveError> + Send + 'static,
    ) -> Result<T, String> {
        let (sender, mut result) = oneshot::channel();
        self.run_job(Box::new(move |store| job(store).map(|value| drop(sender.send(value))))).await?;
        Ok(result.try_recv().expect("the job has succeeded"))
    }

    async fn run_job(&self, job: Job) -> Result<(), String> {
        let copy = &self.archive.copy;
        let mut slot = copy.store.clone().lock_owned().await;
        let policy = ArchivePolicy::clone(&*self.archive_policy().ok_or("the cluster has no archive")?);
        let (location, may_create, now_ms) =
            (copy.location.clone(), self.holder_policy().is_some(), now_ms());
        let durability = if simulation::is_active() { Durability::Simulated } else { Durability::Live };
        let path = location.path(&policy);
        let work = spawn_blocking(move || {
            let path = location.path(&policy);
            let run = || {
                if slot.is_none() && (may_create || path.exists()) {
                    *slot = Some(open(&location, &path, durability, now_ms)?);
                }
                let Some(store) = &mut *slot else { return Ok(None) };
                store.check_in_place()?;
                let budget_bytes = location.budget(store.bytes());
                store.set_budget(budget_bytes);
                store.set_policy(&policy)?;
                let result = match job(store) {
                    Err(error @ ArchiveError::OverBudget) => Err(error),
                    result => Ok(result?),
                };
                Ok(Some((result, CopyState { summary: store.summary(now_ms), budget_bytes, error: None })))
            };
            let result = run().or_else(|error| {
                *slot = None;
                if matches!(error, ArchiveError::Damaged(_)) {
                    archive::set_aside(&path)?;
                }
                Err(error)
            });
            // The next job must wait until this one has published its state.
            (result, slot)
        });
        let (result, _slot) =
            work.await.map_err(|error| format!("{error}; this is a bug in Quorate, please report it"))?;
        let (result, state) = match result {
            Ok(Some(done)) => done,
            Ok(None) => return Err("the node has no copy of the archive".to_owned()),
            Err(error) => return Err(self.on_archive_error(&path, &error)),
        };
        let previous = copy.state.replace(state);
        if previous.summary.gaps != copy.state().summary.gaps || previous.summary.is_purging {
            self.archive.changed.notify_waiters();
        }
        result.map_err(|error| error.to_string())
    }

    fn on_archive_error(&self, path: &Path, error: &ArchiveError) -> String {
        let (text, mut state) =
            (format!("{}: {error}", path.display()), self.archive.copy.state.borrow_mut());
        if state.error.as_ref() != Some(&text) {
            tracing::error!(name: "archive_failed", target: "storage", "cannot use the archive in {text}");
        }
        (state.error, state.summary.is_attached) = (Some(text.clone()), false);
        self.archive.changed.notify_waiters();
        text
    }

    /// Runs `read` on a view of the file, on a thread of low priority. Damage makes the store replace the file.
    pub(super) async fn read_archive<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, ArchiveError> + Send + 'static,
    ) -> Result<T, String> {
        let path =
            self.archive.copy.location.path(&*self.archive_policy().ok_or("the cluster has no archive")?);
        let (sender, result) = oneshot::channel();
        let inode = |path: &Path| path.metadata().map(|file| file.ino()).ok();
        let work = move || {
            let read_from = inode(&path);
            drop(sender.send((View::open(&path).and_then(|view| read(&view)), path, read_from)));
        };
        spawn_background("archive-read", work).map_err(|error| format!("cannot start a thread: {error}"))?;
        match result.await.map_err(|_| "a thread has failed; this is a bug in Quorate, please report it")? {
            (Err(ArchiveError::Damaged(cause)), path, read_from) => {
                let text = ArchiveError::Damaged(cause.clone()).to_string();
                // Another reader can have reported the same file, which has been replaced since.
                let report = move |_: &mut Store| match inode(&path) == read_from {
                    true => Err(ArchiveError::Damaged(cause)),
                    false => Ok(()),
                };
                self.write_archive(report).await.and(Err(text))
            }
            (result, ..) => result.map_err(|error| error.to_string()),
        }
    }
}

type Job = Box<dyn FnOnce(&mut Store) -> Result<(), ArchiveError> + Send>;

fn open(
    location: &Location,
    path: &Path,
    durability: Durability,
    now_ms: i64,
) -> Result<Store, ArchiveError> {
    // The parents are not created, because they may be on a disk that is not mounted.
    match DirBuilder::new().mode(0o700).create(&location.directory) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
        _ => {}
    }
    remove_downloads(&location.directory)?;
    let store = archive::open_or_salvage(path, durability, &|bytes| location.budget(bytes), now_ms)?;
    if durability == Durability::Live {
        File::open(&location.directory)?.sync_all()?;
        sync_ancestors(&location.directory)?;
    }
    Ok(store)
}
