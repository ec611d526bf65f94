//! Limits a process to a tenth of a core with a Linux control group (cgroup).

use quorate_common::error::Failure;
use std::path::{Path, PathBuf};
use std::{fs, io, process};

pub(super) const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// A short period keeps the pauses of a throttled node far below the election timeout.
pub(super) const PERIOD_US: u32 = 20_000;
pub(super) const QUOTA_US: u32 = PERIOD_US / 10;
/// Disables I/O threads. The quota is applied after startup, so a node would otherwise assume that it can use
/// all cores of the host.
pub(super) const NODE_OPTIONS: &str = "[net]\nio_threads_max = 0\n";

/// A cgroup that is removed on drop. Its process must have exited by then.
#[derive(Debug)]
pub(super) struct CpuQuota {
    dir: PathBuf,
}

impl CpuQuota {
    /// Creates an empty cgroup below `root`. `index` distinguishes the cgroups of this process.
    pub(super) fn create(root: &Path, index: usize) -> Result<Self, Failure> {
        let is_v2 = root.join("cgroup.controllers").exists();
        let parent = if is_v2 { root.to_owned() } else { root.join("cpu") };
        let dir = parent.join(format!("quorate-bench-{}-{index}", process::id()));
        fs::create_dir(&dir).map_err(|error| unavailable(&dir, &error))?;
        let quota = CpuQuota { dir };
        if is_v2 {
            quota.write("cpu.max", &format!("{QUOTA_US} {PERIOD_US}"))?;
        } else {
            quota.write("cpu.cfs_period_us", &PERIOD_US.to_string())?;
            quota.write("cpu.cfs_quota_us", &QUOTA_US.to_string())?;
        }
        Ok(quota)
    }

    /// Moves all threads of a process into the cgroup.
    pub(super) fn apply(&self, pid: u32) -> Result<(), Failure> {
        self.write("cgroup.procs", &pid.to_string())
    }

    fn write(&self, file: &str, value: &str) -> Result<(), Failure> {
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

fn unavailable(path: &Path, error: &io::Error) -> Failure {
    Failure::run(format!(
        "cannot set a CPU quota: {}: {error}; run as root on Linux, with the cgroup controller `cpu` enabled",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::CpuQuota;

    #[test]
    fn a_missing_controller_is_reported_with_a_remedy() {
        let root = tempfile::tempdir().expect("a temporary directory can be created");
        let error = CpuQuota::create(root.path(), 0).expect_err("there is no controller").to_string();
        assert!(error.contains("/cpu/quorate-bench-") && error.contains("run as root"), "{error}");
    }
}
