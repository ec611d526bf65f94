//! `chaos compare --deployment`: simulates a user's deployment, described in a file, on each architecture.

mod charts;
mod comparison;
mod file;
pub(crate) mod geography;
mod memory;
mod plot;
mod scenario;
mod summary;
mod targets;
mod topics;
mod verdict;

#[doc(hidden)]
pub use comparison::{ComparisonOptions, ComparisonResults};
pub(crate) use file::NODES_MAX;
pub use file::{ClientGroup, Deployment, SessionKind};
pub(crate) use plot::plotted_sizes;
pub(crate) use scenario::ARRIVAL_MS;
pub(crate) use topics::TopicTemplate;

use crate::study::experiment::{
    ComparedArchitecture, CpuCosts, EstimatedRow, Experiment, IndexedHistory, Metric, NodeLayout,
    Percentiles, RunSample, RunTally, SiteTraffic, percent, round, run_seeds,
};
use geography::SiteTopology;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The results of a deployment on one architecture.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ResultRow {
    /// The name of the deployment.
    pub deployment: String,
    /// How many clients it has.
    pub clients: u64,
    /// The name of the architecture.
    pub architecture: String,
    /// The seed that reproduces this row.
    pub seed: u64,
    /// The figures.
    pub figures: RunMetrics,
}

/// The figures of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunMetrics {
    /// Messages that were acknowledged. With QoS 0, messages that were sent.
    pub published: u64,
    /// Deliveries to subscribers, without duplicates.
    pub delivered: u64,
    /// Deliveries of any QoS that were owed and never happened.
    pub lost: u64,
    /// Duplicate deliveries, to a client or to a shared subscription.
    pub doubled: u64,
    /// Messages that arrived after a later message of the same publisher.
    pub late: u64,
    /// The time from production to arrival, in milliseconds.
    pub latency_ms: Percentiles,
    /// The time that disconnected clients took to reconnect, in milliseconds.
    pub away_ms: Percentiles,
    /// The peak rate of client packets at one node, per second.
    pub packets_per_s: u64,
    /// Peer frames per message, including idle traffic.
    pub frames_each: f64,
    /// Peer traffic, in bytes per second.
    pub frame_bytes_per_s: u64,
}

/// Simulates each deployment once on each of the named architectures.
#[cfg(test)]
pub(crate) fn simulate_once(deployments: &[Deployment], architectures: &[&str]) -> Vec<ResultRow> {
    let mut cases = Vec::new();
    for deployment in deployments {
        for name in architectures {
            let variant = ComparedArchitecture::named(name).expect("the name is known");
            cases.push(DeploymentCase::new(deployment, variant, super::experiment::calibrated_costs()));
        }
    }
    let rows = simulate(&cases, 0, 1, 2, &mut || {}).expect("the runs end");
    rows.into_iter().map(|estimated| estimated.row).collect()
}

/// One deployment, combined with one architecture variant.
pub(crate) struct DeploymentCase<'a> {
    deployment: &'a Deployment,
    name: &'static str,
    pub(crate) layout: NodeLayout,
    geography: Cow<'a, SiteTopology>,
}

impl<'a> DeploymentCase<'a> {
    pub(crate) fn new(deployment: &'a Deployment, variant: ComparedArchitecture, costs_us: CpuCosts) -> Self {
        DeploymentCase {
            deployment,
            name: variant.name(),
            layout: NodeLayout::new(variant, deployment.nodes, deployment.site_latency_ms, costs_us),
            geography: Cow::Owned(SiteTopology::uniform(deployment)),
        }
    }

    /// Replaces the sites, which are all alike by default.
    pub(crate) fn with_geography(mut self, geography: &'a SiteTopology) -> Self {
        if !self.layout.is_bridged {
            self.layout.cluster_nodes = geography.nodes();
        }
        DeploymentCase { geography: Cow::Borrowed(geography), ..self }
    }

    pub(crate) fn experiment(&self, seed: u64) -> Experiment {
        let arrangement = self.geography.arrange(self.deployment, &self.layout, seed);
        let experiment = scenario::build(self.deployment, &self.layout, seed, arrangement);
        experiment.with_locality(self.geography.locality_percent)
    }

    /// See [`memory::run_bytes`].
    fn run_bytes(&self, limit: f64) -> Result<f64, String> {
        let arrangement = self.geography.arrange_without_locality(self.deployment, &self.layout, 0);
        memory::run_bytes(self.deployment, &self.layout, &arrangement, limit)
    }
}

