//! Host statistics: the memory, CPU time and disk space of this process.

use crate::simulation;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

/// A sample of memory, CPU and disk usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HostStats {
    /// Resident memory of the process.
    pub memory_bytes: Option<u64>,
    /// Total CPU time of the process.
    pub cpu_ms: u64,
    /// Free space on the file system of the data directory.
    pub disk_free_bytes: Option<u64>,
    /// Total size of the file system of the data directory.
    pub disk_total_bytes: Option<u64>,
    /// Total size of the files in the data directory.
    pub disk_used_bytes: Option<u64>,
}

impl HostStats {
    /// Takes a sample. The disk figures come from metadata that the file system caches in memory.
    pub(crate) fn sample(data: &Path) -> Self {
        let HostStats { memory_bytes, cpu_ms, .. } = HostStats::sample_process();
        HostStats { memory_bytes, cpu_ms, disk_used_bytes: dir_bytes(data), ..HostStats::sample_disk(data) }
    }

    /// Samples only the memory and CPU time of the process.
    pub(crate) fn sample_process() -> Self {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu_ms = cpu.tv_sec.unsigned_abs() * 1_000 + cpu.tv_nsec.unsigned_abs() / 1_000_000;
        HostStats { memory_bytes: memory_bytes(), cpu_ms, ..HostStats::default() }
    }

    /// Samples only the free space and total size of the data directory's file system.
    pub fn sample_disk(data: &Path) -> Self {
        if let Some(host) = simulation::host() {
            return HostStats {
                disk_free_bytes: Some(host.disk_free_bytes()),
                disk_total_bytes: Some(simulation::DISK_BYTES),
                ..HostStats::default()
            };
        }
        let disk = rustix::fs::statvfs(data).ok();
        HostStats {
            disk_free_bytes: disk.as_ref().map(|disk| disk.f_bavail * disk.f_frsize),
            disk_total_bytes: disk.as_ref().map(|disk| disk.f_blocks * disk.f_frsize),
            ..HostStats::default()
        }
    }
}

/// The resident memory of this process, in bytes.
#[cfg(target_os = "macos")]
pub(crate) fn memory_bytes() -> Option<u64> {
    memory_stats::memory_stats().map(|stats| stats.physical_mem as u64)
}

/// The resident memory of this process, in bytes. `None` on a system without Linux's `/proc`.
#[cfg(not(target_os = "macos"))]
pub(crate) fn memory_bytes() -> Option<u64> {
    resident_and_file_bytes().map(|(resident, _)| resident)
}

/// The resident memory without the pages of the program's files, which the kernel can reclaim.
pub(crate) fn anonymous_memory_bytes() -> Option<u64> {
    resident_and_file_bytes().map(|(resident, file)| resident.saturating_sub(file)).or_else(memory_bytes)
}

/// The time for which the host's cores have been idle, in sum. `None` on a system without Linux's `/proc`.
pub(crate) fn host_idle_time() -> Option<std::time::Duration> {
    let seconds = fs::read_to_string("/proc/uptime").ok()?.split_whitespace().nth(1)?.parse().ok()?;
    std::time::Duration::try_from_secs_f64(seconds).ok().filter(|idle| !idle.is_zero())
}

fn resident_and_file_bytes() -> Option<(u64, u64)> {
    let text = fs::read_to_string("/proc/self/statm").ok()?;
    let bytes =
        |nth| Some(text.split(' ').nth(nth)?.parse::<u64>().ok()? * rustix::param::page_size() as u64);
    bytes(1).zip(bytes(2))
}

/// The size of the data directory. A large backlog has too many files to visit on the event loop, so a
/// thread measures it, and the result is that of the previous measurement.
fn dir_bytes(data: &Path) -> Option<u64> {
    const INLINE_FILES_MAX: usize = 256;
    const INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);
    type CachedDirSize = (Option<std::time::Instant>, Option<u64>);
    static MEASURED: Mutex<BTreeMap<PathBuf, CachedDirSize>> = Mutex::new(BTreeMap::new());
    let measured = || MEASURED.lock().unwrap_or_else(PoisonError::into_inner);

    if fs::read_dir(data).ok()?.nth(INLINE_FILES_MAX).is_none() {
        return sum_file_sizes(data);
    }
    let (mut all, data) = (measured(), data.to_owned());
    let (began, bytes) = all.entry(data.clone()).or_default();
    if began.is_none_or(|began| began.elapsed() >= INTERVAL) {
        *began = Some(std::time::Instant::now());
        let measure = move || {
            let bytes = sum_file_sizes(&data);
            measured().entry(data).or_default().1 = bytes;
        };
        std::thread::Builder::new().name("data-size".to_owned()).spawn(measure).ok()?;
    }
    *bytes
}

fn sum_file_sizes(dir: &Path) -> Option<u64> {
    let files = fs::read_dir(dir).ok()?.filter_map(|file| file.ok()?.metadata().ok());
    Some(files.filter(fs::Metadata::is_file).map(|file| file.len()).sum())
}

#[cfg(test)]
mod tests {
    use super::HostStats;
    use std::fs;

    #[test]
    fn host_stats_report_memory_and_disk() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        fs::write(folder.path().join("log"), [0; 1_000]).expect("writable");
        let stats = HostStats::sample(folder.path());
        assert_eq!(stats.disk_used_bytes, Some(1_000));
        assert!(stats.memory_bytes > Some(1 << 20) && stats.disk_total_bytes >= stats.disk_free_bytes);
        assert_eq!(HostStats::sample(&folder.path().join("none")).disk_free_bytes, None);
    }
}
