//! Tests a cluster that is already running, and that other clients use.
//!
//! Every run has its own client identifiers and topics. However a run ends, the cluster is healed, and the
//! run's sessions and retained messages are removed. The checkers see only faults whose effect was verified.

mod checks;
mod endpoint;
mod history;
mod injector;
mod measure;
mod plan;
mod probe;
mod recipe;
mod run;
mod shell;

pub(crate) use measure::MeasuredCluster;
pub(crate) use recipe::Cluster;

use super::namespace::Namespace;
use super::{JudgedRun, PARTITION_FAMILY, PAUSE_FAMILY, portable};
use crate::generate::families::{self, ScenarioFamily};
use crate::run::engines::measurement::{MeasuredRun, MeasurementSetup};
use broker_core::ids::NodeId;
use checks::ClusterChecks;
use plan::CampaignPlan;
use quorate_common::escape::plain;
use sim::scenario::{Action, Scenario};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The most seeds of one campaign. They take more than a day.
const SEEDS_MAX: u64 = 10_000;
/// The least latency between clients and nodes that the checkers allow for. A cluster has other load too.
const LATENCY_MIN: Duration = Duration::from_millis(100);
/// The least time that a client waits for CONNACK, in milliseconds. Real logins are slow.
const RESPONSE_TIMEOUT_MS_MIN: u64 = 3_000;

/// The runs of one command on a running cluster.
#[derive(Debug)]
pub(crate) struct LiveClusterCampaign<'a> {
    cluster: &'a Cluster,
    namespace: Namespace,
    /// The family and the seed of each run.
    pub runs: Vec<(&'static ScenarioFamily, u64)>,
    plan: CampaignPlan,
    /// The latency between clients and nodes that the checkers allow for.
    latency: Duration,
    /// The number of runs that have begun.
    begun: u64,
}

/// The result of one run.
#[derive(Debug)]
pub(crate) struct RunResult {
    /// The verdict. `None` if the run was stopped, or a fault could not be injected or healed.
    pub attempt: Option<JudgedRun>,
    /// The number of faults that were skipped, because earlier commands took too long.
    pub skipped: usize,
    /// The errors of the run, the healing and the cleanup. After an error, no other run may follow.
    pub errors: Vec<String>,
}

