//! Reads the CPU and memory usage of a process, and the host's CPU model, from Linux's `/proc`.

use quorate_common::error::Failure;
use std::fs;
use std::time::Duration;

/// The unit of the times in `/proc/PID/stat`.
fn tick() -> Duration {
    Duration::from_secs(1)
        / u32::try_from(rustix::param::clock_ticks_per_second()).expect("the tick rate fits in a u32")
}

/// CPU time of all threads, in user and in system mode.
///
/// # Errors
/// If there is no such process.
pub fn cpu(process: u32) -> Result<Duration, Failure> {
    let stat = read(process, "stat")?;
    // The process name in parentheses may contain spaces. The third field comes right after it.
    // utime is the 14th field, and stime the 15th.
    let rest = stat.rsplit(')').next().unwrap_or_default();
    let ticks: Option<u32> =
        rest.split_whitespace().skip(11).take(2).map(|field| field.parse::<u32>().ok()).sum::<Option<u32>>();
    ticks.map(|ticks| tick() * ticks).ok_or_else(|| parse_error(process, "stat"))
}

/// The sum of [`cpu`] over `processes`.
pub fn total_cpu(processes: &[u32]) -> Result<Duration, Failure> {
    processes.iter().map(|process| cpu(*process)).sum()
}

/// Resident memory in bytes.
///
/// # Errors
/// If there is no such process.
pub fn resident(process: u32) -> Result<u64, Failure> {
    memory(process, "VmRSS:")
}

/// Peak resident memory in bytes.
///
/// # Errors
/// If there is no such process.
pub fn peak(process: u32) -> Result<u64, Failure> {
    memory(process, "VmHWM:")
}

/// The bytes that the process has sent to storage.
///
/// # Errors
/// If there is no such process.
pub fn written(process: u32) -> Result<u64, Failure> {
    let text = read(process, "io")?;
    let bytes = text.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok());
    bytes.ok_or_else(|| parse_error(process, "io"))
}

/// Describes the host's core count and CPU model, to give context to results.
pub fn host_description() -> String {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let text = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = text.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    format!("{cores} cores, {}", model.map_or(std::env::consts::ARCH, |(_, name)| name.trim()))
}

fn memory(process: u32, name: &str) -> Result<u64, Failure> {
    let status = read(process, "status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kilobytes =
        line.and_then(|line| line.split_whitespace().next()).and_then(|field| field.parse::<u64>().ok());
    kilobytes.map(|kilobytes| kilobytes << 10).ok_or_else(|| parse_error(process, "status"))
}

fn read(process: u32, file: &str) -> Result<String, Failure> {
    let path = format!("/proc/{process}/{file}");
    fs::read_to_string(&path).map_err(|error| {
        Failure::run(format!(
            "cannot read {path}: {error}; give the PID of a running process on this host (Linux only)"
        ))
    })
}

fn parse_error(process: u32, file: &str) -> Failure {
    Failure::run(format!("cannot parse /proc/{process}/{file}"))
}
