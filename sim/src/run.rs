//! Running a scenario.

use crate::backup::target_scenario;
use crate::client::Store;
use crate::context::{CoreTime, SimContext};
use crate::history::{BackupEvent, FaultId, History, NodeDown, Packet, Record, RestoreRun, What};
use crate::markers::{CoreHooks, Observer, Reach};
use crate::measure::{Environment, Measurements};
use crate::nemesis::BrokerNemesis;
use crate::opener::{Opener, Production};
use crate::scenario::Scenario;
use crate::system::BrokerSystem;
use crate::time;
use crate::trace::TraceEvent;
use crate::world_config::world_config;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::markers::{install, lower_thresholds, with_election_ticks};
use broker_core::time::Instant;
use sans_io_sim::disk::CrashModel;
use sans_io_sim::world::{Ending, Entry, HistoryEvent, Run, TraceHash, World};
use sans_io_sim::{Node, StopReason};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The options of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Whether to keep every event of the trace.
    pub events: bool,
    /// After this many events, the run is aborted as a livelock, which counts as a crash.
    pub events_max: u64,
    /// Whether to report the shard states of the nodes at the end.
    pub states: bool,
    /// Stop at this time, as if the scenario ended there.
    pub until: Option<Instant>,
    /// Reseeds all random streams at this time, with this seed. The scenario, including its steps
    /// and faults, does not change.
    pub reseed: Option<(Instant, u64)>,
}

impl Default for RunOptions {
    fn default() -> Self {
        RunOptions { events: false, events_max: 5_000_000, states: false, until: None, reseed: None }
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The history, as the clients observed it.
    pub history: History,
    /// The hash of the run's trace.
    pub trace: TraceHash,
    /// The events of the trace, if asked for.
    pub events: Option<Vec<TraceEvent>>,
    /// The final state of each node that was up at the end, if requested. There is one description
    /// for each shard.
    pub states: BTreeMap<NodeId, BTreeMap<ShardId, String>>,
    /// The statistics of the run.
    pub stats: Stats,
    /// The reason why the run crashed: the broker's panic message, or a report of a livelock.
    pub crash: Option<String>,
}

/// The statistics of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Events of the trace.
    pub events: u64,
    /// Simulated time that passed, in milliseconds.
    pub simulated_ms: u64,
    /// Connections that were opened.
    pub connections: u64,
    /// PUBLISH packets that clients sent, resends included.
    pub published: u64,
    /// PUBLISH packets that clients received, resends included.
    pub delivered: u64,
    /// Frames that nodes sent to each other.
    pub frames: u64,
    /// The bytes in these frames.
    pub frame_bytes: u64,
}

impl Outcome {
    /// Converts the engine's result.
    pub(crate) fn from_engine(scenario: &Scenario, run: Run<What>, crash: Option<String>) -> Self {
        let records: Vec<Record> =
            run.history.into_iter().filter_map(|entry| to_record(scenario, entry)).collect();
        let mut stats =
            Stats { events: run.trace_len, simulated_ms: run.end.as_millis(), ..Stats::default() };
        for record in &records {
            match &record.what {
                What::Opened { .. } => stats.connections += 1,
                What::Sent { packet: Packet::Publish(_), .. } => stats.published += 1,
                What::Received { packet: Packet::Publish(_), .. } => stats.delivered += 1,
                _ => {}
            }
        }
        let events = run.trace.map(|events| events.into_iter().map(TraceEvent::from).collect());
        Outcome {
            history: History { records },
            trace: run.hash,
            events,
            states: BTreeMap::new(),
            stats,
            crash,
        }
    }
}

