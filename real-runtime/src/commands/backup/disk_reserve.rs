//! Keeps a backup from taking the disk space that the running node or its host needs.

use super::shared_space::shares_space;
use quorate_node::os::host_stats::HostStats;
use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

/// The space that stays free. It is well above the point at which the node limits its queues. A small disk keeps a
/// quarter of its size instead.
const RESERVE_BYTES: u64 = 1 << 30;
/// A file is small if this multiple of its size stays free. It may then use the reserve, so that a disk that the
/// archive has nearly filled still gets a backup of the rest.
const SMALL_FILE_FACTOR: u64 = 16;

/// The size that the copy of the archive in `dir` may reach, if it now has `bytes`.
pub(super) fn archive_bytes_max(dir: &Path, bytes: u64) -> u64 {
    bytes_max(&HostStats::sample_disk(dir), bytes, 1)
}

/// The size that a file may reach, if it now has `bytes`, and `disk` must have room for `copies` of it.
fn bytes_max(disk: &HostStats, bytes: u64, copies: u64) -> u64 {
    // Some network and FUSE file systems report no size.
    let (Some(free), Some(total @ 1..)) = (disk.disk_free_bytes, disk.disk_total_bytes) else {
        return u64::MAX;
    };
    let available = free.saturating_add(bytes);
    (available.saturating_sub(RESERVE_BYTES.min(total / 4)) / copies).max(available / (SMALL_FILE_FACTOR + 1))
}

/// A backup file that refuses to grow into the reserve, if it shares its free space with the node's data.
///
/// The node's next snapshot can be as large as the backup, so the reserve grows with the file.
pub(super) struct SpaceCheckedFile<'a> {
    file: &'a File,
    /// The node's data directory, if it shares its free space with `file`.
    data: Option<&'a Path>,
    offset: u64,
}

impl<'a> SpaceCheckedFile<'a> {
    /// `data` is the data directory of the node, if that node runs on this host.
    pub(super) fn new(file: &'a File, data: Option<&'a Path>) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let data = data.filter(|data| metadata.is_file() && shares_space(file, &metadata, data));
        Ok(SpaceCheckedFile { file, data, offset: 0 })
    }
}

impl Write for SpaceCheckedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let limit = self.data.map(|data| bytes_max(&HostStats::sample_disk(data), self.offset, 2));
        if limit.is_some_and(|limit| self.offset + bytes.len() as u64 > limit) {
            return Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                "the backup would leave too little free on the disk of the node's data, and the node might drop \
                 messages; delete older backups and keep fewer, or write to another disk",
            ));
        }
        let written = self.file.write(bytes)?;
        self.offset += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Seek for SpaceCheckedFile<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.offset = self.file.seek(position)?;
        Ok(self.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::{HostStats, bytes_max};

    #[test]
    fn only_a_small_file_may_use_the_reserve() {
        let mib_max = |free: u64, total: u64, size: u64, copies| {
            let mut disk = HostStats::default();
            (disk.disk_free_bytes, disk.disk_total_bytes) = (Some(free << 20), Some(total << 20));
            bytes_max(&disk, size << 20, copies) >> 20
        };
        assert_eq!([1, 2].map(|copies| mib_max(3_024, 100_000, 500, copies)), [2_500, 1_250]);
        assert_eq!(mib_max(400, 400, 0, 1), 300, "a small disk keeps a quarter");
        assert_eq!(mib_max(170, 100_000, 0, 2), 10);
    }
}
