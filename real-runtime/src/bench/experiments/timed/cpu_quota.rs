//! Limits a process to a tenth of a core with a Linux control group (cgroup).

use quorate_common::error::Failure;
use std::time::Duration;

/// A short period keeps the pauses of a throttled node far below the election timeout.
pub(super) const PERIOD_US: u32 = 20_000;
pub(super) const QUOTA_US: u32 = PERIOD_US / 10;
/// Disables I/O threads. The quota is applied after startup, so a node would otherwise assume that it can use
/// all cores of the host.
pub(super) const NODE_OPTIONS: &str = "[net]\nio_threads_max = 0\n";

/// A cgroup that is removed on drop. Its process must have exited by then.
pub(super) struct CpuQuota(quorate_process::CpuQuota);

impl CpuQuota {
    pub(super) fn create() -> Result<Self, Failure> {
        let [quota, period] = [QUOTA_US, PERIOD_US].map(|us| Duration::from_micros(us.into()));
        quorate_process::CpuQuota::new(quota, period)
            .map(CpuQuota)
            .map_err(|error| Failure::run(error.to_string()))
    }

    pub(super) fn apply(&self, pid: u32) -> Result<(), Failure> {
        self.0.apply(pid).map_err(|error| Failure::run(error.to_string()))
    }
}
