//! Measures the CPU and memory usage of the broker and the benchmark during the measurement window.

use super::proc_stats::{resident, total_cpu};
use quorate_common::error::Failure;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use std::time::{Duration, Instant};

/// Tracks the resource usage of a set of processes from `start` to `stop`.
#[derive(Debug)]
pub struct ResourceMeter {
    processes: Vec<u32>,
    started: Instant,
    cpu: Duration,
    own_cpu: Duration,
    memory_bytes: u64,
}

/// The combined resource usage of a broker's processes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct ResourceUsage {
    /// CPU usage, where 100 is one core.
    pub cpu_percent: f64,
    pub cpu_us_per_message: Option<f64>,
    /// The highest sampled resident memory.
    pub memory_bytes: u64,
}

impl ResourceMeter {
    /// Starts measuring.
    ///
    /// # Errors
    /// If one of the processes does not exist.
    pub fn start(processes: &[u32]) -> Result<Self, Failure> {
        let mut meter = ResourceMeter {
            processes: processes.to_vec(),
            started: Instant::now(),
            cpu: total_cpu(processes)?,
            own_cpu: own_cpu(),
            memory_bytes: 0,
        };
        meter.sample_memory()?;
        Ok(meter)
    }

    /// Samples the resident memory and updates the peak.
    ///
    /// # Errors
    /// If one of the processes has exited.
    pub(crate) fn sample_memory(&mut self) -> Result<(), Failure> {
        let now = self.processes.iter().map(|process| resident(*process)).sum::<Result<u64, Failure>>()?;
        self.memory_bytes = self.memory_bytes.max(now);
        Ok(())
    }

    /// Returns the CPU time per message since `start`, in microseconds.
    ///
    /// # Errors
    /// If one of the processes has exited.
    pub fn cpu_us_per_message(self, messages: u64) -> Result<f64, Failure> {
        Ok(total_cpu(&self.processes)?.saturating_sub(self.cpu).as_secs_f64() * 1e6 / messages as f64)
    }

    /// Returns the broker's usage for `messages` deliveries (`None` if no process IDs were given),
    /// and the CPU usage of this process as a percentage of one core.
    ///
    /// # Errors
    /// If one of the processes has exited.
    pub fn stop(mut self, messages: u64) -> Result<(Option<ResourceUsage>, f64), Failure> {
        self.sample_memory()?;
        let time = self.started.elapsed().as_secs_f64().max(f64::MIN_POSITIVE);
        let percent = |cpu: Duration| cpu.as_secs_f64() / time * 100.0;
        let cpu = total_cpu(&self.processes)?.saturating_sub(self.cpu);
        let usage = (!self.processes.is_empty()).then(|| ResourceUsage {
            cpu_percent: percent(cpu),
            cpu_us_per_message: (messages > 0).then(|| cpu.as_secs_f64() * 1e6 / messages as f64),
            memory_bytes: self.memory_bytes,
        });
        Ok((usage, percent(own_cpu().saturating_sub(self.own_cpu))))
    }
}

fn own_cpu() -> Duration {
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    Duration::from_secs(cpu.tv_sec.unsigned_abs()) + Duration::from_nanos(cpu.tv_nsec.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::ResourceMeter;

    #[test]
    #[cfg(target_os = "linux")]
    fn running_process_is_measured_and_missing_process_is_reported() {
        let own = [std::process::id()];
        let meter = ResourceMeter::start(&own).expect("this process exists");
        let (usage, _) = meter.stop(10).expect("this process exists");
        let usage = usage.expect("a PID was given");
        assert!(usage.memory_bytes > 100_000 && usage.cpu_us_per_message.is_some());
        assert!(
            ResourceMeter::start(&[]).expect("no PID to read").stop(0).expect("no PID to read").0.is_none()
        );
        // Linux never assigns a PID above 2^22.
        let missing = ResourceMeter::start(&[1 << 30]).expect_err("the PID is unused").to_string();
        assert!(missing.contains("/proc/1073741824/") && missing.contains("give the PID"), "{missing}");
    }
}
