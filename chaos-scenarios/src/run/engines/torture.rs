//! The engine for third-party brokers. It runs them as real processes, injects faults with signals or
//! commands, and checks the history that their clients observed. `attach` tests a running cluster.

pub(crate) mod attach;
mod features;
mod host;
mod namespace;
mod portable;
mod recipe;
pub(crate) mod report;

pub use recipe::Recipe;

use super::clients::connect_client;
use super::emulation::EmulationSettings;
use super::measurement::{MeasuredRun, MeasurementSetup};
use super::run_context::{RunContext, SharedRunContext};
use crate::check::trial::TrialResult;
use crate::explain::report::FailureReport;
use crate::generate::families::{self, ScenarioFamily};
use crate::run::connection::Dialer;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use features::OptionalFeature;
use host::BrokerHost;
use namespace::{DEFAULT_PREFIX, Namespace};
use portable::FaultCapabilities;
use quorate_node::node::run::ShutdownSignal as _;
use quorate_node::os::signals::StopSignals;
use quorate_node::transport::TokioNet;
use quorate_process::loopback::free_net;
use recipe::RecipePlaceholders;
use sim::RunOutcome;
use sim::history::ClientIndex;
use sim::scenario::{FaultKind, Scenario};
use sim::scenario_driver::EngineCommand;
use std::cell::Cell;
use std::future::{Future as _, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use tokio::runtime::{Builder, LocalOptions};
use tokio::task::spawn_local;
use tokio::time::sleep;

/// How often the engine advances the scenario.
const TICK: Duration = Duration::from_millis(2);
/// The delay between warm-up connections to a node.
const WARM_UP_RETRY: Duration = Duration::from_millis(200);
/// How long the nodes may take until all of them listen. Concurrent runs start their nodes at the same time.
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// How long the nodes of a cluster may then take until each has accepted a client.
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The scenario families that apply to any broker. They need none of Quorate's limits, access lists or disk
/// faults, and avoid overlapping subscriptions, for which a broker may send one copy each.
const FAMILIES: [&str; 7] = [
    "queued-at-crash",
    "qos2-replay",
    "pubcomp-without-delivery",
    "lost-pubrel",
    "takeover-in-flight",
    "retained-power-loss",
    "session-expiry-crash",
];

/// The portable family for clusters whose recipe can block links.
const PARTITION_FAMILY: &str = "partial-partitions";
/// The portable family for clusters whose recipe can pause nodes.
const PAUSE_FAMILY: &str = "process-pause";

/// The faults of a broker that is started for each run.
const CAPABILITIES: FaultCapabilities =
    FaultCapabilities { kill: true, pause: true, block: false, retire: true, moves_faults: false };

/// The scenario family that `seed` selects.
pub fn turn(recipe: &Recipe, seed: u64) -> &'static ScenarioFamily {
    let names: Vec<&str> = recipe.families().collect();
    let name = names[usize::try_from(seed % names.len() as u64).expect("an index fits in usize")];
    let found =
        if recipe.nodes > 1 { families::find(&format!("cluster/{name}")) } else { families::find(name) };
    found.expect("every listed family exists")
}

/// A run and its result.
#[derive(Debug)]
pub struct JudgedRun {
    /// The scenario that was run.
    pub scenario: Scenario,
    /// The history that the clients observed.
    pub outcome: RunOutcome,
    /// The verdict, with the violated invariants.
    pub trial: TrialResult,
}

impl JudgedRun {
    /// Explains the most severe violation, if there is one.
    pub(crate) fn account(&self) -> Option<String> {
        let trial = TrialResult { crash: None, ..self.trial.clone() };
        let JudgedRun { scenario, outcome, .. } = self;
        let report =
            FailureReport { scenario, outcome, trial: &trial, reduced: None, replay: "", commit: None };
        trial.finding().map(|_| report.account())
    }
}

/// Runs a seed and checks the clients' history. Without `faults`, the result is a baseline: the violations
/// that the broker shows even without faults.
///
/// # Errors
/// If the scenario does not apply to the broker, or the broker does not start.
pub fn torture(
    recipe: &Recipe,
    family: &ScenarioFamily,
    seed: u64,
    faults: bool,
) -> Result<JudgedRun, String> {
    let mut scenario = portable::scenario(recipe, CAPABILITIES, family, seed)?;
    scenario.faults.retain(|_| faults);
    let (mut outcome, _) = run(recipe, &mut scenario, None)?;
    let trial = portable::judge(recipe, family, &scenario, &mut outcome);
    Ok(JudgedRun { scenario, outcome, trial })
}

impl Recipe {
    /// The scenario of an experiment, adapted to the broker, or the reason why it cannot run.
    pub(crate) fn adapt(
        &self,
        scenario: &Scenario,
        measurement: MeasurementSetup<'_>,
    ) -> Result<Scenario, String> {
        let adapted = portable::experiment(self, CAPABILITIES, scenario, measurement.environment)?;
        if EmulationSettings::of(&scenario.topology) != EmulationSettings::default() {
            return Err(
                "a recipe cannot slow down the network; remove `[network]`, or use --on process".to_owned()
            );
        }
        Ok(adapted)
    }

    /// Starts the broker, and runs an experiment on it.
    pub(crate) fn measure(
        &self,
        scenario: &Scenario,
        measurement: MeasurementSetup<'_>,
    ) -> Result<MeasuredRun, String> {
        run(self, &mut self.adapt(scenario, measurement)?, Some(measurement))
    }
}

