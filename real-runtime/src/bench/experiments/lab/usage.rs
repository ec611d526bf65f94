//! The measurements of the lab against which `chaos study` validates the simulator's CPU model.

use super::clients::Context;
use super::judge;
use quorate_common::error::Failure;
use quorate_loadgen::proc_stats::{cpu, host_description};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The CPU usage of all running nodes in three periods.
#[derive(Default)]
pub(super) struct Usage {
    /// The first logins of the devices.
    pub(super) logins: Period,
    /// The fault-free time after the logins.
    pub(super) steady: Period,
    /// The time in which the killed node is down.
    pub(super) failover: Period,
}

#[derive(Default)]
pub(super) struct Period {
    length: Duration,
    cpu: Duration,
}

/// Measures a [`Period`].
pub(super) struct Stopwatch {
    processes: Vec<u32>,
    started: Instant,
    cpu: Duration,
}

impl Stopwatch {
    pub(super) fn start(processes: Vec<u32>) -> Result<Self, Failure> {
        Ok(Stopwatch { cpu: total_cpu(&processes)?, started: Instant::now(), processes })
    }

    pub(super) fn stop(self) -> Result<Period, Failure> {
        Ok(Period { length: self.started.elapsed(), cpu: total_cpu(&self.processes)? - self.cpu })
    }
}

impl Usage {
    /// The usage, the workload, and the outages of the devices after the first fault, which is the kill.
    pub(super) fn to_json(&self, context: &Context) -> Value {
        let history = context.history.borrow();
        let restarted = history.faults.first().and_then(|kill| kill.ended);
        let moves = judge::moves(&history, context.now()).filter(|it| Some(it.disconnect.at) <= restarted);
        let mut outages_ms: Vec<u128> = moves.map(|it| it.outage.as_millis()).collect();
        outages_ms.sort_unstable();
        let period =
            |it: &Period| json!({ "length_ms": it.length.as_millis(), "cpu_ms": it.cpu.as_millis() });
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

fn total_cpu(processes: &[u32]) -> Result<Duration, Failure> {
    processes.iter().map(|process| cpu(*process)).sum()
}
