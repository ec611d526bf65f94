//! The measurements of the lab against which `chaos study` validates the simulator's CPU model.

use super::clients::ClientContext;
use super::judge;
use quorate_common::error::Failure;
use quorate_loadgen::proc_stats::{host_description, total_cpu};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The CPU usage of all running nodes in three periods.
#[derive(Default)]
pub(super) struct CpuUsage {
    /// The first logins of the devices.
    pub(super) logins: CpuPeriod,
    /// The fault-free time after the logins.
    pub(super) steady: CpuPeriod,
    /// The time in which the killed node is down.
    pub(super) failover: CpuPeriod,
}

#[derive(Default)]
pub(super) struct CpuPeriod {
    length: Duration,
    cpu: Duration,
}

/// Measures a [`CpuPeriod`].
pub(super) struct CpuStopwatch {
    processes: Vec<u32>,
    started: Instant,
    cpu: Duration,
}

impl CpuStopwatch {
    pub(super) fn start(processes: Vec<u32>) -> Result<Self, Failure> {
        Ok(CpuStopwatch { cpu: total_cpu(&processes)?, started: Instant::now(), processes })
    }

    pub(super) fn stop(self) -> Result<CpuPeriod, Failure> {
        Ok(CpuPeriod { length: self.started.elapsed(), cpu: total_cpu(&self.processes)? - self.cpu })
    }
}

impl CpuUsage {
    /// The usage, the workload, and the outages of the devices after the first fault, which is the kill.
    pub(super) fn to_json(&self, context: &ClientContext) -> Value {
        let history = context.history.borrow();
        let restarted = history.faults.first().and_then(|kill| kill.ended);
        let moves = judge::moves(&history, context.now()).filter(|it| Some(it.disconnect.at) <= restarted);
        let mut outages_ms: Vec<u128> = moves.map(|it| it.outage.as_millis()).collect();
        outages_ms.sort_unstable();
        let period =
            |it: &CpuPeriod| json!({ "length_ms": it.length.as_millis(), "cpu_ms": it.cpu.as_millis() });
        json!({
            "host": host_description(),
            "devices": history.devices.len(),
            "rooms": history.roster.rooms,
            "interval_ms": context.interval.as_millis(),
            "logins": period(&self.logins),
            "steady": period(&self.steady),
            "failover": period(&self.failover),
            "client_cpu_ms": context.reconnect_cpu.get().as_millis(),
            "outage_p50_ms": outages_ms.get(outages_ms.len() / 2),
            "outage_max_ms": outages_ms.last(),
        })
    }
}