/// Limits `jobs` to the number of runs that fit in memory together.
pub(crate) fn jobs_that_fit(cases: &[DeploymentCase<'_>], mut jobs: usize) -> Result<usize, String> {
    let limit = memory::limit_bytes();
    for case in cases {
        jobs = jobs.min((limit / case.run_bytes(limit)?) as usize);
    }
    Ok(jobs)
}

/// Runs each case with `seeds` seeds, on as many of `jobs` threads as fit in memory.
pub(crate) fn simulate(
    cases: &[DeploymentCase<'_>],
    first_seed: u64,
    seeds: u64,
    jobs: usize,
    done: &mut dyn FnMut(),
) -> Result<Vec<EstimatedRow<ResultRow>>, String> {
    let jobs = jobs_that_fit(cases, jobs)?;
    let run = |case: &DeploymentCase<'_>, offset| {
        let experiment = case.experiment(first_seed.wrapping_add(offset));
        measure(&experiment).map_err(|error| format!("{} on {error}", case.deployment.name))
    };
    let row = |(case, runs): (&DeploymentCase<'_>, Vec<(RunMetrics, RunSample)>)| {
        let (mut figures, samples): (Vec<_>, Vec<_>) = runs.into_iter().unzip();
        let (deployment, architecture) = (case.deployment.name.clone(), case.name.to_owned());
        let row = ResultRow {
            deployment,
            clients: case.deployment.size(),
            architecture,
            seed: first_seed,
            figures: figures.swap_remove(0),
        };
        EstimatedRow::new(row, &samples)
    };
    Ok(cases.iter().zip(run_seeds(cases, 0..seeds.max(1), jobs, run, done)?).map(row).collect())
}

fn measure(experiment: &Experiment) -> Result<(RunMetrics, RunSample), String> {
    let observation = experiment.run()?;
    Ok(evaluate(experiment, &observation, &RunTally::of(experiment, &observation)))
}

/// The metrics of a simulated or real run of a sweep, and the load of its links.
pub(crate) fn sample(experiment: &Experiment, observation: &IndexedHistory) -> (RunSample, SiteTraffic) {
    let (tally, (mut sample, traffic)) =
        (RunTally::of(experiment, observation), observation.traffic(experiment));
    sample.extend(evaluate(experiment, observation, &tally).1);
    let seconds = (experiment.end_ms - experiment.start_ms).max(1) as f64 / 1_000.0;
    sample.insert(Metric::DeliveredPerS, tally.arrived_in_time as f64 / seconds);
    sample.extend(Metric::LocalPercent.with(tally.local_percent()));
    sample.extend(Metric::MeanMs.with(tally.mean_latency_ms()));
    sample.extend(observation.outage(experiment));
    // If no delivery was expected, a loss of 0 % would wrongly suggest that everything arrived.
    for (lost, undelivered) in [
        (Metric::LostPercent, Metric::UndeliveredPercent),
        (Metric::LostQos0Percent, Metric::UndeliveredQos0Percent),
    ] {
        if !sample.contains_key(&lost) && sample.get(&undelivered) == Some(&0.0) {
            sample.remove(&undelivered);
        }
    }
    if observation.reconnect_ms.is_empty() {
        sample.remove(&Metric::ReconnectMs);
    }
    (sample, traffic)
}

fn evaluate(
    experiment: &Experiment,
    observation: &IndexedHistory,
    tally: &RunTally,
) -> (RunMetrics, RunSample) {
    let figures = RunMetrics {
        published: tally.accepted,
        delivered: tally.delivered,
        lost: tally.lost(),
        doubled: tally.duplicated,
        late: tally.reordered,
        latency_ms: Percentiles::of(tally.latencies_us.iter().copied(), 1_000.0),
        away_ms: Percentiles::of(observation.reconnect_ms.iter().copied(), 1.0),
        packets_per_s: observation.packets.values().copied().max().unwrap_or(0),
        frames_each: round(observation.stats.frames as f64 / tally.accepted.max(1) as f64),
        frame_bytes_per_s: observation.stats.frame_bytes * 1_000
            / (experiment.end_ms - experiment.start_ms).max(1),
    };
    let mut sample = tally.sample();
    sample.extend(
        tally
            .undelivered()
            .chain(figures.load_metrics())
            .chain(observation.delays(experiment).into_iter().flatten()),
    );
    (figures, sample)
}

impl ResultRow {
    /// The heading of the row's column.
    fn case(&self) -> String {
        format!("{}, {} clients", self.deployment, self.clients)
    }
}

impl RunMetrics {
    /// The metrics that can be derived from these totals, for result rows that have no per-seed estimates.
    fn sample(&self) -> RunSample {
        let share = |part, whole| round(percent(part, whole).unwrap_or(0.0));
        let values = [
            (Metric::LostPercent, share(self.lost, self.delivered + self.lost)),
            (Metric::DuplicatedOrReorderedPercent, share(self.doubled + self.late, self.delivered)),
            (Metric::P50Ms, self.latency_ms.p50),
            (Metric::P99Ms, self.latency_ms.p99),
        ];
        values.into_iter().chain(self.load_metrics()).collect()
    }

    fn load_metrics(&self) -> [(Metric, f64); 4] {
        [
            (Metric::ReconnectMs, self.away_ms.p99),
            (Metric::PeakPacketsPerS, self.packets_per_s as f64),
            (Metric::FramesPerMessage, self.frames_each),
            (Metric::FrameKbPerS, round(self.frame_bytes_per_s as f64 / 1_000.0)),
        ]
    }
}

#[cfg(test)]
mod tests;
