//! Monitors the memory usage of this process. When usage approaches the limit, the core is notified
//! and sheds load in a [documented order](broker_core::MemoryPressure).

use crate::node::SharedNode;
use crate::os::host_stats::anonymous_memory_bytes;
use crate::transport::Stream;
use broker_core::MemoryPressure;
use quorate_common::text_file;
use rustix::process::{Resource, getrlimit};
use std::fs;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Shortest polling interval, used near the memory limit.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Longest interval between checks of the memory usage. It is long so that these checks rarely wake
/// an idle node.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Assumed upper bound on memory growth, in bytes per second.
const GROWTH_PER_SECOND_MAX: u64 = 4 << 30;

/// The interval at which freed memory is returned to the system while memory is ample.
const TRIM_INTERVAL: Duration = Duration::from_secs(60);
/// Near the limit, returning freed memory takes at most one part in this many of the event loop's time.
const TRIM_TIME_SHARE: u32 = 50;

/// A level of pressure lasts at most this long after usage has fallen below the level's threshold. Otherwise a
/// fragmented heap could keep usage inside the hysteresis band, and clients locked out, for ever.
const HYSTERESIS_TIME_MAX: Duration = Duration::from_secs(10);

/// The memory limit in bytes: `configured_mib`, or if that is 0, three quarters of the host's
/// memory or the cgroup limit, whichever is lower. It never exceeds half of the address space.
/// `None` if none of these is known.
pub fn limit_bytes(configured_mib: u32) -> Option<u64> {
    let available = || [host_memory_bytes(), cgroup_limit_bytes(Path::new("/"))].into_iter().flatten().min();
    let wanted = match configured_mib {
        0 => available().map(|bytes| bytes / 4 * 3),
        _ => Some(u64::from(configured_mib) << 20),
    };
    // The limit counts resident memory. Code, stacks, unused capacity and fragmentation take addresses too.
    wanted.into_iter().chain(address_space_bytes().map(|bytes| bytes / 2)).min()
}

/// The virtual memory beyond which an allocation fails, and aborts the process.
fn address_space_bytes() -> Option<u64> {
    // A 32-bit Linux kernel keeps 1 GiB of the addresses for itself.
    let addressable = (usize::BITS == 32).then_some(3 << 30);
    [addressable, getrlimit(Resource::As).current, getrlimit(Resource::Data).current]
        .into_iter()
        .flatten()
        .min()
}

/// Total physical memory of the host, in bytes.
fn host_memory_bytes() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib << 10)
}

/// The lowest `memory.max` of this process's cgroup and its ancestors.
fn cgroup_limit_bytes(root: &Path) -> Option<u64> {
    let read = |path: &Path| text_file::read(path, 1 << 20).ok();
    let groups = read(&root.join("proc/self/cgroup"))?;
    let own = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let top = root.join("sys/fs/cgroup");
    let folders = Path::new(own).ancestors().map(|group| top.join(group));
    // An unlimited cgroup contains "max", which fails to parse and is skipped.
    folders.filter_map(|folder| read(&folder.join("memory.max"))?.trim().parse().ok()).min()
}

/// Classifies the memory pressure, with hysteresis to prevent flapping: `Short` begins at 90% of
/// `limit` and ends below 80%, and `Full` begins at 100% and ends below 95%.
fn classify(used: u64, limit: u64, previous: MemoryPressure) -> MemoryPressure {
    let percent = |part: u64| limit / 100 * part;
    match previous {
        _ if used >= limit => MemoryPressure::Full,
        MemoryPressure::Full if used >= percent(95) => MemoryPressure::Full,
        _ if used >= percent(90) => MemoryPressure::Short,
        MemoryPressure::Short | MemoryPressure::Full if used >= percent(80) => MemoryPressure::Short,
        _ => MemoryPressure::Ample,
    }
}

/// The current memory pressure, whose hysteresis is bounded in time.
struct PressureLevel {
    pressure: MemoryPressure,
    /// The last time at which usage alone, without hysteresis, gave `pressure`.
    confirmed_at: Instant,
}

impl PressureLevel {
    fn update(&mut self, used: u64, limit: u64, now: Instant) -> MemoryPressure {
        let without_hysteresis = classify(used, limit, MemoryPressure::Ample);
        self.pressure = classify(used, limit, self.pressure);
        if self.pressure == without_hysteresis || now >= self.confirmed_at + HYSTERESIS_TIME_MAX {
            (self.pressure, self.confirmed_at) = (without_hysteresis, now);
        }
        self.pressure
    }
}

/// The delay until the next poll, chosen so that usage cannot go from `Ample` to `Full` in between.
fn poll_interval(used: u64, limit: u64) -> Duration {
    let headroom = (limit / 100 * 90).saturating_sub(used);
    Duration::from_millis(headroom / (GROWTH_PER_SECOND_MAX / 1_000))
        .clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
}

