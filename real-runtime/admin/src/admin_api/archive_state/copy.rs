//! The place, the budget and the state of this node's file.

use super::budget::{ArchiveBudget, DiskSample, FileUsage};
use quorate_common::admin_types::archive::ArchivePolicy;
use quorate_common::config::Config;
use quorate_node::os::host_stats::HostStats;
use quorate_node::util::tasks::spawn_blocking;
use quorate_recorder::archive::{self, Store, Summary};
use std::cell::{Cell, Ref, RefCell};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use tokio::sync::Mutex;

/// The prefix of the temporary files for SQLite copies.
const DOWNLOAD_PREFIX: &str = "download-";

/// The place of the file, and the rules for its size.
#[derive(Clone, Debug)]
pub(in crate::admin_api) struct ArchiveLocation {
    pub(in crate::admin_api) directory: PathBuf,
    data: PathBuf,
    size_max_bytes: Option<u64>,
}

/// The state of the broker on which the budget depends.
#[derive(Clone, Copy, Debug)]
pub(in crate::admin_api) struct BrokerDiskUsage {
    /// The space that the log has for new messages.
    pub(in crate::admin_api) unreserved_bytes: u64,
    /// The size of this copy's queue.
    pub(in crate::admin_api) queue_bytes: u64,
}

impl ArchiveLocation {
    pub(in crate::admin_api) fn path(&self, policy: &ArchivePolicy) -> PathBuf {
        self.directory.join(archive::file_name(&policy.id))
    }

    /// The temporary file for the SQLite copy of query `number`.
    pub(in crate::admin_api) fn download_path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{DOWNLOAD_PREFIX}{number}"))
    }

    /// Deletes the temporary files of an earlier process.
    pub(in crate::admin_api) fn remove_downloads(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(DOWNLOAD_PREFIX.as_bytes()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    pub(in crate::admin_api) fn budget(&self, usage: FileUsage, broker: BrokerDiskUsage) -> ArchiveBudget {
        self.disk(broker).budget(usage, self.size_max_bytes)
    }

    /// The size that one of `count` temporary files may have. Together they leave half of the room to the copy.
    pub(in crate::admin_api) fn temporary_bytes_max(&self, count: u16) -> u64 {
        self.disk(BrokerDiskUsage { unreserved_bytes: u64::MAX, queue_bytes: 0 }).room()
            / 2
            / u64::from(count)
    }

    fn disk(&self, broker: BrokerDiskUsage) -> DiskSample {
        let device = |path: &Path| path.metadata().map(|directory| directory.dev()).ok();
        let [own, log] = [&self.directory, &self.data].map(|path| HostStats::sample_disk(path));
        // The subvolumes of one disk have different device numbers, but the same size.
        let is_shared =
            device(&self.directory) == device(&self.data) || own.disk_total_bytes == log.disk_total_bytes;
        DiskSample {
            total_bytes: own.disk_total_bytes.unwrap_or(0),
            free_bytes: own.disk_free_bytes.unwrap_or(0),
            incoming_bytes: if is_shared { 0 } else { broker.queue_bytes },
            // The log counts each byte of a message at least twice: in a segment, and in the next snapshot.
            log_room_bytes: if is_shared { broker.unreserved_bytes.saturating_mul(2) } else { u64::MAX },
        }
    }
}

/// The state after the last job.
#[derive(Clone, Debug, Default)]
pub(in crate::admin_api) struct CopyState {
    pub(in crate::admin_api) summary: Summary,
    pub(in crate::admin_api) budget_bytes: u64,
    /// Whether the copy's disk is full. `None` before the first job.
    pub(in crate::admin_api) is_stopped: Option<bool>,
    /// Why the file cannot be used.
    pub(in crate::admin_api) error: Option<String>,
}

/// This node's file. Jobs run one at a time, in the order of their submission.
pub(in crate::admin_api) struct LocalArchive {
    pub(in crate::admin_api) location: ArchiveLocation,
    pub(in crate::admin_api) store: Arc<Mutex<Option<Store>>>,
    pub(in crate::admin_api) state: RefCell<CopyState>,
    /// Makes the epochs of this process differ from those of an earlier one. It is drawn on first use.
    pub(in crate::admin_api) first_epoch: Cell<Option<u64>>,
    /// Whether a query has failed, so that the scrub should start now.
    pub(in crate::admin_api) is_suspect: Cell<bool>,
}

impl LocalArchive {
    pub(in crate::admin_api) fn new(config: &Config) -> Self {
        let location = ArchiveLocation {
            directory: config.data.join(&config.archive.directory),
            data: config.data.clone(),
            size_max_bytes: Some(u64::from(config.archive.size_max_mib) << 20).filter(|bytes| *bytes > 0),
        };
        LocalArchive {
            location,
            store: Arc::default(),
            state: RefCell::default(),
            first_epoch: Cell::default(),
            is_suspect: false.into(),
        }
    }

    pub(in crate::admin_api) fn file(&self) -> ArchiveFile {
        ArchiveFile(self.store.clone())
    }

    pub(in crate::admin_api) fn state(&self) -> Ref<'_, CopyState> {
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