/// Converts an entry of the engine's history. Returns `None` if [`What`] has no variant for it.
fn to_record(scenario: &Scenario, entry: Entry<What>) -> Option<Record> {
    let id = |node: Node| scenario.topology.nodes[node.0].node;
    let what = match entry.event {
        HistoryEvent::System(what) => what,
        HistoryEvent::NodeUp(node) => What::NodeUp { node: id(node) },
        HistoryEvent::NodeDown(node, reason) => {
            let why = match reason {
                StopReason::Killed => NodeDown::Killed,
                StopReason::PowerLost => NodeDown::PowerLost,
                StopReason::Halted(error) => NodeDown::DiskFailed(error),
                StopReason::Panicked(message) => NodeDown::Panicked(message),
                StopReason::Stopped => NodeDown::Stopped,
                other => unreachable!("a broker process does not end with {other:?}"),
            };
            What::NodeDown { node: id(node), why }
        }
        HistoryEvent::NodeRefused(node, why) => What::NodeRefused { node: id(node), why },
        HistoryEvent::LinkUp(node, peer) => What::PeerUp { node: id(node), peer: id(peer) },
        HistoryEvent::LinkDown(node, peer) => What::PeerDown { node: id(node), peer: id(peer) },
        HistoryEvent::FaultStarted(fault, _) => What::FaultStarted { fault: FaultId(fault.0) },
        HistoryEvent::FaultEnded(fault) => What::FaultEnded { fault: FaultId(fault.0) },
        HistoryEvent::Healed => What::Healed,
        _ => return None,
    };
    Some(Record { at: time::to_core(entry.at), what })
}

/// Runs `scenario` on cores that `opener` opens. The same scenario always gives exactly the same
/// outcome.
///
/// # Panics
/// If the scenario has no node, or refers to a client or a node that it does not have.
pub fn run(scenario: &Scenario, opener: &dyn Opener, options: RunOptions) -> Outcome {
    simulate(scenario, opener, options, Extras::default()).0
}

/// A run's outcome, with the scenario that replays it and the instrumented code locations that it reached.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ObservedRun {
    /// [`run`] gives the same outcome for this scenario.
    pub scenario: Scenario,
    /// The result.
    pub outcome: Outcome,
    /// The coverage markers and fault injection (buggify) points in the broker that the run reached.
    pub reach: Reach,
}

/// Like [`run`], and also counts how often the broker reaches each `marker!` in its code.
pub fn run_observed(scenario: Scenario, opener: &dyn Opener, options: RunOptions) -> ObservedRun {
    let (outcome, reach, _) = simulate(&scenario, opener, options, Extras::default());
    ObservedRun { scenario, outcome, reach }
}

/// Like [`run_observed`], with a nemesis that adds faults and steps to the scenario while it runs. These are
/// deterministic: they depend only on the scenario and the broker code.
pub fn run_guided(mut scenario: Scenario, opener: &dyn Opener, options: RunOptions) -> ObservedRun {
    let nemesis = BrokerNemesis::new(&mut scenario);
    let (outcome, reach, nemesis) =
        simulate(&scenario, opener, options, Extras { nemesis: Some(nemesis), ..Extras::default() });
    nemesis.expect("the run returns its nemesis").add_injections_to(&mut scenario);
    ObservedRun { scenario, outcome, reach }
}

/// Like [`run`], and passes the diagnostic events (probes) of all broker cores to `observer`. Observing them
/// does not change the run.
pub fn run_probed(
    scenario: &Scenario,
    opener: &dyn Opener,
    options: RunOptions,
    observer: Rc<RefCell<dyn Observer>>,
) -> Outcome {
    let hooks = Rc::new(CoreHooks::with_observer(observer));
    simulate(scenario, opener, options, Extras { hooks, ..Extras::default() }).0
}

/// Runs `scenario` in `environment`, to [measure](crate::measure) its performance.
pub fn run_measured(
    scenario: &Scenario,
    environment: &Environment,
    options: RunOptions,
) -> (Outcome, Measurements) {
    let mut measurements = Measurements::default();
    let extras = Extras { measured: Some((environment, &mut measurements)), ..Extras::default() };
    let run = || simulate(scenario, &Production, options, extras).0;
    (with_election_ticks(environment.election_ticks, run), measurements)
}

/// The optional parts of a run.
#[derive(Default)]
struct Extras<'a> {
    measured: Option<(&'a Environment, &'a mut Measurements)>,
    nemesis: Option<BrokerNemesis>,
    hooks: Rc<CoreHooks>,
    /// The file that the run restores.
    backup: Option<Vec<u8>>,
    /// Session stores from an earlier run, which the clients at the same indices start with.
    stores: Vec<Store>,
}