/// Polls the memory usage and reports the pressure to `node`. Returns only if the usage cannot be
/// read.
pub async fn watch<S: Stream>(node: SharedNode<S>, limit: u64) {
    let mut level = PressureLevel { pressure: MemoryPressure::Ample, confirmed_at: Instant::now() };
    let (mut trimmed_at, mut trim_time) = (Instant::now(), Duration::ZERO);
    loop {
        let Some(mut used) = anonymous_memory_bytes() else { return };
        // Freed memory must neither start nor prolong load shedding.
        let is_ample = classify(used, limit, level.pressure) == MemoryPressure::Ample;
        if trimmed_at.elapsed() >= if is_ample { TRIM_INTERVAL } else { trim_time * TRIM_TIME_SHARE } {
            trimmed_at = Instant::now();
            quorate_heap::trim();
            trim_time = trimmed_at.elapsed();
            used = anonymous_memory_bytes().unwrap_or(used);
        }
        let previous = level.pressure;
        let memory = level.update(used, limit, Instant::now());
        if previous != memory || memory == MemoryPressure::Full {
            node.borrow_mut().set_memory(memory);
        }
        if previous != memory {
            log_pressure(memory, used >> 20, limit >> 20);
        }
        sleep(poll_interval(used, limit)).await;
    }
}

fn log_pressure(memory: MemoryPressure, used_mib: u64, max_mib: u64) {
    match memory {
        MemoryPressure::Ample => {
            tracing::info!(
                name: "memory_ample", target: "node",
                used_mib, max_mib, "memory usage is back to normal"
            );
        }
        MemoryPressure::Short => tracing::warn!(
            name: "memory_short", target: "node",
            used_mib, max_mib,
            "memory usage is near the limit, so new clients and subscriptions are refused; see \
             `protection.memory_max_mib`"
        ),
        MemoryPressure::Full => tracing::error!(
            name: "memory_full", target: "node",
            used_mib, max_mib,
            "memory usage has reached the limit, so messages that must be stored are also refused, and \
             the clients with the largest backlogs are disconnected; see `protection.memory_max_mib`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Duration, Instant, MemoryPressure, PressureLevel, anonymous_memory_bytes, cgroup_limit_bytes,
        classify, poll_interval,
    };
    use std::fs;

    #[test]
    fn lowest_limit_in_the_cgroup_hierarchy_applies() {
        let root = tempfile::tempdir().expect("a temporary directory");
        assert_eq!(cgroup_limit_bytes(root.path()), None);
        let file = |name: &str, text: &str| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("the path has a parent")).expect("writable");
            fs::write(path, text).expect("writable");
        };
        file("proc/self/cgroup", "0::/lab.slice/quorate.service\n");
        assert_eq!(cgroup_limit_bytes(root.path()), None);
        file("sys/fs/cgroup/lab.slice/quorate.service/memory.max", "max\n");
        file("sys/fs/cgroup/lab.slice/memory.max", "1000000\n");
        file("sys/fs/cgroup/memory.max", "5000000\n");
        assert_eq!(cgroup_limit_bytes(root.path()), Some(1_000_000));
    }

    #[test]
    fn poll_interval_grows_with_free_memory() {
        let intervals = [10, 1_500, 2_700, 4_000].map(|used_mib| poll_interval(used_mib << 20, 3 << 30));
        assert_eq!(intervals, [672, 308, 100, 100].map(Duration::from_millis));
        assert_eq!(poll_interval(1 << 30, 100 << 30), Duration::from_secs(1));
    }

    #[test]
    fn usage_inside_a_hysteresis_band_ends_the_level_after_ten_seconds() {
        let (ample, short, full) = (MemoryPressure::Ample, MemoryPressure::Short, MemoryPressure::Full);
        let start = Instant::now();
        let mut level = PressureLevel { pressure: ample, confirmed_at: start };
        let levels = [(0, 100), (9, 96), (10, 96), (60, 91), (69, 84), (70, 84), (71, 84)]
            .map(|(second, used)| level.update(used, 100, start + Duration::from_secs(second)));
        assert_eq!(levels, [full, full, short, short, short, ample, ample]);
    }

    #[test]
    fn memory_pressure_has_hysteresis() {
        let mut memory = MemoryPressure::Ample;
        let levels = [50, 89, 90, 85, 100, 96, 94, 79].map(|used| {
            memory = classify(used * 100, 10_000, memory);
            memory
        });
        let (ample, short, full) = (MemoryPressure::Ample, MemoryPressure::Short, MemoryPressure::Full);
        assert_eq!(levels, [ample, ample, short, short, full, full, short, ample]);
        assert!(anonymous_memory_bytes().is_none_or(|used| used > 100_000));
    }
}
