//! Collects all metrics of a simulated or a real run.

use super::breakdown::Breakdown;
use super::estimate::{Percentiles, round};
use super::layout::Experiment;
use super::metric::{Metric, RunSample};
use super::observation::IndexedHistory;
use super::tally::RunTally;
use super::traffic::SiteTraffic;
use std::collections::BTreeMap;

/// The result of one run.
#[derive(Default)]
pub(crate) struct RunMetrics {
    pub(crate) sample: RunSample,
    pub(crate) traffic: SiteTraffic,
    /// The name and the metrics of each part of each requested breakdown.
    pub(crate) parts: BTreeMap<Breakdown, Vec<(String, RunSample)>>,
}

impl RunMetrics {
    pub(crate) fn samples(&mut self) -> impl Iterator<Item = &mut RunSample> {
        self.parts.values_mut().flatten().map(|(_, sample)| sample).chain([&mut self.sample])
    }
}

impl IndexedHistory {
    pub(crate) fn metrics(&self, experiment: &Experiment, breakdowns: &[Breakdown]) -> RunMetrics {
        let (tally, (mut sample, traffic)) = (RunTally::of(experiment, self), self.traffic(experiment));
        sample.extend(self.delivery_metrics(experiment, &tally));
        sample.extend(self.outage(experiment));
        let (scenario, ms) = (&experiment.scenario, (experiment.end_ms - experiment.start_ms).max(1) as f64);
        let machines = if scenario.nodes_have_links() { scenario.topology.nodes.len() } else { 1 };
        sample.extend([
            (Metric::Machines, machines as f64),
            (Metric::PeakPacketsPerS, self.packets.values().copied().max().unwrap_or(0) as f64),
            (Metric::FramesPerMessage, round(self.stats.frames as f64 / tally.accepted.max(1) as f64)),
            (Metric::FrameKbPerS, round(self.stats.frame_bytes as f64 / ms)),
        ]);
        if !self.reconnect_ms.is_empty() {
            sample.insert(Metric::ReconnectMs, Percentiles::of(self.reconnect_ms.iter().copied(), 1.0).p99);
        }
        let parts = breakdowns.iter().map(|by| (*by, self.parts(experiment, *by, &tally))).collect();
        RunMetrics { sample, traffic, parts }
    }
}
