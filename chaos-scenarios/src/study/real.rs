//! Runs experiments on real nodes. The clients, the schedule of faults and the evaluation are those of the
//! simulation, so any difference in a metric comes from the nodes, their disks or their network.

use super::experiment::{Experiment, IndexedHistory, Metric, READY_MS, RunMetrics, SiteTraffic};
use crate::run::engines::measurement::MeasurementSetup;
use crate::run::engines::process::{self, AbortConditions, ProcessOptions};
use crate::run::engines::torture::Recipe;
use crate::run::engines::torture::attach::{Cluster, MeasuredCluster};
use broker_core::time::Instant;
use quorate_node::os::limits::raise_open_files;
use sim::scenario::{FaultKind, Scenario};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// The time between the moment at which the nodes are ready, and the first client.
const LEAD_IN_MS: u64 = 1_000;
/// The open files of a run beside its sockets.
const OTHER_FILES: usize = 64;
/// The metrics that only the simulator can count.
const SIMULATED_ONLY: [Metric; 3] =
    [Metric::BusiestCpuPercent, Metric::FramesPerMessage, Metric::FrameKbPerS];

/// The metrics that need relays between the nodes.
const LINK_METRICS: [Metric; 6] = [
    Metric::LinkKbPerS,
    Metric::LinkDataKbPerS,
    Metric::LinkSubscriptionsKbPerS,
    Metric::LinkUpkeepKbPerS,
    Metric::InitialSubscriptionsKb,
    Metric::BusiestLinkPercent,
];

/// The real nodes that `--on` names.
pub(crate) enum RealTestbed {
    /// Processes of `quorate serve` on this machine, configured as each experiment says.
    Processes(ProcessOptions),
    /// A broker that its recipe starts for each run.
    Started(Box<Recipe>),
    /// A cluster that is already running, and that other clients may use.
    Running(Box<MeasuredCluster>),
}

impl RealTestbed {
    /// `on` is "process" or a recipe. Starts and contacts nothing.
    pub(crate) fn open(on: &str, quorate: Option<&Path>) -> Result<Self, String> {
        if on == "process" {
            return ProcessOptions::find(quorate, AbortConditions::Signals).map(RealTestbed::Processes);
        }
        if quorate.is_some() {
            return Err("a recipe names its own broker; remove --quorate".to_owned());
        }
        Ok(match Cluster::load(Path::new(on))? {
            Some(cluster) => RealTestbed::Running(Box::new(MeasuredCluster::new(cluster)?)),
            None => RealTestbed::Started(Box::new(Recipe::load(Path::new(on))?)),
        })
    }

    /// Announces a run. Fails unless the nodes can run the experiment as it is simulated.
    pub(crate) fn plan(&mut self, experiment: &Experiment) -> Result<(), String> {
        let (scenario, measurement) = (&scenario(experiment), measurement(experiment));
        if experiment.environment.election_ticks.is_some() {
            return Err("`election_timeout` works only in the simulator".to_owned());
        }
        // A failover can leave a client's old socket open, and relays lead to each node from each node and site.
        let nodes = scenario.topology.nodes.len();
        let files =
            4 * scenario.clients.len() + nodes * (4 * nodes + experiment.map.names.len()) + OTHER_FILES;
        let limit =
            raise_open_files().map_err(|error| format!("cannot raise the limit of open files: {error}"))?;
        if let Some(limit) = limit.filter(|limit| *limit < files as u64) {
            return Err(format!(
                "a run needs {files} open files, and `ulimit -Hn` is {limit}; use fewer clients"
            ));
        }
        match self {
            RealTestbed::Processes(_) => process::measure::check(scenario, measurement),
            RealTestbed::Started(recipe) => recipe.adapt(scenario, measurement).map(drop),
            RealTestbed::Running(cluster) => cluster.plan(scenario, measurement),
        }
    }

    /// Runs a planned experiment in real time, like [`Experiment::run`]. `stop` is set by a signal.
    pub(crate) fn run(
        &mut self,
        experiment: &Experiment,
        stop: &AtomicBool,
    ) -> Result<IndexedHistory, String> {
        let (scenario, measurement) = (&scenario(experiment), measurement(experiment));
        let (mut outcome, measurements) = match self {
            _ if stop.load(Ordering::SeqCst) => return Err("interrupted".to_owned()),
            RealTestbed::Processes(options) => process::measure::run(scenario, measurement, options),
            RealTestbed::Started(recipe) => recipe.measure(scenario, measurement)?,
            RealTestbed::Running(cluster) => cluster.measure(scenario, measurement, stop)?,
        };
        outcome.crash.take().map_or(Ok(()), Err)?;
        let observation = experiment.observe(outcome, measurements);
        if observation.clients.iter().all(|client| client.connections.is_empty()) {
            return Err(
                "the broker accepted no client; a recipe may need `any-login` or `mqtt-5` in `without`"
                    .to_owned(),
            );
        }
        Ok(observation)
    }

    /// Removes the metrics of a run of `experiment` that these nodes cannot report.
    pub(crate) fn keep_observable(&self, experiment: &Experiment, metrics: &mut RunMetrics) {
        let has_relays = matches!(self, RealTestbed::Processes(_))
            && process::measure::uses_relays(&scenario(experiment), measurement(experiment));
        for sample in metrics.samples() {
            sample.retain(|it, _| !SIMULATED_ONLY.contains(it) && (has_relays || !LINK_METRICS.contains(it)));
        }
        if !has_relays {
            metrics.traffic = SiteTraffic::default();
        }
    }
}

/// Omits the fault that gives simulated nodes the default options of real ones.
fn scenario(experiment: &Experiment) -> Scenario {
    let mut scenario = experiment.scenario.clone();
    scenario.faults.retain(|fault| fault.kind != FaultKind::AnnotateMessages { defaults: true });
    scenario
}

fn measurement(experiment: &Experiment) -> MeasurementSetup<'_> {
    MeasurementSetup {
        environment: &experiment.environment,
        starts_at: Instant::from_millis(READY_MS - LEAD_IN_MS),
    }
}
