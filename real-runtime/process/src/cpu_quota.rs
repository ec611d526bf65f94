//! Limits the CPU time of a process with a Linux control group (cgroup).

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{fs, io, process};

/// A cgroup that is removed on drop. Its process must have exited by then.
#[derive(Debug)]
pub struct CpuQuota {
    dir: PathBuf,
}

impl CpuQuota {
    /// Creates an empty cgroup, whose processes get `quota` of CPU time in each `period`.
    ///
    /// # Errors
    /// If the host has no CPU controller, or this user may not use it.
    pub fn new(quota: Duration, period: Duration) -> io::Result<Self> {
        CpuQuota::below(Path::new("/sys/fs/cgroup"), quota.as_micros(), period.as_micros())
    }

    /// Moves all threads of a process into the cgroup.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn apply(&self, pid: u32) -> io::Result<()> {
        self.write("cgroup.procs", &pid.to_string())
    }

    fn below(root: &Path, quota_us: u128, period_us: u128) -> io::Result<Self> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let is_v2 = root.join("cgroup.controllers").exists();
        let parent = if is_v2 { root.to_owned() } else { root.join("cpu") };
        let index = CREATED.fetch_add(1, Ordering::Relaxed);
        let dir = parent.join(format!("quorate-bench-{}-{index}", process::id()));
        fs::create_dir(&dir).map_err(|error| unavailable(&dir, &error))?;
        let quota = CpuQuota { dir };
        if is_v2 {
            quota.write("cpu.max", &format!("{quota_us} {period_us}"))?;
        } else {
            quota.write("cpu.cfs_period_us", &period_us.to_string())?;
            quota.write("cpu.cfs_quota_us", &quota_us.to_string())?;
        }
        Ok(quota)
    }

    fn write(&self, file: &str, value: &str) -> io::Result<()> {
        let path = self.dir.join(file);
        fs::write(&path, value).map_err(|error| unavailable(&path, &error))
    }
}

impl Drop for CpuQuota {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.dir) {
            eprintln!("cannot remove the cgroup {}: {error}", self.dir.display());
        }
    }
}

fn unavailable(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!(
        "cannot set a CPU quota: {}: {error}; run as root on Linux, with the cgroup controller `cpu` enabled",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::CpuQuota;

    #[test]
    fn a_missing_controller_is_reported_with_a_remedy() {
        let error =
            CpuQuota::below("/dev/null".as_ref(), 1, 1).expect_err("there is no controller").to_string();
        assert!(error.contains("/cpu/quorate-bench-") && error.contains("run as root"), "{error}");
    }
}