/// Runs `scenario`. Returns the outcome, the coverage markers and fault injection (buggify) points that the
/// broker reached, and the nemesis.
fn simulate(
    scenario: &Scenario,
    opener: &dyn Opener,
    options: RunOptions,
    extras: Extras<'_>,
) -> (Outcome, Reach, Option<BrokerNemesis>) {
    let mut config = world_config(scenario);
    config.end_at = options.until.map_or(config.end_at, |until| time::to_engine(until).min(config.end_at));
    config.reseed = options.reseed.map(|(at, seed)| (time::to_engine(at), seed));
    (config.keep_trace, config.trace_events_max) = (options.events, options.events_max);
    let _lowered = lower_thresholds(|threshold| scenario.threshold(threshold));
    let nodes = config.nodes.len();
    let mut world = World::new(config);
    (0..nodes).for_each(|node| world.host(Node(node)).disk.set_crash_model(CrashModel::HARSH));
    let mut system = BrokerSystem::new(scenario, opener, &mut world.context);
    let is_target = extras.backup.is_some();
    (system.nemesis, system.hooks, system.backup.input) = (extras.nemesis, extras.hooks, extras.backup);
    system.clients.adopt(extras.stores);
    if let Some((environment, _)) = &extras.measured {
        system.measure(environment);
        for (from, to, link) in environment.wan.node_links() {
            let (mut config, delay_us) = (scenario.topology.peers, link.delay.as_micros() as u64);
            (config.latency_us.min, config.latency_us.max) =
                (config.latency_us.min + delay_us, config.latency_us.max + delay_us);
            config.bytes_per_ms = link.bytes_per_ms.unwrap_or(config.bytes_per_ms);
            world.set_link_config(Node(from), Node(to), config);
        }
    }
    let _installed = extras.measured.is_none().then(|| install(system.hooks.clone()));
    let mut crash = match world.run(&mut system) {
        Ending::Panic(_, message) => Some(message),
        Ending::Livelock => Some("livelock: the run has exceeded its limit of events".to_owned()),
        _ => None,
    };
    system.finish(&mut world.context);
    if crash.is_none() && !is_target {
        crash = restore(scenario, opener, &mut system, &mut world.context);
    }
    world.context.record(What::End { restless: system.unfinished_clients() });
    let mut outcome = Outcome::from_engine(scenario, world.finish(), crash);
    // Inserts these records here and not through the engine, so that they do not change the trace hash.
    let records = &mut outcome.history.records;
    if let Some(end) = records.last().filter(|record| matches!(record.what, What::End { .. })) {
        let (at, index) = (end.at, records.len() - 1);
        records
            .splice(index..index, [system.take_sockets(), What::ExactTiming].map(|what| Record { at, what }));
    }
    (outcome.stats.frames, outcome.stats.frame_bytes) = (system.frames, system.frame_bytes);
    if let Some((_, measurements)) = extras.measured {
        *measurements = system.take_measurements();
    }
    if options.states {
        outcome.states = system.states();
    }
    (outcome, system.hooks.take_reach(), system.nemesis)
}

/// Restores the run's backup, if it completed one, into a new cluster, and records that cluster's run.
/// Returns the error message if that run crashed.
fn restore(
    source: &Scenario,
    opener: &dyn Opener,
    system: &mut BrokerSystem<'_>,
    context: &mut SimContext,
) -> Option<String> {
    let (file, started) = system.backup.output.take().zip(system.backup.started.take())?;
    let scenario = target_scenario(source, &started, &system.backup.faults, context.core_now());
    let stores = system.backup.stores.take();
    let clients_keep_state = stores.is_some();
    let extras = Extras { backup: Some(file), stores: stores.unwrap_or_default(), ..Extras::default() };
    let (Outcome { history, trace, crash, .. }, reach, _) =
        simulate(&scenario, opener, RunOptions::default(), extras);
    system.hooks.add_variants(&reach);
    context.trace("restored", &[trace.0], b"");
    let run = RestoreRun { scenario, history, clients_keep_state };
    context.record(What::Backup(BackupEvent::Restored(Box::new(run))));
    crash.map(|message| format!("in the target of the restore: {message}"))
}
