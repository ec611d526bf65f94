//! The cost model of a host: its processor, disk and network.

use crate::input_file;
use serde::{Deserialize, Serialize};
use sim::measure::PerCpuOperation;
use sim::scenario::{RandomRange, Topology};
use std::path::Path;

/// The upper limit of each time in a file, in microseconds.
const TIME_US_MAX: f64 = 1e6;
/// A bandwidth that never limits a run. The fit charges transmission as CPU time.
const UNLIMITED_BYTES_PER_MS: u64 = 1 << 30;

/// The time that a node's work takes, in microseconds. `chaos fit` writes it as JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CpuCosts {
    /// The CPU time of each operation.
    pub cpu_us: PerCpuOperation,
    /// The shortest and the longest sync. `None` keeps the simulator's SSD.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_us: Option<[u64; 2]>,
    /// The one-way latency within a site. `None` keeps the simulator's LAN.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_us: Option<u64>,
}

/// The CPU costs that `ci/study` has fitted to real nodes, with the simulator's disk and network.
pub(crate) fn calibrated_costs() -> CpuCosts {
    CpuCosts::parse(include_str!("../../../cpu-costs.json")).expect("`chaos study` wrote the file")
}

/// Reads a file of `chaos fit`.
pub(crate) fn read_costs(path: &Path) -> Result<CpuCosts, String> {
    let shown = path.display();
    let text = input_file::read(path).map_err(|error| format!("cannot read {shown}: {error}"))?;
    CpuCosts::parse(&text).map_err(|error| format!("{shown}: {error}; `chaos fit` writes a file of costs"))
}

impl From<PerCpuOperation> for CpuCosts {
    fn from(cpu_us: PerCpuOperation) -> Self {
        CpuCosts { cpu_us, ..CpuCosts::default() }
    }
}

impl CpuCosts {
    /// The same host, with `factor` times the CPU costs.
    pub(crate) fn scaled(self, factor: f64) -> Self {
        CpuCosts {
            cpu_us: PerCpuOperation::from_array(self.cpu_us.to_array().map(|cost| cost * factor)),
            ..self
        }
    }

    /// Gives the nodes this host's disk and network.
    pub(crate) fn configure(self, topology: &mut Topology) {
        if let Some(latency_us) = self.network_us.map(RandomRange::exactly) {
            (topology.latency_us, topology.peers.latency_us) = (latency_us, latency_us);
            topology.peers.bytes_per_ms = UNLIMITED_BYTES_PER_MS;
        }
        if let Some([min, max]) = self.sync_us {
            topology.nodes.iter_mut().for_each(|node| node.sync_us = RandomRange { min, max });
        }
    }

    pub(crate) fn to_json(self) -> String {
        serde_json::to_string_pretty(&self).expect("numbers can be serialized") + "\n"
    }

    fn parse(text: &str) -> Result<Self, String> {
        let costs: CpuCosts = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let waits = costs.sync_us.into_iter().flatten().chain(costs.network_us).map(|us| us as f64);
        if let Some(us) = waits.chain(costs.cpu_us.to_array()).find(|us| !(0.0..=TIME_US_MAX).contains(us)) {
            return Err(format!("the time {us} is not between 0 and {TIME_US_MAX} microseconds"));
        }
        if costs.sync_us.is_some_and(|[min, max]| min > max) {
            return Err("sync_us must be [shortest, longest]".to_owned());
        }
        Ok(costs)
    }
}

#[cfg(test)]
mod tests {
    use super::{CpuCosts, calibrated_costs};

    #[test]
    fn a_file_is_read_as_written_unless_a_time_is_impossible() {
        let costs = CpuCosts { sync_us: Some([80, 90]), network_us: Some(30), ..calibrated_costs() };
        assert_eq!(CpuCosts::parse(&costs.to_json()), Ok(costs));
        let reversed = CpuCosts { sync_us: Some([90, 80]), ..costs };
        for invalid in [costs.scaled(-1.0), reversed, CpuCosts { network_us: Some(u64::MAX), ..costs }] {
            assert!(CpuCosts::parse(&invalid.to_json()).is_err(), "{invalid:?}");
        }
    }
}
