//! The directory of a node's copy: its files, and its disk.

use super::file_name;
use broker_core::internal::archive::DiskSample;
use quorate_node::os::host_stats::HostStats;
use quorate_node::storage::file_disk::sync_ancestors;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// The prefix of the temporary files for SQLite copies.
const DOWNLOAD_PREFIX: &str = "download-";

/// The directory of a node's copy.
#[derive(Clone, Debug)]
pub struct ArchiveDirectory {
    path: PathBuf,
    /// The node's data directory, which has the write-ahead log.
    data: PathBuf,
}

impl ArchiveDirectory {
    /// A relative `path` starts at the node's `data` directory.
    pub fn new(data: &Path, path: &Path) -> Self {
        ArchiveDirectory { path: data.join(path), data: data.to_owned() }
    }

    /// The temporary file for the SQLite copy of query `number`.
    pub fn download_path(&self, number: u64) -> PathBuf {
        self.path.join(format!("{DOWNLOAD_PREFIX}{number}"))
    }

    /// Samples the disk.
    pub fn disk(&self) -> DiskSample {
        let device = |path: &Path| path.metadata().map(|directory| directory.dev()).ok();
        let [own, log] = [&self.path, &self.data].map(|path| HostStats::sample_disk(path));
        DiskSample {
            total_bytes: own.disk_total_bytes.unwrap_or(0),
            free_bytes: own.disk_free_bytes.unwrap_or(0),
            // The subvolumes of one disk have different device numbers, but the same size.
            has_log: device(&self.path) == device(&self.data) || own.disk_total_bytes == log.disk_total_bytes,
        }
    }

    pub(super) fn file_of(&self, data_set: &str) -> PathBuf {
        self.path.join(file_name(data_set))
    }

    /// Creates the directory if it is missing, and deletes the temporary files of earlier queries.
    pub(super) fn prepare(&self) -> io::Result<()> {
        // The parents are not created, because they may be on a disk that is not mounted.
        match DirBuilder::new().mode(0o700).create(&self.path) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(DOWNLOAD_PREFIX.as_bytes()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Makes the names of the directory and of its files durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()?;
        sync_ancestors(&self.path)
    }
}
