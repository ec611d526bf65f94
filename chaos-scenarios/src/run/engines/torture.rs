//! The engine for third-party brokers. It runs them as real processes, injects faults with signals or
//! commands, and checks the history that their clients observed.

mod features;
mod host;
mod recipe;

pub use recipe::Recipe;

use super::clients::connect_client;
use super::loopback::{self, free_net};
use super::process;
use super::run_context::{RunContext, SharedRunContext};
use crate::check::trial::{self, Trial};
use crate::explain::report::Report;
use crate::explain::shrink::with_nodes;
use crate::generate::families::{self, ScenarioFamily};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use chaos_checkers::checkers::CONVERGES;
use host::Host;
use quorate_node::node::run::ShutdownSignal as _;
use quorate_node::os::signals::StopSignals;
use quorate_node::transport::TokioNet;
use recipe::Placeholders;
use sim::Outcome;
use sim::conductor::Cue;
use sim::history::ClientNo;
use sim::scenario::{FaultKind, Scenario};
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
/// The keep alive for clients that have none of their own, in seconds.
const KEEP_ALIVE_S: u16 = 60;
/// The delay between warm-up connections to a node.
const WARM_UP_RETRY: Duration = Duration::from_millis(200);
/// How long the nodes may take until all of them listen.
const START_TIMEOUT: Duration = Duration::from_secs(60);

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

/// Invariants that are not checked here. They depend on broker events, on limits or deadlines that only
/// Quorate has, or on behaviour that MQTT leaves unspecified.
const QUORATE_ONLY: [u8; 14] = [2, 33, 36, 39, 41, 46, 50, 51, 52, 53, 69, 70, 71, 72];

/// The scenario family that `seed` selects.
pub fn turn(recipe: &Recipe, seed: u64) -> &'static ScenarioFamily {
    let names: Vec<&str> = recipe.families().collect();
    let name = names[usize::try_from(seed % names.len() as u64).expect("an index fits in usize")];
    let found =
        if recipe.nodes > 1 { families::find(&format!("cluster/{name}")) } else { families::find(name) };
    found.expect("every listed family exists")
}

/// The scenario of a seed, adapted to a third-party broker. Returns `None` if it does not apply.
fn scenario(recipe: &Recipe, family: &ScenarioFamily, seed: u64, faults: bool) -> Option<Scenario> {
    let scenario = family.scenario(seed);
    let nodes = usize::from(recipe.nodes);
    // A scenario for more nodes is reduced to the nodes that there are.
    let scenario = match scenario.topology.nodes.len() {
        count if count > nodes => with_nodes(&scenario, nodes)?,
        _ => scenario,
    };
    let is_portable = FAMILIES.iter().any(|name| family.name.ends_with(name));
    let mut scenario = process::adapted(scenario).filter(|_| is_portable)?;
    // Network partitions between nodes and disk faults are not available for third-party brokers.
    let can = |kind: &FaultKind| {
        kind.client().is_some()
            || matches!(
                kind,
                FaultKind::Kill { .. } | FaultKind::Pause { .. } | FaultKind::CrashLeader { .. }
            )
    };
    scenario.faults.retain(|fault| faults && can(&fault.kind));
    // Some brokers reject clients without a keep alive.
    for client in scenario.clients.iter_mut().filter(|client| client.keep_alive_s == 0) {
        client.keep_alive_s = KEEP_ALIVE_S;
    }
    // MQTT allows a second PUBREL only after a reconnect.
    scenario.clients.iter_mut().for_each(|client| client.conduct.double_pubrel_percent = 0);
    // A run ends when its clients are idle. A cluster that is still recovering would appear to lose messages.
    scenario.phases.safety_ms += recipe.settles_ms;
    recipe.missing_features().for_each(|feature| feature.remove_from(&mut scenario));
    Some(scenario)
}

/// A run and its result.
#[derive(Debug)]
pub struct Attempt {
    /// The scenario that was run.
    pub scenario: Scenario,
    /// The history that the clients observed.
    pub outcome: Outcome,
    /// The verdict, with the violated invariants.
    pub trial: Trial,
}