impl<'a> LiveClusterCampaign<'a> {
    /// Plans the seeds of `family`, or of all families that apply, in rotation. Does not contact the cluster.
    ///
    /// # Errors
    /// If a scenario cannot run on this cluster.
    pub(crate) fn new(
        cluster: &'a Cluster,
        family: Option<&'static ScenarioFamily>,
        seeds: Range<u64>,
    ) -> Result<Self, String> {
        if !(1..=SEEDS_MAX).contains(&(seeds.end - seeds.start)) {
            return Err(format!("a running cluster takes 1 to {SEEDS_MAX} seeds; change --seeds"));
        }
        let is_replicated = cluster.common.nodes > 1;
        let partitions = cluster.block.as_ref().map(|_| PARTITION_FAMILY);
        let pauses = cluster.pause.as_ref().filter(|_| is_replicated).map(|_| PAUSE_FAMILY);
        let names = partitions.into_iter().chain(pauses).chain(cluster.common.families());
        let rotation: Vec<&'static ScenarioFamily> = match family {
            Some(family) => vec![family],
            None => names.map(|name| families::find(name).expect("every listed family exists")).collect(),
        };
        let runs = seeds.map(|seed| {
            let family = rotation[(seed % rotation.len() as u64) as usize];
            // The checkers of a single node would expect too much of a cluster.
            let variant =
                is_replicated.then(|| families::find(&format!("cluster/{}", family.name))).flatten();
            (variant.filter(|_| !family.is_from_file()).unwrap_or(family), seed)
        });
        let namespace = Namespace::random(&cluster.client_prefix, &cluster.topic_prefix)?;
        let (runs, plan) = (runs.collect(), CampaignPlan::default());
        let mut campaign =
            LiveClusterCampaign { cluster, namespace, runs, plan, latency: LATENCY_MIN, begun: 0 };
        for (family, seed) in &campaign.runs {
            let scenario = campaign.scenario(family, *seed)?;
            campaign.plan.add(cluster, &scenario);
        }
        Ok(campaign)
    }

    /// The nodes, names and commands that the campaign will use, for the user to confirm.
    pub(crate) fn plan(&self) -> String {
        self.plan.text(self.cluster, &self.namespace)
    }

    /// Checks the login, the topics and the links, without any fault. Returns the broker's version, if the
    /// recipe has a command for it.
    ///
    /// # Errors
    /// If a check fails. The message says what to change.
    pub(crate) fn preflight(&mut self, stop: &AtomicBool) -> Result<Option<String>, String> {
        let checks = ClusterChecks { cluster: self.cluster, namespace: &self.namespace.of_run(0) };
        self.latency = self.latency.max(checks.preflight(self.plan.needs, &|| stop.load(Ordering::SeqCst))?);
        let Some(command) = &self.cluster.common.version else { return Ok(None) };
        let first = NodeId(1);
        // Some brokers print their version only with their usage, and then exit with an error.
        let command = format!("{{\n{}\n}} || true", self.cluster.fill(command, first, first));
        let output = self.cluster.shell.run(&command, &mut || {})?;
        Ok(output.lines().next().map(|line| plain(line.trim()).into_owned()))
    }

    /// Runs a seed, with or without its faults. Then heals the cluster, waits until it serves, and cleans up.
    /// Setting `stop` ends the run early, but not these steps.
    pub(crate) fn run(
        &mut self,
        family: &ScenarioFamily,
        seed: u64,
        faults: bool,
        stop: &AtomicBool,
    ) -> RunResult {
        let mut scenario = self.scenario(family, seed).expect("the plan contains this scenario");
        scenario.faults.retain(|_| faults);
        self.begun += 1;
        let namespace = self.namespace.of_run(self.begun);
        let (performed, skipped, errors) =
            run_and_clean_up(self.cluster, &namespace, &mut scenario, None, stop);
        let attempt = performed.map(|(mut outcome, _)| {
            let trial = portable::judge(&self.cluster.common, family, &scenario, &mut outcome);
            JudgedRun { scenario, outcome, trial }
        });
        RunResult { attempt, skipped, errors }
    }

    fn scenario(&self, family: &ScenarioFamily, seed: u64) -> Result<Scenario, String> {
        let mut scenario =
            portable::scenario(&self.cluster.common, self.cluster.capabilities(), family, seed)?;
        let latency_us = &mut scenario.topology.latency_us.max;
        *latency_us = u64::try_from(self.latency.as_micros()).unwrap_or(u64::MAX).max(*latency_us);
        for client in scenario.clients.iter_mut().filter(|client| client.conduct.patience_ms > 0) {
            client.conduct.patience_ms = client.conduct.patience_ms.max(RESPONSE_TIMEOUT_MS_MIN);
        }
        prepare(self.cluster, &mut scenario).map_err(|problem| format!("{}: {problem}", family.name))?;
        Ok(scenario)
    }
}

/// Checks that a scenario cannot harm the cluster's other clients, and makes it last until the heal.
fn prepare(cluster: &Cluster, scenario: &mut Scenario) -> Result<(), &'static str> {
    let mut workloads = scenario.clients.iter().filter_map(|client| client.workload.as_ref());
    if workloads.any(|workload| workload.weights.violation > 0)
        || scenario.steps.iter().any(|step| matches!(step.action, Action::Misdeed(_)))
    {
        return Err(
            "malformed packets could reach topics outside the prefix; remove the protocol violations",
        );
    }
    if scenario.clients.iter().any(|client| client.client_id.is_empty()) {
        return Err("a session without a `client_id` cannot be cleaned up; name it");
    }
    // The last commands and the settling time can follow the end of the workload.
    scenario.phases.liveness_ms += cluster.common.settles_ms + 1_000 * cluster.shell.timeout.as_secs();
    run::add_witnesses(scenario);
    Ok(())
}

/// Runs a prepared scenario in `namespace`. Returns its result, the number of skipped faults and the errors,
/// as in [`RunResult`].
fn run_and_clean_up(
    cluster: &Cluster,
    namespace: &Namespace,
    scenario: &mut Scenario,
    measurement: Option<MeasurementSetup<'_>>,
    stop: &AtomicBool,
) -> (Option<MeasuredRun>, usize, Vec<String>) {
    namespace.apply(scenario);
    let checks = ClusterChecks { cluster, namespace };
    let planned = injector::schedule(cluster, scenario).len() / 2;
    let (performed, healed) = run::perform(checks, scenario, measurement, stop);
    let skipped = planned - injector::schedule(cluster, scenario).len() / 2;
    let serves = healed.and_then(|()| {
        checks.await_service().map_err(|error| format!("the cluster does not serve again: {error}"))
    });
    let timeout = if serves.is_ok() { cluster.shell.timeout } else { Duration::ZERO };
    let cleaned = checks.clean_up(scenario, timeout);
    // The commands for healing by hand come last, where the user sees them.
    let errors =
        [performed.as_ref().err().cloned(), cleaned.err(), serves.err()].into_iter().flatten().collect();
    (performed.ok().flatten(), skipped, errors)
}
