//! Runs the work on this node's file outside the event loop, and reopens the file after a failure.

use super::now_ms;
use crate::admin_api::archive_state::budget::FileUsage;
use crate::admin_api::archive_state::copy::{ArchiveLocation, BrokerDiskUsage, CopyState};
use crate::admin_api::state::ApiServer;
use quorate_common::admin_types::archive::ArchivePolicy;
use quorate_node::simulation;
use quorate_node::storage::file_disk::sync_ancestors;
use quorate_node::util::tasks::{spawn_background, spawn_blocking};
use quorate_recorder::archive::{self, ArchiveError, ArchiveReader, Store, SyncMode};
use std::fs::{DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;
use tokio::sync::oneshot;

impl ApiServer {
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

    async fn run_job(&self, job: StoreJob) -> Result<(), String> {
        let copy = &self.archive.copy;
        let mut slot = copy.store.clone().lock_owned().await;
        let policy = ArchivePolicy::clone(&*self.archive_policy().ok_or("the cluster has no archive")?);
        let (location, is_holder, now_ms) = (copy.location.clone(), self.holder_policy().is_some(), now_ms());
        let durability = if simulation::is_active() { SyncMode::Simulated } else { SyncMode::Live };
        let (path, broker) = (location.path(&policy), self.broker_space());
        let work = spawn_blocking(move || {
            let path = location.path(&policy);
            let run = || {
                if slot.is_none() && (is_holder || path.exists()) {
                    *slot = Some(open(&location, &path, durability, broker, now_ms)?);
                }
                let Some(store) = &mut *slot else { return Ok(None) };
                store.check_in_place()?;
                let usage = FileUsage {
                    bytes: store.bytes(),
                    is_stopped: store.is_stopped(),
                    is_discarding: store.is_discarding(),
                };
                let budget = location.budget(usage, broker);
                store.set_budget(budget.discard_bytes);
                store.set_policy(&policy)?;
                store.note_missed_imports()?;
                // A former holder has no queue, and misses nothing.
                store.set_stopped(budget.is_stopped && is_holder, now_ms)?;
                let result = match job(store) {
                    Err(error @ ArchiveError::OverBudget) => Err(error),
                    result => Ok(result?),
                };
                let (summary, is_stopped) = (store.summary(now_ms), Some(store.is_stopped()));
                Ok(Some((result, CopyState { summary, budget_bytes: budget.bytes, is_stopped, error: None })))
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
        if previous.summary.gaps != copy.state().summary.gaps
            || previous.is_stopped != copy.state().is_stopped
            || previous.summary.has_open_deletions
        {
            self.archive.changed.notify_waiters();
        }
        result.map_err(|error| error.to_string())
    }

    fn broker_space(&self) -> BrokerDiskUsage {
        let own = self.cluster.own_id();
        let mut node = self.cluster.node().borrow_mut();
        let queue_bytes = node.archive_queues().get(&own).map_or(0, |(_, bytes)| *bytes);
        BrokerDiskUsage { unreserved_bytes: node.unreserved_disk_bytes(), queue_bytes }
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
        read: impl FnOnce(&ArchiveReader) -> Result<T, ArchiveError> + Send + 'static,
    ) -> Result<T, String> {
        let path =
            self.archive.copy.location.path(&*self.archive_policy().ok_or("the cluster has no archive")?);
        let (sender, result) = oneshot::channel();
        let inode = |path: &Path| path.metadata().map(|file| file.ino()).ok();
        let work = move || {
            let read_from = inode(&path);
            drop(sender.send((ArchiveReader::open(&path).and_then(|view| read(&view)), path, read_from)));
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

type StoreJob = Box<dyn FnOnce(&mut Store) -> Result<(), ArchiveError> + Send>;

fn open(
    location: &ArchiveLocation,
    path: &Path,
    durability: SyncMode,
    broker: BrokerDiskUsage,
    now_ms: i64,
) -> Result<Store, ArchiveError> {
    // The parents are not created, because they may be on a disk that is not mounted.
    match DirBuilder::new().mode(0o700).create(&location.directory) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
        _ => {}
    }
    location.remove_downloads()?;
    let budget = |bytes| location.budget(FileUsage { bytes, ..FileUsage::default() }, broker).bytes;
    let store = archive::open_or_salvage(path, durability, &budget, now_ms)?;
    if durability == SyncMode::Live {
        File::open(&location.directory)?.sync_all()?;
        sync_ancestors(&location.directory)?;
    }
    Ok(store)
}