fn run(
    recipe: &Recipe,
    scenario: &mut Scenario,
    measurement: Option<MeasurementSetup<'_>>,
) -> Result<MeasuredRun, String> {
    // A run ends when its clients are idle. A cluster that is still recovering would appear to lose messages.
    scenario.phases.safety_ms += recipe.settles_ms;
    // A broker that commands control may still have the sessions and retained messages of earlier runs.
    if recipe.kill.is_some() {
        Namespace::random(DEFAULT_PREFIX, DEFAULT_PREFIX)?.apply(scenario);
    }
    perform(recipe, scenario, measurement).map_err(|error| error.to_string())
}

fn perform(
    recipe: &Recipe,
    scenario: &Scenario,
    measurement: Option<MeasurementSetup<'_>>,
) -> io::Result<MeasuredRun> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default())?;
    let begun: Rc<Cell<Option<std::time::Instant>>> = Rc::default();
    let (clock, start) = (begun.clone(), MeasurementSetup::start_of(measurement));
    let now = move || clock.get().map_or(Instant::ZERO, |begun| start + begun.elapsed());
    let run_context = RunContext::new(scenario.clone(), false, now);
    if let Some(measurement) = measurement {
        run_context
            .measure(measurement.environment, EmulationSettings::outages_of(&measurement.environment.wan));
    }
    if recipe.missing_features().any(|feature| feature == OptionalFeature::AnyLogin) {
        let anonymous = Dialer::default();
        run_context.rewrite_packets(Box::new(move |packet| anonymous.replace_login(packet)));
    }
    let folder = tempfile::Builder::new().prefix("quorate-torture-").tempdir()?;
    let ended = runtime.block_on(drive(&run_context, recipe, scenario, folder.path(), &begun));
    drop(runtime);
    ended.map(|finding| RunContext::finish_measured(run_context, finding))
}

/// Runs the scenario to its end. Returns a description of the first unexpected node exit, if any.
async fn drive(
    run_context: &SharedRunContext,
    recipe: &Recipe,
    scenario: &Scenario,
    folder: &Path,
    begun: &Cell<Option<std::time::Instant>>,
) -> io::Result<Option<String>> {
    let mut signals = StopSignals::install()?;
    let net = free_net(recipe.nodes)?;
    let mut hosts = Vec::new();
    for node in 1..=recipe.nodes {
        let dir = folder.join(node.to_string());
        hosts.push(BrokerHost::new(recipe, RecipePlaceholders { node, net, dir: &dir })?);
    }
    let started = std::time::Instant::now();
    while !hosts.iter().all(|host| host.serves) {
        if started.elapsed() > START_TIMEOUT {
            let advice = "check the recipe's `address`, or lower --jobs";
            return Err(io::Error::other(format!("{} does not listen; {advice}", recipe.name)));
        }
        hosts.iter_mut().try_for_each(|host| host.tick(run_context))?;
        pause(TICK, &mut signals).await?;
    }
    pause(Duration::from_millis(recipe.settles_ms), &mut signals).await?;
    // Warm up each node: some clusters create their replicated state at the first connect, which can take
    // longer than a scenario's workload. If a node accepts no client in time, the run starts anyway.
    let settled = std::time::Instant::now();
    for host in hosts.iter().filter(|_| recipe.nodes > 1) {
        while !host.accepts_client() && settled.elapsed() < WARM_UP_TIMEOUT {
            pause(WARM_UP_RETRY, &mut signals).await?;
        }
    }
    begun.set(Some(std::time::Instant::now()));
    for (client, spec) in (0..).map(ClientIndex).zip(&scenario.clients) {
        let addresses: Vec<SocketAddr> = hosts.iter().map(|host| host.address(spec.version)).collect();
        let address_of = move |node: NodeId| addresses[node.0 as usize - 1];
        spawn_local(connect_client(run_context.clone(), TokioNet, client, address_of, Duration::ZERO));
    }
    while !run_context.advance() {
        while let Some(command) = run_context.next_command() {
            match command {
                EngineCommand::Begin(FaultKind::Kill { node } | FaultKind::PowerLoss { node }) => {
                    hosts[node.0 as usize - 1].kill(run_context)?;
                }
                EngineCommand::End(FaultKind::Kill { node } | FaultKind::PowerLoss { node }) => {
                    hosts[node.0 as usize - 1].start_at(run_context.now());
                }
                EngineCommand::Begin(FaultKind::PermanentFailure { node }) => {
                    hosts[node.0 as usize - 1].retire(run_context)?;
                }
                EngineCommand::Heal => hosts.iter_mut().for_each(|host| host.start_at(run_context.now())),
                _ => {}
            }
        }
        hosts.iter_mut().try_for_each(|host| host.tick(run_context))?;
        pause(TICK, &mut signals).await?;
    }
    Ok(hosts.iter_mut().find_map(|host| host.finding.take()))
}

/// Waits. Returns an error if a signal asks this process to end.
async fn pause(time: Duration, signals: &mut StopSignals) -> io::Result<()> {
    let mut time = pin!(sleep(time));
    let ended = |name| io::Error::new(io::ErrorKind::Interrupted, format!("interrupted by {name}"));
    poll_fn(|context| match signals.poll_next(context) {
        Poll::Ready(name) => Poll::Ready(Err(ended(name))),
        Poll::Pending => time.as_mut().poll(context).map(Ok),
    })
    .await
}