impl Attempt {
    /// Explains the most severe violation, if there is one.
    pub fn account(&self) -> Option<String> {
        let trial = Trial { crash: None, ..self.trial.clone() };
        let Attempt { scenario, outcome, .. } = self;
        let report = Report { scenario, outcome, trial: &trial, reduced: None, replay: "", commit: None };
        trial.finding().map(|_| report.account())
    }
}

/// Runs a seed and checks the clients' history. Without `faults`, the result is a baseline: the violations
/// that the broker shows even without faults.
///
/// # Errors
/// If the scenario does not apply to the broker, or the broker does not start.
pub fn torture(recipe: &Recipe, family: &ScenarioFamily, seed: u64, faults: bool) -> Result<Attempt, String> {
    if let Some(feature) = recipe.missing_features().find(|feature| feature.is_required_by(family.name)) {
        let (family, feature) = (family.name, feature.name());
        return Err(format!("{family} needs {feature}, which the recipe excludes; choose another scenario"));
    }
    let scenario =
        scenario(recipe, family, seed, faults).ok_or("this scenario family does not apply to this broker")?;
    let outcome = perform(recipe, &scenario).map_err(|error| error.to_string())?;
    let mut trial = trial::judge(family, &scenario, &outcome);
    trial.broken.retain(|broken| !QUORATE_ONLY.contains(&broken.number));
    for feature in recipe.missing_features() {
        trial.broken.retain(|broken| !feature.invariants().contains(&broken.number));
    }
    // Convergence is checked for clients only: leadership is not observable here.
    trial.broken.retain(|broken| broken.number != CONVERGES || broken.because.client.is_some());
    Ok(Attempt { scenario, outcome, trial })
}

fn perform(recipe: &Recipe, scenario: &Scenario) -> io::Result<Outcome> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default())?;
    let begun: Rc<Cell<Option<std::time::Instant>>> = Rc::default();
    let clock = begun.clone();
    let now = move || Instant::ZERO + clock.get().map_or(Duration::ZERO, |begun| begun.elapsed());
    let run_context = RunContext::new(scenario.clone(), false, now);
    let folder = tempfile::Builder::new().prefix("quorate-torture-").tempdir()?;
    let ended = runtime.block_on(drive(&run_context, recipe, scenario, folder.path(), &begun));
    drop(runtime);
    ended.map(|finding| RunContext::finish(run_context, finding))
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
    loopback::check_available()?;
    let net = free_net(recipe.nodes);
    let mut hosts = Vec::new();
    for node in 1..=recipe.nodes {
        let dir = folder.join(node.to_string());
        hosts.push(Host::new(recipe, Placeholders { node, net, dir: &dir })?);
    }
    let started = std::time::Instant::now();
    while !hosts.iter().all(|host| host.serves) {
        if started.elapsed() > START_TIMEOUT {
            return Err(io::Error::other(format!("{} does not listen", recipe.name)));
        }
        hosts.iter_mut().try_for_each(|host| host.tick(run_context))?;
        pause(TICK, &mut signals).await?;
    }
    pause(Duration::from_millis(recipe.settles_ms), &mut signals).await?;
    // Warm up each node: some clusters create their replicated state at the first connect, which can take
    // longer than a scenario's workload. If a node accepts no client in time, the run starts anyway.
    for host in hosts.iter().filter(|_| recipe.nodes > 1) {
        while !host.accepts_client() && started.elapsed() < START_TIMEOUT {
            pause(WARM_UP_RETRY, &mut signals).await?;
        }
    }
    begun.set(Some(std::time::Instant::now()));
    for (client, spec) in (0..).map(ClientNo).zip(&scenario.clients) {
        let addresses: Vec<SocketAddr> = hosts.iter().map(|host| host.address(spec.version)).collect();
        let address_of: Rc<dyn Fn(NodeId) -> SocketAddr> =
            Rc::new(move |node| addresses[node.0 as usize - 1]);
        spawn_local(connect_client(run_context.clone(), TokioNet, client, address_of, Duration::ZERO));
    }
    while !run_context.advance() {
        while let Some(cue) = run_context.next_cue() {
            match cue {
                Cue::Begin(FaultKind::Kill { node }) => hosts[node.0 as usize - 1].kill(run_context)?,
                Cue::End(FaultKind::Kill { node }) => hosts[node.0 as usize - 1].start_at(run_context.now()),
                Cue::Heal => hosts.iter_mut().for_each(|host| host.start_at(run_context.now())),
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
