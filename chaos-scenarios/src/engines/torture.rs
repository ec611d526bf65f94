//! The engine for foreign brokers, which are all except ours. It runs them as real processes,
//! breaks them with signals or commands, and judges them by what their clients saw.

mod host;
mod recipe;

pub use recipe::Recipe;

use super::clients::connect_client;
use super::loopback::{self, free_net};
use super::process;
use super::stage::{SharedStage, Stage};
use crate::checkers::CONVERGES;
use crate::families::{self, ScenarioFamily};
use crate::report::Report;
use crate::shrink::with_nodes;
use crate::trial::{self, Trial};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use host::Host;
use real_runtime::internal::os::signals::StopSignals;
use real_runtime::{ShutdownSignal as _, TokioNet};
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

/// How often the engine does what is due.
const HEARTBEAT: Duration = Duration::from_millis(2);
/// The keep alive for clients that have none of their own, in seconds.
const KEEP_ALIVE_S: u16 = 60;
/// How long the nodes may take until all of them listen.
const START_LIMIT: Duration = Duration::from_secs(60);

/// The stories that any broker can play. They need no limits, access lists or disks of ours. They
/// also avoid overlapping subscriptions, because a broker may send one copy for each of them.
const STORIES: [&str; 7] = [
    "queued-at-crash",
    "qos2-replay",
    "pubcomp-without-delivery",
    "lost-pubrel",
    "takeover-in-flight",
    "retained-power-loss",
    "session-expiry-crash",
];

/// Promises that are not judged here. They depend on a node's own account, on limits that only our
/// broker has, or on what MQTT leaves open.
const OURS_ONLY: [u8; 5] = [2, 33, 36, 39, 41];

/// The story that `seed` selects.
pub fn turn(recipe: &Recipe, seed: u64) -> &'static ScenarioFamily {
    let names: Vec<&str> = recipe.stories().collect();
    let name = names[usize::try_from(seed % names.len() as u64).expect("below a length")];
    let found =
        if recipe.nodes > 1 { families::find(&format!("cluster/{name}")) } else { families::find(name) };
    found.expect("it is told")
}

/// The scenario of a seed, adapted to a foreign broker. Returns `None` if the broker cannot play
/// it.
fn scenario(recipe: &Recipe, story: &ScenarioFamily, seed: u64, faults: bool) -> Option<Scenario> {
    let scenario = story.scenario(seed);
    let nodes = usize::from(recipe.nodes);
    // A scenario for more nodes is reduced to the nodes that there are.
    let scenario = match scenario.topology.nodes.len() {
        count if count > nodes => with_nodes(&scenario, nodes)?,
        _ => scenario,
    };
    let is_fair = STORIES.iter().any(|name| story.name.ends_with(name));
    let mut scenario = process::adapted(scenario).filter(|_| is_fair)?;
    // Foreign nodes cannot be cut off from each other, and their disks cannot be manipulated.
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
    Some(scenario)
}

/// A run and its result.
#[derive(Debug)]
pub struct Attempt {
    /// The scenario that was played.
    pub scenario: Scenario,
    /// What the clients saw.
    pub outcome: Outcome,
    /// The promises that were broken.
    pub trial: Trial,
}

impl Attempt {
    /// Explains what led to the gravest of the broken promises, if there is one.
    pub fn account(&self) -> Option<String> {
        let trial = Trial { crash: None, ..self.trial.clone() };
        let Attempt { scenario, outcome, .. } = self;
        let report = Report { scenario, outcome, trial: &trial, reduced: None, replay: "", commit: None };
        trial.finding().map(|_| report.account())
    }
}

/// Runs a seed and judges what the clients saw. Without `faults`, the result shows what the broker
/// does differently in any case.
///
/// # Errors
/// If the broker cannot play the scenario or does not start. The error is a readable message.
pub fn torture(recipe: &Recipe, story: &ScenarioFamily, seed: u64, faults: bool) -> Result<Attempt, String> {
    let scenario = scenario(recipe, story, seed, faults).ok_or("this story cannot be told to this broker")?;
    let outcome = perform(recipe, &scenario).map_err(|error| error.to_string())?;
    let mut trial = trial::judge(story, &scenario, &outcome);
    trial.broken.retain(|broken| !OURS_ONLY.contains(&broken.number));
    // Convergence counts only if a client did not come to rest. Which node should have led does not
    // matter here.
    trial.broken.retain(|broken| broken.number != CONVERGES || broken.because.client.is_some());
    Ok(Attempt { scenario, outcome, trial })
}

fn perform(recipe: &Recipe, scenario: &Scenario) -> io::Result<Outcome> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default())?;
    let begun: Rc<Cell<Option<std::time::Instant>>> = Rc::default();
    let clock = begun.clone();
    let now = move || Instant::ZERO + clock.get().map_or(Duration::ZERO, |begun| begun.elapsed());
    let stage = Stage::new(scenario.clone(), false, now);
    let folder = tempfile::Builder::new().prefix("quorate-torture-").tempdir()?;
    let ended = runtime.block_on(conduct(&stage, recipe, scenario, folder.path(), &begun));
    drop(runtime);
    ended.map(|finding| Stage::finish(stage, finding))
}

/// Runs the scenario to its end. Returns what a node did that no broker may do, if one did.
async fn conduct(
    stage: &SharedStage,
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
        if started.elapsed() > START_LIMIT {
            return Err(io::Error::other(format!("{} does not listen", recipe.name)));
        }
        hosts.iter_mut().try_for_each(|host| host.tend(stage))?;
        pause(HEARTBEAT, &mut signals).await?;
    }
    pause(Duration::from_millis(recipe.settles_ms), &mut signals).await?;
    begun.set(Some(std::time::Instant::now()));
    for (client, spec) in (0..).map(ClientNo).zip(&scenario.clients) {
        let addresses: Vec<SocketAddr> = hosts.iter().map(|host| host.address(spec.version)).collect();
        let address_of: Rc<dyn Fn(NodeId) -> SocketAddr> =
            Rc::new(move |node| addresses[node.0 as usize - 1]);
        spawn_local(connect_client(stage.clone(), TokioNet, client, address_of, Duration::ZERO));
    }
    while !stage.advance() {
        while let Some(cue) = stage.order() {
            match cue {
                Cue::Begin(FaultKind::Kill { node }) => hosts[node.0 as usize - 1].kill(stage)?,
                Cue::End(FaultKind::Kill { node }) => hosts[node.0 as usize - 1].start_at(stage.now()),
                Cue::Heal => hosts.iter_mut().for_each(|host| host.start_at(stage.now())),
                _ => {}
            }
        }
        hosts.iter_mut().try_for_each(|host| host.tend(stage))?;
        pause(HEARTBEAT, &mut signals).await?;
    }
    Ok(hosts.iter_mut().find_map(|host| host.finding.take()))
}

/// Waits. Returns an error if a signal asks this process to end.
async fn pause(time: Duration, signals: &mut StopSignals) -> io::Result<()> {
    let mut time = pin!(sleep(time));
    let ended = |name| io::Error::new(io::ErrorKind::Interrupted, format!("ended by {name}"));
    poll_fn(|context| match signals.poll_next(context) {
        Poll::Ready(name) => Poll::Ready(Err(ended(name))),
        Poll::Pending => time.as_mut().poll(context).map(Ok),
    })
    .await
}
