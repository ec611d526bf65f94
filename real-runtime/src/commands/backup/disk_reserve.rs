//! Keeps a backup from taking the disk space that the running node needs.

use super::shared_space::shares_space;
use quorate_node::os::host_stats::HostStats;
use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

/// The space that stays free, in addition to the size of the backup. It is well above the point at which the
/// node limits its queues. A small disk keeps a quarter of its size instead.
const RESERVE_BYTES: u64 = 1 << 30;

/// The bytes by which a file in `dir` may grow. `data` is the data directory of the node, if that runs on this host.
pub(super) fn spare_bytes(dir: &Path, data: Option<&Path>) -> u64 {
    let is_shared = |data: &&Path| {
        File::open(dir).and_then(|dir| Ok(shares_space(&dir, &dir.metadata()?, data))).unwrap_or(true)
    };
    match data.filter(is_shared).map(HostStats::sample_disk) {
        Some(HostStats { disk_free_bytes: Some(free), disk_total_bytes: Some(total @ 1..), .. }) => {
            free.saturating_sub(RESERVE_BYTES.min(total / 4))
        }
        _ => u64::MAX,
    }
}

/// A backup file that refuses to grow into the reserve, if it shares its free space with the node's data.
///
/// The node's next snapshot can be as large as the backup, so the reserve grows with the file.
pub(super) struct ReservingFile<'a> {
    file: &'a File,
    /// The node's data directory, if it shares its free space with `file`.
    data: Option<&'a Path>,
    offset: u64,
}

impl<'a> ReservingFile<'a> {
    /// `data` is the data directory of the node, if that node runs on this host.
    pub(super) fn new(file: &'a File, data: Option<&'a Path>) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let data = data.filter(|data| metadata.is_file() && shares_space(file, &metadata, data));
        Ok(ReservingFile { file, data, offset: 0 })
    }
}

impl Write for ReservingFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(HostStats { disk_free_bytes: Some(free), disk_total_bytes: Some(total @ 1..), .. }) =
            self.data.map(HostStats::sample_disk)
        {
            let needed = RESERVE_BYTES.min(total / 4) + self.offset + bytes.len() as u64;
            if free.saturating_sub(bytes.len() as u64) < needed {
                return Err(io::Error::new(
                    io::ErrorKind::QuotaExceeded,
                    format!(
                        "the backup would leave less than {} MiB free on the disk of the node's data, and the node \
                         might drop messages; delete older backups and keep fewer, or write to another disk",
                        needed >> 20
                    ),
                ));
            }
        }
        let written = self.file.write(bytes)?;
        self.offset += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Seek for ReservingFile<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.offset = self.file.seek(position)?;
        Ok(self.offset)
    }
}
